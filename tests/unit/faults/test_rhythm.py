"""Pulses and one-shot faults: one run, one record however often it is switched; what has no undo is done once."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from raftchaos import limits
from raftchaos.clock import SystemClock
from raftchaos.core.fsm import run_reasons
from raftchaos.errors import InjectionFailed, Refused
from raftchaos.faults.base import EndedInjections, Host, NodeContext
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.runtime.injection import undo_parameters
from raftchaos.faults.runtime.pulse import beats
from raftchaos.model.faults.base import Every, FaultParameters, OneShotParameters, Parameters, Pulse
from raftchaos.model.faults.host.custom import CustomParameters
from raftchaos.model.schema.validator import parse_model_or_raise
from raftchaos.model.state.resolved import ResolvedFault, ResolvedStep
from raftchaos.model.state.runs import AWAY_MS_COUNTER
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.faults.executor_driver import undo_open_records
from tests.support.waiting import until

RUN = "t/1/0/a/1"
CLOCK = SystemClock()
SOON = 5.0
"""Seconds that a busy machine may take."""


class Recording:
    """A fault that only remembers what it was asked."""

    revert_seconds = 0.5
    pulses_itself = False
    holds_deadline = True

    def __init__(self, kind: str) -> None:
        self.type = self.kind = kind
        self.calls: list[str] = []
        self.locked: list[bool] = []
        self.renewed: list[float] = []
        self.changed = asyncio.Event()
        self.fails = False
        self.gone: dict[tuple[str, str], str] = {}
        self.gone_until = 0.0
        self.observed: list[tuple[str, str]] | None = None
        self.journal: UndoJournal | None = None

    def unsupported_reason(self) -> str | None:
        return None

    def decode(self, parameters: Mapping[str, Any]) -> Parameters:
        return parse_model_or_raise(OneShotParameters if self.kind == "oneShot" else FaultParameters, parameters)

    def resolve(self, parameters: Parameters, node: NodeContext) -> tuple[str, ...]:
        return ("thing:one",)

    def dry_run(self, parameters: Parameters, target: str) -> str | None:
        return None

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        return []

    async def inject(self, key: str, target: str, parameters: Parameters, seed: int, lease_end: float) -> None:
        assert isinstance(parameters, Parameters)
        assert self.journal is not None
        self.locked.append(not self.journal.try_lock())
        self._call("inject")
        if self.fails:
            raise InjectionFailed("it broke")

    async def revert(self, key: str, target: str) -> dict[str, int]:
        self._call("revert")
        return {"touched": 2}

    async def forget(self, key: str, target: str) -> None:
        return

    async def renew(self, lease_end: float) -> None:
        self.renewed.append(lease_end)
        self.changed.set()

    async def ended_early(self) -> EndedInjections:
        return self.gone

    async def effects(self, key: str, target: str) -> dict[str, int]:
        return {"touched": 1}

    async def has_targets_down(self, key: str) -> bool:
        return self.gone_until > CLOCK.boot()

    async def observe(self) -> list[tuple[str, str]] | None:
        return self.observed

    async def called(self, count: int) -> None:
        async with asyncio.timeout(SOON):
            while len(self.calls) < count:
                self.changed.clear()
                await self.changed.wait()

    def _call(self, what: str) -> None:
        self.calls.append(what)
        self.changed.set()


class Reaper:
    running = True
    lease_end = float("inf")


class Bench:
    def __init__(self, folder: Path) -> None:
        self.faults = {kind: Recording(kind) for kind in ("continuous", "oneShot")}
        self.journal = UndoJournal(folder)
        for fault in self.faults.values():
            fault.journal = self.journal
        self.reaper = Reaper()
        self.executor = FaultExecutor(
            Host(proxy=FakeDataPlane(CLOCK), data_dir=folder),
            node="a",
            clock=CLOCK,
            reaper=self.reaper,
            proxies=tuple,
            faults=self.faults,
        )
        self.permitted = True
        self.troubled = asyncio.Event()
        self.executor.on_run_state_changed = self.troubled.set

    async def trouble(self) -> None:
        """Until there is some. The executor tells of other things in the same way."""
        while not self.executor.early_end_reasons():
            self.troubled.clear()
            await self.troubled.wait()

    def permit(self) -> float:
        if not self.permitted:
            raise Refused("halted")
        return CLOCK.boot() + 100

    async def start(self, kind: str, **parameters: Any) -> Recording:
        step = ResolvedStep("s", kind, (ResolvedFault(kind, parameters, kind == "oneShot"),), 60.0)
        await self.executor.start(RUN, step, await self.executor.resolve(step), 7, self.permit)
        return self.faults[kind]


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[Bench]:
    found = Bench(tmp_path)
    running = asyncio.create_task(found.executor.run())
    await asyncio.sleep(0)
    yield found
    running.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await running
    found.executor.close()


def pulse(active: float, dormant: float, delay: float = 0.0) -> dict[str, float]:
    return {"activeSeconds": active, "dormantSeconds": dormant, "initialDelaySeconds": delay}


def test_the_beats_of_the_same_seed_are_the_same() -> None:
    every = Every(mean_seconds=10.0)
    first, again, other = (list(itertools.islice(beats(every, seed) or (), 500)) for seed in (3, 3, 4))
    assert first == again != other
    assert first[0] == (0.0, 0.0)
    assert 8 < sum(beat.delay for beat in first) / 499 < 12
    delayed = Pulse(active_seconds=1, dormant_seconds=2, initial_delay_seconds=3)
    assert list(itertools.islice(beats(delayed, 1) or (), 3)) == [(3, 1), (2, 1), (2, 1)]
    assert beats(None, 1) is None


def test_an_undo_step_gets_plain_parameters_without_the_pulse() -> None:
    parameters = CustomParameters(plugin="page", pulse=Pulse(active_seconds=1, dormant_seconds=2))
    assert undo_parameters(parameters) == {"plugin": "page", "arguments": {}}


async def test_a_pulse_comes_and_goes_under_one_record(bench: Bench) -> None:
    fault = await bench.start("continuous", pulse=pulse(0.1, 0.1))
    assert fault.calls == ["inject"]
    await fault.called(5)
    assert fault.calls == ["inject", "revert", "inject", "revert", "inject"]
    assert fault.locked == [True] * 3
    assert list(bench.journal.records()) == [RUN]
    assert bench.executor.unfinished_runs() == {RUN}
    revert = await bench.executor.revert(RUN)
    assert revert.ok
    assert revert.effects == ({"touched": 6},)
    calls = list(fault.calls)
    await asyncio.sleep(0.3)
    assert fault.calls == calls


async def test_a_pulse_that_is_off_is_not_taken_back_again(bench: Bench) -> None:
    fault = await bench.start("continuous", pulse=pulse(0.1, 60.0, 0.1))
    assert fault.calls == []
    await fault.called(2)
    assert (await bench.executor.revert(RUN)).effects == ({"touched": 2},)
    assert fault.calls == ["inject", "revert"]


async def test_a_beat_that_is_not_permitted_is_left_out(bench: Bench) -> None:
    fault = await bench.start("continuous", pulse=pulse(0.1, 0.1))
    await fault.called(2)
    bench.permitted = False
    calls = len(fault.calls)
    await asyncio.sleep(0.5)
    assert len(fault.calls) <= calls + 1
    bench.permitted = True
    await fault.called(calls + 2)


async def test_a_run_that_the_reaper_has_undone_does_not_come_on_again(bench: Bench) -> None:
    fault = await bench.start("continuous", pulse=pulse(0.1, 0.1))
    await fault.called(2)
    with bench.journal.lock(SOON):
        bench.journal.mark_done(RUN, ({"touched": 1},), "reaper")
    calls = len(fault.calls)
    await asyncio.sleep(0.4)
    assert len(fault.calls) <= calls + 1


async def test_a_pulse_that_cannot_come_on_again_is_told(bench: Bench) -> None:
    fault = await bench.start("continuous", pulse=pulse(0.1, 0.1))
    fault.fails = True
    async with asyncio.timeout(SOON):
        await bench.trouble()
    assert "it broke" in bench.executor.early_end_reasons()[RUN]
    assert (await bench.executor.revert(RUN)).ok
    assert fault.calls[-1] == "revert"
    await bench.executor.forget(RUN)
    assert not bench.executor.early_end_reasons()


async def test_a_fault_that_went_off_amid_its_run_is_told_and_not_put_on_again(bench: Bench) -> None:
    fault = await bench.start("continuous")
    fault.gone = {(f"{RUN}#0", "thing:one"): "somebody killed it"}
    async with asyncio.timeout(SOON):
        await bench.trouble()
    expected = "continuous ended by itself during its run: somebody killed it (thing:one)"
    assert bench.executor.early_end_reasons() == {RUN: expected}
    assert (await bench.executor.revert(RUN)).ok
    assert fault.calls == ["inject", "revert"]


async def test_a_pulse_that_is_off_has_not_gone_off_by_itself(bench: Bench) -> None:
    fault = await bench.start("continuous", pulse=pulse(0.1, 60.0))
    await fault.called(2)
    fault.gone = {(f"{RUN}#0", "thing:one"): "it is not there"}
    await asyncio.sleep(2 * limits.FAULT_MONITOR_INTERVAL)
    assert not bench.executor.early_end_reasons()


async def test_what_holds_a_deadline_is_told_of_a_later_one(bench: Bench) -> None:
    fault = await bench.start("continuous")
    bench.reaper.lease_end = CLOCK.boot() + 50
    bench.executor.on_renewed(bench.reaper.lease_end, 1)
    async with asyncio.timeout(SOON):
        while not fault.renewed:
            fault.changed.clear()
            await fault.changed.wait()
    assert fault.renewed == [bench.reaper.lease_end]


async def test_a_renewal_does_not_wait_for_who_holds_the_undo_journal(bench: Bench) -> None:
    """Injections, one after the other, may hold it for longer than a lease lasts."""
    fault = await bench.start("continuous")
    with bench.journal.lock(SOON):
        bench.executor.on_renewed(bench.reaper.lease_end, 1)
        async with asyncio.timeout(SOON):
            while not fault.renewed:
                fault.changed.clear()
                await fault.changed.wait()


async def test_a_one_shot_fault_is_done_once_and_known_as_done(bench: Bench) -> None:
    fault = await bench.start("oneShot")
    assert bench.journal.records()[RUN].kind == "oneShot"
    assert (await bench.executor.revert(RUN)).effects == ({"touched": 2},)
    assert (await bench.executor.revert(RUN)).effects == ({"touched": 2},)
    assert fault.calls == ["inject", "revert"]
    assert bench.executor.one_shot_outcomes() == {RUN: True}


async def ended(bench: Bench) -> Recording:
    """A fault whose target has been away for a tenth of a second, and still is."""
    bench.faults["oneShot"].gone_until = float("inf")
    fault = await bench.start("oneShot")
    async with asyncio.timeout(SOON):
        while (await bench.executor.inventory())[0].effect.get(AWAY_MS_COUNTER, 0) < 100:  # noqa: ASYNC110 - it only counts
            await asyncio.sleep(0.01)
    assert not bench.executor.early_end_reasons()
    return fault


async def test_a_one_shot_run_is_over_once_its_target_serves_again(bench: Bench) -> None:
    began = CLOCK.boot()
    (await ended(bench)).gone_until = 0.0
    async with asyncio.timeout(SOON):
        await bench.trouble()
    passed = 1000 * (CLOCK.boot() - began)
    assert bench.executor.early_end_reasons() == {RUN: run_reasons.TARGET_RECOVERED}
    (effect,) = (await bench.executor.revert(RUN)).effects
    assert 100 <= effect.pop(AWAY_MS_COUNTER) <= passed
    assert effect == {"touched": 2}


async def test_one_that_is_ended_early_says_how_long_its_target_was_away_until_then(bench: Bench) -> None:
    await ended(bench)
    assert (await bench.executor.revert(RUN)).effects[0][AWAY_MS_COUNTER] >= 100


async def test_a_one_shot_fault_whose_end_was_not_written_down_may_have_happened(bench: Bench) -> None:
    fault = await bench.start("oneShot")
    with bench.journal.lock(SOON):
        assert undo_open_records(bench.journal) == {}
    await until(lambda: bench.executor.one_shot_outcomes() == {RUN: False})
    assert fault.calls == ["inject"]


async def test_a_one_shot_fault_that_was_given_up_before_the_act_did_not_happen(bench: Bench) -> None:
    answers = iter([bench.permit])
    step = ResolvedStep("s", "oneShot", (ResolvedFault("oneShot", {}, True),), 60.0)
    with pytest.raises(Refused):
        await bench.executor.start(RUN, step, ("thing:one",), 7, lambda: next(answers, refuse)())
    assert bench.executor.one_shot_outcomes() == {}
    assert bench.faults["oneShot"].calls == []


def refuse() -> float:
    raise Refused("halted")


async def test_a_one_shot_fault_may_repeat(bench: Bench) -> None:
    fault = await bench.start("oneShot", every={"seconds": 0.1})
    await fault.called(6)
    effects = (await bench.executor.revert(RUN)).effects
    assert effects == ({"touched": 2 * fault.calls.count("inject")},)
    assert fault.calls.count("inject") == fault.calls.count("revert") >= 3


@pytest.mark.parametrize(
    ("kind", "rhythm"), [("oneShot", {"every": {"seconds": 0.1}}), ("continuous", {"pulse": pulse(0.1, 0.1)})]
)
async def test_the_reaper_counts_what_was_done_before_main_was_killed(
    bench: Bench, kind: str, rhythm: dict[str, Any]
) -> None:
    fault = await bench.start(kind, **rhythm)
    await fault.called(6)
    async with asyncio.timeout(SOON):
        while not (bench.journal.try_lock() and bench.journal.load_past_effects(RUN) == counted(fault)):
            if bench.journal.is_locked:
                bench.journal.unlock()
            await asyncio.sleep(0.01)
    assert undo_open_records(bench.journal) == {}
    bench.journal.unlock()
    await until(lambda: bench.executor.reverted_runs().get(RUN) == counted(fault))
    assert not list(bench.journal.directory.glob("past-*"))


def counted(fault: Recording) -> tuple[dict[str, int]]:
    return ({"touched": fault.calls.count("inject") * 2},)
