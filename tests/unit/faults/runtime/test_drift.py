"""Tests of the inventory, which compares the active faults with the undo journal and marks every difference."""

import asyncio
from typing import Any

import pytest

from raftchaos.common.errors import ProxyUnavailable
from raftchaos.common.schema.fault_type import Parameters
from raftchaos.faults.journal.records import UndoRecord
from raftchaos.faults.results.observed_faults import ObservedFault
from raftchaos.faults.runtime.drift import take_inventory
from raftchaos.faults.runtime.injection import Injection

RUN = "t/1/0/a/1"


class ObservableFault:
    """A fake fault whose `observe` returns a given value, raises it, or hangs."""

    def __init__(self, type_: str, observed: Any) -> None:
        self.type = type_
        self._observed = observed

    async def observe(self) -> list[tuple[str, str]] | None:
        if isinstance(self._observed, Exception):
            raise self._observed
        if self._observed == "hangs":
            await asyncio.Event().wait()
        return self._observed  # type: ignore[no-any-return]

    async def effects(self, key: str, target: str) -> dict[str, int]:
        return {"affected": 5}


def record(run: str = RUN) -> UndoRecord:
    return UndoRecord(run, 0, "continuous", ())


async def inventory_rows(
    observed: Any, *, active: bool = True, targets: tuple[str, ...] = ("p:a",), run: str = RUN
) -> list[Any]:
    fault: Any = ObservableFault("slow", observed)
    injections = {
        RUN: [Injection(0, fault, target, Parameters(), f"{RUN}#0", 1, maybe_active=active) for target in targets]
    }
    inventory = await take_inventory({"slow": fault}, injections, [record(run)])
    return [(entry.run, entry.fault, entry.target, entry.in_journal, entry.drift_state) for entry in inventory]


async def test_a_fault_that_matches_the_journal_has_no_mark() -> None:
    assert await inventory_rows([(f"{RUN}#0", "p:a")]) == [(RUN, "slow", "p:a", True, "")]


async def test_differences_are_marked() -> None:
    assert await inventory_rows([]) == [(RUN, "slow", "p:a", True, ObservedFault.MISSING)]
    assert await inventory_rows([], active=False) == [(RUN, "slow", "p:a", True, ObservedFault.DORMANT)]
    assert await inventory_rows([(f"{RUN}#0", "p:a")], active=False) == [
        (RUN, "slow", "p:a", True, ObservedFault.LEFT_OVER)
    ]
    assert await inventory_rows([("stranger", "p:x")], active=False) == [
        ("stranger", "slow", "p:x", False, ObservedFault.LEFT_OVER),
        (RUN, "slow", "p:a", True, ObservedFault.DORMANT),
    ]


async def test_each_target_is_marked_separately() -> None:
    marks = [row[4] for row in await inventory_rows([(f"{RUN}#0", "p:b")], targets=("p:a", "p:b"))]
    assert marks == [ObservedFault.MISSING, ""]


@pytest.mark.usefixtures("virtual_clock")
async def test_a_fault_that_cannot_be_observed_is_marked_unreadable() -> None:
    for observed in (None, ProxyUnavailable("it does not answer"), "hangs"):
        assert [row[4] for row in await inventory_rows(observed)] == [ObservedFault.UNREADABLE]


async def test_leftovers_of_an_earlier_start_are_matched_by_their_run() -> None:
    old = "old/1/0/a/1"
    assert await inventory_rows([(f"{old}#0", "p:a")], run=old) == [(old, "slow", "p:a", True, "")]
    assert await inventory_rows([], run=old) == [(old, "?", "", True, ObservedFault.MISSING)]


async def test_the_effect_includes_past_and_current_counts() -> None:
    fault: Any = ObservableFault("slow", [(f"{RUN}#0", "p:a")])
    injection = Injection(0, fault, "p:a", Parameters(), f"{RUN}#0", 1, maybe_active=True, past_effect={"affected": 2})
    (entry,) = await take_inventory({"slow": fault}, {RUN: [injection]}, [record()])
    assert entry.effect == {"affected": 7}


class SlowFault(ObservableFault):
    """A fake fault whose injection and read-back each wait for an event."""

    def __init__(self, observed: list[tuple[str, str]]) -> None:
        super().__init__("slow", observed)
        self.may_inject = asyncio.Event()
        self.is_observing = asyncio.Event()
        self.may_observe = asyncio.Event()

    async def inject(self, *_: object) -> None:
        await self.may_inject.wait()

    async def revert(self, *_: object) -> dict[str, int]:
        return {}

    async def observe(self) -> list[tuple[str, str]] | None:
        self.is_observing.set()
        await self.may_observe.wait()
        return await super().observe()


async def test_a_fault_is_missing_only_once_its_injection_has_ended() -> None:
    fault: Any = SlowFault([])
    fault.may_observe.set()
    injection = Injection(0, fault, "p:a", Parameters(), f"{RUN}#0", 1)
    injecting = asyncio.create_task(injection.inject(lease_end=1.0))
    (during,) = await take_inventory({"slow": fault}, {RUN: [injection]}, [record()])
    fault.may_inject.set()
    await injecting
    (afterwards,) = await take_inventory({"slow": fault}, {RUN: [injection]}, [record()])
    assert (during.drift_state, afterwards.drift_state) == (ObservedFault.CHANGING, ObservedFault.MISSING)


@pytest.mark.parametrize(("records", "marks"), [([record()], [ObservedFault.CHANGING]), ([], [])])
async def test_a_fault_that_is_reverted_during_the_read_back_is_not_left_over(
    records: list[UndoRecord], marks: list[str]
) -> None:
    fault: Any = SlowFault([(f"{RUN}#0", "p:a")])
    injection = Injection(0, fault, "p:a", Parameters(), f"{RUN}#0", 1, maybe_active=True)
    inventory = asyncio.create_task(take_inventory({"slow": fault}, {RUN: [injection]}, records))
    await fault.is_observing.wait()
    await injection.revert()
    fault.may_observe.set()
    assert [entry.drift_state for entry in await inventory] == marks
