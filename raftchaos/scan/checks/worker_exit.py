"""The worker exit check: the worker keeps running through a fault."""

from __future__ import annotations

from raftchaos.experiments.results.scan_report import Severity
from raftchaos.scan.checks.framework.check import JobCheck, Judgment, Weakness
from raftchaos.scan.history.jobs import WorkerState, WorkerTrialResult
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import describe_exit
from raftchaos.scan.wording.workers import describe_trials, job_fix, queue_label


def judge(history: WorkerTrialResult, settings: WorkerSettings) -> Judgment:
    if history.worker is not WorkerState.EXITED:
        return None
    # A supervisor notices an exit, so it does less harm than a stall.
    return Weakness(Severity.MEDIUM, history)


def describe(finding: Finding, dependency: Dependency) -> Description:
    name = queue_label(dependency)
    fix = [f"Catch errors from {name} in the loop that fetches and acknowledges jobs, and reconnect with a backoff."]
    if finding.evidence.is_outside_queue:
        fix = ["Keep the error of a job from ending the worker.", *job_fix(finding.evidence, dependency)]
    return describe_trials(
        finding,
        "The worker exits",
        lambda result: f"the worker {describe_exit(result.exit_code or 0)}",
        *fix,
        "If a supervisor restarts the worker, accept the finding.",
    )


CHECK = JobCheck(
    name="worker_exit",
    summary="The worker keeps running through a fault.",
    judge=judge,
    describe=describe,
)
