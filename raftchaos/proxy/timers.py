"""Wake-ups at instants of CLOCK_BOOTTIME, to a quarter of a millisecond: one kernel timer for all connections.

The timers of the loop count whole milliseconds, and would cost more per connection than the rest of a delay.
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

_PROXY_STALE_TIMERS: Final = 1_000  # cancelled wakes that may be kept until they are half of all
_APART: Final = 0.00025  # seconds between two turns at least: a busy process wakes many connections in one

log = logging.getLogger("raftchaos.proxy")
_BOOTTIME = 7
_FLAGS = os.O_NONBLOCK | os.O_CLOEXEC
_ABSOLUTE = 1
_NEVER = float("inf")


class _Spec(ctypes.Structure):
    """struct itimerspec: an interval (unused) and an instant."""

    _fields_ = (
        ("interval_seconds", ctypes.c_long),
        ("interval_nanoseconds", ctypes.c_long),
        ("seconds", ctypes.c_long),
        ("nanoseconds", ctypes.c_long),
    )


class Entry:
    """One requested wake-up."""

    __slots__ = ("at", "wake")

    def __init__(self, at: float, wake: Callable[[float], None] | None) -> None:
        self.at = at
        self.wake = wake


class Timers:
    """The wake-ups of all connections of a process."""

    def __init__(self, now: Callable[[], float]) -> None:
        """`now`: seconds of CLOCK_BOOTTIME. Raises OSError without a running loop or a free file descriptor."""
        self._now = now
        self._entries: list[tuple[float, int, Entry]] = []  # a heap; the number decides between equal instants
        self._stale = 0
        self._numbers = itertools.count()
        self._armed = _NEVER
        self._rested = _APART  # the earliest instant of the next turn; 0 would stop the kernel's timer
        self._spec = _Spec()
        self._pointer = ctypes.byref(self._spec)
        self._libc = ctypes.CDLL(None, use_errno=True)
        self._fd = self._libc.timerfd_create(_BOOTTIME, _FLAGS)
        if self._fd < 0:
            raise OSError(ctypes.get_errno(), "the kernel has no timer for us")
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._fd, self._fire)

    def set(self, at: float, wake: Callable[[float], None]) -> Entry:
        """Call `wake` with the time at this instant, or a little later. Returns an entry for `cancel`."""
        entry = Entry(at, wake)
        heapq.heappush(self._entries, (at, next(self._numbers), entry))
        if at < self._armed and self._rested < self._armed:
            self._arm(at)
        return entry

    def cancel(self, entry: Entry) -> None:
        """Do not call it. Idempotent."""
        if entry.wake is None:
            return
        entry.wake = None
        self._stale += 1
        if self._stale > _PROXY_STALE_TIMERS and self._stale > len(self._entries) // 2:
            self._entries = [kept for kept in self._entries if kept[2].wake is not None]
            heapq.heapify(self._entries)
            self._stale = 0

    def close(self) -> None:
        """End."""
        self._loop.remove_reader(self._fd)
        os.close(self._fd)
        self._entries.clear()

    def _arm(self, at: float) -> None:
        """Set the kernel's timer, which also forgets that it has expired: so it need not be read."""
        self._armed = at = max(at, self._rested)
        seconds, part = (0.0, 0.0) if at == _NEVER else divmod(at, 1)
        self._spec.seconds, self._spec.nanoseconds = int(seconds), int(part * 1e9)
        self._libc.timerfd_settime(self._fd, _ABSOLUTE, self._pointer, None)

    def _fire(self) -> None:
        now = self._now()
        self._armed, self._rested = 0.0, now + _APART  # nobody sets it meanwhile
        due: list[Entry] = []
        while self._entries and self._entries[0][0] <= now:
            due.append(heapq.heappop(self._entries)[2])
        for entry in due:
            wake, entry.wake = entry.wake, None
            if wake is None:
                self._stale -= 1
                continue
            try:
                wake(self._now())
            except Exception:  # a defect on one connection: wake the others all the same
                log.exception("a connection could not be woken")
        self._arm(self._entries[0][0] if self._entries else _NEVER)
