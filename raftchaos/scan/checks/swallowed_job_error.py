"""The swallowed error check of a worker: a job must not count as done if the write that it stands for has failed.

As for a request, the write must appear to be the purpose of the job: the job stored nothing else of
substance, or it is the job's first INSERT. Any other write that is lost counts as not tested.
"""

from __future__ import annotations

from typing import Final

from raftchaos.experiments.report.text import format_duration
from raftchaos.experiments.results.scan_report import Severity
from raftchaos.scan.checks.framework.check import JobCheck, Judgment, Weakness
from raftchaos.scan.history.jobs import WorkerTrialResult
from raftchaos.scan.history.writes import may_be_essential
from raftchaos.scan.model.cases import NotApplicable, NotTested
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.workers import queue_label

_NO_FAILED_WRITE: Final = NotApplicable("no_failed_write", "the trial does not reject a write of a job")
_MAY_BE_BEST_EFFORT: Final = NotTested(
    "may_be_best_effort",
    "the job was done although the call failed, which is right for a log, a query or an acknowledgment. Make sure "
    "that it is one",
)


def judge(history: WorkerTrialResult, settings: WorkerSettings) -> Judgment:
    write = history.failed_write
    if write is None:
        return _NO_FAILED_WRITE
    if write.was_repeated or not write.is_job_done:
        return None
    name = history.trial.call
    essential_writes = list(filter(may_be_essential, write.normal_writes))
    if not write.is_awaited or write.has_written_elsewhere or name not in essential_writes:
        return _MAY_BE_BEST_EFFORT
    first_insert = next((other for other in essential_writes if other.upper().startswith("INSERT")), None)
    if name != first_insert and any(map(may_be_essential, write.stored_writes)):
        return _MAY_BE_BEST_EFFORT
    return Weakness(Severity.HIGH, history)


def describe(finding: Finding, dependency: Dependency) -> Description:
    name = queue_label(dependency)
    waited = format_duration(finding.evidence.failed_write.waited_seconds)
    return Description(
        title=f"A job counts as done although its write to {name} failed",
        text=f"When {name} rejected {finding.site.call}, the job was still recorded as done, and the write was not "
        f"made again within {waited}.",
        fix="Let the error fail the job, and let the queue retry it. If this write may be lost, accept the finding.",
    )


CHECK = JobCheck(
    name="swallowed_error",
    summary="A job does not count as done if the write that it stands for has failed.",
    judge=judge,
    describe=describe,
)
