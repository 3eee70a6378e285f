"""The handler that lists the latest results of the cells of the result matrix."""

from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.context import Context, compute_view, json_response, read_state
from raftchaos.client.messages.matrix import CellView, Matrix, RunningCell
from raftchaos.cluster.state.cells import StoredCell
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.experiments.cells import CellPosition
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.suites.judging.history import past_result, position_of


async def matrix(context: Context, request: web.Request) -> web.StreamResponse:
    """List the latest results of each service under each fault at each of its dependencies."""
    read = await read_state(context, request)
    return json_response(replace(await compute_view(matrix_view, read.state), **read.envelope))


def matrix_view(state: ClusterState) -> Matrix:
    """Return the cells of a state, without any that only a later release understands."""
    cells = [_cell_view(position, cell) for cell in state.cells.values() if (position := position_of(cell.definition))]
    running = []
    for _, task in sorted(state.tasks.items()):
        definition = task.orchestration.cell
        if definition and task.status is not TaskStatus.AWAITING_APPROVAL and (position := position_of(definition)):
            running.append(RunningCell(position, task.orchestration.environment or None, task.id))
    return Matrix(cells=tuple(cells), running=tuple(running))


def _cell_view(position: CellPosition, cell: StoredCell) -> CellView:
    return CellView(
        position=position,
        experiment=cell.experiment,
        environment=cell.environment or None,
        namespace=cell.namespace or None,
        task=cell.task,
        acceptance=cell.definition.acceptance,
        latest=past_result(cell.history.latest),
        conclusive=past_result(cell.history.conclusive),
        previous=past_result(cell.history.previous),
        failing_since_ms=cell.history.failing_since_ms,
        run_started_ms=cell.definition.run_started_ms,
        source_digest=cell.definition.source_digest,
    )
