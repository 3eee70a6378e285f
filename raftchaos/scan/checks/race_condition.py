"""The race condition check: two copies of a request at once must have the effect of one, or of two in sequence.

The first copy is held before each commit, and before each write or lock that follows a read or a commit. The second
runs meanwhile, until it ends or waits, so the order needs no luck. It is a weakness if they leave a duplicate, a lost
update or a repeated number, if both succeed where the second should get status 412, or if one gets status 500. A lost
update shows in numbers and documents, but not in texts.

Not a finding: a second copy that waits for a lock, is refused, or gets status 503, and a total that both copies compute
anew. The case is not tested if the second copy makes no call or waits inside the service, since a second process may
not wait. The same goes for two successes in place of any other refusal, which are harmless for a mere change of state.
"""

from __future__ import annotations

from dataclasses import replace
from http import HTTPStatus
from typing import Final

from msgspec import structs

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome
from raftchaos.scan.checks.framework.check import Judgment, Weakness
from raftchaos.scan.checks.framework.repetition_check import (
    CATCH_UP_SECONDS,
    RepetitionAnomalies,
    note_on,
    repetition_check,
    weakness_of,
)
from raftchaos.scan.checks.framework.repetition_wording import (
    IDEMPOTENCY_KEY_FIX,
    describe_anomalies,
    repeated_action,
    subject_of,
)
from raftchaos.scan.history.anomalies import AnomalyKind, Comparison, certain, doubted
from raftchaos.scan.history.copies import SecondCopy, is_server_error
from raftchaos.scan.history.effects import count_calls
from raftchaos.scan.history.essential_writes import essential_writes
from raftchaos.scan.history.totals import Measure, Quantity, TotalEffect
from raftchaos.scan.history.transactions import DATA_KINDS, may_write, returns_data, split_transactions
from raftchaos.scan.history.writes import resource_of, stored_writes
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap, NotTested
from raftchaos.scan.model.outcomes import OutcomeKind
from raftchaos.scan.model.profiles import call_key
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.planning import repetitions
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import describe_outcome, paragraph, request_label, without_backticks

GAVE_UP: Final = NotTested(
    "gave_up", "a copy ended while the scan held a call, so the two did not overlap. Raise the service's timeouts"
)
WAITED_IN_SERVICE: Final = NotTested(
    "waited_in_service",
    "a second copy was slow, or waited inside the service, as for a shared connection. A second process may not wait",
)
BOTH_SUCCEEDED: Final = NotTested(
    "both_succeeded",
    "two copies at once both made a change that is refused the second time in sequence. That is harmless for a mere "
    "change of state, but not for a voucher or a seat. Lock the row if it matters",
)
_FIXES: Final = {
    Problem.ROW_LOCK: "Lock the row that you check, as with `SELECT ... FOR UPDATE`, and keep the lock until the "
    "writes are committed. Or claim it with one conditional write, and go on only if that has changed it.",
    Problem.UNIQUE_CONSTRAINT: "Let a unique constraint decide which copy inserts the row, and answer its violation "
    "as you answer a duplicate.",
    Problem.ATOMIC_UPDATE: "Let the database compute the new value, as in `SET n = n + 1`, or lock the row when you "
    "read it.",
    Problem.IDEMPOTENCY_KEY: f"{IDEMPOTENCY_KEY_FIX} Or hold a lock in the database from the check to the write.",
}


