"""Completes the writes of a race in SQLite, which are derived from its rows.

Rows do not show an update to the value that is already there, and that is just what a lost update does. So if both
copies of a request have succeeded, the held one counts as having repeated the updates that the other has just made.
That is harmless where a second copy in sequence changes nothing either, or where the held one then tries again.
If both were sent at once, the same holds for the copy that has written later.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, CallProtocol, Change
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.sqlite import EMPTY_TRANSACTION


def with_repeated_updates(calls: Sequence[Call], history: History) -> list[Call]:
    """Return the calls of a trial, in which a held SQLite transaction has the updates that its rows cannot show."""
    is_race_of_copies = history.hold is not None and len(history.copies) > 1 and history.trial.pair is None
    held = next(iter(history.affected_calls), None)
    if not is_race_of_copies or held is None or held.protocol is not CallProtocol.SQLITE or held.ended_at is None:
        return list(calls)
    if not all(copy.outcome.is_good for copy in history.copies):
        return list(calls)
    if history.is_simultaneous:
        return _with_updates_of_first(calls, held)
    rival_updates = {}
    for call in calls:
        is_during_hold = held.started_at < call.started_at < held.ended_at and call.proxy == held.proxy
        if is_during_hold and call.updated_columns:
            rival_updates[call.name] = call
    return [
        _repeating(call, rival_updates[call.name])
        if call.connection == held.connection and call.name in rival_updates
        else call
        for call in calls
    ]


def _with_updates_of_first(calls: Sequence[Call], first_write: Call) -> list[Call]:
    """Return calls in which the counterpart of a write's transaction repeats the updates of that transaction.

    The counterpart is the next transaction that makes any of the same writes or, without one, that changes nothing.
    """
    first_writes = {call.name: call for call in calls if call.connection == first_write.connection and call.change}
    later_calls = [
        call for call in calls if call.proxy == first_write.proxy and call.connection > first_write.connection
    ]
    candidates = [call for call in later_calls if call.name in first_writes]
    candidates += [call for call in later_calls if call.name == EMPTY_TRANSACTION]
    if not candidates:
        return list(calls)
    counterpart = candidates[0]
    updates = {name: write for name, write in first_writes.items() if write.updated_columns}
    own_names = {call.name for call in later_calls if call.connection == counterpart.connection}
    completed = []
    for call in calls:
        is_repeated = call.connection == counterpart.connection and call.name in updates
        completed.append(_repeating(call, updates[call.name]) if is_repeated else call)
        if call is counterpart:
            completed += [_unchanging(update, call) for name, update in updates.items() if name not in own_names]
    return completed


def _unchanging(update: Call, neighbor: Call) -> Call:
    """Return an update that finds its values in place, at the position of another call."""
    return replace(
        update,
        id=neighbor.id,
        connection=neighbor.connection,
        started_at=neighbor.started_at,
        ended_at=neighbor.ended_at,
        rows_changed=0,
        has_matched_rows=True,
        fault_ids=(),
    )


def _repeating(update: Call, rival: Call) -> Call:
    if update.rows_changed == 0:
        return replace(update, has_matched_rows=True, change=rival.change, further_changes=rival.further_changes)
    rival_changes = {change.row_digest: change for change in rival.changes}
    first, *further = (_with_values_of(change, rival_changes.get(change.row_digest)) for change in update.changes)
    return replace(update, change=first, further_changes=tuple(further))


def _with_values_of(change: Change, rival: Change | None) -> Change:
    """Return the change of a row, together with the values of the rival's change that it has left as they were."""
    if rival is None:
        return change
    repeated = (value for value in rival.assignments if value.column not in change.updated_columns)
    return replace(change, assignments=(*change.assignments, *repeated))
