"""Tests of `DriftChecker`, which reports a mismatch only if two consecutive scans have found it."""

import asyncio

import pytest

from raftchaos.common import limits
from raftchaos.faults.results.observed_faults import ObservedFault
from raftchaos.node.health.drift_check import DriftChecker
from tests.support.agent.lease_cluster import LeaseCluster, peer_context


class FakeExecutor:
    """A fake executor whose inventory is set by the test."""

    def __init__(self) -> None:
        self.observed: tuple[ObservedFault, ...] = ()
        self.active_types: frozenset[str] | None = frozenset()
        self.scans: asyncio.Queue[frozenset[str] | None] = asyncio.Queue()

    async def inventory(
        self, *, include_effects: bool = True, types: frozenset[str] | None = None
    ) -> tuple[ObservedFault, ...]:
        assert not include_effects
        self.scans.put_nowait(types)
        return self.observed

    def unfinished_runs(self) -> frozenset[str]:
        return frozenset({"earlier"}) if self.active_types is None else self.active_types

    def injections(self, run: str) -> tuple[tuple[str, str], ...]:
        return () if self.active_types is None else ((run, "proxy:web"),)


def observed_fault(mark: str, *, journal: bool = True, run: str = "t/1/0/node-1/1") -> ObservedFault:
    return ObservedFault(run, "latency", "proxy:web", journal, mark)


@pytest.mark.parametrize(
    ("fault", "leased", "mismatches", "orphans"),
    [
        (observed_fault(""), True, (), 0),
        (observed_fault(ObservedFault.DORMANT), True, (), 0),
        (observed_fault(ObservedFault.MISSING), True, ("missing",), 0),
        (observed_fault(ObservedFault.UNREADABLE), False, ("unreadable",), 0),
        (observed_fault(ObservedFault.LEFT_OVER, journal=False), True, ("leftOver",), 1),
        (observed_fault(""), False, (), 1),
        (observed_fault("", run="toxiproxy:1"), False, (), 0),
    ],
)
def test_a_mismatch_counts_when_it_is_seen_twice(
    fault: ObservedFault, leased: bool, mismatches: tuple[str, ...], orphans: int
) -> None:
    checker = DriftChecker(FakeExecutor(), lambda: leased)  # type: ignore[arg-type]
    checker.record_scan((fault,))
    assert (checker.latest.mismatches, checker.latest.orphans) == ((), 0)
    checker.record_scan((fault,))
    assert (checker.latest.mismatches, checker.latest.orphans) == (mismatches, orphans)
    assert checker.latest.observed == (fault,)
    checker.record_scan(())
    assert (checker.latest.mismatches, checker.latest.orphans) == ((), 0)


def test_a_scan_of_other_fault_types_does_not_clear_a_mismatch() -> None:
    checker = DriftChecker(FakeExecutor(), lambda: True)  # type: ignore[arg-type]
    checker.record_scan((observed_fault(ObservedFault.MISSING),))
    checker.record_scan((), frozenset({"partition"}))
    checker.record_scan((observed_fault(ObservedFault.MISSING),), frozenset({"latency"}))
    assert checker.latest.mismatches == ("missing",)


async def test_active_fault_types_are_scanned_often_and_all_types_rarely(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "DRIFT_CHECK_INTERVAL", 0.01)
    executor = FakeExecutor()
    activity = peer_context(LeaseCluster("a").logs["a"]).activity
    checking = asyncio.get_running_loop().create_task(DriftChecker(executor, lambda: True).run(activity))  # type: ignore[arg-type]
    try:
        async with asyncio.timeout(10):
            assert await executor.scans.get() is None
            executor.active_types = frozenset({"partition"})
            assert await executor.scans.get() == {"partition"}
            executor.observed = (observed_fault(""),)
            executor.active_types = frozenset({"latency"})
            while await executor.scans.get() != {"latency"}:
                assert not checking.done()
            executor.active_types = frozenset()
            for _ in range(2):
                assert await executor.scans.get() == {"latency"}, "an observed fault is scanned until it is gone"
            executor.active_types = None
            while await executor.scans.get() is not None:
                assert not checking.done()
    finally:
        checking.cancel()
        await asyncio.gather(checking, return_exceptions=True)
