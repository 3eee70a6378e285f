"""The two ways in which other code learns of a Raft replica's progress: callbacks, and waiting for a condition."""

import asyncio
import logging
from collections.abc import Callable, Iterable
from typing import Any

from raftchaos.common.errors import NoQuorum

logger = logging.getLogger(__name__)


def call_each(callbacks: Iterable[Callable[..., None]], *arguments: Any) -> None:
    """Call every callback. If one raises an exception, log it and continue with the next."""
    for callback in callbacks:
        try:
            callback(*arguments)
        except Exception:  # A bug in one callback must not stop the replica.
            logger.exception("a listener of the replicated log failed")


class Waiters:
    """The coroutines that are waiting for a condition.

    The replica calls `check` whenever it has done Raft work or its status has changed.
    """

    def __init__(self) -> None:
        self._conditions: dict[asyncio.Future[None], Callable[[], bool]] = {}
        self._closed = False

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait until the condition is true. There is no timeout, so the caller should apply one.

        Raises:
            NoQuorum: The replica has stopped.
        """
        if condition():
            return
        if self._closed:
            raise NoQuorum("this peer is stopping")
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._conditions[future] = condition
        try:
            await future
        finally:
            del self._conditions[future]

    def check(self) -> None:
        """Wake every waiter whose condition is true."""
        for future, condition in self._conditions.items():
            if not future.done() and condition():
                future.set_result(None)

    def close(self) -> None:
        """Fail all present and future waits, because the replica has stopped."""
        self._closed = True
        for future in self._conditions:
            if not future.done():
                future.set_exception(NoQuorum("this peer is stopping"))
