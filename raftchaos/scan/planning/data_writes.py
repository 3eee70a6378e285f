"""Finds the writes that do the work of a request, and the best call at which to hold it for a race.

Most races are of one kind: a request reads a row, decides on it, and then changes it, while another request does the
same in between. So the first request should wait after that read, and before it has taken any lock. Incidental writes,
such as the update of a token's last use, often come earlier and are no guide to that place.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.proxy.results.calls import Call, ValueKind, WriteOperation
from raftchaos.scan.history.stale_reads import may_select_row
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import Transaction, may_write, returns_data, split_transactions
from raftchaos.scan.planning.knowledge import Knowledge

_MIN_STEPS_FOR_ROUTINE: Final = 4
"""The number of steps that must all make the same write before it counts as incidental.

Two or three steps may well make the same change that matters, such as an increment of one balance.
"""
_RELATIVE_KINDS: Final = (ValueKind.INCREMENT, ValueKind.DECREMENT)


def writes_of_data(writes: Iterable[Call], profile: RequestProfile, knowledge: Knowledge) -> list[Call]:
    """Return those of a request's writes that go to a database, without logs and the like."""
    return [
        write
        for write in writes
        if traits_of(write.protocol).is_database
        and write.tables_written
        and not knowledge.classifier.classify(write, profile).role.is_incidental
        and not _is_made_by_all_steps(write, profile, knowledge)
    ]


def _is_made_by_all_steps(write: Call, profile: RequestProfile, knowledge: Knowledge) -> bool:
    """Return whether each step stores the same values in the same row, as when it marks its token as used."""
    if write.change is None or not write.change.row_digest:
        return False
    content = _content_without_times(write)
    step_count = 0
    for step in knowledge.working_profiles:
        if step.flow != profile.flow or not step.calls:
            continue
        if content not in map(_content_without_times, filter(may_write, step.last_calls)):
            return False
        step_count += 1
    return step_count >= _MIN_STEPS_FOR_ROUTINE


def _content_without_times(write: Call) -> list[object]:
    content: list[object] = []
    for change in write.changes:
        assignments = [assignment for assignment in change.assignments if assignment.kind is not ValueKind.TIME]
        content.append((change.table, change.row_digest, assignments))
    return content


def best_hold_point(points: Sequence[Call], calls: Sequence[Call], data_writes: Sequence[Call]) -> Call:
    """Return the call at which a race is most likely to show a weakness.

    This is the call before the deciding write. The deciding write is the first that replaces a row which the request
    has read or, if there is none, the first that adds to a table which it has read. If no write depends on a read, the
    request is held at its first write of data.

    Args:
        points: The calls at which the request can be held, in order. There is at least one.
        calls: All calls of the same send.
        data_writes: Its writes of data.
    """
    transactions = {call.id: transaction for transaction in split_transactions(calls) for call in transaction.calls}
    replacing_writes = [write for write in data_writes if _replaces_row(write)]
    for writes in (replacing_writes, data_writes):
        candidates = []
        for write in writes:
            read = _last_read_before(write, calls)
            if read is None:
                continue
            between = [point for point in points if read.id < point.id <= write.id]
            if between:
                candidates.append(_point_before_locks(between, transactions[write.id]))
        if candidates:
            return min(candidates, key=lambda point: point.id)
    first_write_id = min((write.id for write in data_writes), default=points[0].id)
    earlier_points = [point for point in points if point.id <= first_write_id]
    return earlier_points[-1] if earlier_points else points[0]


def _replaces_row(write: Call) -> bool:
    """Return whether a write deletes a row or overwrites a value.

    Increments do not count, because the server computes them without any read by the service.
    """
    for change in write.changes:
        sets_value = any(assignment.kind not in _RELATIVE_KINDS for assignment in change.assignments)
        if change.operation is WriteOperation.DELETE or (change.operation is not WriteOperation.INSERT and sets_value):
            return True
    return False


def _last_read_before(write: Call, calls: Sequence[Call]) -> Call | None:
    """Return the last read before a write that may have selected its row, and that has not locked it."""
    for call in reversed(calls):
        if call.id < write.id and returns_data(call) and not call.takes_lock and may_select_row(call, write):
            return call
    return None


def _point_before_locks(points: Sequence[Call], transaction: Transaction) -> Call:
    """Return the first hold point that takes a lock or belongs to `transaction`, or else the last hold point."""
    own_ids = {call.id for call in transaction.calls}
    return next((point for point in points if point.takes_lock or point.id in own_ids), points[-1])
