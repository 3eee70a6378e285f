"""The cells that a release before 0.6.0 has stored: the effect of its log entries, and the upgrade of its cells.

Each peer replays the log from a snapshot of its own. So the cells are upgraded by a log entry, which all peers apply at
the same index, and not when a snapshot is read. A cell without `size_bytes` is yet to be upgraded.
"""

from typing import Final

from msgspec.structs import astuple, replace

from raftchaos.cluster.state.cells import CellHistory, CellKey, StoredCell, cell_namespace
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.common.records.record import pack

_MAX_CELLS_BYTES: Final = 512 * 1024
_RESULT_FIELDS: Final = 4
"""The number of fields that a `CellResult` had."""


def follows_old_rules(transaction: Transaction) -> bool:
    """Return whether an earlier release has written an entry, and no later one has upgraded the cells before it."""
    newest = next(reversed(transaction.cells.to_dict().values()), None)
    return transaction.context.is_before_0_6 and (newest is None or newest.size_bytes is None)


def drop_oldest(transaction: Transaction) -> None:
    """Drop exactly those cells for which 0.5.0 had no room."""
    total_bytes = sum(map(_old_size, transaction.cells.values()))
    while total_bytes > _MAX_CELLS_BYTES:
        oldest = next(iter(transaction.cells.values()))
        transaction.cells.drop(oldest.key)
        total_bytes -= _old_size(oldest)


def _old_size(cell: StoredCell) -> int:
    history = cell.history
    results = (history.latest, history.conclusive, history.previous)
    old_results = (None if result is None else astuple(result)[:_RESULT_FIELDS] for result in results)
    old_history = (*old_results, history.failing_since_ms)
    return len(pack((cell.experiment, cell.environment, cell.namespace, cell.definition, cell.task, old_history)))


def upgrade_cells(transaction: Transaction) -> None:
    """Give the cells of an earlier release their sizes and their identities, and merge those that then have the same.

    This does nothing for an entry of such a release, or if the cells have been upgraded.
    """
    oldest = next(iter(transaction.cells.values()), None)
    if transaction.context.is_before_0_6 or oldest is None or oldest.size_bytes is not None:
        return
    upgraded: dict[CellKey, StoredCell] = {}
    for key, old_cell in list(transaction.cells.items()):
        transaction.cells.drop(key)
        cell = replace(old_cell, namespace=cell_namespace(old_cell.namespace, old_cell.definition))
        if earlier := upgraded.pop(cell.key, None):
            cell = replace(cell, history=_merged(earlier.history, cell.history))
        upgraded[cell.key] = cell
    for key, cell in upgraded.items():
        transaction.cells.put(key, cell.with_size())


def _time_of_conclusive(history: CellHistory) -> int:
    return 0 if history.conclusive is None else history.conclusive.ended_ms


def _merged(earlier: CellHistory, later: CellHistory) -> CellHistory:
    """Return one history for two cells, of which the second has had the latest task."""
    latest = later.latest or earlier.latest
    # The sort is stable, so the later cell wins a tie.
    other, decisive = sorted((earlier, later), key=_time_of_conclusive)
    candidates = (result for result in (decisive.previous, other.conclusive) if result is not None)
    return replace(decisive, latest=latest, previous=max(candidates, key=lambda result: result.ended_ms, default=None))
