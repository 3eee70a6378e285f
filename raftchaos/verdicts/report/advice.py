"""Suggest next steps to the reader of a report, based on the task's verdict and the kind of reason for that verdict.

How to fix the service is the subject of `raftchaos.reports.fixes`.
"""

from typing import Final, NamedTuple

from raftchaos.cluster.state.run_reasons import FIRST_ATTEMPT_LATE
from raftchaos.cluster.state.unconfirmed import left_behind
from raftchaos.common.runs import RunStatus
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.execution import (
    DependencyNotUsed,
    DependencyUseNotShown,
    FaultAffectedNothing,
    OnlyOtherCallsMatched,
)
from raftchaos.experiments.reasons.observations import JobsNeverSeen
from raftchaos.experiments.resolved import AssertionKind
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.faults.results.early_end_reasons import NOT_ACTIVE_IN_TIME
from raftchaos.reports import fixes
from raftchaos.reports.text import (
    format_timestamp,
)
from raftchaos.verdicts.report import text as report_text
from raftchaos.verdicts.report.broken_requirements import BrokenRecovery, broken_requirements
from raftchaos.verdicts.results.report import TaskReport

_ADVICE_BY_FAILED_CLAIM: Final = {
    AssertionKind.MIN_SUCCESS_RATE: "Check the service's logs for the times when the probe failed.",
    AssertionKind.MAX_DETECTION_SECONDS: "Add an alert for this fault, or make it fire sooner.",
    AssertionKind.MAX_RECOVERY_SECONDS: fixes.recover_sooner(),
    AssertionKind.MAX_RETRY_AMPLIFICATION: fixes.limit_retries(),
    AssertionKind.MAX_BREAKER_TRIP_SECONDS: (
        "Add a circuit breaker, so that clients pause when most of their requests fail."
    ),
    AssertionKind.AUDIT: "Confirm a write only when a replica has it, and give each write an idempotency key.",
    AssertionKind.MAX_UNEXPECTED_ANOMALIES: "Check what else the fault affected.",
}
"""The advice for a failed assertion, keyed by the assertion's kind."""
_UNREACHED_REASONS: Final = (FaultAffectedNothing, DependencyNotUsed, DependencyUseNotShown, OnlyOtherCallsMatched)
"""The reasons that more requests, or other ones, can remove."""
_LATE_REASONS: Final = (FIRST_ATTEMPT_LATE, NOT_ACTIVE_IN_TIME)
"""The reasons of a failed run whose peer lacks nothing for the fault, but was too slow."""


class Advice(NamedTuple):
    """A suggested next step."""

    text: str
    command: str = ""
    """A command that carries out the step, or an empty string if there is none."""


def advice_for(report: TaskReport) -> list[Advice]:
    """Return the suggested next steps for a report."""
    task = report.task
    if left_behind(task.unconfirmed_faults):
        return [Advice("A fault may still be active. See which, where, and what to do.", "raftchaos fault list")]
    return _advice_for_outcome(report)


def _advice_for_outcome(report: TaskReport) -> list[Advice]:
    task = report.task
    rerun = Advice("Then run the same experiment again and compare.", f"raftchaos task rerun {task.id}")
    if task.status is TaskStatus.REVERT_FAILED:
        return [Advice("Remove the cause of the failed revert."), rerun]
    if task.verdict is Verdict.PASSED:
        run_regularly = Advice("Run it again after each release.", "raftchaos run FILE --report report.xml")
        find_limit = Advice("Find the limit of the service: let a step search for the strength at which it breaks.")
        return [run_regularly] if _has_bisection(report) else [run_regularly, find_limit]
    if task.verdict is Verdict.OBSERVED:
        return [_advice_without_verdict(report)]
    if task.verdict is Verdict.FAILED:
        return [*map(Advice, _advice_for_failure(report)), rerun]
    if task.status in (TaskStatus.CANCELLED, TaskStatus.HALTED):
        return [Advice("The experiment was stopped before it could prove anything. Run it again.")]
    return _advice_for_inconclusive(report, rerun)


