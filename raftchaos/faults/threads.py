"""`run_blocking` runs the blocking calls of faults in their own thread pool, and `Batcher` combines such calls."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, Generic, TypeVar

from raftchaos import limits
from raftchaos.subprocesses.shielded import shielded

T = TypeVar("T")
A = TypeVar("A")

_FAULT_THREAD_POOL: Final = ThreadPoolExecutor(limits.MAX_RUN_ACTIONS, "faults")
"""The thread pool for faults. The event loop's default pool may be stuck on a hung disk, which must not delay reverts.
"""


async def run_blocking(function: Callable[..., T], *arguments: Any) -> T:
    """Run a function in the thread pool for faults.

    If the caller is cancelled, it first waits for the function to return. It thus keeps its locks, and the function
    never continues unnoticed.
    """
    future = asyncio.get_running_loop().run_in_executor(_FAULT_THREAD_POOL, function, *arguments)
    try:
        return await shielded(future)
    except asyncio.CancelledError:
        await asyncio.wait([future])
        raise


class Batcher(Generic[A, T]):
    """A batcher for blocking work that costs about the same for many items as for one.

    Items that arrive while a batch is running form the next batch.
    """

    def __init__(self, process_batch: Callable[[Sequence[A]], Sequence[T | Exception]]) -> None:
        """Create a batcher from a blocking function that returns a result or an exception for each item."""
        self._process_batch = process_batch
        self._pending: list[tuple[A, asyncio.Future[T]]] = []
        self._task: asyncio.Task[None] | None = None

    async def submit(self, item: A) -> T:
        """Add an item to the next batch, and return its result or raise its exception.

        If the caller is cancelled after the batch has started, it first waits for the batch to finish.
        """
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        entry = item, future
        self._pending.append(entry)
        if self._task is None:
            self._task = asyncio.create_task(self._run_batches())
        try:
            return await shielded(future)
        except asyncio.CancelledError:
            if entry in self._pending:
                self._pending.remove(entry)
            else:
                await asyncio.wait([future])
            raise

    async def _run_batches(self) -> None:
        batch: list[tuple[A, asyncio.Future[T]]] = []
        try:
            while self._pending:
                batch = self._pending
                self._pending = []
                try:
                    results = await run_blocking(self._process_batch, [item for item, _ in batch])
                except Exception as error:  # noqa: BLE001 - `submit` raises it
                    results = [error] * len(batch)
                for (_, future), result in zip(batch, results, strict=True):
                    if isinstance(result, Exception):
                        future.set_exception(result)
                    else:
                        future.set_result(result)
        finally:
            self._task = None
            for _, future in (*batch, *self._pending):
                # Futures are still pending only if this task was cancelled because the event loop is closing.
                future.cancel()
