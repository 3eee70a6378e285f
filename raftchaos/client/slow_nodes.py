"""Repeat a request that the cluster has refused only because a node was busy, so that a table keeps all its cells."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from raftchaos.common.errors import NodeTooSlow

BUSY_PAUSES_SECONDS: Final = (1, 3, 8, 15)
"""The pause before each further attempt. A late node is still working on the last one, so the pauses grow."""


type PauseListener = Callable[[NodeTooSlow, int], None]
"""Is told of a refusal, and of the seconds until the next attempt."""


async def repeat_while_too_slow[T](request: Callable[[], Awaitable[T]], on_pause: PauseListener) -> T:
    """Return the result of a request. Raises `NodeTooSlow` if that is the answer to every attempt."""
    for pause_seconds in BUSY_PAUSES_SECONDS:
        try:
            return await request()
        except NodeTooSlow as error:
            on_pause(error, pause_seconds)
        await asyncio.sleep(pause_seconds)
    return await request()
