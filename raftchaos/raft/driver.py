"""Runs a `RaftNode` on the event loop, without polling.

The driver runs one tick for each batch of events, and one for each timeout.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from raftchaos.raft.protocol.node import RaftNode
from raftchaos.raft.pysyncobj_adapter import now

_TIMER_SLACK: Final = 0.0002
"""Seconds added to each timer, so that the timer does not fire just before its deadline."""
_MAX_EARLY_TICK: Final = 0.5
"""A timer that would fire more than this many seconds early is replaced. Only rare messages move a deadline so far."""


class Driver:
    """Calls a node's `tick` whenever the node has work to do, and runs the node's journal writes in a thread."""

    def __init__(self, on_failure: Callable[[Exception], None], on_timer: Callable[[float], None]) -> None:
        """Create a driver for the running event loop.

        Args:
            on_failure: Called with any exception from a tick or a write. It must call `stop`.
            on_timer: Called whenever a timer fires, with the number of seconds by which the timer was late.
        """
        self._on_failure = on_failure
        self._on_timer = on_timer
        self._loop = asyncio.get_running_loop()
        self._node: RaftNode | None = None
        self._tick_scheduled = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due_at = 0.0
        self._writes: set[asyncio.Future[None]] = set()
        # Writes get their own thread, because fault injection can occupy the loop's default thread pool and would then
        # delay commits.
        self._executor = ThreadPoolExecutor(1, "raft-journal")

    def start(self, node: RaftNode) -> None:
        """Run the node's first tick before returning, and schedule the next."""
        self._node = node
        self._tick()

    def stop(self) -> None:
        """Run no more ticks."""
        self._node = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    async def wait_for_writes(self) -> None:
        """Wait for the pending writes, and shut down the writer thread."""
        await asyncio.gather(*self._writes, return_exceptions=True)
        self._executor.shutdown(wait=False)

    def wake(self) -> None:
        """Schedule a tick unless one is scheduled already."""
        if not self._tick_scheduled and self._node is not None:
            self._tick_scheduled = True
            self._loop.call_soon(self._scheduled_tick)

    def run_in_thread(self, work: Callable[[], None], on_success: Callable[[], None]) -> None:
        """Run `work` in the writer thread. If it succeeds, call `on_success` on the event loop and schedule a tick.

        This implements `storage.wal.RunInThread`.
        """

        def finish(future: asyncio.Future[None]) -> None:
            self._writes.discard(future)
            if future.cancelled():
                return
            error = future.exception()
            if isinstance(error, Exception):
                self._on_failure(error)
            else:
                on_success()
                self.wake()

        future = self._loop.run_in_executor(self._executor, work)
        self._writes.add(future)
        future.add_done_callback(finish)

    def _scheduled_tick(self) -> None:
        self._tick_scheduled = False
        self._tick()

    def _tick(self) -> None:
        node = self._node
        if node is None:
            return
        try:
            node.tick()
        except Exception as error:  # noqa: BLE001 - Any error must stop the replica, which then reports it.
            self._on_failure(error)
            return
        if self._node is not None:
            self._set_timer(node.next_tick_at())

    def _set_timer(self, due_at: float) -> None:
        # Keep a timer that is due earlier: a needless tick costs less than replacing the timer after every message.
        if self._timer is not None:
            if due_at - _MAX_EARLY_TICK <= self._timer_due_at <= due_at:
                return
            self._timer.cancel()
        current_time = now()
        self._timer_due_at = max(due_at, current_time)
        self._timer = self._loop.call_later(self._timer_due_at - current_time + _TIMER_SLACK, self._timer_fired)

    def _timer_fired(self) -> None:
        self._timer = None
        self._on_timer(max(0.0, now() - self._timer_due_at))
        self.wake()
