"""Fair sharing of resources among API callers, so that a caller that sends too many requests delays only itself.

A caller is *privileged* if it has more than read-only access. A *claimant* is the pair `(is_privileged, caller_name)`.

`SlotPool` shares a fixed number of *slots*, each of which permits one expensive request. `CpuBudget` shares CPU time,
and `SingleFlight` coalesces concurrent reads.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Generator, Hashable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from typing import Any, Final
from weakref import WeakValueDictionary

from raftchaos.common.errors import Busy
from raftchaos.common.system.threads import ComputeThread

_CPU_SHARE: Final = 0.2
"""The fraction of the main thread's time that all read-only callers may use together."""
_BURST_SECONDS: Final = 0.5  # Callers may use this much CPU time in a burst before they have to wait.
# The debt is the level of the leaky bucket in `CpuBudget`: CPU time that callers have used and that has not drained
# yet. Open event streams keep adding to the debt while new requests wait, so it is capped to keep the wait finite.
_MAX_DEBT_SECONDS: Final = 2.5


class SingleFlight[T]:
    """A wrapper that lets concurrent callers share one read of the machine's state (request coalescing).

    Reverting a fault needs the same system tools as reading the state, so it may have to wait for reads. Only one read
    runs at a time, which limits that wait to one read, however many callers there are. A caller never gets the result
    of a read that started before its call.
    """

    def __init__(self, read: Callable[[], Awaitable[T]]) -> None:
        self._read = read
        self._lock = asyncio.Lock()
        self._latest: tuple[int, T] | None = None  # The start time and the result of the last read.

    async def __call__(self) -> T:
        """Return the result of a fresh read. The result is shared and must not be mutated."""
        called_at = time.monotonic_ns()
        async with self._lock:
            if self._latest is not None:
                started_at, result = self._latest
                if started_at > called_at:
                    return result
            started_at = time.monotonic_ns()
            result = await self._read()
            self._latest = started_at, result
            return result


def eviction_order[Slot](owners: Mapping[Slot, Hashable]) -> list[Slot]:
    """Return slots in the order in which to evict them.

    Each eviction takes the least recently used slot of the owner that has the most slots at that point.

    Args:
        owners: The owner of each slot, with the slots ordered from least to most recently used.
    """
    counts: Counter[Hashable] = Counter()
    recency_ranks = {}
    for slot in reversed(list(owners)):
        counts[owners[slot]] += 1
        recency_ranks[slot] = counts[owners[slot]]
    return sorted(owners, key=lambda slot: -recency_ranks[slot])


