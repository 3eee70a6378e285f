"""Handlers that keep the results of the cells of the result matrix.

A cell's outcome follows from the report of its task, which exists only once the task has finished. So the end of a task
merely notes it in its cell. The leader then collects the report, and proposes the judged cell and its history.
"""

from msgspec.structs import replace

from raftchaos.cluster.state import results
from raftchaos.cluster.state.cells import MAX_CELLS_BYTES, MAX_JUDGED_CELL_BYTES, MAX_JUDGED_CELLS_BYTES, StoredCell
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common.records.record import pack
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import TaskStatus


def check_overlap(transaction: Transaction, experiment: ResolvedOrchestration) -> CommandResult | None:
    """Return a refusal if an experiment's cell overlaps that of a task which has begun, and otherwise None.

    Holding the task back would not do, because its probes would take the other's faults for their baseline.
    """
    if experiment.cell is None:
        return None
    for task in sorted(transaction.tasks.values(), key=lambda task: task.id):
        other = task.orchestration
        may_disturb = task.status is not TaskStatus.AWAITING_APPROVAL and other.environment == experiment.environment
        if may_disturb and other.cell is not None and other.cell.overlaps(experiment.cell):
            return results.refuse(
                results.REFUSED,
                f"the task {task.id} is testing the same service or dependency",
                hint="try again when it has ended; `raftchaos run --wait` waits for that",
                overlappingTask=task.id,
            )
    return None


def note_finished_task(transaction: Transaction, task: Task) -> None:
    """Make a task the latest of its cell, if its experiment has one."""
    experiment = task.orchestration
    definition = experiment.cell
    if definition is None:
        return
    cell = StoredCell(
        experiment=experiment.name,
        environment=experiment.environment,
        namespace=experiment.namespace,
        definition=definition,
        task=task.id,
    )
    if earlier := transaction.cells.get(cell.key):
        # A task of a schedule or of a single file must not erase the only trace of a run that has stopped.
        run_started_ms = definition.run_started_ms or earlier.definition.run_started_ms
        cell = replace(cell, definition=replace(definition, run_started_ms=run_started_ms), history=earlier.history)
        transaction.cells.drop(cell.key)  # This moves it to the end.
    transaction.cells.put(cell.key, cell)
    _drop_oldest(transaction)


def record_cell_result(transaction: Transaction, command: commands.RecordCellResult) -> CommandResult:
    """Store a judged cell and the history that it leads to, unless the cell has changed since."""
    task = command.task
    if len(command.judged_cell or b"") > MAX_JUDGED_CELL_BYTES:
        return results.refuse(results.USAGE, f"the cell of the task {results.quoted(task)} is too large")
    cell = next((cell for cell in transaction.cells.values() if cell.task == task and cell.awaits_result), None)
    if cell is not None and command.history is not None:
        updated = replace(cell, history=command.history)
        if updated.awaits_result:
            return results.refuse(results.USAGE, f"the history does not end with the task {task}")
        transaction.cells.put(cell.key, updated)
        _drop_oldest(transaction)
    elif cell is not None or command.history is not None or task in transaction.judged_cells:
        return results.refuse(results.CONFLICT, f"no cell awaits the result of the task {results.quoted(task)}")
    if command.judged_cell is not None and task in transaction.finished_tasks:
        _put_judged_cell(transaction, task, command.judged_cell)
    return results.ok(task=task)


def _put_judged_cell(transaction: Transaction, task: str, judged_cell: bytes) -> None:
    judged_cells = transaction.judged_cells
    judged_cells.put(task, judged_cell)
    total_bytes = sum(len(pack(item)) for item in judged_cells.items())
    while total_bytes > MAX_JUDGED_CELLS_BYTES:
        oldest = next(iter(judged_cells.items()))
        judged_cells.drop(oldest[0])
        total_bytes -= len(pack(oldest))


def _drop_oldest(transaction: Transaction) -> None:
    total_bytes = sum(len(pack(cell)) for cell in transaction.cells.values())
    while total_bytes > MAX_CELLS_BYTES:
        oldest = next(iter(transaction.cells.values()))
        transaction.cells.drop(oldest.key)
        total_bytes -= len(pack(oldest))
