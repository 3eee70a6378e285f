"""Many faults that end together look at the processes of the machine together."""

from __future__ import annotations

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from raftchaos.faults.process import scan_cache
from tests.support.waiting import until

MANY = 20


async def test_one_look_serves_all_who_ask_before_it_begins(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[int] = []
    clock, ended = itertools.count(), threading.Event()

    def now() -> int:
        asked.append(next(clock))
        return asked[-1]

    def look() -> int:
        ended.wait(60)
        return next(looks)

    looks = itertools.count(1)
    monkeypatch.setattr(scan_cache, "time", SimpleNamespace(monotonic_ns=now))
    shared = scan_cache.SharedScan(look)
    with ThreadPoolExecutor(MANY + 1) as pool:
        first = pool.submit(shared)
        await until(lambda: len(asked) == 2)  # it has begun
        others = [pool.submit(shared) for _ in range(MANY)]
        await until(lambda: len(asked) == 2 + MANY)
        ended.set()
        assert first.result() == 1
        assert {other.result() for other in others} == {2}, "what was seen before they asked is too old for them"
    assert shared() == 3
