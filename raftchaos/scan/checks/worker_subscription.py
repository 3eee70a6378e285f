"""The worker subscription check: a worker that keeps working after a fault has its subscriptions again."""

from __future__ import annotations

from raftchaos.common.text import format_names
from raftchaos.experiments.results.scan_report import Severity
from raftchaos.scan.checks.framework.check import JobCheck, Judgment, Weakness
from raftchaos.scan.history.jobs import WorkerFault, WorkerTrialResult
from raftchaos.scan.model.cases import NotApplicable, NotTested
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.workers import describe_trials, queue_label


def judge(history: WorkerTrialResult, settings: WorkerSettings) -> Judgment:
    if history.lost_subscriptions is None:
        return NotApplicable("no_subscription", "the worker had no subscription there, or did not go on by itself")
    if history.lost_subscriptions:
        return Weakness(Severity.MEDIUM, history)
    if history.trial.fault is WorkerFault.HALF_OPEN:
        return NotTested("freed_by_revert", "ending this fault resets the connections, which wakes a silent subscriber")
    return None


def describe(finding: Finding, dependency: Dependency) -> Description:
    return describe_trials(
        finding,
        "The worker does not subscribe again",
        lambda result: f"the worker did jobs, but did not repeat {format_names(result.lost_subscriptions or ())}",
        f"A subscription ends with its connection. After an error from {queue_label(dependency)}, reconnect and "
        "subscribe again.",
    )


CHECK = JobCheck(
    name="worker_subscription",
    summary="A worker that keeps working after a fault has its subscriptions again.",
    judge=judge,
    describe=describe,
)
