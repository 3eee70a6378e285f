"""Work that goes on without anybody who waits for it."""

from __future__ import annotations

import asyncio
import gc
from typing import Any

import pytest

from raftchaos.threads import shielded


async def test_work_that_fails_when_nobody_waits_any_more_is_no_traceback() -> None:
    said: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: said.append(context))
    work: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    waiting = asyncio.create_task(shielded(work))
    await asyncio.sleep(0)
    waiting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting
    work.set_exception(OSError("the disk is gone"))
    await asyncio.sleep(0)
    del work
    gc.collect()
    assert not said


async def test_whoever_waits_gets_the_error() -> None:
    work: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    waiting = [asyncio.create_task(shielded(work)) for _ in range(2)]
    await asyncio.sleep(0)
    work.set_exception(OSError("the disk is gone"))
    for one in waiting:
        with pytest.raises(OSError, match="disk"):
            await one
