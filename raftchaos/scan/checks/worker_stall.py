"""The worker stall check: a worker that keeps running does new jobs after a fault."""

from __future__ import annotations

from raftchaos.experiments.report.text import format_duration
from raftchaos.experiments.results.scan_report import Severity
from raftchaos.scan.checks.framework.check import JobCheck, Judgment, Weakness
from raftchaos.scan.history.jobs import WorkerFault, WorkerState, WorkerTrialResult
from raftchaos.scan.model.cases import NotTested
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.workers import describe_trials, job_fix, queue_label, share_of_jobs


def judge(history: WorkerTrialResult, settings: WorkerSettings) -> Judgment:
    if history.worker is WorkerState.EXITED:
        return NotTested("worker_exited", "the worker did not keep running")
    if history.worker is WorkerState.STALLED:
        # A silent connection calls for a timeout, and every other fault for the handling of an error.
        cause = "silence" if history.trial.fault is WorkerFault.HALF_OPEN else ""
        return Weakness(Severity.HIGH, history, cause)
    return None


def describe(finding: Finding, dependency: Dependency) -> Description:
    return describe_trials(finding, "The worker takes no more jobs", _effect, *_fix(finding.evidence, dependency))


def _effect(result: WorkerTrialResult) -> str:
    text = f"the worker kept running, but left new jobs waiting for up to {format_duration(result.waited_seconds)}"
    return f"{text}, and {share_of_jobs(result.not_done, result)} not done" if result.not_done else text


def _fix(result: WorkerTrialResult, dependency: Dependency) -> list[str]:
    if result.is_outside_queue:
        return job_fix(result, dependency)
    trial = result.trial
    name = queue_label(dependency)
    if trial.fault is WorkerFault.HALF_OPEN:
        return [f"Give every call to {name} a timeout, including the blocking fetch, and reconnect when it expires."]
    if not trial.dependency:
        return ["Let the locks and leases of a dead worker expire, so that its successor can take jobs."]
    return [
        f"After any error from {name}, reconnect and start consuming again, with a limited backoff. Let the "
        "process exit if its consumer has ended, so that a supervisor notices.",
    ]


CHECK = JobCheck(
    name="worker_stall",
    summary="A worker that keeps running does new jobs after a fault.",
    judge=judge,
    describe=describe,
)
