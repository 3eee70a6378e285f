"""The redelivery check: a request with an idempotency key or a webhook's ID must take effect only once.

Providers deliver a webhook at least once, and a client sends a key because it may repeat the request. It is a
weakness if two copies in sequence do more than one, or if the second always gets status 500.

Not a finding: rows that may be a log of deliveries, and a second job, which its worker may drop. Any other server
error is suspicious, unless the second copy of every serial run gets it too. So is a write that a second copy repeats in
only some runs.
"""

from http import HTTPStatus
from typing import Final

from raftchaos.scan.checks.framework.check import Judgment
from raftchaos.scan.checks.framework.repetition_check import Anomalies, note_on, repetition_check, weakness_of
from raftchaos.scan.checks.framework.repetition_wording import caveat_of, describe_anomalies, repeated_action
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import is_server_error
from raftchaos.scan.history.serializability.anomalies import certain, doubted
from raftchaos.scan.history.serializability.comparison import CopyComparison
from raftchaos.scan.history.serializability.counts import usual_count
from raftchaos.scan.history.totals import Measure, Quantity
from raftchaos.scan.history.writes import is_job
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import GapKind, NotTested
from raftchaos.scan.model.profiles import call_key
from raftchaos.scan.planning import repetitions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import describe_outcome, paragraph, request_label

SECOND_DELIVERY_FAILED: Final = NotTested(
    "second_delivery_failed",
    "a second delivery got a server error or no response",
    GapKind.SUSPICIOUS,
    remedy="Look at the service's log",
)
_SOMETIMES_APPLIED_TWICE: Final = NotTested(
    "sometimes_applied_twice",
    "a second delivery repeated a write in some runs, but not in others",
    GapKind.SUSPICIOUS,
    remedy="Make sure that the service always recognizes its ID",
)
_SECOND_DELIVERY_REFUSED: Final = NotTested(
    "second_delivery_refused",
    "every second delivery gets a server error, so its sender will keep trying",
    GapKind.NOTE,
    remedy="Make sure that this is intended",
)


def judge(comparison: CopyComparison, knowledge: Knowledge) -> Judgment:
    baseline = comparison.baseline
    once = baseline.once
    twice = baseline.twice
    is_recognized = any(once.counts[quantity] == twice.counts[quantity] != 0 for quantity in comparison.writes)
    skips_writes = len(twice.all_writes) < 2 * len(once.all_writes)

    def may_be_intended(quantity: Quantity) -> bool:
        # A service that leaves out some of its writes may keep other rows as a log of deliveries.
        is_log = is_recognized or (skips_writes and baseline.is_pending_record(quantity))
        return is_log and quantity.measure is Measure.ROWS

    anomalies = doubted(comparison.duplicates(), may_be_intended)
    if certain(anomalies):
        return weakness_of(comparison, anomalies)
    second = comparison.history.copies[-1].outcome
    if baseline.second_status == second.status == HTTPStatus.INTERNAL_SERVER_ERROR:
        return weakness_of(comparison, (), harms.PASSING_ERROR)
    if _has_irregular_duplicate(comparison):
        return _SOMETIMES_APPLIED_TWICE
    if not is_server_error(second):
        return note_on(comparison, anomalies)
    is_usual_refusal = second.status is not None and second.status == baseline.second_status
    return _SECOND_DELIVERY_REFUSED if is_usual_refusal else SECOND_DELIVERY_FAILED


def _has_irregular_duplicate(comparison: CopyComparison) -> bool:
    """Return whether a second copy adds to the request's data in some, but not all, of the serial runs and the trial.

    Later work does not count, since it may have come after the scan had stopped watching.
    """
    baseline = comparison.baseline
    later_writes = LaterWork.of(baseline.profile).writes
    for quantity, write in baseline.own_writes().items():
        once = usual_count(quantity, baseline.single_runs)
        is_later_work = call_key(baseline.once.writes[quantity][-1]) in later_writes
        if once is None or is_later_work or is_job(write) or baseline.may_grow(quantity, write):
            continue
        counts = [run.effect.counts[quantity] for run in (*baseline.runs, comparison.run)]
        if once in counts and any(abs(count) > abs(once) for count in counts):
            return True
    return False


def describe(finding: Finding, dependency: Dependency) -> Description:
    evidence: Anomalies = finding.evidence
    harm = f"duplicates {repeated_action(evidence.anomalies[0].quantity)}" if evidence.anomalies else "gets status 500"
    return Description(
        title=f"A second delivery {harm}: {request_label(finding.site.request)}",
        text=paragraph(
            "After its success, the request was sent again with the same idempotency key or webhook ID, and "
            f"{describe_outcome(evidence.outcomes[-1])}.",
            describe_anomalies(evidence.anomalies),
        ),
        fix="Store that ID under a unique constraint, in the same transaction as the work. If it is already there, "
        "skip the work, and respond with success.",
        problem=Problem.REDELIVERY,
        caveat=caveat_of(evidence.anomalies),
    )


CHECK = repetition_check(
    name=check_names.REDELIVERY,
    summary="A request with an idempotency key or a webhook's ID takes effect only once.",
    planner=repetitions.redeliveries,
    judge=judge,
    describe=describe,
    takes_effect_once=True,
)
