"""What is done together, and what becomes of it when the loop ends."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import threading
from collections.abc import Sequence

from raftchaos.threads import Batcher


def test_what_is_asked_for_meanwhile_is_done_in_one_go() -> None:
    began, go_on = threading.Event(), threading.Event()
    calls: list[list[int]] = []

    def work(parts: Sequence[int]) -> list[int | Exception]:
        calls.append(list(parts))
        began.set()
        go_on.wait(20)
        return [ValueError("three") if part == 3 else part * 2 for part in parts]

    async def ask() -> list[int | BaseException]:
        together = Batcher(work)
        first = asyncio.create_task(together.submit(1))
        await asyncio.to_thread(began.wait, 20)
        others = [asyncio.create_task(together.submit(part)) for part in (2, 3, 4)]
        await asyncio.sleep(0)
        go_on.set()
        return await asyncio.gather(first, *others, return_exceptions=True)

    found = asyncio.run(ask())
    assert calls == [[1], [2, 3, 4]]
    assert [repr(each) for each in found] == ["2", "4", "ValueError('three')", "8"]


_END = """
import asyncio, threading
from raftchaos.threads import Batcher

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


def test_a_loop_that_ends_amid_the_work_does_not_wait_for_ever() -> None:
    subprocess.run([sys.executable, "-c", _END], timeout=30, check=True)
