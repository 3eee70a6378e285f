"""Tests of pulses and one-shot faults.

A run has one undo record however often its fault is switched, and an action that cannot be undone happens once.
"""

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common import limits
from raftchaos.common.errors import InjectionFailed, Refused
from raftchaos.common.schema.fault_type import Every, FaultParameters, OneShotParameters, Parameters, Pulse
from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.base import EndedInjections, Host, NodeContext, undo_parameters
from raftchaos.faults.catalog.custom import CustomParameters
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.results import early_end_reasons
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.runtime.pulse import beats
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.faults.spec.traffic_access import TrafficAccess
from raftchaos.proxy.results.effects import AWAY_MS_COUNTER
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.faults.executor_driver import undo_open_records
from tests.support.waiting import until

RUN = "t/1/0/a/1"
CLOCK = SystemClock()
WAIT_SECONDS = 5.0
"""The time that a busy machine may need."""


class RecordingFault:
    """A fake fault that only records its calls."""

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
        self.ended: dict[tuple[str, str], str] = {}
        self.down_until = 0.0
        self.observed: list[tuple[str, str]] | None = None
        self.journal: UndoJournal | None = None

    def unsupported_reason(self) -> str | None:
        return None

    def decode(self, parameters: Mapping[str, Any]) -> Parameters:
        return parse_model_or_raise(OneShotParameters if self.kind == "oneShot" else FaultParameters, parameters)

    def resolve(self, parameters: Parameters, node: NodeContext) -> tuple[str, ...]:
        return ("thing:one",)

    def traffic_access(self, parameters: Parameters, target: str) -> TrafficAccess:
        return TrafficAccess()

    def needs_draining(self, key: str, target: str) -> bool:
        return False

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
        return {"affected": 2}

    async def forget(self, key: str, target: str) -> None:
        return

    async def renew(self, lease_end: float) -> None:
        self.renewed.append(lease_end)
        self.changed.set()

    async def ended_early(self) -> EndedInjections:
        return self.ended

    async def effects(self, key: str, target: str) -> dict[str, int]:
        return {"affected": 1}

    async def has_targets_down(self, key: str) -> bool:
        return self.down_until > CLOCK.boot()

    async def observe(self) -> list[tuple[str, str]] | None:
        return self.observed

    async def wait_for_calls(self, count: int) -> None:
        async with asyncio.timeout(WAIT_SECONDS):
            while len(self.calls) < count:
                self.changed.clear()
                await self.changed.wait()

    def _call(self, method: str) -> None:
        self.calls.append(method)
        self.changed.set()


class RunningReaper:
    running = True
    lease_end = float("inf")


class PulseDriver:
    def __init__(self, folder: Path) -> None:
        self.faults = {kind: RecordingFault(kind) for kind in ("continuous", "oneShot")}
        self.journal = UndoJournal(folder)
        for fault in self.faults.values():
            fault.journal = self.journal
        self.reaper = RunningReaper()
        self.executor = FaultExecutor(
            Host(proxy=FakeDataPlane(CLOCK), data_dir=folder),
            node="a",
            clock=CLOCK,
            reaper=self.reaper,
            proxies=tuple,
            faults=self.faults,
        )
        self.permitted = True
        self.state_changed = asyncio.Event()
        self.executor.on_run_state_changed = self.state_changed.set

    async def wait_for_early_end(self) -> None:
        """Wait until a run has ended early. The executor signals other changes through the same callback."""
        while not self.executor.early_end_reasons():
            self.state_changed.clear()
            await self.state_changed.wait()

    def permit(self) -> float:
        if not self.permitted:
            raise Refused("halted")
        return CLOCK.boot() + 100

    async def start(self, kind: str, **parameters: Any) -> RecordingFault:
        step = ResolvedStep("s", kind, (ResolvedFault(kind, parameters, kind == "oneShot"),), 60.0)
        await self.executor.start(RUN, step, await self.executor.resolve(step), 7, self.permit)
        return self.faults[kind]


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[PulseDriver]:
    driver = PulseDriver(tmp_path)
    running = asyncio.create_task(driver.executor.run())
    await asyncio.sleep(0)
    yield driver
    running.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await running
    driver.executor.close()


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


