"""The race condition check: two copies of a request at once must have the effect of one, or of two in sequence.

The first copy is held before each commit, and before each write or lock that follows a read or a commit. The second
runs meanwhile, until it ends or waits, so the order needs no luck. It is a weakness if they leave a duplicate, a lost
update or a repeated number, or if both succeed where the second should get status 412. So is status 500, and any other
server error after a constraint has rejected a write. A lost update shows in numbers and documents, but not in texts.

Not a finding: a second copy that waits for a lock, is refused, or is asked to retry, and a total that both copies
compute anew. The case is not tested if the second copy makes no call or waits inside the service, since a second
process may not wait. Two successes in place of any other refusal are suspicious: they are harmless for a mere change of
state, but not for a voucher.

The part `race_condition.pair` sends two different requests of a flow at once. A writing step races with the next one,
if one of them reads rows that the other writes, and the second needs nothing from the response to the first. It also
races with the same step in a second run of the flow, as of another user, if both make the same read of a table that
they write. Each request is held before the writes that follow such a read, and before the COMMIT after them. The
statuses and the total effect must then be those of one of the two serial orders, and status 500 is a weakness if no
order has it. Any other status that no order has, such as 409, is no finding. A pair is not tested if the flow breaks
before it, or if only the race gets status 429. A request that answers as usual, although neither has stored its main
write, is a weakness. If only the other has, or the response differs, that is suspicious. An audit trail that lists the
same old value twice gets a note, and so does work that may have been undone, as by a refund.
The last writer may win, unless other data must fit the column.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from msgspec import structs

from raftchaos.proxy.results.calls import Call, WriteOperation
from raftchaos.scan.checks.framework import pair_check, pair_wording, races
from raftchaos.scan.checks.framework.check import Check, Judgment, Weakness
from raftchaos.scan.checks.framework.repetition_check import RepetitionAnomalies, note_on, repetition_check, weakness_of
from raftchaos.scan.checks.framework.repetition_wording import (
    IDEMPOTENCY_KEY_FIX,
    describe_anomalies,
    repeated_action,
    subject_of,
)
from raftchaos.scan.history.anomalies import Anomaly, AnomalyKind, Comparison, certain, doubted
from raftchaos.scan.history.baseline import route_of
from raftchaos.scan.history.classifier import words_of
from raftchaos.scan.history.effects import count_calls
from raftchaos.scan.history.essential_writes import essential_writes
from raftchaos.scan.history.requests import is_server_error
from raftchaos.scan.history.stale_reads import StaleRead, find_stale_reads
from raftchaos.scan.history.totals import Measure
from raftchaos.scan.history.writes import resource_of
from raftchaos.scan.model import harms
from raftchaos.scan.model.profiles import RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.planning import pairs, repetitions
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem, severity_rank
from raftchaos.scan.wording.sentences import describe_outcome, paragraph, request_label

_FIXES: Final = {
    Problem.ROW_LOCK: "Lock the row that you check, as with `SELECT ... FOR UPDATE`, and keep the lock until the "
    "writes are committed. Or claim it with one conditional write, and go on only if that has changed it.",
    Problem.UNIQUE_CONSTRAINT: "Let a unique constraint decide which copy inserts the row, and answer its violation "
    "as you answer a duplicate.",
    Problem.ATOMIC_UPDATE: races.ATOMIC_UPDATE_FIX,
    Problem.IDEMPOTENCY_KEY: f"{IDEMPOTENCY_KEY_FIX} Or hold a lock in the database from the check to the write.",
}


def judge(comparison: Comparison, settings: ScanSettings) -> Judgment:
    history = comparison.history
    profile = comparison.baseline.profile
    assert history.hold is not None, "the trial has taken effect"
    if gap := races.why_no_overlap(history):
        return gap
    held = history.affected_calls[0]
    outcomes = [copy.outcome for copy in history.copies]
    anomalies = [*comparison.conflicting_values(held, history.hold.released_at), *comparison.duplicates(len(outcomes))]
    if not all(outcome.is_good for outcome in outcomes):  # The loser may keep a record of its attempt.
        anomalies = doubted(anomalies, comparison.is_pending_record)
    missing = comparison.missing() if any(outcome.is_good for outcome in outcomes) else []
    lesser_anomalies = [*comparison.unbalanced(), *missing]
    second_status = comparison.baseline.second_status
    is_refused_in_sequence = (second_status or 0) >= HTTPStatus.BAD_REQUEST
    shared_write = _write_of_both_winners(comparison) if is_refused_in_sequence else None
    stale_reads = find_stale_reads(comparison, held, history.hold.released_at)
    # The check on which a request relies is among the reads that a second copy in sequence makes too.
    checks = [each for each in stale_reads if call_key(each.read) in comparison.baseline.runs[-1].second_reads]
    anomalies.sort(key=lambda anomaly: _rank(anomaly, comparison, checks))
    rejected = races.rejected_call(history, profile.last_calls)
    is_overwrite = shared_write is not None and not (_is_insert(shared_write) and certain(anomalies))
    is_lost_edit = is_overwrite and second_status == HTTPStatus.PRECONDITION_FAILED
    weaknesses = [weakness_of(comparison, anomalies)] if certain(anomalies) else []
    if certain(lesser_anomalies):
        weaknesses.append(weakness_of(comparison, lesser_anomalies, harms.WORK_UNEVEN))
    if is_lost_edit:
        weakness = replace(weakness_of(comparison, anomalies), severity=harms.DATA_LOST, call=shared_write)
    elif weaknesses:
        weakness = min(weaknesses, key=lambda each: severity_rank(each.severity))
    elif races.has_unhandled_error(history, [run.second_outcome for run in comparison.baseline.runs], rejected):
        usual_calls = (call for call in profile.last_calls if rejected and call_key(call) == call_key(rejected))
        weakness = replace(weakness_of(comparison, (), harms.PASSING_ERROR), call=next(usual_calls, None))
    elif shared_write is not None:
        return races.BOTH_SUCCEEDED
    elif gap := races.reason_for_wait(history, profile, comparison.baseline.background):
        return gap
    else:
        return note_on(comparison, [*anomalies, *lesser_anomalies])
    rejected_name = None if rejected is None else rejected.name
    evidence = structs.replace(weakness.evidence, rejected_call=rejected_name, is_lost_edit=is_lost_edit)
    suspects = checks if certain(anomalies) else stale_reads
    return _with_cause(replace(weakness, evidence=evidence), suspects, profile)


def _write_of_both_winners(comparison: Comparison) -> Call | None:
    """Return a write that both successful copies have made, but in sequence only the first. Inserts come last."""
    if not all(copy.outcome.is_good for copy in comparison.history.copies):
        return None
    stored = count_calls(comparison.total.all_writes)
    serial = count_calls(comparison.baseline.runs[-1].twice.all_writes)
    essential = essential_writes(comparison.baseline.profile, comparison.baseline.classifier)
    writes = (write for write in essential if not write.example.is_message)
    shared = (each.example for each in writes if serial[each.key] < 2 * each.count <= stored[each.key])
    return min(shared, key=_is_insert, default=None)


def _is_insert(write: Call) -> bool:
    return write.change is not None and write.change.operation is WriteOperation.INSERT


def _rank(anomaly: Anomaly, comparison: Comparison, checks: Sequence[StaleRead]) -> tuple[int, bool, int]:
    """Return a key that puts the most telling anomaly first."""
    quantity = anomaly.quantity
    if anomaly.kind is not AnomalyKind.DUPLICATE:
        # Documents and totals are usually derived from a plain number, as `total_qty` is from `qty`.
        return (0, anomaly.is_document, len(words_of(quantity.column or "")))
    # What precedes the last check only prepares the work, as an address does. An order is single, unlike its lines.
    write = comparison.baseline.usual_write(quantity)
    return (1, write is None or any(check.read.id > write.id for check in checks), abs(anomaly.expected_count or 1))


def _with_cause(weakness: Weakness, stale_reads: Sequence[StaleRead], profile: RequestProfile) -> Weakness:
    """Add the stale read, preferably of the table with the damage, and name that damage in the cause."""
    evidence = weakness.evidence
    assert isinstance(evidence, RepetitionAnomalies)
    own_table = None if weakness.call is None else resource_of(weakness.call)
    candidates = [each for each in stale_reads if resource_of(each.write) == own_table] or stale_reads
    stale = max(reversed(candidates), key=lambda each: each.certainty, default=None)
    change = None if stale is None else stale.write.change
    changes = (change, None if weakness.call is None else weakness.call.change)
    lost_updates = (each.quantity for each in evidence.anomalies if each.kind is AnomalyKind.LOST_UPDATE)
    # Requests with one route may take different branches, as when one creates what the other changes.
    write = weakness.call or (None if stale is None else stale.write)
    branch = route_of(profile) if write is None else f"{route_of(profile)}: {write.name}"
    damage = structs.replace(
        weakness.damage,
        related_tables=tuple(each.table for each in changes if each is not None),
        origins=(profile.name, branch, *(f"{each.name}.{each.column}" for each in lost_updates if each.name != "*")),
    )
    name = next((f"{each.kind} {each.quantity.name}" for each in evidence.anomalies), "server_error")
    return replace(
        weakness,
        cause=f"{weakness.cause}:{'lost_edit' if evidence.is_lost_edit else name.replace(':', ' ')}",
        evidence=structs.replace(evidence, stale_operation=None if change is None else change.operation),
        # Of several joins, most probably concern other rows.
        read=stale.read if stale is not None and (stale.certainty or len(candidates) == 1) else None,
        damage=damage,
    )


def describe(finding: Finding, dependency: Dependency) -> Description:
    evidence: RepetitionAnomalies = finding.evidence
    first, second = map(describe_outcome, evidence.outcomes)
    fix = _fix(evidence, dependency)
    return Description(
        title=f"Two requests at once {_harm(evidence)}: {request_label(finding.site.request)}",
        text=paragraph(
            f"While one copy of the request was about to send {finding.site.call}, a second one ran, as after a double "
            "click.",
            f"Both {first}." if first == second else f"The first {first}, and the second {second}.",
            "So an edit is lost: one overwrote the other, despite its precondition." if evidence.is_lost_edit else "",
            f"The database rejected {evidence.rejected_call}." if evidence.rejected_call else "",
            describe_anomalies(evidence.anomalies),
            f"One after the other, that did not happen, and the second {describe_outcome(evidence.serial_outcome)}.",
        ),
        fix=_FIXES[fix] if isinstance(fix, Problem) else fix,
        problem=fix if isinstance(fix, Problem) else None,
        advised_dependency=next((anomaly.quantity.dependency for anomaly in evidence.anomalies), None),
    )


def _harm(evidence: RepetitionAnomalies) -> str:
    if evidence.is_lost_edit:
        return "lose an edit"
    if not evidence.anomalies:
        return f"cause status {next(filter(is_server_error, evidence.outcomes)).status}"
    anomaly = evidence.anomalies[0]
    subject = subject_of(anomaly.quantity)
    return {
        AnomalyKind.DUPLICATE: f"duplicate {repeated_action(anomaly.quantity)}",
        AnomalyKind.LOST_UPDATE: f"lose an update of {subject}",
        AnomalyKind.REPEATED_NUMBER: f"get the same {subject}",
        AnomalyKind.OVERWRITTEN: f"leave a wrong {subject}",
    }.get(anomaly.kind, "leave incomplete data")


def _fix(evidence: RepetitionAnomalies, dependency: Dependency) -> Problem | str:
    """Return the problem for which the catalog may have code, or else the words of a fix."""
    first = next(iter(evidence.anomalies), None)
    if first is not None and first.kind is AnomalyKind.LOST_UPDATE and not (first.is_document or evidence.is_lost_edit):
        return Problem.ATOMIC_UPDATE
    if first is not None and first.quantity.measure is Measure.CALLS and first.kind is AnomalyKind.DUPLICATE:
        return Problem.IDEMPOTENCY_KEY
    if evidence.rejected_call is not None and any(map(is_server_error, evidence.outcomes)):
        return races.RETRY_FIX
    traits = traits_of(dependency.protocol)
    # Only a row that the request goes on to update or delete is known to exist, and can be locked.
    if evidence.stale_operation in (WriteOperation.UPDATE, WriteOperation.DELETE):
        return Problem.ROW_LOCK if traits.is_sql else races.CONDITIONAL_WRITE_FIX
    if first is not None and first.kind is AnomalyKind.REPEATED_NUMBER:
        return races.SEQUENCE_FIX
    if evidence.stale_operation is WriteOperation.INSERT and traits.is_database:
        return Problem.UNIQUE_CONSTRAINT if evidence.rejected_call is None else races.RETRY_FIX
    return races.CONDITIONAL_WRITE_FIX


CHECK = repetition_check(
    name="race_condition",
    summary="Two copies of a request at once, as after a double click, have the effect of one, or of two in sequence.",
    planner=repetitions.races,
    judge=judge,
    describe=describe,
)
PAIR_CHECK = Check(
    name=pairs.CHECK_NAME,
    summary="Two different requests of a flow at once, of one user or of two, have the effect of one serial order.",
    plan=pairs.plan,
    judge=pair_check.judge,
    describe=pair_wording.describe,
    needs_exploration=False,
    compares_requests=True,
    has_unrelated_trials=True,
    spans_dependencies=True,
)
