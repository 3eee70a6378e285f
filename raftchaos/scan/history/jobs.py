"""The trials of a scan of a worker, and what became of their jobs.

A *worker* is a program that takes jobs from a queue. Each trial enqueues jobs of its own, injects one kind of fault,
and counts how often each job is done. Times are in seconds.
"""

from collections.abc import Sequence
from enum import StrEnum
from typing import Final

from raftchaos.common.records.record import Count, Finite, Integer, Record, Text, Texts, pack
from raftchaos.scan.model.cases import Gap, Site
from raftchaos.scan.model.settings import WorkerSettings

RESET_COUNT: Final = 23
"""A quorum queue of RabbitMQ 4 deletes a message after its 21st delivery. Two more make up for unlucky timing."""
MIN_BUSY_BACKLOG: Final = 2
"""With fewer open jobs, the worker may be idle by the time the fault takes effect."""


class WorkerFault(StrEnum):
    """The kinds of fault that a scan of a worker tries, in the order in which it tries them."""

    RESTART = "restart"
    """The dependency closes its connections, and refuses new ones for a while."""
    PAUSE = "pause"
    """The dependency stands still, and then carries out what was sent meanwhile."""
    LOST_REPLY = "lost_reply"
    """The dependency carries out a call, and the connection breaks before the reply arrives."""
    FAILED_WRITE = "failed_write"
    """The dependency rejects a write that a job makes."""
    HALF_OPEN = "half_open"
    """The open connections go silent for good, while new ones work."""
    DEMOTION = "demotion"
    """The dependency is a read-only replica for a while."""
    RESETS = "resets"
    """The connections are reset many times, each time as soon as the worker is given jobs again."""
    STOP = "stop"
    """The worker gets its stop signal while it does jobs, and is started again once it has ended."""
    KILL = "kill"
    """All processes of the worker get SIGKILL while it does jobs, and the worker is started again."""


_CALL_FAULTS: Final = (WorkerFault.LOST_REPLY, WorkerFault.FAILED_WRITE)
"""The faults that have a trial for each kind of call."""


class WorkerTrial(Record, frozen=True):
    """A kind of fault at one dependency."""

    fault: WorkerFault
    dependency: Text = ""
    """The name of the dependency. It is empty if the worker is stopped or killed."""
    call: Text = ""
    """The name of the call at which the fault strikes, or an empty string if it affects whole connections."""
    is_idle: bool = False
    """Whether the worker waits for jobs when the fault begins."""
    after: Text = ""
    """The name of the call that precedes `call` on its connection, or an empty string if any may."""

    @property
    def needs_backlog(self) -> bool:
        """Whether the worker must be busy when the trial begins. A trial of lost replies makes it busy later."""
        return not self.is_idle and self.fault not in _CALL_FAULTS

    @property
    def call_label(self) -> str:
        """The call together with its predecessor, such as "COMMIT after UPDATE jobs"."""
        return f"{self.call} after {self.after}" if self.after else self.call

    @property
    def name(self) -> str:
        """The name under which results list the trial, such as "lost_reply BLMOVE". It is unique for a dependency."""
        if self.fault in _CALL_FAULTS:
            return f"{self.fault} {self.call_label}"
        return f"{self.fault} while idle" if self.is_idle else self.fault.value

    @property
    def key(self) -> bytes:
        """A value that is equal for equal trials."""
        return pack(self)

    replay_key = key

    @property
    def site(self) -> Site:
        """The site, which no other trial shares."""
        return Site(dependency=self.dependency, call=self.call, event=self.name)

    def is_selected(self, settings: WorkerSettings) -> bool:
        """Return whether the trial is to be run."""
        return not settings.selection or any(map(self.matches, settings.selection))

    def matches(self, selector: str) -> bool:
        """Return whether a text, in any case, is the trial's kind of fault or its name. "at DEPENDENCY" may follow."""
        names = (self.fault.value, self.name.lower())
        return selector.lower().removesuffix(f" at {self.dependency.lower()}") in names


class WorkerState(StrEnum):
    """The state in which a trial left the worker."""

    WORKING = "working"
    """It did a job that was enqueued after the fault."""
    EXITED = "exited"
    STALLED = "stalled"
    """It was still running, but did not do a job in time that was enqueued after the fault."""


