"""Tests of `shielded`, which lets work continue after its waiter is cancelled."""

import asyncio
import gc
from typing import Any

import pytest

from raftchaos.common.system.threads import shielded


async def test_a_failure_after_the_waiter_is_cancelled_logs_no_traceback() -> None:
    unhandled: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: unhandled.append(context))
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
    assert not unhandled


async def test_every_waiter_gets_the_error() -> None:
    work: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    waiting = [asyncio.create_task(shielded(work)) for _ in range(2)]
    await asyncio.sleep(0)
    work.set_exception(OSError("the disk is gone"))
    for waiter in waiting:
        with pytest.raises(OSError, match="disk"):
            await waiter
