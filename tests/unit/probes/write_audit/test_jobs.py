"""Tests of which jobs an audit reads back while it runs, with simulated queues and a simulated clock."""

import math
from collections.abc import Callable

import pytest

from raftchaos.probes.write_audit.jobs import JobTracker


class Queue:
    """A queue that gets a job each second. `done_at` maps a job's number, which is also its time, to its end."""

    def __init__(self, done_at: Callable[[int], float]) -> None:
        self.done_at = done_at
        self.now = 0.0
        self.read_count = 0
        self.is_readable = True
        self.tracker = JobTracker(lambda: self.now)

    async def read(self, number: int) -> bool | None:
        self.read_count += 1
        return self.done_at(number) <= self.now if self.is_readable else None

    async def run_until(self, second: int) -> None:
        for number in range(int(self.now) + 1, second + 1):
            self.tracker.add(number, number)
            self.now = number + 0.5
            await self.tracker.read_some(self.read)


@pytest.mark.parametrize("job_seconds", [0.1, 1, 4])
async def test_each_job_is_read_about_once_when_all_is_well(job_seconds: float) -> None:
    queue = Queue(lambda number: number + job_seconds)
    await queue.run_until(300)
    assert queue.tracker.done_count >= 294
    assert queue.read_count < 360


async def test_stuck_jobs_cost_three_reads_a_second() -> None:
    queue = Queue(lambda _: math.inf)
    await queue.run_until(300)
    assert queue.read_count <= 900
    assert (queue.tracker.last_done_at, queue.tracker.count_waiting()) == (None, 300)


@pytest.mark.parametrize(
    ("done_at", "delay"),
    [
        (lambda number: 100 + number / 2, 1),
        (lambda number: number + 0.1 if number >= 100 else math.inf, 1),
        (lambda number: 100 + (number - 30) / 2 if number > 30 else math.inf, 10),
        (lambda number: 100 + number * 37 % 100 / 2 if number < 100 else math.inf, 10),
    ],
    ids=["backlog", "only new jobs", "backlog behind lost jobs", "any order"],
)
async def test_work_that_resumes_is_seen_wherever_it_begins(done_at: Callable[[int], float], delay: int) -> None:
    queue = Queue(done_at)
    await queue.run_until(100 + delay)
    assert queue.tracker.done_count
    await queue.run_until(140)
    assert queue.tracker.last_done_at > 130
    assert queue.tracker.done_count > 0.6 * sum(done_at(number) <= 140 for number in range(1, 141))


async def test_a_job_that_is_found_late_does_not_show_recent_work() -> None:
    queue = Queue(lambda number: number + 0.1 if number <= 20 else math.inf)
    await queue.run_until(10)
    queue.is_readable = False
    await queue.run_until(40)
    queue.is_readable = True
    await queue.run_until(50)
    assert (queue.tracker.done_count, queue.tracker.last_done_at) == (20, 20)


async def test_only_overtaken_jobs_are_forgotten() -> None:
    queue = Queue(lambda number: math.inf if number in (3, 4) or number > 10 else number)
    await queue.run_until(20)
    queue.tracker.forget_overtaken(below=21)
    assert (queue.tracker.count_waiting(), queue.tracker.count_waiting(range(11, 21))) == (10, 10)


async def test_the_last_jobs_need_not_wait_for_the_delay_of_a_fault() -> None:
    queue = Queue(lambda number: number + (4 if number < 20 else 0.1))
    await queue.run_until(30)
    assert queue.tracker.count_waiting() > 1
    queue.tracker.forget_read_delay()
    await queue.run_until(31)
    assert queue.tracker.count_waiting() == 0
