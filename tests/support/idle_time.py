"""An event loop whose clock shows the time that would have passed on an idle machine.

Virtual time suits only code that stays within one loop. If a test also has threads or child processes, its timeouts
race with them, and on a busy machine the timeouts win. This clock leaves out the time that any of them spends waiting
for a processor or a disk. It never runs faster than the real one, so a sleep lasts at least as long as it says.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

_STEP_SECONDS = 0.01
"""The longest wait between two looks at the other threads, and so the most that a stall can add to the clock."""
_WORKING_STATES = (b"R", b"D")
"""The states of a thread that can run, or waits for a disk. See proc_pid_stat(5)."""


def _threads(pid: int) -> Iterator[Path]:
    """Yield the folders in /proc of the threads of a process and its descendants."""
    with contextlib.suppress(OSError):  # It has ended, or a test has used up the descriptors.
        for thread_id in os.listdir(f"/proc/{pid}/task"):
            thread = Path(f"/proc/{pid}/task/{thread_id}")
            yield thread
            for child in _fields(thread, "children"):
                yield from _threads(int(child))


def _fields(thread: Path, file_name: str) -> list[bytes]:
    """Return the fields of one of a thread's files, from after the program's name. There are none if it has ended."""
    try:
        with open(f"{thread}/{file_name}", "rb", buffering=0) as file:
            return file.read().rpartition(b")")[2].split()
    except OSError:
        return []


def _cpu_seconds(thread: Path) -> float:
    return sum(map(int, _fields(thread, "schedstat")[:1])) / 1e9


def _working_threads() -> dict[Path, float]:
    """Return the CPU time in seconds of each other thread that has work to do, here or in a descendant."""
    others = (thread for thread in _threads(os.getpid()) if int(thread.name) != threading.get_native_id())
    return {
        thread: _cpu_seconds(thread)
        for thread in others
        if any(state in _WORKING_STATES for state in _fields(thread, "stat")[:1])
    }


def use_idle_time(loop: asyncio.AbstractEventLoop) -> None:
    """Let a loop of this thread count only CPU time, and the time in which the test has nothing to do.

    Other clocks stay real: `time.monotonic`, the timeouts of blocking sockets, and those of other processes.
    """
    selector = loop._selector  # type: ignore[attr-defined]
    real_select = selector.select
    cpu_clock = time.pthread_getcpuclockid(threading.get_ident())
    offset = loop.time() - time.clock_gettime(cpu_clock)

    def idle_time() -> float:
        return offset + time.clock_gettime(cpu_clock)

    def wait(step: float) -> list[Any]:
        nonlocal offset
        working = _working_threads()
        started_at = time.monotonic()
        events = real_select(step)
        waited = min(time.monotonic() - started_at, step)
        progress = (max(0.0, _cpu_seconds(thread) - before) for thread, before in working.items())
        offset += min(waited, min(progress, default=waited))
        return events

    def select(timeout: float | None) -> list[Any]:
        events = real_select(0)
        if timeout is not None:
            return events if events or timeout <= 0 else wait(min(timeout, _STEP_SECONDS))
        while not events:
            events = wait(_STEP_SECONDS)
        return events

    selector.select = select
    loop.time = idle_time  # type: ignore[method-assign]


def new_idle_time_loop() -> asyncio.AbstractEventLoop:
    """Return a new loop for this thread, with the clock of an idle machine."""
    loop = asyncio.SelectorEventLoop()
    use_idle_time(loop)
    return loop
