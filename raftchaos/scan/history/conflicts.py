"""The statements by which the two requests of a pair touch the row that they conflict on. A report shows their lines.

The damage names a write. A request's own part in it is that write or another one to the same table, and the read on
which that relies. What a request does around those, as in a middleware, is not part of the conflict.
"""

from collections.abc import Sequence
from typing import NamedTuple

from raftchaos.proxy.results.calls import Call, CallKind, WriteOperation
from raftchaos.scan.history.classifier import table_of
from raftchaos.scan.history.serializability.runs import Run
from raftchaos.scan.history.stale_reads import may_select_row, statement_of, total_behind
from raftchaos.scan.history.writes import resource_of
from raftchaos.scan.model.profiles import call_key


class ConflictingCalls(NamedTuple):
    """One request's part in a conflict, as calls of its profile, which can be held again."""

    call: Call | None
    """Its write or, if it has none, its read."""
    read: Call | None
    """The read on which the write relies."""
    is_recount: bool = False
    """Whether that read is a total, which the write stores."""


def failed_writes(race: Run, rejected: Call | None) -> list[Call]:
    """Return the writes that may explain a server error, the most telling first.

    Those are the rejected call and its namesakes, or else the writes that have missed the row which they usually find.
    """
    if rejected is not None:
        return [rejected, *(call for call in race.calls if call_key(call) == call_key(rejected))]
    usual_calls = [call for profile in race.profiles for call in profile.calls_until_response]
    effective = {statement_of(call) for call in usual_calls if call.rows_changed}
    missed = [call for call in race.calls if call.rows_changed == 0 and not call.has_matched_rows]
    return [write for write in missed if statement_of(write) in effective]


def conflicting_calls(
    race: Run, sender: int, damaging_writes: Sequence[Call], reads: Sequence[Call]
) -> ConflictingCalls:
    """Return a request's write that does the damage, and the read on which it relies.

    Args:
        damaging_writes: Those of both requests in the race, the most telling first.
        reads: Those of the request that the other one may make stale.
    """
    calls = race.calls_of(sender)
    writes = [call for call in calls if call.kind is CallKind.WRITE]
    write = _write_in_conflict(calls, damaging_writes)
    stale = _stale_reads(race, calls, reads, write)
    total = None if write is None else total_behind(write, stale)
    read = total or _read_of_row(damaging_writes[0] if damaging_writes else None, stale)
    if write is None and read is not None:  # A write that was rolled back counts too.
        write = next((later for later in writes if later.id > read.id), None)

    usual_calls = race.profiles[sender].calls_until_response
    usual_write = _counterpart(write, calls, usual_calls)
    usual_read = _counterpart(read, calls, usual_calls)
    if usual_write is None:
        return ConflictingCalls(usual_read, None)
    return ConflictingCalls(usual_write, usual_read, is_recount=total is not None)


def _write_in_conflict(calls: Sequence[Call], damaging_writes: Sequence[Call]) -> Call | None:
    """Return the first damaging write among some calls, or else their first write to the damaged row."""
    own_write = next((write for write in damaging_writes if write in calls), None)
    if own_write is not None or not damaging_writes:
        return own_write
    damaging = damaging_writes[0]
    of_table = (call for call in calls if call.kind is CallKind.WRITE and resource_of(call) == resource_of(damaging))
    return next((write for write in of_table if may_select_row(write, damaging)), None)


def _stale_reads(race: Run, calls: Sequence[Call], reads: Sequence[Call], write: Call | None) -> list[Call]:
    """Return a request's reads before its write that may have been stale.

    A read after the release counts only if there is no earlier one. It may then have seen an old snapshot.
    """
    assert race.history.hold is not None, "the race has taken effect"
    statements = set(map(statement_of, reads))
    stale = [call for call in calls if statement_of(call) in statements and (write is None or call.id < write.id)]
    return [read for read in stale if read.started_at < race.history.hold.released_at] or stale


def _read_of_row(damaging: Call | None, stale: Sequence[Call]) -> Call | None:
    """Return the read that has loaded the row of an update or a deletion. Any other write relies on the last check."""
    last_check = stale[-1] if stale else None
    if damaging is None or damaging.change is None:
        return last_check
    if not damaging.change.updated_columns and damaging.change.operation is not WriteOperation.DELETE:
        return last_check
    of_row = [read for read in stale if table_of(read) == damaging.change.table and may_select_row(read, damaging)]
    return next((read for read in of_row if not _is_narrowed_down(read, of_row)), last_check)


def _is_narrowed_down(read: Call, reads: Sequence[Call]) -> bool:
    """Return whether another read has all conditions of this one and more, and so selects a subset of its rows."""
    return any(set(read.conditions) < set(other.conditions) for other in reads)


def _counterpart(call: Call | None, calls: Sequence[Call], usual_calls: Sequence[Call]) -> Call | None:
    """Return the usual call that has the same statement as one of a race, and as many of those before it."""
    if call is None:
        return None
    position = sum(statement_of(other) == statement_of(call) and other.id < call.id for other in calls)
    namesakes = [usual for usual in usual_calls if statement_of(usual) == statement_of(call)]
    return next(iter(namesakes[position:] or namesakes), None)
