"""The duplicate jobs check: with `--exactly-once`, no job is done more than once.

Not a finding: any duplicate without that option, because most queues only promise to deliver a job at least once. The
report counts duplicates in any case.
"""

from raftchaos.scan.checks.framework.check import JobCheck, Judgment, Weakness
from raftchaos.scan.history.jobs import WorkerTrialResult
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap, NotApplicable
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.workers import describe_trials, share_of_jobs


def judge(history: WorkerTrialResult, settings: WorkerSettings) -> Judgment:
    if not settings.forbids_duplicates:
        return NotApplicable("at_least_once", "jobs may be repeated unless you pass `--exactly-once`")
    if not history.are_duplicates_counted:
        return Gap.CANNOT_COUNT_JOBS
    return Weakness(harms.DATA_DOUBLED, history) if history.done_twice else None


def describe(finding: Finding, dependency: Dependency) -> Description:
    return describe_trials(
        finding,
        "Jobs are done twice",
        lambda result: f"{share_of_jobs(result.done_twice, result)} done more than once",
        "Make the job idempotent: store its ID in the same transaction as its result, and skip known IDs.",
    )


CHECK = JobCheck(
    name="duplicate_jobs",
    summary="With `--exactly-once`, no job is done more than once.",
    judge=judge,
    describe=describe,
    required_option="--exactly-once",
)
