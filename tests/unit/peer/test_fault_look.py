"""What a look at the world says in the metrics: only what two looks in a row have found."""

from __future__ import annotations

import asyncio

import pytest

from raftchaos import limits
from raftchaos.model.api.faults import ObservedFault
from raftchaos.peer.drift_check import DriftChecker


class Reader:
    """Reads back what it is told to, in place of an executor."""

    def __init__(self) -> None:
        self.seen: tuple[ObservedFault, ...] = ()
        self.used: frozenset[str] | None = frozenset()
        self.looks: asyncio.Queue[frozenset[str] | None] = asyncio.Queue()

    async def inventory(
        self, *, effects: bool = True, types: frozenset[str] | None = None
    ) -> tuple[ObservedFault, ...]:
        assert not effects
        self.looks.put_nowait(types)
        return self.seen

    def unfinished_runs(self) -> frozenset[str]:
        return frozenset({"earlier"}) if self.used is None else self.used

    def injections(self, run: str) -> tuple[tuple[str, str], ...]:
        return () if self.used is None else ((run, "proxy:web"),)


def seen(mark: str, *, journal: bool = True, run: str = "t/1/0/node-1/1") -> ObservedFault:
    return ObservedFault(run, "latency", "proxy:web", journal, mark)


@pytest.mark.parametrize(
    ("one", "leased", "mismatches", "orphans"),
    [
        (seen(""), True, (), 0),
        (seen(ObservedFault.DORMANT), True, (), 0),
        (seen(ObservedFault.MISSING), True, ("missing",), 0),
        (seen(ObservedFault.UNREADABLE), False, ("unreadable",), 0),
        (seen(ObservedFault.LEFT_OVER, journal=False), True, ("leftOver",), 1),
        (seen(""), False, (), 1),
        (seen("", run="toxiproxy:1"), False, (), 0),
    ],
)
def test_a_disagreement_counts_when_it_is_seen_twice(
    one: ObservedFault, leased: bool, mismatches: tuple[str, ...], orphans: int
) -> None:
    looks = DriftChecker(Reader(), lambda: leased)  # type: ignore[arg-type]
    looks.record_scan((one,))
    assert (looks.latest.mismatches, looks.latest.orphans) == ((), 0)
    looks.record_scan((one,))
    assert (looks.latest.mismatches, looks.latest.orphans) == (mismatches, orphans)
    assert looks.latest.observed == (one,)
    looks.record_scan(())
    assert (looks.latest.mismatches, looks.latest.orphans) == ((), 0)


def test_a_type_that_was_not_looked_at_is_not_judged() -> None:
    looks = DriftChecker(Reader(), lambda: True)  # type: ignore[arg-type]
    looks.record_scan((seen(ObservedFault.MISSING),))
    looks.record_scan((), frozenset({"partition"}))
    looks.record_scan((seen(ObservedFault.MISSING),), frozenset({"latency"}))
    assert looks.latest.mismatches == ("missing",)


async def test_it_looks_often_at_what_is_on_and_seldom_at_everything(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "DRIFT_CHECK_INTERVAL", 0.01)
    reader = Reader()
    looking = asyncio.get_running_loop().create_task(DriftChecker(reader, lambda: True).run())  # type: ignore[arg-type]
    try:
        async with asyncio.timeout(10):
            assert await reader.looks.get() is None
            reader.used = frozenset({"partition"})
            assert await reader.looks.get() == {"partition"}
            reader.seen = (seen(""),)
            reader.used = frozenset({"latency"})
            while await reader.looks.get() != {"latency"}:
                assert not looking.done()
            reader.used = frozenset()
            for _ in range(2):
                assert await reader.looks.get() == {"latency"}, "what was seen is looked at until it is gone"
            reader.used = None
            while await reader.looks.get() is not None:
                assert not looking.done()
    finally:
        looking.cancel()
        await asyncio.gather(looking, return_exceptions=True)
