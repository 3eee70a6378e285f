"""The unsafe retry check: when a client sends a failed request again, its work must be done completely, and once.

A transaction protects a request only up to its first commit. So each commit and each outside write is interrupted in
turn, and the scan then retries as a client does. The call is reset for as long as the service tries it, or loses its
reply. In the part `unsafe_retry.crash`, the service is killed while it waits for that reply: unlike a failed call, a
crash runs no code that cleans up, and erases what the service keeps in its memory.

It is a weakness if the retries stay blocked, if work is missing, or if more is done than by two requests in sequence.
So are new rows with other values than a single request gives them, as when a retry takes its own work for older data.

Not a finding: a write without which the request also succeeds, a second pending record, a compensating call, a message
about committed data that goes out twice, a lock that seems to expire, a session that the crash has ended, and a missing
write that a later step of the flow makes.

The scan waits only so long. Work that a job completes minutes later, and a claim that expires after `--timeout`, can be
reported as unfinished.

A retry that makes a new key is noticed in SQL and MongoDB, but not in a Redis `SET` or in the path of a PUT.
"""

from collections.abc import Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from msgspec import structs

from raftchaos.proxy.results.calls import Call, CallOutcome, CallProtocol, ConditionKind
from raftchaos.reports.text import format_duration
from raftchaos.scan.checks.framework.check import Judgment, Weakness
from raftchaos.scan.checks.framework.repetition_check import (
    NOTHING_STORED,
    Anomalies,
    is_expected_again,
    lacks_all_data,
    note_on,
    repetition_check,
    weakness_of,
    weakness_of_uneven_work,
)
from raftchaos.scan.checks.framework.repetition_wording import (
    AFTER_COMMIT_FIX,
    IDEMPOTENCY_KEY_FIX,
    caveat_of,
    describe_anomalies,
    repeated_action,
)
from raftchaos.scan.history.classifier import sets_deadline
from raftchaos.scan.history.effects import Effects
from raftchaos.scan.history.requests import is_accepted, is_temporary_failure
from raftchaos.scan.history.serializability.anomalies import AnomalyKind, certain, doubted
from raftchaos.scan.history.serializability.baselines import MAX_LEASE_SECONDS
from raftchaos.scan.history.serializability.comparison import CopyComparison
from raftchaos.scan.history.totals import Measure, TotalEffect
from raftchaos.scan.history.writes import resource_of
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import GapKind, NotApplicable, NotTested
from raftchaos.scan.model.names import has_verb
from raftchaos.scan.model.profiles import call_key
from raftchaos.scan.planning import repetitions
from raftchaos.scan.planning.data_writes import writes_of_data
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Flaw, FlawKind, Problem
from raftchaos.scan.wording.sentences import call_label, describe_outcome, paragraph, request_label

_ERASING_COMMANDS: Final = ("DROP", "TRUNCATE", "FLUSH")

NOT_RETRIED: Final = NotApplicable("not_retried", "the request succeeded despite the fault, so no client retries it")
MAY_BE_LEASE: Final = NotTested(
    "may_be_lease",
    "retries were refused after a failure, but what blocks them seems to expire",
    GapKind.NOTE,
    remedy="Make sure that it does",
)
STILL_PENDING: Final = NotTested(
    "still_pending",
    "a retry got 202, and its work was left for later",
    GapKind.NOTE,
    remedy="Make sure that something completes it",
)
NOT_RECOVERED: Final = NotTested(
    "not_recovered", "the retries failed, but so did new requests, as while a circuit breaker is open", GapKind.UNTESTED
)
RETRY_REJECTED: Final = NotTested(
    "retry_rejected",
    "the service rejected the retry, perhaps because its token or its session was no longer valid",
    GapKind.UNTESTED,
)
RESETS_DATA: Final = NotTested(
    "resets_data",
    "the service erases or adds data when it starts",
    GapKind.UNTESTED,
    remedy="Prepare the data before the scan",
)


