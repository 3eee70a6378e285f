"""Helpers that run blocking calls in threads without stalling the event loop.

`DedicatedThread` is for calls that may hang forever.
"""

from __future__ import annotations

import asyncio
import contextlib
from _thread import start_new_thread
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

T = TypeVar("T")


class DedicatedThread:
    """A runner for one blocking call at a time, each in a new thread.

    A hung call cannot be interrupted. In the event loop's thread pool, it would take a thread away from other work and
    prevent the process from exiting.
    """

    def __init__(self, description: str) -> None:
        """Create a runner. `description` names its calls in errors, for example "the lookup of its name"."""
        self._description = description
        self.busy = False
        """Whether a call is running or hung."""

    def mark_busy(self) -> None:
        """Record that a call has started. Raises OSError if an earlier call is still running."""
        if self.busy:
            raise OSError(f"{self._description}, started by an earlier attempt, has not finished")
        self.busy = True

    async def run(self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a function in a new thread and return its result. Raises OSError if an earlier call is still running."""
        self.mark_busy()
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()
        try:
            # `threading.Thread.start` would block until the thread runs.
            start_new_thread(self._call_in_thread, (loop, future, function, arguments))
        except RuntimeError as error:  # The machine cannot create another thread.
            self.busy = False
            raise OSError(str(error)) from None
        return await future

    def _call_in_thread(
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
        # If the event loop has closed, the result is no longer needed.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(lambda: future.done() or resolve())
