"""The job ledger, which records which jobs a queue has accepted, and when and how often a worker has done them.

A job is *accepted* if the producer confirmed that the queue has it, *refused* if the producer reported an error, and
*unanswered* until either happens. The *backlog* consists of the accepted jobs that are not done. A job in the backlog
is never called lost, because queues deliver a job again after as much as an hour.

Jobs are numbered from 1. Times are seconds on any monotonic clock of the caller. This module performs no I/O.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Literal, NamedTuple

MAX_JOB_ID_LENGTH: Final = 64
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
    reply: Literal["accepted", "refused"] | None = None
    done_at: float | None = None
    """When the first completion was read, which is later than the completion by up to one polling interval."""
    completions: int = 0

    @property
    def is_in_backlog(self) -> bool:
        """Whether the job was accepted and is not done."""
        return self.reply == "accepted" and self.done_at is None


@dataclass(frozen=True)
class JobGroup:
    """A compact description of some jobs, such as those that were done twice."""

    count: int
    examples: tuple[str, ...]
    """The IDs of the first few jobs."""


@dataclass(frozen=True)
class JobSummary:
    """The state of a set of jobs at one moment."""

    accepted: int
    not_done: JobGroup
    """The accepted jobs that are not done yet."""
    done_twice: JobGroup
    """The jobs that were done more than once, whether or not they were accepted."""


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

    def submit(self) -> int:
        """Record that a new job is being submitted, and return its number."""
        number = self.last_number + 1
        self._jobs.append(Job(format_job_id(self.id, number)))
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

    def summarize(self, numbers: range | None = None) -> JobSummary:
        """Count the jobs by their state."""
        jobs = self.jobs(numbers)
        return JobSummary(
            accepted=sum(job.reply == "accepted" for job in jobs),
            not_done=_group([job for job in jobs if job.is_in_backlog]),
            done_twice=_group([job for job in jobs if job.completions > 1]),
        )


def _group(jobs: Sequence[Job]) -> JobGroup:
    return JobGroup(len(jobs), tuple(job.id for job in jobs[:_MAX_EXAMPLES]))
