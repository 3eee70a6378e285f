"""Completes the writes of a race in SQLite, which are derived from its rows.

Rows do not show an update to the value that is already there, and that is just what a lost update does. So if both
copies of a request have succeeded, the held one counts as having repeated the updates that the other has just made.
That is harmless where a second copy in sequence changes nothing either, or where the held one then tries again.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from raftchaos.proxy.results.calls import Call, CallProtocol, Change
from raftchaos.scan.history.requests import History


def with_repeated_updates(calls: Sequence[Call], history: History) -> list[Call]:
    """Return the calls of a trial, in which a held SQLite transaction has the updates that its rows cannot show."""
    is_race_of_copies = history.hold is not None and len(history.copies) > 1 and history.trial.pair is None
    held = next(iter(history.affected_calls), None)
    if not is_race_of_copies or held is None or held.protocol is not CallProtocol.SQLITE or held.ended_at is None:
        return list(calls)
    if not all(copy.outcome.is_good for copy in history.copies):
        return list(calls)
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