def judge_retry(comparison: CopyComparison, knowledge: Knowledge) -> Judgment:
    """Judge a request that has failed and was sent again. A failure that it hides is a matter for other checks."""
    copies = comparison.history.copies
    if len(copies) == 1:
        # The work counts as lost only if nothing was written, since any write may have handed it on, as to a queue.
        is_lost = (
            comparison.history.outcome.is_good and not comparison.run.effect.all_writes and lacks_all_data(comparison)
        )
        return NOTHING_STORED if is_lost else NOT_RETRIED
    last = copies[-1].outcome
    missing = comparison.missing()
    is_blocked = is_temporary_failure(last) and last.status != comparison.baseline.second_status
    if certain(missing) or is_blocked:
        if last.status == HTTPStatus.ACCEPTED != comparison.baseline.profile.outcome.status:
            return STILL_PENDING
        if not is_accepted(last) and (excuse := _excuse_for_refusal(comparison)) is not None:
            return excuse
        grace_seconds = knowledge.settings.recovery_seconds if is_temporary_failure(last) else 0.0
        # What blocks the retries may still expire after the scan has stopped waiting.
        weakness = weakness_of(comparison, missing, harms.WORK_UNEVEN if is_blocked else harms.DATA_LOST, grace_seconds)
        if comparison.history.affected_calls[0].is_message:
            # The service has to handle the failure of the message, so the report shows the line that sends it.
            weakness = replace(weakness, call=None)
        flaws = _early_commit(comparison, knowledge) if weakness.damage.tables else ()
        damage = structs.replace(weakness.damage, flaws=flaws)
        return replace(
            weakness, cause=f"{weakness.cause}:unfinished", symptom_of=(check_names.PARTIAL_WRITE,), damage=damage
        )

    duplicates = doubted(comparison.duplicates(), lambda quantity: is_expected_again(quantity, comparison))
    unbalanced = comparison.unbalanced()
    other_values = [anomaly for anomaly in comparison.anomalies if anomaly.kind is AnomalyKind.WRONG_VALUE]
    if certain(duplicates):
        weakness = weakness_of(comparison, duplicates)
    elif certain(unbalanced):
        weakness = weakness_of_uneven_work(comparison, unbalanced)
    elif certain(other_values):
        weakness = weakness_of(comparison, other_values, harms.WORK_UNEVEN)
        return replace(weakness, cause=f"{weakness.cause}:different", symptom_of=(check_names.PARTIAL_WRITE,))
    else:
        return note_on(comparison, [*missing, *duplicates, *unbalanced, *other_values])
    is_outside = all(anomaly.quantity.is_outside for anomaly in certain([*duplicates, *unbalanced]))
    if is_outside:
        causes = (check_names.EFFECT_WITHOUT_COMMIT, check_names.DUPLICATE_WRITE, check_names.LATE_WRITE)
        return replace(weakness, cause=f"{weakness.cause}:resent", symptom_of=causes)
    return replace(weakness, cause=f"{weakness.cause}:repeated", symptom_of=(check_names.PARTIAL_WRITE,))


def _early_commit(comparison: CopyComparison, knowledge: Knowledge) -> tuple[Flaw, ...]:
    """Return the flaw at the first write of data that the failed attempt has stored, if there is such a write."""
    retried_at = comparison.history.copies[1].sent_at
    stored = [write for write in comparison.run.effect.all_writes if write.started_at < retried_at]
    data_writes = writes_of_data(stored, comparison.baseline.profile, knowledge)
    if not data_writes:
        return ()
    first = data_writes[0]
    columns = sorted(assignment.column for change in first.changes for assignment in change.assignments)
    return (Flaw(FlawKind.EARLY_COMMIT, call_key(first), columns=tuple(columns)),)


def _excuse_for_refusal(comparison: CopyComparison) -> NotTested | None:
    """Return why a sound service may have refused the last retry, or None."""
    history = comparison.history
    last = history.copies[-1]
    if history.recovery.failed_requests or not history.recovery.is_complete:
        return NOT_RECOVERED
    last_calls = [call for call in history.trace if call.started_at >= last.sent_at]
    if any(call.outcome is CallOutcome.CONNECTION_LOST for call in last_calls):
        return NOT_RECOVERED
    claims = [write for write in Effects.of(history).stored if write.started_at < history.copies[1].sent_at]
    is_usual_refusal = last.outcome.status == comparison.baseline.second_status
    has_stored_data = comparison.has_stored_data(TotalEffect(claims))
    if is_usual_refusal and has_stored_data:
        return None
    if is_temporary_failure(last.outcome):
        baseline = comparison.baseline
        claims = [
            write for write in claims if not baseline.classifier.classify(write, baseline.profile).role.may_be_lost
        ]
        may_end = last.outcome.is_rate_limited or any(_may_expire(claim, last_calls) for claim in claims)
        return MAY_BE_LEASE if may_end else None
    is_unauthorized = last.outcome.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
    return RETRY_REJECTED if is_unauthorized or not has_stored_data else None


def _may_expire(claim: Call, retry_calls: Sequence[Call]) -> bool:
    """Return whether a write sets a deadline, or the retry has looked for its row with a limit, as on its age."""
    if claim.change is not None and claim.change.ttl_seconds is not None:
        return claim.change.ttl_seconds <= MAX_LEASE_SECONDS
    tests = (test for call in retry_calls if resource_of(call) == resource_of(claim) for test in call.conditions)
    return sets_deadline(claim) or any(test.kind is ConditionKind.ORDER for test in tests)


