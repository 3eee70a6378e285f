"""High-resolution timers for all connections: a heap of due times behind a single timerfd.

The timers use CLOCK_BOOTTIME and have a resolution of a quarter of a millisecond. The event loop's timers count only
whole milliseconds, and would cost more CPU time than all the other work of delaying a message.
"""

from __future__ import annotations

import asyncio
import ctypes
import heapq
import itertools
import logging
import os
from collections.abc import Callable
from typing import Final

_PROXY_STALE_TIMERS: Final = 1_000  # Beyond this, the heap is compacted once half of it is canceled.
_APART: Final = 0.00025  # A busy process then handles many timers in one wake-up.

log = logging.getLogger("raftchaos.proxy")
_BOOTTIME = 7
_FLAGS = os.O_NONBLOCK | os.O_CLOEXEC
_ABSOLUTE = 1
_NEVER = float("inf")


class _Spec(ctypes.Structure):
    """The C `struct itimerspec`: a repeat interval, which is not used, and an expiration time."""

    _fields_ = (
        ("interval_seconds", ctypes.c_long),
        ("interval_nanoseconds", ctypes.c_long),
        ("seconds", ctypes.c_long),
        ("nanoseconds", ctypes.c_long),
    )


class Entry:
    """A scheduled callback. `callback` becomes None when the timer fires or is canceled."""

    __slots__ = ("at", "wake")

    def __init__(self, at: float, callback: Callable[[float], None] | None) -> None:
        self.at = at
        self.wake = callback


class Timers:
    """The timers of all connections of the process."""

    def __init__(self, now: Callable[[], float]) -> None:
        """Create the timerfd. `now` returns CLOCK_BOOTTIME seconds. Raises OSError if no descriptor is free."""
        self._now = now
        self._entries: list[tuple[float, int, Entry]] = []  # The sequence number breaks ties.
        self._stale = 0
        self._numbers = itertools.count()
        self._armed = _NEVER
        self._rested = _APART  # This must not be 0, which would disarm the timerfd.
        self._spec = _Spec()
        self._pointer = ctypes.byref(self._spec)
        self._libc = ctypes.CDLL(None, use_errno=True)
        self._fd = self._libc.timerfd_create(_BOOTTIME, _FLAGS)
        if self._fd < 0:
            raise OSError(ctypes.get_errno(), "cannot create a kernel timer")
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._fd, self._fire)

    def set(self, at: float, callback: Callable[[float], None]) -> Entry:
        """Call `callback` with the current time at `at` or slightly later. Return a handle for `cancel`."""
        timer = Entry(at, callback)
        heapq.heappush(self._entries, (at, next(self._numbers), timer))
        if at < self._armed and self._rested < self._armed:
            self._arm(at)
        return timer

    def cancel(self, timer: Entry) -> None:
        """Cancel a timer. Idempotent."""
        if timer.wake is None:
            return
        timer.wake = None
        self._stale += 1
        if self._stale > _PROXY_STALE_TIMERS and self._stale > len(self._entries) // 2:
            self._entries = [entry for entry in self._entries if entry[2].wake is not None]
            heapq.heapify(self._entries)
            self._stale = 0

    def close(self) -> None:
        """Close the timerfd and discard all timers."""
        self._loop.remove_reader(self._fd)
        os.close(self._fd)
        self._entries.clear()

    def _arm(self, at: float) -> None:
        """Set the timerfd. This also clears its expired state, so it never has to be read."""
        self._armed = at = max(at, self._rested)
        seconds, fraction = (0.0, 0.0) if at == _NEVER else divmod(at, 1)
        self._spec.seconds = int(seconds)
        self._spec.nanoseconds = int(fraction * 1e9)
        self._libc.timerfd_settime(self._fd, _ABSOLUTE, self._pointer, None)

    def _fire(self) -> None:
        now = self._now()
        # This keeps `call_at` from arming the timerfd while the callbacks run.
        self._armed = 0.0
        self._rested = now + _APART
        due_timers: list[Entry] = []
        while self._entries and self._entries[0][0] <= now:
            due_timers.append(heapq.heappop(self._entries)[2])
        for timer in due_timers:
            callback = timer.wake
            timer.wake = None
            if callback is None:
                self._stale -= 1
                continue
            try:
                callback(self._now())
            except Exception:  # A bug on one connection must not block the other timers.
                log.exception("a connection could not be woken")
        self._arm(self._entries[0][0] if self._entries else _NEVER)
