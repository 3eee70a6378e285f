"""Tests that faults which end at the same time share one scan of the host's processes."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from raftchaos.faults.machine import scan_cache
from tests.support.waiting import until

CALLERS = 20


async def test_one_scan_serves_all_callers_that_arrive_before_it_begins(monkeypatch: pytest.MonkeyPatch) -> None:
    clock_reads: list[int] = []
    clock = itertools.count()
    finish_scan = threading.Event()

    def now() -> int:
        clock_reads.append(next(clock))
        return clock_reads[-1]

    def scan() -> int:
        finish_scan.wait(60)
        return next(scan_numbers)

    scan_numbers = itertools.count(1)
    monkeypatch.setattr(scan_cache, "time", SimpleNamespace(monotonic_ns=now))
    shared_scan = scan_cache.SharedScan(scan)
    with ThreadPoolExecutor(CALLERS + 1) as pool:
        first = pool.submit(shared_scan)
        await until(lambda: len(clock_reads) == 2)  # The first scan has begun.
        others = [pool.submit(shared_scan) for _ in range(CALLERS)]
        await until(lambda: len(clock_reads) == 2 + CALLERS)
        finish_scan.set()
        assert first.result() == 1
        assert {other.result() for other in others} == {2}, "a scan that began before their call is too old"
    assert shared_scan() == 3
