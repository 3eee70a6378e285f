"""The job ledger, which records when each job was submitted to a queue, accepted by it, and done by a worker.

A job is *accepted* if the producer confirmed that the queue has it, *refused* if the producer reported an error, and
*unanswered* until either happens. The *backlog* consists of the accepted jobs that are not done. A job in the backlog
is never called lost, because queues deliver a job again after as much as an hour.

Jobs are numbered from 1. Times are seconds on any monotonic clock of the caller. This module performs no I/O.
"""

from __future__ import annotations

import math
import re
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from typing import Annotated, Final, Literal, NamedTuple

from msgspec import Meta

from raftchaos.common.records.record import Count, Finite, Record
from raftchaos.probes.results.probe_failures import JobLedgerFailure, JobRefused

MAX_JOB_ID_LENGTH: Final = 64
MAX_BACKLOG_POINTS: Final = 300
"""The greatest length of a backlog history. It is enough for a chart."""
_MAX_EXAMPLES: Final = 3


def format_job_id(ledger_id: str, number: int) -> str:
    """Return the ID of a job.

    The ledger's ID distinguishes it from the jobs of other runs. The suffix ensures that no ID is a prefix of another,
    so a partly written ID is never mistaken for a complete one.
    """
    return f"{ledger_id}-{number}-j"


def job_id_pattern(ledger_id: str) -> re.Pattern[bytes]:
    """Return the pattern of a ledger's job IDs. Its only group is the job's number."""
    return re.compile(rb"%s-([1-9]\d{0,8})-j" % re.escape(ledger_id).encode())


class Job(NamedTuple):
    """The recorded state of one job."""

    id: str
    submitted_at: float
    reply: Literal["accepted", "refused"] | None = None
    done_at: float | None = None
    """When the first completion was read, which is later than the completion by up to one polling interval."""
    completions: int = 0

    @property
    def delay_seconds(self) -> float | None:
        """The time from the submission until the first completion was read, or None if the job is not done."""
        return None if self.done_at is None else self.done_at - self.submitted_at

    @property
    def is_in_backlog(self) -> bool:
        """Whether the job was accepted and is not done."""
        return self.reply == "accepted" and self.done_at is None


class JobGroup(Record, frozen=True):
    """A compact description of some jobs, such as those that were done twice."""

    count: Count = 0
    examples: Annotated[
        tuple[Annotated[str, Meta(max_length=MAX_JOB_ID_LENGTH)], ...], Meta(max_length=_MAX_EXAMPLES)
    ] = ()
    """The IDs of the first few jobs."""
    oldest_age_seconds: Finite = 0.0
    """The time since the first of the jobs was submitted."""
    newest_age_seconds: Finite = 0.0
    """The time since the last of the jobs was submitted."""


class JobDelays(Record, frozen=True):
    """The distribution of the time from the submission of a job to its first completion."""

    median_seconds: Finite
    p95_seconds: Finite
    max_seconds: Finite


class JobSummary(Record, frozen=True):
    """The state of a set of jobs at one moment."""

    accepted: Count = 0
    refused: Count = 0
    unanswered: Count = 0
    done: Count = 0
    """The number of accepted jobs that were done at least once."""
    done_without_acceptance: Count = 0
    """The number of refused or unanswered jobs that were done. That is no defect: only the reply may have been lost."""
    not_done: JobGroup = JobGroup()
    """The accepted jobs that are not done yet."""
    done_twice: JobGroup = JobGroup()
    """The jobs that were done more than once, whether or not they were accepted."""
    delays: JobDelays | None = None
    """The delays of the jobs that were done, or None if there are none."""


class JobFindings(Record, frozen=True):
    """The result of a ledger after a period of faults."""

    summary: JobSummary
    waited_seconds: Finite
    """The time from the end of the faults until the summary was made."""
    drain_seconds: Finite | None
    """The time from the end of the faults until all jobs from before then were done. None if any job is not done."""
    lasting_refusal: JobRefused | None = None
    """The producer's last error, if the queue still refused jobs when the time for the recovery was over."""
    failure: JobLedgerFailure | None = None
    """Why the findings are incomplete, if they are."""


class BacklogPoint(Record, frozen=True, array_like=True):
    """The size of the backlog at one time."""

    at: Finite
    jobs: Count