class SlotPool:
    """A pool of scarce slots, such as those for event streams, with preemption.

    When the pool is full, a privileged caller takes a slot away from a read-only caller. Among equally privileged
    callers, the one with the most slots loses a slot.
    """

    def __init__(self) -> None:
        # Each slot is represented by its `on_preempt` callback, which maps to the claimant that holds the slot.
        self._owners: dict[Callable[[], object], tuple[bool, str]] = {}

    def __len__(self) -> int:
        return len(self._owners)

    @contextmanager
    def acquire(self, capacity: int, claimant: tuple[bool, str], on_preempt: Callable[[], object]) -> Iterator[None]:
        """Hold a slot for the duration of the block.

        Args:
            capacity: The number of slots in the pool.
            claimant: Whether the caller is privileged, and its name.
            on_preempt: Called if another caller takes the slot away.

        Raises:
            Busy: The pool is full, and no slot can be preempted.
        """
        if len(self._owners) >= capacity:
            self._preempt_for(claimant, capacity)
        self._owners[on_preempt] = claimant
        try:
            yield
        finally:
            self._owners.pop(on_preempt, None)

    def _preempt_for(self, claimant: tuple[bool, str], capacity: int) -> None:
        """Free a slot for the claimant by preempting an owner with a lower priority. Raises `Busy` if there is none.

        The claimant's priority is computed as if it already held the additional slot.
        """
        slot_counts = Counter(self._owners.values())
        # Privileged callers have the higher priority. Among equals, so does the caller with fewer slots.
        claimant_is_privileged, _ = claimant
        claimant_priority = claimant_is_privileged, -(slot_counts[claimant] + 1)
        read_only_first = sorted(eviction_order(self._owners), key=lambda slot: self._owners[slot][0])
        for on_preempt in read_only_first:
            owner = self._owners[on_preempt]
            owner_is_privileged, _ = owner
            owner_priority = owner_is_privileged, -slot_counts[owner]
            if owner_priority < claimant_priority:
                del self._owners[on_preempt]
                on_preempt()
                return
        raise _busy_error(capacity)

    async def run[T](self, capacity: int, claimant: tuple[bool, str], coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine while holding a slot. Raises Busy if no slot is available or the slot is preempted."""
        task = asyncio.ensure_future(coroutine)
        try:
            with self.acquire(capacity, claimant, task.cancel):
                await asyncio.wait([task])
        finally:
            task.cancel()
        if task.cancelled():
            raise _busy_error(capacity)
        return task.result()


def _busy_error(capacity: int) -> Busy:
    message = f"this peer is already serving {capacity} requests of this kind, which is the maximum"
    return Busy(message, hint="try again when one of your requests has finished, or use another peer")


class CpuBudget:
    """A leaky bucket that delays callers once they use more than their share of a thread's CPU time.

    The budget protects the main thread, on which a peer also does time-critical work. Callers take turns: each has at
    most one request in the queue.
    """

    def __init__(self, cpu_share: float = _CPU_SHARE, burst_seconds: float = _BURST_SECONDS) -> None:
        self._thread = ComputeThread("callers")
        self._cpu_share = cpu_share
        self._burst_seconds = burst_seconds
        self._caller_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._queue = asyncio.Lock()
        self._debt_seconds = 0.0
        self._updated_at = time.monotonic()

    async def run[T](self, caller: str, awaitable: Awaitable[T]) -> T:
        """Wait for the caller's turn, then await the awaitable and charge its CPU time to the budget."""
        async with self._caller_locks.setdefault(caller, asyncio.Lock()), self._queue:
            await self._wait_for_budget()
        return await _MeteredAwaitable(awaitable, self)

    async def run_in_thread[T](self, claimant: tuple[bool, str], function: Callable[..., T], *arguments: Any) -> T:
        """Run a slow function in this budget's thread, and charge its CPU time to the budget.

        Each caller may run one function at a time, and privileged callers do not wait for the budget. All callers share
        one worker thread that is used for nothing else. They therefore never delay what the peer runs in its other
        threads, such as saving an emergency stop to disk.
        """
        is_privileged, caller = claimant
        async with (
            self._caller_locks.setdefault(caller, asyncio.Lock()),
            nullcontext() if is_privileged else self._queue,
        ):
            if not is_privileged:
                await self._wait_for_budget()
            cpu_seconds = 0.0

            def call() -> T:
                nonlocal cpu_seconds
                started_at = time.thread_time()
                try:
                    return function(*arguments)
                finally:
                    cpu_seconds = time.thread_time() - started_at

            try:
                return await self._thread.run(call)
            finally:
                self.charge(cpu_seconds)

    async def _wait_for_budget(self) -> None:
        if (excess_seconds := self.charge() - self._burst_seconds) > 0:
            await asyncio.sleep(excess_seconds / self._cpu_share)

    def charge(self, cpu_seconds: float = 0.0) -> float:
        """Add CPU seconds to the debt, and return the new debt. The debt drains by `cpu_share` seconds per second."""
        now = time.monotonic()
        remaining_debt = max(self._debt_seconds - self._cpu_share * (now - self._updated_at), 0.0)
        self._debt_seconds = min(remaining_debt + cpu_seconds, _MAX_DEBT_SECONDS)
        self._updated_at = now
        return self._debt_seconds


class _MeteredAwaitable[T]:
    """A wrapper that charges the CPU time of each step of an awaitable to a budget."""

    def __init__(self, inner: Awaitable[T], budget: CpuBudget) -> None:
        self._inner = inner.__await__()
        self._budget = budget

    def __await__(self) -> Generator[Any, Any, T]:
        resume = self._inner.send
        resume_value = None
        while True:
            started_at = time.thread_time()
            try:
                yielded = resume(resume_value)
            except StopIteration as stop:
                return stop.value  # type: ignore[no-any-return]
            finally:
                self._budget.charge(time.thread_time() - started_at)
            try:
                resume_value = yield yielded
                resume = self._inner.send
            except BaseException as error:  # noqa: BLE001 - it is thrown into the wrapped awaitable
                resume_value = error
                resume = self._inner.throw


WORKER_THREAD_BUDGET: Final = CpuBudget()
"""The budget for functions that run in the worker thread.

That thread needs a budget because it holds the GIL while it computes, which stalls the main thread.
"""
VIEW_THREAD_BUDGET: Final = CpuBudget()
"""The budget for views of tasks and for metrics. They take milliseconds, and must not wait behind a report."""