def judge_crash(comparison: CopyComparison, knowledge: Knowledge) -> Judgment:
    """Judge the retry that has followed a crash, unless the start in between has changed the data."""
    history = comparison.history
    if any(has_verb(call.name, _ERASING_COMMANDS) for call in history.trace):
        return RESETS_DATA
    judgment = judge_retry(comparison, knowledge)
    if not isinstance(judgment, Weakness):
        return judgment
    if judgment.call is not None and judgment.call.change is not None:
        for write in comparison.run.effect.all_writes:
            is_at_start = history.responded_at < write.started_at < history.copies[1].sent_at
            if is_at_start and resource_of(write) == resource_of(judgment.call):
                return RESETS_DATA
    return replace(judgment, cause=f"{judgment.cause}:crash")


def describe(finding: Finding, dependency: Dependency) -> Description:
    evidence: Anomalies = finding.evidence
    request = request_label(finding.site.request)
    call = call_label(finding)
    failure = "got no reply from" if evidence.fault_type == "lose_reply" else "failed at"
    interruption = f"When {call} {failure} {dependency.name}, {request} {describe_outcome(evidence.outcomes[0])}."
    # A crash trial uses this fault to hold the reply until the service is killed.
    is_crash = evidence.fault_type == "blackhole"
    if is_crash:
        interruption = f"The service was killed after {request} had sent {call} to {dependency.name}."
    last = evidence.outcomes[-1]
    first = next(iter(evidence.anomalies), None)
    reaction = f"Sent again, it {describe_outcome(last)}."
    fix = "Make the writes that belong together in one transaction, so that a failure leaves none of them."
    problem: Problem | None = Problem.SINGLE_TRANSACTION
    advised = None if first is None else first.quantity.dependency
    if first is None or first.kind in (AnomalyKind.MISSING, AnomalyKind.OVERWRITTEN):
        harm = "does not finish the work"
        if is_temporary_failure(last):
            reaction = f"Its retries still {describe_outcome(last)} after {format_duration(evidence.watched_seconds)}."
        if first is None or (is_temporary_failure(last) and last.status != evidence.serial_outcomes[0][-1].status):
            harm = "stays blocked"
            fix += " If the request first takes a lock, or claims its idempotency key, let that expire soon."
            problem = None
        elif finding.dependency != first.quantity.dependency or first.quantity.is_outside:
            fix = (
                "No transaction spans both servers. Let a retry continue where the first attempt has stopped, or write "
                "the outside call to an outbox table in the same transaction as the data, and let a worker send it."
            )
            problem = None
    elif first.kind is AnomalyKind.UNBALANCED:
        doubled = next((anomaly for anomaly in evidence.anomalies if anomaly.matched_order != 0), first)
        harm = f"duplicates {repeated_action(doubled.quantity)} without the rest of the work"
    elif first.kind is AnomalyKind.WRONG_VALUE:
        harm = f"stores other values in {first.quantity.name}"
    else:
        harm = f"duplicates {repeated_action(first.quantity)}"
        if first.quantity.measure is Measure.CALLS:
            fix = IDEMPOTENCY_KEY_FIX
            problem = Problem.IDEMPOTENCY_KEY
        elif first.quantity.measure is Measure.MESSAGES:
            fix = AFTER_COMMIT_FIX
            problem = Problem.EFFECT_AFTER_COMMIT
            advised = None
    if problem is Problem.SINGLE_TRANSACTION and dependency.protocol == CallProtocol.SQLITE:
        fix += ' Begin it with `BEGIN IMMEDIATE`, or two requests at once may cause "database is locked".'
        problem = Problem.IMMEDIATE_TRANSACTION
    title = f"{'A retry after a crash' if is_crash else 'A retry'} {harm}"
    return Description(
        title=f"{title}: {request}",
        generic_title=title,
        text=paragraph(interruption, reaction, describe_anomalies(evidence.anomalies)),
        fix=fix,
        problem=problem,
        advised_dependency=advised,
        caveat=caveat_of(evidence.anomalies),
    )


CHECK = repetition_check(
    name=check_names.UNSAFE_RETRY,
    summary="A failed request and the retry of its client have the effect of one request, or of two in sequence.",
    planner=repetitions.retries,
    judge=judge_retry,
    describe=describe,
)
CRASH_CHECK = repetition_check(
    name=check_names.UNSAFE_RETRY_CRASH,
    summary="A request that a crash interrupts and its retry have the effect of one request, or of two in sequence.",
    planner=repetitions.crashes,
    judge=judge_crash,
    describe=describe,
)