class JobLedger:
    """The record of all jobs of one run.

    Methods with a parameter `numbers` consider only the jobs with these numbers, or all jobs if it is None.
    """

    def __init__(self, ledger_id: str) -> None:
        """Create an empty ledger. `ledger_id` begins each job's ID, and must differ from that of any other run."""
        self.id = ledger_id
        self._jobs: list[Job] = []

    @property
    def last_number(self) -> int:
        """The number of the latest job, or 0 if there is none."""
        return len(self._jobs)

    def submit(self, now: float) -> int:
        """Record that a new job is being submitted, and return its number."""
        number = self.last_number + 1
        self._jobs.append(Job(format_job_id(self.id, number), now))
        return number

    def record_reply(self, number: int, *, accepted: bool) -> None:
        """Record the producer's reply to a job. The job may already be done."""
        self._jobs[number - 1] = self.job(number)._replace(reply="accepted" if accepted else "refused")

    def record_completions(self, totals: Mapping[int, int], now: float) -> None:
        """Record how often each job has been done so far, by number.

        A total never decreases, so a source may forget old completions. Numbers of unknown jobs are ignored.
        """
        for number, total in totals.items():
            if 1 <= number <= self.last_number and total > self.job(number).completions:
                job = self.job(number)
                done_at = now if job.done_at is None else job.done_at
                self._jobs[number - 1] = job._replace(completions=total, done_at=done_at)

    def job(self, number: int) -> Job:
        """Return the job with this number."""
        return self._jobs[number - 1]

    def jobs(self, numbers: range | None = None) -> list[Job]:
        """Return the jobs in the order of their submission."""
        if numbers is None:
            return list(self._jobs)
        return self._jobs[max(0, numbers.start - 1) : max(0, numbers.stop - 1)]

    def backlog(self, numbers: range | None = None) -> int:
        """Return how many accepted jobs are not done."""
        return sum(job.is_in_backlog for job in self.jobs(numbers))

    def drain_seconds(self, since: float, numbers: range | None = None) -> float | None:
        """Return how long after `min_release` the last accepted job was done: 0 if before, and None if one is not
        done."""
        if self.backlog(numbers):
            return None
        done_times = [job.done_at for job in self.jobs(numbers) if job.reply == "accepted" and job.done_at is not None]
        return max([since, *done_times]) - since

    def backlog_history(self, until: float, numbers: range | None = None) -> tuple[BacklogPoint, ...]:
        """Return the size of the backlog at equal intervals from the first accepted job to `until`.

        The interval is at most a second, unless that would take more than `MAX_BACKLOG_POINTS` points.
        """
        accepted_jobs = [job for job in self.jobs(numbers) if job.reply == "accepted"]
        if not accepted_jobs:
            return ()
        submitted_times = [job.submitted_at for job in accepted_jobs]
        done_times = sorted(job.done_at for job in accepted_jobs if job.done_at is not None)
        start = submitted_times[0]
        interval_count = max(1, min(math.ceil(until - start), MAX_BACKLOG_POINTS - 1))
        times = [start + (until - start) * index / interval_count for index in range(interval_count)]
        return tuple(
            BacklogPoint(at, bisect_right(submitted_times, at) - bisect_right(done_times, at)) for at in (*times, until)
        )

    def summarize(self, now: float, numbers: range | None = None) -> JobSummary:
        """Count the jobs by their state at `now`."""
        jobs = self.jobs(numbers)
        delays = sorted(job.delay_seconds for job in jobs if job.delay_seconds is not None)
        done = sum(job.reply == "accepted" and job.done_at is not None for job in jobs)
        return JobSummary(
            accepted=sum(job.reply == "accepted" for job in jobs),
            refused=sum(job.reply == "refused" for job in jobs),
            unanswered=sum(job.reply is None for job in jobs),
            done=done,
            done_without_acceptance=len(delays) - done,
            not_done=_group([job for job in jobs if job.is_in_backlog], now),
            done_twice=_group([job for job in jobs if job.completions > 1], now),
            delays=JobDelays(_quantile(delays, 0.5), _quantile(delays, 0.95), delays[-1]) if delays else None,
        )


def _group(jobs: Sequence[Job], now: float) -> JobGroup:
    if not jobs:
        return JobGroup()
    examples = tuple(job.id for job in jobs[:_MAX_EXAMPLES])
    return JobGroup(len(jobs), examples, now - jobs[0].submitted_at, now - jobs[-1].submitted_at)


def _quantile(sorted_values: Sequence[float], share: float) -> float:
    """Return a quantile by the nearest-rank method."""
    return sorted_values[math.ceil(share * len(sorted_values)) - 1]
