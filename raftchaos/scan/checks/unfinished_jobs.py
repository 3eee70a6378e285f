"""The unfinished jobs check: every job that the queue has accepted is done soon after a fault.

It is a weakness if a job stays open while the worker finishes no job for `--recover-within`. Kills aim at the two
longest gaps between the worker's calls, so they can miss a job that shares its gap with a longer sleep, or that takes
less than a tenth of the sleep.

Not a finding: a slow worker. The backlog of a stalled one belongs to `recovery`, if a new worker does it.
"""

from typing import Final

from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.reports.text import format_duration
from raftchaos.scan.checks.framework.check import JobCheck, Judgment, Weakness
from raftchaos.scan.history.jobs import WorkerFault, WorkerState, WorkerTrialResult
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import GapKind, NotTested
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.workers import describe_trials, job_fix, share_of_jobs, was_or_were

_REDELIVERY: Final = (
    "Acknowledge a job only after it has run, and let the queue hand out unacknowledged jobs again after a time that "
    "is shorter than `--recover-within`."
)
_UNFINISHED_FIXES: Final = {
    WorkerFault.RESTART: "When the worker reconnects, it must run or put back the jobs that it had fetched ahead.",
    WorkerFault.PAUSE: "A fetch that has timed out is still carried out later, and its jobs go unseen. Make the "
    "client's timeout longer than the pauses that you expect, or look for such jobs after each reconnection.",
    WorkerFault.LOST_REPLY: "A call may have taken effect although it failed. After each reconnection, look for jobs "
    "that are assigned to the worker but are not running.",
    WorkerFault.HALF_OPEN: "The server may hold jobs for a connection that is dead. Let it notice that sooner, with "
    "heartbeats or a timeout for idle sessions.",
    WorkerFault.DEMOTION: "Treat a read-only error like a lost connection: keep the job, reconnect, and try again.",
    WorkerFault.RESETS: "Do not count a delivery that the worker never started as a failed attempt.",
    WorkerFault.FAILED_WRITE: "Let the queue retry a job that has failed.",
    WorkerFault.STOP: "At the stop signal, fetch no more jobs, and finish or put back those that the worker holds.",
    WorkerFault.KILL: "",
}
_CAUSES: Final = {
    # The worker saw an error, and gave up jobs that it held.
    **dict.fromkeys((WorkerFault.RESTART, WorkerFault.FAILED_WRITE, WorkerFault.DEMOTION, WorkerFault.RESETS), "error"),
    # The server has handed out jobs, and its reply did not arrive in time.
    **dict.fromkeys((WorkerFault.PAUSE, WorkerFault.LOST_REPLY, WorkerFault.HALF_OPEN), "lost_reply"),
    WorkerFault.STOP: "stop",
    WorkerFault.KILL: "kill",
}
_DELIVERY_LIMIT_FIX: Final = (
    "A quorum queue of RabbitMQ 4 deletes a message after 20 redeliveries, even if it was only prefetched. Give the "
    "queue a dead-letter exchange, or set its `x-delivery-limit` to -1."
)
_GUIDE: Final = "`docs/guides/job-queues.md` has tested settings for common queues."


def judge(history: WorkerTrialResult, settings: WorkerSettings) -> Judgment:
    # The backlog of a stalled worker is a part of that finding, unless even a new worker did not do it.
    if history.worker is WorkerState.STALLED and history.not_done <= history.done_later:
        return NotTested(
            "worker_stalled",
            "the worker stalled, and only a new one did its jobs",
            GapKind.UNTESTED,
            remedy="Fix the stall first",
        )
    return Weakness(harms.DATA_LOST, history, _CAUSES[history.trial.fault]) if history.not_done else None


def describe(finding: Finding, dependency: Dependency) -> Description:
    fixes = [_fix(result, dependency) for result in (finding.evidence, *finding.further_evidence)]
    sentences = dict.fromkeys(sentence for fix in fixes for sentence in fix)
    return describe_trials(finding, "Jobs are not done", _effect, *sentences, _GUIDE)


def _effect(result: WorkerTrialResult) -> str:
    text = f"{share_of_jobs(result.not_done, result)} not done within {format_duration(result.waited_seconds)}"
    if result.worker is WorkerState.WORKING:
        text += ", although the worker did later jobs"
    remaining = result.not_done - result.done_later
    if remaining == 0:
        return f"{text}. None was missing at the end of the scan"
    return f"{text}. {remaining} {was_or_were(remaining)} still missing at the end of the scan"


def _fix(result: WorkerTrialResult, dependency: Dependency) -> list[str]:
    fault = result.trial.fault
    if result.is_outside_queue:
        return job_fix(result, dependency)
    if fault is WorkerFault.RESETS and dependency.protocol == CallProtocol.AMQP:
        return [_DELIVERY_LIMIT_FIX, "Acknowledge a message only after its job has run."]
    return [_UNFINISHED_FIXES[fault], _REDELIVERY]


CHECK = JobCheck(
    name="unfinished_jobs",
    summary="Every job that the queue has accepted is done soon after a fault.",
    judge=judge,
    describe=describe,
)