async def test_a_pulse_comes_and_goes_under_one_record(bench: PulseDriver) -> None:
    fault = await bench.start("continuous", pulse=pulse(0.1, 0.1))
    assert fault.calls == ["inject"]
    await fault.wait_for_calls(5)
    assert fault.calls == ["inject", "revert", "inject", "revert", "inject"]
    assert fault.locked == [True] * 3
    assert list(bench.journal.records()) == [RUN]
    assert bench.executor.unfinished_runs() == {RUN}
    revert = await bench.executor.revert(RUN)
    assert revert.ok
    assert revert.effects == ({"affected": 6},)
    calls = list(fault.calls)
    await asyncio.sleep(0.3)
    assert fault.calls == calls


async def test_a_dormant_pulse_is_not_reverted_again(bench: PulseDriver) -> None:
    fault = await bench.start("continuous", pulse=pulse(0.1, 60.0, 0.1))
    assert fault.calls == []
    await fault.wait_for_calls(2)
    assert (await bench.executor.revert(RUN)).effects == ({"affected": 2},)
    assert fault.calls == ["inject", "revert"]


async def test_a_beat_that_is_not_permitted_is_skipped(bench: PulseDriver) -> None:
    fault = await bench.start("continuous", pulse=pulse(0.1, 0.1))
    await fault.wait_for_calls(2)
    bench.permitted = False
    calls = len(fault.calls)
    await asyncio.sleep(0.5)
    assert len(fault.calls) <= calls + 1
    bench.permitted = True
    await fault.wait_for_calls(calls + 2)


async def test_a_run_that_the_reaper_reverted_is_not_injected_again(bench: PulseDriver) -> None:
    fault = await bench.start("continuous", pulse=pulse(0.1, 0.1))
    await fault.wait_for_calls(2)
    with bench.journal.lock(WAIT_SECONDS):
        bench.journal.mark_done(RUN, ({"affected": 1},), "reaper")
    calls = len(fault.calls)
    await asyncio.sleep(0.4)
    assert len(fault.calls) <= calls + 1


async def test_a_pulse_that_cannot_be_injected_again_ends_the_run(bench: PulseDriver) -> None:
    fault = await bench.start("continuous", pulse=pulse(0.1, 0.1))
    fault.fails = True
    async with asyncio.timeout(WAIT_SECONDS):
        await bench.wait_for_early_end()
    assert "it broke" in bench.executor.early_end_reasons()[RUN]
    assert (await bench.executor.revert(RUN)).ok
    assert fault.calls[-1] == "revert"
    await bench.executor.forget(RUN)
    assert not bench.executor.early_end_reasons()


async def test_a_fault_that_ends_during_its_run_is_reported_and_not_injected_again(bench: PulseDriver) -> None:
    fault = await bench.start("continuous")
    fault.ended = {(f"{RUN}#0", "thing:one"): "somebody killed it"}
    async with asyncio.timeout(WAIT_SECONDS):
        await bench.wait_for_early_end()
    expected = "continuous ended by itself during its run: somebody killed it (thing:one)"
    assert bench.executor.early_end_reasons() == {RUN: expected}
    assert (await bench.executor.revert(RUN)).ok
    assert fault.calls == ["inject", "revert"]


async def test_a_dormant_pulse_is_not_reported_as_ended(bench: PulseDriver) -> None:
    fault = await bench.start("continuous", pulse=pulse(0.1, 60.0))
    await fault.wait_for_calls(2)
    fault.ended = {(f"{RUN}#0", "thing:one"): "it is not there"}
    await asyncio.sleep(2 * limits.FAULT_MONITOR_INTERVAL)
    assert not bench.executor.early_end_reasons()


async def test_a_fault_that_holds_a_deadline_is_renewed_with_the_lease(bench: PulseDriver) -> None:
    fault = await bench.start("continuous")
    bench.reaper.lease_end = CLOCK.boot() + 50
    bench.executor.on_lease_confirmed()
    async with asyncio.timeout(WAIT_SECONDS):
        while not fault.renewed:
            fault.changed.clear()
            await fault.changed.wait()
    assert fault.renewed == [bench.reaper.lease_end]


async def test_a_renewal_does_not_wait_for_the_lock_of_the_undo_journal(bench: PulseDriver) -> None:
    """Consecutive injections may hold the lock for longer than a lease lasts."""
    fault = await bench.start("continuous")
    with bench.journal.lock(WAIT_SECONDS):
        bench.executor.on_lease_confirmed()
        async with asyncio.timeout(WAIT_SECONDS):
            while not fault.renewed:
                fault.changed.clear()
                await fault.changed.wait()


