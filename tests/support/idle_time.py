"""An event loop whose clock shows the time that would have passed on an idle machine.

Virtual time suits only code that stays within one loop. If a test also has threads or child processes, its timeouts
race with them, and on a busy machine the timeouts win. This clock leaves out the time that any of them spends waiting
for a processor or a disk. It never runs faster than the real one, so a sleep lasts at least as long as it says.
"""

import asyncio
import contextlib
import os
import threading
import time
from collections.abc import Iterator
from typing import Any

_STEP_SECONDS = 0.01
"""The longest wait between two looks at the other threads, and so the most that a stall can add to the clock."""
_WORKING_STATES = (b"R", b"D")
"""The states of a thread that can run, or waits for a disk. See proc_pid_stat(5)."""
_READ_BYTES = 4096
"""The most that one read of a file in /proc returns. That is enough for the IDs of 500 children."""


def _threads(pid: int) -> Iterator[str]:
    """Yield the folders in /proc of the threads of a process and its descendants."""
    with contextlib.suppress(OSError):  # It has ended, or a test has used up the descriptors.
        for thread_id in os.listdir(f"/proc/{pid}/task"):
            thread = f"/proc/{pid}/task/{thread_id}"
            yield thread
            for child in _read(thread, "children").split():
                yield from _threads(int(child))


def _read(thread: str, file_name: str) -> bytes:
    """Return one of a thread's files, or nothing if the thread has ended.

    A waiting test calls this thousands of times a second, and `pathlib` and `open` would cost more than the read.
    """
    try:
        descriptor = os.open(f"{thread}/{file_name}", os.O_RDONLY)
        try:
            return os.read(descriptor, _READ_BYTES)
        finally:
            os.close(descriptor)
    except OSError:
        return b""


def _cpu_seconds(thread: str) -> float:
    return sum(map(int, _read(thread, "schedstat").split()[:1])) / 1e9


def _is_working(thread: str) -> bool:
    _, _, fields_after_name = _read(thread, "stat").rpartition(b") ")
    return fields_after_name.startswith(_WORKING_STATES)


def _working_threads() -> dict[str, float]:
    """Return the CPU time in seconds of each other thread that has work to do, here or in a descendant."""
    pid = os.getpid()
    own_thread = f"/proc/{pid}/task/{threading.get_native_id()}"
    return {thread: _cpu_seconds(thread) for thread in _threads(pid) if thread != own_thread and _is_working(thread)}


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
