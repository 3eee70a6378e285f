"""Handlers that keep the results of the cells of the result matrix.

A cell's outcome follows from the report of its task, which exists only once the task has finished. So the end of a task
merely notes it in its cell. The leader then collects the report, and proposes the judged cell and its history.
"""

from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.state import results
from raftchaos.cluster.state.cells import (
    MAX_CELLS_BYTES,
    MAX_JUDGED_CELL_BYTES,
    MAX_JUDGED_CELLS_BYTES,
    CellAmendment,
    StoredCell,
    awaiting_cell,
    cell_namespace,
)
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply import cells_of_0_5
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import TaskStatus

_JUDGED_CELL_OVERHEAD_BYTES: Final = 6
"""The MessagePack headers of a task's ID, of its judged cell, and of the pair."""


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
    cells_of_0_5.upgrade_cells(transaction)
    follows_old_rules = cells_of_0_5.follows_old_rules(transaction)
    cell = StoredCell(
        experiment=experiment.name,
        environment=experiment.environment,
        namespace=experiment.namespace if follows_old_rules else cell_namespace(experiment.namespace, definition),
        definition=definition,
        task=task.id,
        release=experiment.release,
    )
    if earlier := transaction.cells.get(cell.key):
        # A task of a schedule or of a single file must not erase the only trace of a run that has stopped.
        run_started_ms = definition.run_started_ms or earlier.definition.run_started_ms
        cell = replace(cell, definition=replace(definition, run_started_ms=run_started_ms), history=earlier.history)
        transaction.cells.drop(cell.key)  # This moves it to the end.
    _store(transaction, cell, follows_old_rules=follows_old_rules)


def record_cell_result(transaction: Transaction, command: commands.RecordCellResult) -> CommandResult:
    """Store a judged cell and the history that it leads to, unless the cell has changed since."""
    task = command.task
    if len(command.judged_cell or b"") > MAX_JUDGED_CELL_BYTES:
        return results.refuse(results.USAGE, f"the cell of the task {results.quoted(task)} is too large")
    cell = awaiting_cell(transaction.cells.to_dict(), task)
    if cell is not None and command.history is not None:
        updated = replace(cell, history=command.history)
        if updated.awaits_result:
            return results.refuse(results.USAGE, f"the history does not end with the task {task}")
        # Only the end of a task upgrades old cells, since the leader has derived this history from the cell as it is.
        _store(transaction, updated, follows_old_rules=cell.size_bytes is None)
    elif cell is not None or command.history is not None or task in transaction.judged_cells:
        return results.refuse(results.CONFLICT, f"no cell awaits the result of the task {results.quoted(task)}")
    if command.judged_cell is not None and task in transaction.finished_tasks:
        _put_judged_cell(transaction, task, command.judged_cell)
    return results.ok(task=task)


def amend_cell(transaction: Transaction, amendment: CellAmendment) -> None:
    """Replace a judged cell, and the history of its cell unless a later task of that has ended."""
    if amendment.task in transaction.finished_tasks:
        _put_judged_cell(transaction, amendment.task, amendment.judged_cell)
    cells = reversed(transaction.cells.to_dict().values())
    cell = next((cell for cell in cells if cell.task == amendment.task), None)
    if cell is not None and amendment.history is not None:
        updated = replace(cell, history=amendment.history)
        if not updated.awaits_result:
            _store(transaction, updated, follows_old_rules=cell.size_bytes is None)


def _put_judged_cell(transaction: Transaction, task: str, judged_cell: bytes) -> None:
    transaction.judged_cells.put(task, judged_cell)
    judged_cells = transaction.judged_cells.to_dict()
    total_bytes = sum(map(_judged_cell_bytes, judged_cells.items()))
    while total_bytes > MAX_JUDGED_CELLS_BYTES:
        oldest = next(iter(judged_cells.items()))
        transaction.judged_cells.drop(oldest[0])
        total_bytes -= _judged_cell_bytes(oldest)


def _judged_cell_bytes(item: tuple[str, bytes]) -> int:
    task, judged_cell = item
    return len(task) + len(judged_cell) + _JUDGED_CELL_OVERHEAD_BYTES


def _store(transaction: Transaction, cell: StoredCell, *, follows_old_rules: bool) -> None:
    """Store a cell, and keep all cells within their space."""
    if follows_old_rules:
        transaction.cells.put(cell.key, cell)
        cells_of_0_5.drop_oldest(transaction)
        return
    transaction.cells.put(cell.key, cell.with_size())
    excess_bytes = sum(cell.size_bytes or 0 for cell in transaction.cells.to_dict().values()) - MAX_CELLS_BYTES
    if excess_bytes > 0:
        _make_room(transaction, excess_bytes)


def _make_room(transaction: Transaction, excess_bytes: int) -> None:
    """Drop the grounds of the failures that ran longest ago, and whole cells only once no grounds are left."""
    cells = transaction.cells
    for cell in [cell for cell in cells.to_dict().values() if cell.history.grounds is not None]:
        smaller = replace(cell, history=replace(cell.history, grounds=None)).with_size()
        cells.put(cell.key, smaller)
        excess_bytes -= (cell.size_bytes or 0) - (smaller.size_bytes or 0)
        if excess_bytes <= 0:
            return
    while excess_bytes > 0:
        oldest = next(iter(cells.values()))
        cells.drop(oldest.key)
        excess_bytes -= oldest.size_bytes or 0
