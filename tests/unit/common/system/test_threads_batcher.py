"""Tests of `Batcher`: requests are processed in batches, and a pending batch does not block the loop's shutdown."""

import asyncio
import subprocess
import sys
import threading
from collections.abc import Sequence

from raftchaos.common.system.threads import Batcher


def test_requests_that_arrive_during_a_batch_form_the_next_batch() -> None:
    began = threading.Event()
    release = threading.Event()
    calls: list[list[int]] = []

    def work(items: Sequence[int]) -> list[int | Exception]:
        calls.append(list(items))
        began.set()
        release.wait(20)
        return [ValueError("three") if item == 3 else item * 2 for item in items]

    async def submit_all() -> list[int | BaseException]:
        batcher = Batcher(work)
        first = asyncio.create_task(batcher.submit(1))
        await asyncio.to_thread(began.wait, 20)
        others = [asyncio.create_task(batcher.submit(item)) for item in (2, 3, 4)]
        await asyncio.sleep(0)
        release.set()
        return await asyncio.gather(first, *others, return_exceptions=True)

    results = asyncio.run(submit_all())
    assert calls == [[1], [2, 3, 4]]
    assert [repr(result) for result in results] == ["2", "4", "ValueError('three')", "8"]


_SHUTDOWN_SCRIPT = """
import asyncio, threading
from raftchaos.common.system.threads import Batcher

began = threading.Event()

def work(parts):
    began.set()
    return list(parts)

async def main():
    together = Batcher(work)
    global tasks
    tasks = [asyncio.create_task(together.submit(1))]
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    tasks.append(asyncio.create_task(together.submit(2)))
    await asyncio.sleep(0)

asyncio.run(main())
"""


def test_a_loop_that_ends_during_a_batch_does_not_hang() -> None:
    subprocess.run([sys.executable, "-c", _SHUTDOWN_SCRIPT], timeout=30, check=True)
