"""High-resolution timers for all connections: a heap of due times that share a single timerfd.

The timers use CLOCK_BOOTTIME and have a resolution of a quarter of a millisecond. The event loop's own timers are
unsuitable: they count only whole milliseconds, and they would cost more CPU time than all the other work of delaying a
message. They are used only on systems that have no timerfd.
"""

import asyncio
import ctypes
import heapq
import itertools
import logging
import os
from collections.abc import Callable
from typing import Final

from raftchaos.common.system import portability

_COMPACTION_THRESHOLD: Final = 1_000
"""Cancelled timers are purged when there are more than this many and they make up more than half of the heap."""
_MIN_FIRE_INTERVAL_SECONDS: Final = 0.00025  # This lets a busy process handle many timers in one wake-up.

log = logging.getLogger("raftchaos.proxy")
_CLOCK_BOOTTIME = 7
_TIMERFD_FLAGS = os.O_NONBLOCK | os.O_CLOEXEC
_TFD_TIMER_ABSTIME = 1
_NEVER = float("inf")
_LOOP_RESOLUTION_SECONDS: Final = 0.001  # uvloop rounds a shorter delay to none, which would make the process spin.


class _Itimerspec(ctypes.Structure):
    """The C `struct itimerspec`: a repeat interval, which is not used, and an expiration time."""

    _fields_ = (
        ("interval_seconds", ctypes.c_long),
        ("interval_nanoseconds", ctypes.c_long),
        ("seconds", ctypes.c_long),
        ("nanoseconds", ctypes.c_long),
    )


class ScheduledTimer:
    """A scheduled callback. `callback` becomes None when the timer fires or is cancelled."""

    __slots__ = ("at", "callback")

    def __init__(self, at: float, callback: Callable[[float], None] | None) -> None:
        self.at = at
        self.callback = callback


class TimerHeap:
    """The timers of all connections of the process."""

    def __init__(self, now: Callable[[], float]) -> None:
        """Create the timerfd. `now` returns CLOCK_BOOTTIME seconds. Raises OSError if no descriptor is free."""
        self._now = now
        self._heap: list[tuple[float, int, ScheduledTimer]] = []  # The sequence number breaks ties.
        self._cancelled_count = 0
        self._sequence = itertools.count()
        self._armed_at = _NEVER
        self._earliest_fire_at = _MIN_FIRE_INTERVAL_SECONDS  # This must not be 0, which would disarm the timerfd.
        self._loop = asyncio.get_running_loop()
        self._open()

    def _open(self) -> None:
        self._spec = _Itimerspec()
        self._spec_pointer = ctypes.byref(self._spec)
        self._libc = ctypes.CDLL(None, use_errno=True)
        self._fd = self._libc.timerfd_create(_CLOCK_BOOTTIME, _TIMERFD_FLAGS)
        if self._fd < 0:
            raise OSError(ctypes.get_errno(), "cannot create a kernel timer")
        self._loop.add_reader(self._fd, self._fire)

    def call_at(self, at: float, callback: Callable[[float], None]) -> ScheduledTimer:
        """Schedule `callback` for the time `at`, and return a handle for `cancel`.

        The callback may run slightly later, and receives the current time.
        """
        timer = ScheduledTimer(at, callback)
        heapq.heappush(self._heap, (at, next(self._sequence), timer))
        if at < self._armed_at and self._earliest_fire_at < self._armed_at:
            self._arm(at)
        return timer

    def cancel(self, timer: ScheduledTimer) -> None:
        """Cancel a timer. Idempotent."""
        if timer.callback is None:
            return
        timer.callback = None
        self._cancelled_count += 1
        if self._cancelled_count > _COMPACTION_THRESHOLD and self._cancelled_count > len(self._heap) // 2:
            self._heap = [
                (at, sequence_number, queued_timer)
                for at, sequence_number, queued_timer in self._heap
                if queued_timer.callback is not None
            ]
            heapq.heapify(self._heap)
            self._cancelled_count = 0

    def close(self) -> None:
        """Close the timerfd and discard all timers."""
        self._loop.remove_reader(self._fd)
        os.close(self._fd)
        self._heap.clear()

    def _arm(self, at: float) -> None:
        """Set the timerfd. This also clears its expired state, so the descriptor never has to be read."""
        self._armed_at = at = max(at, self._earliest_fire_at)
        seconds, fraction = (0.0, 0.0) if at == _NEVER else divmod(at, 1)
        self._spec.seconds = int(seconds)
        self._spec.nanoseconds = int(fraction * 1e9)
        self._libc.timerfd_settime(self._fd, _TFD_TIMER_ABSTIME, self._spec_pointer, None)

    def _fire(self) -> None:
        now = self._now()
        # No timer is due before time 0, so `call_at` does not arm the timerfd while the callbacks run.
        self._armed_at = 0.0
        self._earliest_fire_at = now + _MIN_FIRE_INTERVAL_SECONDS
        due_timers: list[ScheduledTimer] = []
        while self._heap and self._heap[0][0] <= now:  # Each heap entry starts with its due time.
            _, _, timer = heapq.heappop(self._heap)
            due_timers.append(timer)
        for timer in due_timers:
            callback = timer.callback
            timer.callback = None
            if callback is None:
                self._cancelled_count -= 1
                continue
            try:
                callback(self._now())
            except Exception:  # A bug on one connection must not block the other timers.
                log.exception("a connection's timer callback failed")
        self._arm(self._heap[0][0] if self._heap else _NEVER)


class _EventLoopTimerHeap(TimerHeap):
    """A `TimerHeap` that is woken by a timer of the event loop, with a resolution of a millisecond."""

    def _open(self) -> None:
        self._wakeup: asyncio.TimerHandle | None = None

    def close(self) -> None:
        """Discard all timers."""
        self._arm(_NEVER)
        self._heap.clear()

    def _arm(self, at: float) -> None:
        self._armed_at = at
        if self._wakeup is not None:
            self._wakeup.cancel()
        if at != _NEVER:
            self._wakeup = self._loop.call_later(max(at - self._now(), _LOOP_RESOLUTION_SECONDS), self._fire)


def create_timer_heap(now: Callable[[], float]) -> TimerHeap:
    """Return the most precise timers that this system has. Raises OSError if no descriptor is free."""
    return TimerHeap(now) if portability.IS_LINUX else _EventLoopTimerHeap(now)
