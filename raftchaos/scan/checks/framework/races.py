"""Reads from the trace of a race whether its requests have met, and why one has failed."""

from collections.abc import Iterable, Mapping, Sequence
from http import HTTPStatus
from typing import Final

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome
from raftchaos.scan.history.effects import count_calls
from raftchaos.scan.history.requests import Blocked, History, SecondCopy, is_server_error
from raftchaos.scan.history.writes import resource_of
from raftchaos.scan.model.cases import Exemption, Gap, GapKind, NotTested
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import Background, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import DATA_KINDS, may_write, split_transactions
from raftchaos.scan.planning.sqlite import is_sqlite

GAVE_UP: Final = NotTested(
    "gave_up",
    "a copy ended while the scan held a call, so the two did not overlap",
    GapKind.UNTESTED,
    remedy="Raise the service's timeouts",
)
WAITED_IN_SERVICE: Final = NotTested(
    "waited_in_service",
    "a call of the second copy was too slow for the two to overlap",
    GapKind.UNTESTED,
    may_be_chance=True,
    remedy="If the machine was busy, scan again",
)
SHARED_CONNECTION: Final = NotTested(
    "shared_connection",
    "the second copy waited behind the first on one connection, so the scan could not choose their order",
    GapKind.NOTE,
)
_REASONS_AFTER_BLOCK: Final[Mapping[Blocked, Exemption | None]] = {
    Blocked.EVENT_LOOP: None,
    Blocked.SERVICE: Gap.ONE_AT_A_TIME,
    Blocked.CONNECTION: SHARED_CONNECTION,
}
"""What a race without damage leaves open if its requests were sent at once. Only in an event loop must they meet."""


def why_no_overlap(history: History) -> Exemption | None:
    """Return why a race that has taken effect cannot be judged, or None if both requests have met and ended."""
    assert history.hold is not None, "the trial has taken effect"
    if history.hold.second_copy is SecondCopy.NOT_STARTED:
        return Gap.ONE_AT_A_TIME
    held = history.affected_calls[0]
    # A SQLite transaction that has outlasted its busy timeout never ends in the trace.
    is_given_up = held.outcome is CallOutcome.CLIENT_CLOSED or (is_sqlite(held) and held.ended_at is None)
    if is_given_up or history.responded_at < history.hold.released_at:
        return GAVE_UP
    return Gap.NO_OUTCOME if any(copy.outcome.kind is OutcomeKind.NO_RESPONSE for copy in history.copies) else None


def reason_for_wait(history: History, profile: RequestProfile, background: Background) -> Exemption | None:
    """Return why a race cannot pass although its second request has waited. `profile` is that request's.

    That is None if it has not waited, has polled for a lock, or has waited at a server where the first may hold one.
    """
    hold = history.hold
    if hold is not None and hold.blocked is not None:
        return _REASONS_AFTER_BLOCK[hold.blocked]
    if hold is None or hold.second_copy is not SecondCopy.WAITING:
        return None
    if history.trial.locked_table is not None:
        return _reason_for_wait_behind_lock(history)
    held = history.affected_calls[0]
    own_calls = profile.own_calls(history.trace, background)
    first_calls = [call for call in history.trace if call.id < held.id]
    second_calls = [call for call in own_calls if call.id > held.id and call.started_at < hold.released_at]
    if _polls_for_lock(first_calls, second_calls, profile):
        return None
    locking = {transaction.calls[0].proxy for transaction in split_transactions(first_calls) if transaction.is_open}
    locking.update(call.proxy for call in first_calls if call.takes_lock)
    waiting = [call for call in second_calls if call.ended_at is None or call.ended_at >= hold.released_at]
    if any(call.proxy in locking and call.connection != held.connection for call in waiting):
        return None
    if any(call.connection == held.connection for call in waiting):
        return SHARED_CONNECTION
    return WAITED_IN_SERVICE if waiting else Gap.ONE_AT_A_TIME


def _reason_for_wait_behind_lock(history: History) -> Exemption | None:
    """Return why two copies have not met at a locked table, or None if both have waited at its server."""
    assert history.hold is not None, "the trial has taken effect"
    released_at = history.hold.released_at
    calls = [call for call in history.trace if call.proxy == history.trial.dependency and call.started_at < released_at]
    waiting = [call for call in calls if call.ended_at is None or call.ended_at >= released_at]
    if len({call.connection for call in waiting}) > 1:
        return None
    return SHARED_CONNECTION if len(waiting) > 1 else Gap.ONE_AT_A_TIME


def _polls_for_lock(first_calls: Sequence[Call], second_calls: Sequence[Call], profile: RequestProfile) -> bool:
    """Return whether the last write of the second request was refused, or it keeps asking for what the first holds."""
    usual_counts = count_calls(call for call in profile.last_calls if call.kind in DATA_KINDS)
    usual_calls = [call for call in second_calls if call_key(call) in usual_counts]
    if usual_calls and usual_calls[-1].kind is CallKind.WRITE and usual_calls[-1].rows_changed == 0:
        return True
    # A worker may repeat any of the request's queries. Only what the first copy has written or locked can be a lock.
    claimed = {_lock_key(call) for call in first_calls if may_write(call) or call.takes_lock}
    polls = count_calls(call for call in usual_calls if _lock_key(call) in claimed and not _is_accepted_write(call))
    return not polls <= usual_counts


def _is_accepted_write(call: Call) -> bool:
    """Return whether the server has applied a write. It refuses one that asks for a lock which another client holds."""
    return call.change is not None and call.outcome is CallOutcome.ANSWERED and call.rows_changed != 0


def _lock_key(call: Call) -> tuple[str, str]:
    """Return a key that is equal for the calls on one lock: the dependency, and the table or else the command."""
    dependency, resource = resource_of(call)
    return (dependency, resource or call.name)


def has_unhandled_error(history: History, serial_outcomes: Iterable[Outcome], rejected: Call | None) -> bool:
    """Return whether a race has caused a server error that no serial run has.

    Unless a constraint was violated, only status 500 counts, since one such as 503 deliberately asks for a retry.
    """
    has_timed_out = any(call.outcome is CallOutcome.CLIENT_CLOSED for call in history.trace)
    if has_timed_out or any(map(is_server_error, serial_outcomes)):
        return False
    statuses = [copy.outcome.status for copy in history.copies if is_server_error(copy.outcome)]
    has_violation = rejected is not None and rejected.violation is not None
    return bool(statuses) if has_violation else HTTPStatus.INTERNAL_SERVER_ERROR in statuses


def rejected_call(history: History, usual_calls: Iterable[Call]) -> Call | None:
    """Return the first call that a database has rejected in a race, but accepts in a clean run."""
    accepted = count_calls(call for call in usual_calls if call.outcome is CallOutcome.ANSWERED)
    errors = (call for call in history.trace if call.outcome is CallOutcome.ERROR)
    return next((call for call in errors if accepted[call_key(call)] and traits_of(call.protocol).is_database), None)