async def test_a_one_shot_fault_is_done_once_and_known_as_done(bench: PulseDriver) -> None:
    fault = await bench.start("oneShot")
    assert bench.journal.records()[RUN].kind == "oneShot"
    assert (await bench.executor.revert(RUN)).effects == ({"affected": 2},)
    assert (await bench.executor.revert(RUN)).effects == ({"affected": 2},)
    assert fault.calls == ["inject", "revert"]
    assert bench.executor.one_shot_outcomes() == {RUN: True}


async def start_with_target_down(bench: PulseDriver) -> RecordingFault:
    """Start a one-shot fault, and return it once its target has been down for 0.1 seconds. The target stays down."""
    bench.faults["oneShot"].down_until = float("inf")
    fault = await bench.start("oneShot")
    async with asyncio.timeout(WAIT_SECONDS):
        while (await bench.executor.inventory())[0].effect.get(AWAY_MS_COUNTER, 0) < 100:  # noqa: ASYNC110 - no event
            await asyncio.sleep(0.01)
    assert not bench.executor.early_end_reasons()
    return fault


async def test_a_one_shot_run_is_over_once_its_target_serves_again(bench: PulseDriver) -> None:
    began = CLOCK.boot()
    (await start_with_target_down(bench)).down_until = 0.0
    async with asyncio.timeout(WAIT_SECONDS):
        await bench.wait_for_early_end()
    elapsed_ms = 1000 * (CLOCK.boot() - began)
    assert bench.executor.early_end_reasons() == {RUN: early_end_reasons.TARGET_RECOVERED}
    (effect,) = (await bench.executor.revert(RUN)).effects
    assert 100 <= effect.pop(AWAY_MS_COUNTER) <= elapsed_ms
    assert effect == {"affected": 2}


async def test_a_one_shot_run_that_is_ended_early_reports_the_downtime_so_far(bench: PulseDriver) -> None:
    await start_with_target_down(bench)
    assert (await bench.executor.revert(RUN)).effects[0][AWAY_MS_COUNTER] >= 100


async def test_a_one_shot_fault_whose_completion_was_not_recorded_may_have_happened(bench: PulseDriver) -> None:
    fault = await bench.start("oneShot")
    with bench.journal.lock(WAIT_SECONDS):
        assert undo_open_records(bench.journal) == {}
    await until(lambda: bench.executor.one_shot_outcomes() == {RUN: False})
    assert fault.calls == ["inject"]


async def test_a_one_shot_fault_that_was_aborted_before_injection_did_not_happen(bench: PulseDriver) -> None:
    permits = iter([bench.permit])
    step = ResolvedStep("s", "oneShot", (ResolvedFault("oneShot", {}, True),), 60.0)
    with pytest.raises(Refused):
        await bench.executor.start(RUN, step, ("thing:one",), 7, lambda: next(permits, refuse)())
    assert bench.executor.one_shot_outcomes() == {}
    assert bench.faults["oneShot"].calls == []


def refuse() -> float:
    raise Refused("halted")


async def test_a_one_shot_fault_may_repeat(bench: PulseDriver) -> None:
    fault = await bench.start("oneShot", every={"seconds": 0.1})
    await fault.wait_for_calls(6)
    effects = (await bench.executor.revert(RUN)).effects
    assert effects == ({"affected": 2 * fault.calls.count("inject")},)
    assert fault.calls.count("inject") == fault.calls.count("revert") >= 3


@pytest.mark.parametrize(
    ("kind", "rhythm"), [("oneShot", {"every": {"seconds": 0.1}}), ("continuous", {"pulse": pulse(0.1, 0.1)})]
)
async def test_the_reaper_counts_the_effects_from_before_the_main_process_was_killed(
    bench: PulseDriver, kind: str, rhythm: dict[str, Any]
) -> None:
    fault = await bench.start(kind, **rhythm)
    await fault.wait_for_calls(6)
    async with asyncio.timeout(WAIT_SECONDS):
        while not (bench.journal.try_lock() and bench.journal.load_past_effects(RUN) == expected_effects(fault)):
            if bench.journal.is_locked:
                bench.journal.unlock()
            await asyncio.sleep(0.01)
    assert undo_open_records(bench.journal) == {}
    bench.journal.unlock()
    await until(lambda: bench.executor.reverted_runs().get(RUN) == expected_effects(fault))
    assert not list(bench.journal.directory.glob("past-*"))


def expected_effects(fault: RecordingFault) -> tuple[dict[str, int]]:
    return ({"affected": fault.calls.count("inject") * 2},)
