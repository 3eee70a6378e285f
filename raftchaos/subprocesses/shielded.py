"""`shielded` lets work continue when its caller is cancelled."""

from __future__ import annotations

import asyncio
from typing import TypeVar

T = TypeVar("T")


async def shielded(future: asyncio.Future[T]) -> T:
    """Await a future like `asyncio.shield`, but do not log a traceback if it fails after the caller was cancelled."""
    future.add_done_callback(lambda completed: completed.cancelled() or completed.exception())
    return await asyncio.shield(future)