class FailedWrite(Record, frozen=True, kw_only=True):
    """The fate of a job whose write was rejected."""

    is_awaited: bool
    """Whether a job stays open while the write is delayed. An acknowledgment, for example, follows the job."""
    is_job_done: bool
    was_repeated: bool
    """Whether the worker made the write again after the fault."""
    has_written_elsewhere: bool
    """Whether the worker made an unusual write, such as one to a queue of retries."""
    normal_writes: Texts
    """The names of the writes of a job without faults, in order, apart from those to its queue."""
    stored_writes: Texts
    """The names among `normal_writes` that this job has stored."""
    waited_seconds: Finite
    used_tables: Texts = ()
    """The tables that a job without faults reads or updates."""


class WorkerTrialResult(Record, frozen=True, kw_only=True):
    """The effects of a trial on the worker and on the trial's own jobs."""

    trial: WorkerTrial
    injections: Count
    """How often the fault took effect, such as the number of lost replies."""
    may_have_missed_jobs: bool = False
    """Whether the fault has to strike at a certain point of a job, and the scan could not confirm that it did."""
    backlog: Count
    """The number of jobs that were waiting or running when the fault began."""
    enqueued: Count
    """The number of jobs that the producer confirmed."""
    not_done: Count = 0
    """The number of confirmed jobs that were not done when the trial ended."""
    not_done_examples: Texts = ()
    """The IDs of the first few of those jobs."""
    done_later: Count = 0
    """How many of those jobs were done by the end of the scan, which has restarted the worker meanwhile."""
    done_twice: Count = 0
    """The number of jobs that were done more than once by the end of the scan."""
    waited_seconds: Finite = 0.0
    """The time from the end of the fault to the end of the trial."""
    worker: WorkerState = WorkerState.WORKING
    exit_code: Integer | None = None
    """If the worker has exited: its exit code, or the negated number of the signal that ended it."""
    are_duplicates_counted: bool = True
    """Whether `done_twice` is known. A file that was rewritten repeats completions that had already been read."""
    is_outside_queue: bool = False
    """Whether the dependency is one that only jobs use, and not the broker from which the worker takes them."""
    failed_write: FailedWrite | None = None
    lost_subscriptions: Texts | None = None
    """The names of the subscriptions at the dependency that did not return, or None if none was awaited."""

    @property
    def took_effect(self) -> bool:
        """Whether the fault met the worker at all."""
        return self.injections > 0

    @property
    def gap(self) -> Gap | None:
        """The reason why the trial was not the test that it was meant to be, or None."""
        trial = self.trial
        if not self.injections:
            return Gap.FAILS_WITHOUT_FAULT if self.has_damage else Gap.NO_EFFECT
        if self.has_damage:
            return None
        if trial.fault is WorkerFault.RESETS and self.injections < RESET_COUNT:
            return Gap.TOO_FEW_RESETS
        if trial.needs_backlog and self.backlog < MIN_BUSY_BACKLOG:
            return Gap.NO_BACKLOG
        if self.may_have_missed_jobs:
            return Gap.JOB_NOT_HIT
        return None

    @property
    def has_damage(self) -> bool:
        """Whether jobs were not done, or the worker did not go on as before by itself."""
        return self.not_done > 0 or self.worker is not WorkerState.WORKING or bool(self.lost_subscriptions)


class ScannedWorker(Record, frozen=True, kw_only=True):
    """A worker without faults, and the results of its trials."""

    jobs_per_second: Finite
    """The throughput without faults."""
    baseline_jobs: Count
    """The number of jobs that belong to no trial, such as those with which the throughput was measured."""
    forbids_duplicates: bool = False
    trials: tuple[WorkerTrialResult, ...] = ()


def inconclusive_reason(results: Sequence[WorkerTrialResult]) -> Gap | None:
    """Return the gap that keeps a whole scan from passing: a flaw in its setup, or any if every trial has one."""
    gaps = [result.gap for result in results]
    for gap in (Gap.FAILS_WITHOUT_FAULT, Gap.NO_BACKLOG):
        if gap in gaps:
            return gap
    return gaps[0] if gaps and all(gaps) else None