def judge(comparison: Comparison, settings: ScanSettings) -> Judgment:
    history = comparison.history
    assert history.hold is not None, "the trial has taken effect"
    if history.hold.second_copy is SecondCopy.NOT_STARTED:
        return Gap.ONE_AT_A_TIME
    held = history.affected_calls[0]
    has_timed_out = any(call.outcome is CallOutcome.CLIENT_CLOSED for call in history.trace)
    if history.responded_at < history.hold.released_at or held.outcome is CallOutcome.CLIENT_CLOSED:
        return GAVE_UP
    outcomes = [copy.outcome for copy in history.copies]
    if any(outcome.kind is OutcomeKind.NO_RESPONSE for outcome in outcomes):
        return Gap.NO_OUTCOME
    anomalies = [*comparison.conflicting_values(held, history.hold.released_at), *comparison.duplicates(len(outcomes))]
    if not all(outcome.is_good for outcome in outcomes):  # The loser may keep a record of its attempt.
        anomalies = doubted(anomalies, comparison.is_pending_record)
    missing = comparison.missing() if any(outcome.is_good for outcome in outcomes) else []
    lesser_anomalies = [*comparison.unusual_rows(), *comparison.unbalanced(), *missing]
    second_status = comparison.baseline.second_status
    is_refused_in_sequence = (second_status or 0) >= HTTPStatus.BAD_REQUEST
    shared_write = _write_of_both_winners(comparison) if is_refused_in_sequence else None
    if certain(anomalies):
        weakness = weakness_of(comparison, certain(anomalies))
    elif second_status == HTTPStatus.PRECONDITION_FAILED and shared_write is not None:
        weakness = replace(weakness_of(comparison, ()), call=shared_write)
    elif certain(lesser_anomalies):
        weakness = weakness_of(comparison, certain(lesser_anomalies), harms.WORK_UNEVEN, CATCH_UP_SECONDS)
    elif _has_unhandled_error(comparison) and not has_timed_out:
        weakness = replace(weakness_of(comparison, (), harms.PASSING_ERROR), call=_rejected_write(comparison))
    elif shared_write is not None:
        return BOTH_SUCCEEDED
    elif history.hold.second_copy is SecondCopy.WAITING and not _has_met_lock(comparison, history.hold.released_at):
        return WAITED_IN_SERVICE
    else:
        return note_on(comparison, [*anomalies, *lesser_anomalies])
    return _with_read(weakness, comparison, held)


def _has_met_lock(comparison: Comparison, released_at: float) -> bool:
    """Return whether the second copy has polled for a lock, or has waited at a server where the first may hold one."""
    history = comparison.history
    held = history.affected_calls[0]
    own_calls = comparison.baseline.profile.own_calls(history.trace, comparison.baseline.background)
    first_calls = [call for call in history.trace if call.id < held.id]
    second_calls = [call for call in own_calls if call.id > held.id and call.started_at < released_at]
    usual_counts = count_calls(call for call in comparison.baseline.profile.last_calls if call.kind in DATA_KINDS)
    usual_calls = [call for call in second_calls if call_key(call) in usual_counts]
    is_refused = any(call.kind is CallKind.WRITE and call.rows_changed == 0 for call in usual_calls[-1:])
    # A worker may repeat any of the request's queries. Only what the first copy has written or locked can be a lock.
    claimed = {_lock_key(call) for call in first_calls if may_write(call) or call.takes_lock}
    polls = count_calls(call for call in usual_calls if _lock_key(call) in claimed and not _is_accepted_write(call))
    if is_refused or not polls <= usual_counts:
        return True
    locking = {each.calls[0].proxy for each in split_transactions(first_calls) if each.is_open}
    locking.update(call.proxy for call in first_calls if call.takes_lock)
    waiting = (call for call in second_calls if call.ended_at is None or call.ended_at >= released_at)
    return any(call.proxy in locking and call.connection != held.connection for call in waiting)


def _is_accepted_write(call: Call) -> bool:
    """Return whether the server has applied a write. It refuses one that asks for a lock which another client holds."""
    return call.change is not None and call.outcome is CallOutcome.ANSWERED and call.rows_changed != 0


def _lock_key(call: Call) -> tuple[str, str]:
    """Return what the calls for one lock share: their table, or their command if it names none, as in Redis."""
    dependency, resource = resource_of(call)
    return (dependency, resource or call.name)


def _write_of_both_winners(comparison: Comparison) -> Call | None:
    """Return a write that two successful copies have both made, although in sequence only the first does."""
    if not all(copy.outcome.is_good for copy in comparison.history.copies):
        return None
    profile = comparison.baseline.profile
    stored = count_calls(comparison.total.all_writes)
    serial = count_calls(comparison.baseline.runs[-1].twice.all_writes)
    writes = (
        write for write in essential_writes(profile, comparison.baseline.classifier) if not write.example.is_message
    )
    return next((each.example for each in writes if serial[each.key] < 2 * each.count <= stored[each.key]), None)


