"""Tests of the clock that the event loops of all unit tests have."""

import asyncio
import sys
import time

import pytest


async def test_a_stall_does_not_use_up_a_timeout() -> None:
    async with asyncio.timeout(0.5):
        time.sleep(0.6)  # noqa: ASYNC251 - To the loop, this is the same as getting no processor.
        await asyncio.sleep(0.01)


def test_the_same_holds_in_a_loop_that_the_code_creates() -> None:
    asyncio.run(test_a_stall_does_not_use_up_a_timeout())


async def test_a_sleep_lasts_at_least_as_long_as_it_says() -> None:
    started_at = time.monotonic()
    await asyncio.sleep(0.1)
    assert time.monotonic() - started_at >= 0.099


@pytest.mark.parametrize("code", ["input()", "while True: pass"])
async def test_a_timeout_ends_while_a_child_waits_or_computes(code: str) -> None:
    child = await asyncio.create_subprocess_exec(sys.executable, "-c", code, stdin=asyncio.subprocess.PIPE)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(child.wait(), 0.1)
    child.kill()
    await child.communicate()