def _advice_for_inconclusive(report: TaskReport, rerun: Advice) -> list[Advice]:
    task = report.task
    observed = task.service.observed if task.service else None
    if observed and observed.advice and any(observed.probe in reason.probes for reason in task.reasons[:1]):
        return [Advice(observed.advice), rerun]
    if any(reason.stands_for(JobsNeverSeen) for reason in task.reasons):
        return [Advice("Create a job by hand, and check that the audit's read URL shows its name once it is done.")]
    category = task.reason_category
    if category is ReasonCategory.UNDECIDED:
        return [
            Advice("See what was asserted, and what was missing to decide it."),
            Advice("Then run the experiment again."),
        ]
    if category is ReasonCategory.UNHEALTHY_BASELINE:
        return [
            Advice("Make the service healthy first: no fault was injected."),
            Advice("Then run the experiment again."),
        ]
    if category is ReasonCategory.UNKNOWN:
        return [
            Advice(
                "Make sure that each probe can run on its node, and that the faults last long enough to show "
                "what they do. Then run the experiment again."
            )
        ]
    if category is ReasonCategory.NO_EVIDENCE:
        return [
            *_advice_on_requests(report),
            Advice("See what each step would affect.", "raftchaos run FILE --dry-run"),
        ]
    failed_runs = (run for _, run in report_text.all_runs(report) if run.status is RunStatus.FAILED)
    failed_node = next((run.node for run in failed_runs if run.reason not in _LATE_REASONS), None)
    if failed_node is None or category in (ReasonCategory.DEADLINE, ReasonCategory.HOOK):
        return [Advice("Remove the cause that the verdict names."), rerun]
    return [Advice(f"See what the peer on {failed_node} lacks for this fault.", "raftchaos fault types"), rerun]


def _advice_without_verdict(report: TaskReport) -> Advice:
    probes = report.experiment.steady_state if report.experiment else ()
    result = "and the next report will show whether the service kept"
    if any(not probe.is_recovery_check for probe in probes):
        return Advice(f"Add `chaos` or `after` to the `during` of a probe, {result} its steady state.")
    return Advice(f"Define a steady state, {result} it.", "raftchaos template steady-state")


def _advice_on_requests(report: TaskReport) -> list[Advice]:
    """Return the advice for faults that reached no request. There is none if other evidence is missing."""
    experiment = report.experiment
    if experiment is None or not any(reason.stands_for(*_UNREACHED_REASONS) for reason in report.task.reasons):
        return []
    if experiment.load or any(probe.http_request_count for probe in experiment.steady_state):
        return [Advice("Check that the requests of the probes and loads use what the faults affect.")]
    return [Advice("Send requests while the experiment runs, and check that the faults match them.")]


def _advice_for_failure(report: TaskReport) -> list[str]:
    if report.task.reason_category is ReasonCategory.ASSERTION:
        return _advice_for_assertions(report)
    for requirement in broken_requirements(report):
        if not isinstance(requirement, BrokenRecovery):
            probes = [probe for probe in report.probes if probe.name in requirement.probes and probe.failures]
            since = f" from {format_timestamp(probes[0].failures[0].at_ms)} on" if probes else ""
            return [f"Check the service's logs{since}."]
        if requirement.is_main_reason and report.faults_ended_ms:
            ended_at = format_timestamp(report.faults_ended_ms)
            return [f"Check the service's logs from {ended_at} on, when the faults ended."]
    return ["Check the service's logs."]


def _advice_for_assertions(report: TaskReport) -> list[str]:
    """Return the advice for the failed assertions, without repetitions."""
    failed_claims = {assertion.kind for assertion in report_text.assertion_results(report) if assertion.passed is False}
    return [text for claim, text in _ADVICE_BY_FAILED_CLAIM.items() if claim in failed_claims]


def _has_bisection(report: TaskReport) -> bool:
    """Return whether the experiment used bisection to find the fault strength at which the service breaks.

    The steps of a bisection have a `stage`, which is their position in the bisection.
    """
    return report.experiment is not None and any(step.stage for step in report.experiment.steps)