def _has_unhandled_error(comparison: Comparison) -> bool:
    """Return whether a copy got 500, and no serial run does. With 503, a service asks for a retry on purpose."""
    if any(is_server_error(run.second_outcome) for run in comparison.baseline.runs):
        return False
    return any(copy.outcome.status == HTTPStatus.INTERNAL_SERVER_ERROR for copy in comparison.history.copies)


def _rejected_write(comparison: Comparison) -> Call | None:
    """Return the first usual call that a server has answered with an error during the race."""
    rejected = {call_key(call) for call in comparison.history.trace if call.outcome is CallOutcome.ERROR}
    return next((call for call in comparison.baseline.profile.last_calls if call_key(call) in rejected), None)


def _with_read(weakness: Weakness, comparison: Comparison, held: Call) -> Weakness:
    """Add the read on which the first copy has probably relied: its last one of a table that the request writes."""
    profile = comparison.baseline.profile
    write = weakness.call or held
    usual = TotalEffect(stored_writes(profile.last_calls))
    written = {resource_of(each.example) for each in profile.effect if not returns_data(each.example)}
    remaining = count_calls(call for call in comparison.history.trace if call.id < held.id)
    reads = []
    for call in profile.last_calls:
        if returns_data(call) and remaining[call_key(call)] > 0 and resource_of(call) in written:
            remaining[call_key(call)] -= 1
            reads.append(call)
    same_table = [read for read in reads if resource_of(read) == resource_of(write)]
    is_insert = usual.counts[Quantity(Measure.ROWS, *resource_of(write))] > 0
    evidence = structs.replace(weakness.evidence, is_checked_insert=is_insert and bool(same_table))
    return replace(weakness, evidence=evidence, read=next(reversed(same_table or reads), None))


def describe(finding: Finding, dependency: Dependency) -> Description:
    evidence: RepetitionAnomalies = finding.evidence
    request = without_backticks(request_label(finding.site.request))
    first, second = map(describe_outcome, evidence.outcomes)
    harm, problem = _harm_and_problem(evidence)
    return Description(
        title=f"Two requests at once {harm}: {request}",
        text=paragraph(
            f"While one copy of the request was about to send {finding.site.call}, a second one ran, as after a double "
            "click.",
            f"Both {first}." if first == second else f"The first {first}, and the second {second}.",
            describe_anomalies(evidence.anomalies),
            f"One after the other, that did not happen, and the second {describe_outcome(evidence.serial_outcome)}.",
        ),
        fix=_FIXES[problem],
        problem=problem,
        advised_dependency=next((anomaly.quantity.dependency for anomaly in evidence.anomalies), None),
    )


def _harm_and_problem(evidence: RepetitionAnomalies) -> tuple[str, Problem]:
    problem = Problem.UNIQUE_CONSTRAINT if evidence.is_checked_insert else Problem.ROW_LOCK
    if not evidence.anomalies:
        return "cause status 500" if any(map(is_server_error, evidence.outcomes)) else "both succeed", problem
    anomaly = evidence.anomalies[0]
    subject = subject_of(anomaly.quantity)
    match anomaly.kind:
        case AnomalyKind.DUPLICATE:
            is_call = anomaly.quantity.measure is Measure.CALLS
            return f"duplicate {repeated_action(anomaly.quantity)}", Problem.IDEMPOTENCY_KEY if is_call else problem
        case AnomalyKind.LOST_UPDATE:
            return f"lose an update of {subject}", Problem.ATOMIC_UPDATE
        case AnomalyKind.REPEATED_NUMBER:
            return f"get the same {subject}", Problem.ROW_LOCK
        case AnomalyKind.OVERWRITTEN:
            return f"leave a wrong {subject}", Problem.ROW_LOCK
        case _:
            return "leave incomplete data", Problem.ROW_LOCK


CHECK = repetition_check(
    name="race_condition",
    summary="Two copies of a request at once, as after a double click, have the effect of one, or of two in sequence.",
    planner=repetitions.races,
    judge=judge,
    describe=describe,
)
