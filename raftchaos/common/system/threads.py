"""Helpers that run blocking calls in threads without stalling the event loop.

- `ComputeThread` runs computations whose cost grows with data.
- `DedicatedThread` runs calls that may hang forever.
- `run_blocking` runs the blocking calls that inject and revert faults, in a thread pool reserved for them.
- `Batcher` combines several such calls into one.
- `shielded` lets work continue when its caller is cancelled.
"""

import asyncio
import contextlib
import sys
from _thread import start_new_thread
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from typing import Any, Final

from raftchaos.common import limits

_FAULT_THREAD_POOL: Final = ThreadPoolExecutor(limits.MAX_RUN_ACTIONS, "faults")
"""The thread pool for injecting and reverting faults.

The event loop's default pool is not used, because its threads may all be stuck on a hung disk, which would delay
reverting a fault.
"""
_SWITCH_INTERVAL_SECONDS: Final = 0.001
"""How long a computing thread may keep Python's global interpreter lock (GIL) from a thread that waits for it."""


def shorten_gil_waits() -> None:
    """Let this process's event loop stay responsive while a `ComputeThread` works.

    The loop releases the GIL at every system call, and then waits a whole switch interval to get it back (the convoy
    effect). With Python's default of 5 ms, a few dozen calls take as long as a Raft election timeout.
    """
    sys.setswitchinterval(_SWITCH_INTERVAL_SECONDS)


class ComputeThread:
    """A thread that runs one kind of computation, one call after another, so that the event loop does not have to.

    A function must use only immutable data, copies, and objects that belong to this thread. It should spend its time in
    Python code or in short calls of C code, because the GIL cannot be taken from the latter.
    """

    def __init__(self, name: str) -> None:
        self._executor = ThreadPoolExecutor(1, name)

    async def run[T](self, function: Callable[..., T], *arguments: Any) -> T:
        """Return the result of a function. If the caller is cancelled, a call that has begun still runs to its end."""
        return await asyncio.get_running_loop().run_in_executor(self._executor, function, *arguments)


class DedicatedThread:
    """A runner for one blocking call at a time, each in a new thread.

    The event loop's thread pool is unsuitable for calls that may hang. A hung call cannot be interrupted, so it would
    occupy one of the pool's threads forever and prevent the process from exiting.
    """

    def __init__(self, description: str) -> None:
        """Create a runner.

        `description` is a noun phrase for the blocking call, used in error messages. An example is "the DNS lookup".
        """
        self._description = description
        self.busy = False
        """Whether a call is running or hung."""

    def mark_busy(self) -> None:
        """Record that a call has started. Raises OSError if an earlier call is still running."""
        if self.busy:
            raise OSError(f"{self._description}, started by an earlier attempt, has not finished")
        self.busy = True

    async def run[T](self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a function in a new thread and return its result. Raises OSError if an earlier call is still running."""
        self.mark_busy()
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()
        try:
            # Use the low-level API, because `threading.Thread.start` blocks until the new thread is running.
            start_new_thread(self._call_in_thread, (loop, future, function, arguments))
        except RuntimeError as error:  # The machine cannot create another thread.
            self.busy = False
            raise OSError(str(error)) from None
        return await future

    def _call_in_thread[T](
        self,
        loop: asyncio.AbstractEventLoop,
        future: asyncio.Future[T],
        function: Callable[..., T],
        arguments: tuple[Any, ...],
    ) -> None:
        try:
            resolve = partial(future.set_result, function(*arguments))
        except Exception as error:  # noqa: BLE001 - `run` raises it
            resolve = partial(future.set_exception, error)
        self.busy = False

        def resolve_unless_cancelled() -> None:
            if not future.done():
                resolve()

        # If the event loop has closed, the result is no longer needed.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(resolve_unless_cancelled)


async def shielded[T](future: asyncio.Future[T]) -> T:
    """Await a future like `asyncio.shield`, but log nothing if the future fails after the caller was cancelled."""
    future.add_done_callback(_mark_exception_retrieved)
    return await asyncio.shield(future)


def _mark_exception_retrieved(future: asyncio.Future[Any]) -> None:
    if not future.cancelled():
        future.exception()


async def run_blocking[T](function: Callable[..., T], *arguments: Any) -> T:
    """Run a function in the thread pool for injecting and reverting faults.

    If the caller is cancelled, `CancelledError` is raised only after the function has returned. The caller therefore
    holds its locks for as long as the function runs, and the function is never left running in the background. The
    function sees the caller's context variables.
    """
    future = asyncio.get_running_loop().run_in_executor(_FAULT_THREAD_POOL, copy_context().run, function, *arguments)
    try:
        return await shielded(future)
    except asyncio.CancelledError:
        await asyncio.wait([future])
        raise


class Batcher[A, T]:
    """A batcher for blocking work that costs about the same for many items as for one.

    Items that arrive while a batch is running form the next batch.
    """

    def __init__(self, process_batch: Callable[[Sequence[A]], Sequence[T | Exception]]) -> None:
        """Create a batcher from a blocking function that returns a result or an exception for each item."""
        self._process_batch = process_batch
        self._pending: list[tuple[A, asyncio.Future[T]]] = []
        self._task: asyncio.Task[None] | None = None

    async def submit(self, item: A) -> T:
        """Add an item to the next batch, and return the item's result or raise its exception.

        If the caller is cancelled after the batch has started, `CancelledError` is raised only when the batch has
        finished.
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
                # A future can be unresolved here only if the closing event loop has cancelled this task.
                future.cancel()
