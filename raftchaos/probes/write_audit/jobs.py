"""Follows the jobs of a write audit while it runs, to tell whether and when any of them finishes.

A *job* is a confirmed write whose record appears only once a worker has done it. Each second has one *pass* of reads.
A pass starts at a few jobs, and goes on to their neighbors for as long as those are done. So each finished job costs
about one request, and a pass that finds nothing costs at most three. The starts cover the ways in which queues behave:

- the job after the last one that was found, for a backlog that drains in order;
- the newest job, for a worker that is well again but has dropped or postponed the old ones;
- in turns the oldest job and one in between, for a backlog that drains behind jobs that are stuck.

A job may be found long after it finished, for example if reads failed during a fault. Progress is therefore dated by
the last moment at which the job is known to have been unfinished.
"""

from bisect import bisect_left, bisect_right, insort
from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Final

PASS_SECONDS: Final = 1.0
"""The interval between passes, and the longest time that a pass spends on the neighbors of one job."""
_MAX_READ_DELAY_SECONDS: Final = 5.0
"""The greatest age of a job at its first read. A longer delay would save requests, but show a recovery later."""
_READ_DELAY_DECAY: Final = 0.98
"""The factor by which each job that is done at its first read shortens the delay."""
_GOLDEN_RATIO: Final = 0.618034
"""The step between the positions of sampled jobs, which spreads any number of samples evenly."""
_SAMPLES_PER_FIND: Final = 4
"""The further samples for each job that was done out of order. They go on while more than one in four is done."""

JobReader = Callable[[int], Awaitable[bool | None]]
"""A function that returns whether the job with a number is done, or None if the read has failed."""


@dataclass(slots=True)
class _WaitingJob:
    sent_at: float
    unfinished_at: float
    """The latest time at which the job is known to have been unfinished."""


class JobTracker:
    """The jobs that have not been seen to be done. All times are seconds on `clock`."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._jobs: dict[int, _WaitingJob] = {}
        self._numbers: list[int] = []
        """The keys of `_jobs` in ascending order."""
        self._last_found = 0
        self._read_delay = 0.0
        """The age at which a job is first read. It follows the time that jobs usually take."""
        self._pass_count = 0
        self._sample_position = 0.0
        self.done_count = 0
        self.highest_done = 0
        """The highest number of a job that is done, or 0 if none is."""
        self.last_done_at: float | None = None
        """The latest time after which a job is known to have finished, or None if none has."""

    def add(self, number: int, sent_at: float) -> None:
        """Begin to follow a job that was accepted."""
        self._jobs[number] = _WaitingJob(sent_at, sent_at)
        insort(self._numbers, number)

    def count_waiting(self, numbers: range | None = None) -> int:
        """Return how many jobs are waiting, of all or of those with these consecutive numbers."""
        if numbers is None:
            return len(self._numbers)
        return bisect_left(self._numbers, numbers.stop) - bisect_left(self._numbers, numbers.start)

    def longest_wait(self) -> float:
        """Return for how long the oldest job has been waiting, or 0 if none is."""
        return self._clock() - self._jobs[self._numbers[0]].sent_at if self._numbers else 0.0

    def forget_overtaken(self, below: int) -> None:
        """Stop following the jobs below a number that a later job has overtaken. The others may be a backlog."""
        end = bisect_left(self._numbers, min(below, self.highest_done))
        for number in self._numbers[:end]:
            del self._jobs[number]
        del self._numbers[:end]

    def forget_read_delay(self) -> None:
        """Read the waiting jobs in the next pass, however young. A delay that was learned under a fault is too long."""
        self._read_delay = 0.0

    def on_found(self, numbers: Iterable[int]) -> None:
        """Record that these jobs are done. Those that are not waiting are ignored."""
        for number in numbers:
            if (job := self._jobs.pop(number, None)) is None:
                continue
            del self._numbers[bisect_left(self._numbers, number)]
            self.done_count += 1
            self.highest_done = max(self.highest_done, number)
            self.last_done_at = max(self.last_done_at or 0.0, job.unfinished_at)
            missed_at_age = job.unfinished_at - job.sent_at
            if not missed_at_age:
                self._read_delay *= _READ_DELAY_DECAY
            elif self._clock() - job.sent_at <= _MAX_READ_DELAY_SECONDS + PASS_SECONDS:
                self._read_delay = min(missed_at_age + PASS_SECONDS, _MAX_READ_DELAY_SECONDS)

    def on_listed(self, numbers: Iterable[int], read_at: float) -> None:
        """Record the result of a read that began at `read_at`, and that lists all jobs which are done."""
        self.on_found(numbers)
        for job in self._jobs.values():
            job.unfinished_at = max(job.unfinished_at, read_at)

    async def read_some(self, read: JobReader) -> None:
        """Make one pass."""
        self._pass_count += 1
        tried: set[int] = set()
        starts = deque([self._next_in_order, self._newest, self._oldest if self._pass_count % 2 else self._sample])
        deadline = self._clock() + PASS_SECONDS
        while starts and (due_count := self._count_due()):
            choose_start = starts.popleft()
            start = self._numbers[choose_start(due_count)]
            if not await self._try(start, read, tried):
                continue
            await self._read_neighbors(start, read, tried)
            if choose_start in (self._oldest, self._sample) and self._clock() < deadline:
                starts += [self._sample] * _SAMPLES_PER_FIND

    def _count_due(self) -> int:
        """Return how many jobs are old enough to be read. They are the first of `_numbers`."""
        latest_sent_at = self._clock() - self._read_delay
        return bisect_right(self._numbers, latest_sent_at, key=lambda number: self._jobs[number].sent_at)

    def _next_in_order(self, due_count: int) -> int:
        return min(bisect_right(self._numbers, self._last_found), due_count - 1)

    def _newest(self, due_count: int) -> int:
        return due_count - 1

    def _oldest(self, _due_count: int) -> int:
        return 0

    def _sample(self, due_count: int) -> int:
        self._sample_position = (self._sample_position + _GOLDEN_RATIO) % 1
        return int(self._sample_position * due_count)

    async def _read_neighbors(self, start: int, read: JobReader, tried: set[int]) -> None:
        """Read the later and then the earlier neighbors of a finished job, each up to the first that is not done."""
        deadline = self._clock() + PASS_SECONDS
        self._last_found = start
        while self._clock() < deadline and (index := bisect_right(self._numbers, start)) < self._count_due():
            number = self._numbers[index]
            if not await self._try(number, read, tried):
                break
            self._last_found = number
        # Only an adjacent job is likely to be done. An earlier one has been passed over before.
        number = start - 1
        while self._clock() < deadline and number in self._jobs and await self._try(number, read, tried):
            number -= 1

    async def _try(self, number: int, read: JobReader, tried: set[int]) -> bool:
        """Read a job unless this pass has tried it already, and return whether it was found."""
        if number in tried:
            return False
        tried.add(number)
        read_at = self._clock()
        is_done = await read(number)
        if is_done:
            self.on_found([number])
        elif is_done is not None and (job := self._jobs.get(number)):
            job.unfinished_at = read_at
        return bool(is_done)
