"""Measures how long a piece of work keeps the event loop from running anything else."""

import asyncio
import gc
import time
from collections.abc import Awaitable, Callable
from typing import NamedTuple
from unittest import mock

_REPETITIONS = 3
"""Noise only adds CPU time, and so do caches that are still empty, so the lowest of a few measurements counts."""


class CpuTime(NamedTuple):
    """The CPU time of a piece of work, in seconds."""

    longest_callback: float
    """That of the event loop's longest callback."""
    total: float
    """That of all threads."""


async def measure_cpu_time(work: Callable[[], Awaitable[object]]) -> CpuTime:
    """Run `work` a few times, and return its CPU time."""
    run_callback = asyncio.Handle._run
    durations: list[float] = []

    def run_and_measure(handle: asyncio.Handle) -> None:
        started_at = time.thread_time()
        run_callback(handle)
        durations.append(time.thread_time() - started_at)

    longest_durations = []
    totals = []
    # A collection would be charged to whichever callback happens to start it.
    gc.disable()
    try:
        with mock.patch.object(asyncio.Handle, "_run", run_and_measure):
            for _ in range(_REPETITIONS):
                durations.clear()
                started_at = time.process_time()
                await asyncio.ensure_future(work())
                longest_durations.append(max(durations))
                totals.append(time.process_time() - started_at)
    finally:
        gc.enable()
    return CpuTime(min(longest_durations), min(totals))
