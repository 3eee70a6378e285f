"""Tests of the fault executor: an undo record is on disk before any injection, and runs are reverted completely."""

import asyncio
import contextlib
import threading
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftchaos.common import limits
from raftchaos.common.errors import (
    Conflict,
    InjectionFailed,
    NotFound,
    RaftchaosError,
    Refused,
    TargetNoLongerExists,
    UsageError,
)
from raftchaos.common.schema.fault_type import Parameters
from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import CatalogFault, Host, TargetGone
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.netstack import netns
from raftchaos.faults.results.target_loss import TargetLoss
from raftchaos.faults.runtime.executor import FaultExecutor, fault_seed
from raftchaos.faults.runtime.injection import Injection, inject_all
from raftchaos.faults.runtime.interface import InjectionTimedOut
from raftchaos.faults.runtime.monitor import FaultMonitor
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.node.agent.agent import REVERT_SLACK
from raftchaos.proxy.catalog import INTERNAL_FAULTS
from tests.support.fakes.fake_clock import FakeClock
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.faults.executor_driver import BOTH_TARGETS, RUN, STEP, ExecutorDriver, SettableReaper
from tests.support.waiting import until
lazy import raftchaos.faults.network.partition as module


@pytest.fixture
def bench(tmp_path: Path) -> ExecutorDriver:
    return ExecutorDriver(tmp_path)


async def test_start_injects_all_faults_under_the_lock_after_writing_the_record(bench: ExecutorDriver) -> None:
    await bench.start()
    assert bench.proxy.faults == {
        RUN + "#0@api": ("latency", "api"),
        RUN + "#0@web": ("latency", "web"),
        RUN + "#1@web": ("http_error", "web"),
    }
    assert bench.proxy.seen_open == [True] * 3
    assert bench.proxy.seen_locked == [True] * 3
    record = bench.journal.records()[RUN]
    assert [(step["key"], step["fault"]) for step in record.plan] == [
        (RUN + "#0@api", 0),
        (RUN + "#0@web", 0),
        (RUN + "#1@web", 1),
    ]
    assert bench.executor.unfinished_runs() == {RUN}
    assert bench.executor.injections(RUN) == (
        ("latency", BOTH_TARGETS[0]),
        ("latency", BOTH_TARGETS[1]),
        ("http_error", BOTH_TARGETS[1]),
    )
    assert bench.journal.try_lock()  # The lock has been released.


async def test_revert_reports_the_effect_of_each_fault_and_marks_the_record_done(bench: ExecutorDriver) -> None:
    await bench.start()
    bench.proxy.touch(RUN + "#0@api", 2)
    bench.proxy.touch(RUN + "#0@web", 3)
    revert = await bench.executor.revert(RUN)
    assert (revert.ok, revert.effects) == (True, ({"affected": 5}, {"affected": 0}))
    assert bench.proxy.faults == {}
    assert bench.executor.reverted_runs() == {RUN: revert.effects}
    assert bench.journal.records()[RUN].reverted_by == "main"
    assert await bench.executor.revert(RUN) == revert
    await bench.executor.forget(RUN)
    assert await bench.proxy.effects() == {}


async def test_a_failed_injection_reverts_the_other_faults(bench: ExecutorDriver) -> None:
    bench.proxy.fails_to_inject = {RUN + "#1@web"}
    with pytest.raises(InjectionFailed, match="http_error on proxy:web: it is not there"):
        await bench.start()
    assert bench.proxy.faults == {}
    assert bench.journal.records()[RUN].done
    assert (await bench.executor.revert(RUN)).ok


async def test_a_failed_revert_leaves_the_record_open_until_a_retry_succeeds(bench: ExecutorDriver) -> None:
    await bench.start()
    bench.proxy.touch(RUN + "#0@api", 4)
    bench.proxy.fails_to_revert = {RUN + "#0@web"}
    revert = await bench.executor.revert(RUN)
    assert not revert.ok
    assert revert.error == "latency on proxy:web: it does not answer"
    assert set(bench.proxy.faults) == {RUN + "#0@web"}
    assert bench.executor.unfinished_runs() == {RUN}
    bench.proxy.fails_to_revert = set()
    revert = await bench.executor.revert(RUN)
    assert revert.ok
    assert revert.effects[0]["affected"] == 4
    assert bench.executor.unfinished_runs() == frozenset()


def refuse() -> float:
    raise Refused("no")


async def test_nothing_is_done_without_a_permit(bench: ExecutorDriver) -> None:
    with pytest.raises(Refused):
        await bench.start(refuse)
    assert bench.proxy.injections == []
    assert bench.journal.records() == {}


async def test_a_permit_withdrawn_while_the_record_is_written_prevents_injection(bench: ExecutorDriver) -> None:
    lease_ends = iter([1003.0])

    def permit() -> float:
        for lease_end in lease_ends:
            return lease_end
        raise Refused("the lease has ended")

    with pytest.raises(Refused):
        await bench.start(permit)
    assert bench.proxy.injections == []
    assert bench.journal.records()[RUN].done


async def test_start_is_refused_if_the_epoch_was_incremented_meanwhile(bench: ExecutorDriver) -> None:
    bench.journal.try_lock()
    starting = asyncio.create_task(bench.executor.start(RUN, STEP, BOTH_TARGETS, 7, lambda: 1003.0))
    await asyncio.sleep(0)
    bench.journal.increment_epoch()
    bench.journal.unlock()
    with pytest.raises(Refused, match="the watchdog has reverted"):
        await starting
    assert bench.proxy.injections == []


@pytest.mark.parametrize(
    "reaper", [SettableReaper(running=False), SettableReaper(lease_end=999.0), SettableReaper(lease_end=0.0)]
)
async def test_nothing_is_injected_unless_a_reaper_runs_and_knows_the_lease(
    bench: ExecutorDriver, reaper: SettableReaper
) -> None:
    bench.reaper.running = reaper.running
    bench.reaper.lease_end = reaper.lease_end
    assert not bench.executor.ready
    with pytest.raises(Refused, match="not ready"):
        await bench.start()
    assert bench.journal.records() == {}


async def test_a_run_is_started_once(bench: ExecutorDriver) -> None:
    await bench.start()
    await bench.executor.revert(RUN)
    with pytest.raises(Conflict, match="cannot be started again"):
        await bench.start()
    assert len(bench.proxy.injections) == 3


async def test_an_injection_that_hangs_ends_with_the_lease(bench: ExecutorDriver) -> None:
    bench.proxy.hangs = True
    bench.clock.now = 1002.9 - limits.MIN_LEASE_TO_INJECT
    loop = asyncio.get_running_loop()
    started_at = loop.time()
    with pytest.raises(InjectionTimedOut):
        await bench.start()
    assert 0.09 < loop.time() - started_at < limits.INJECT_TIMEOUT / 2
    assert bench.journal.records()[RUN].done


@pytest.mark.parametrize(
    ("slowdown", "is_lease_renewed", "is_in_time"), [(1, True, False), (25, True, True), (25, False, False)]
)
async def test_a_slow_host_gets_more_time_while_its_lease_is_renewed(
    bench: ExecutorDriver, monkeypatch: pytest.MonkeyPatch, slowdown: float, is_lease_renewed: bool, is_in_time: bool
) -> None:
    monkeypatch.setattr(limits, "INJECT_TIMEOUT", 0.3)
    bench.slowdown = slowdown
    bench.proxy.injection_seconds = 0.5
    bench.clock.now = 1002.9 - limits.MIN_LEASE_TO_INJECT
    if is_lease_renewed:
        bench.reaper.lease_end = 1005.0
    with contextlib.nullcontext() if is_in_time else pytest.raises(InjectionTimedOut):
        await bench.start()
    assert bool(bench.proxy.faults) == is_in_time


@pytest.mark.parametrize(
    ("error", "expected"), [(TargetNoLongerExists, TargetNoLongerExists), (Conflict, InjectionFailed)]
)
async def test_a_start_tells_whether_its_target_has_ended(bench: ExecutorDriver, monkeypatch, error, expected) -> None:
    async def fail(*_):
        raise error("the cause")

    monkeypatch.setattr(bench.proxy, "inject", fail)
    with pytest.raises(expected, match="the cause"):
        await bench.start()
    assert bench.journal.records()[RUN].done


async def test_a_slow_program_ends_with_its_injection() -> None:
    async def run_program(lease_end: float) -> None:
        await run_blocking(netns.run, netns.own_namespace(), ["sleep", "30"])

    injection: Any = SimpleNamespace(fault=SimpleNamespace(kind="continuous"), inject=run_program)
    started_at = time.monotonic()
    problem = await inject_all([injection], 0.0, lambda: 0.0, lambda: asyncio.sleep(1.2), time_factor=20)
    assert isinstance(problem, InjectionTimedOut)
    assert 1.2 <= time.monotonic() - started_at < 10


def test_a_program_that_starts_slowly_gets_all_of_its_input() -> None:
    assert int(spawn.run(["sh", "-c", "sleep 0.3; wc -c"], timeout=20, text="x" * 500_000).stdout) == 500_000


async def test_a_hanging_injection_is_aborted_when_the_permit_is_withdrawn(bench: ExecutorDriver) -> None:
    bench.proxy.hangs = True

    def permit() -> float:
        if bench.proxy.seen_open:
            raise Refused("halted")
        return 1003.0

    with pytest.raises(InjectionFailed, match="aborted during the injection: halted"):
        await bench.start(permit)
    assert bench.journal.records()[RUN].done
    assert bench.proxy.faults == {}


async def test_an_injection_that_is_cancelled_leaves_an_open_record_and_a_free_lock(bench: ExecutorDriver) -> None:
    bench.proxy.hangs = True
    starting = asyncio.create_task(bench.start())
    while not bench.proxy.seen_open:  # noqa: ASYNC110 - the fake proxy has no event
        await asyncio.sleep(0.001)
    starting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await starting
    assert bench.executor.unfinished_runs() == {RUN}
    assert (await bench.executor.revert(RUN)).ok


async def test_the_executor_is_not_ready_until_leftover_records_are_reverted(tmp_path: Path) -> None:
    journal = UndoJournal(tmp_path)
    with journal.lock(1):
        journal.record_open("old/1/0/a/1", "continuous", [])
    bench = ExecutorDriver(tmp_path)
    assert not bench.executor.has_reverted_leftovers
    assert not bench.executor.ready
    assert not (await bench.executor.revert("old/1/0/a/1")).ok
    with journal.lock(1):
        journal.mark_done("old/1/0/a/1", ({"affected": 9},), "reaper")
    await until(lambda: bench.executor.has_reverted_leftovers)
    assert bench.executor.reverted_runs() == {"old/1/0/a/1": ({"affected": 9},)}
    assert (await bench.executor.revert("old/1/0/a/1")).effects == ({"affected": 9},)


async def test_effects_recorded_by_the_reaper_take_precedence(bench: ExecutorDriver) -> None:
    await bench.start()
    with bench.journal.lock(1):
        bench.journal.mark_done(RUN, ({"affected": 8}, {"affected": 1}), "reaper")
    revert = await bench.executor.revert(RUN)
    assert revert.ok
    assert [effect["affected"] for effect in revert.effects] == [8, 1]
    assert bench.proxy.faults == {}


async def test_targets_are_the_named_proxies_or_all(bench: ExecutorDriver) -> None:
    assert await bench.executor.resolve(STEP) == BOTH_TARGETS
    named = ResolvedStep("s", "latency", (ResolvedFault("latency", {"proxy": "web"}),), 1.0)
    assert await bench.executor.resolve(named) == ("proxy:web",)
    with pytest.raises(NotFound, match="no proxy db"):
        await bench.executor.resolve(ResolvedStep("s", "x", (ResolvedFault("latency", {"proxy": "db"}),), 1.0))
    with pytest.raises(UsageError, match="latencyMs"):
        await bench.executor.resolve(ResolvedStep("s", "x", (ResolvedFault("latency", {"latencyMs": "much"}),), 1.0))
    with pytest.raises(NotFound, match="cannot inject the fault melt"):
        await bench.executor.resolve(ResolvedStep("s", "x", (ResolvedFault("melt", {}),), 1.0))


async def test_a_granted_target_that_is_gone_fails_the_start(bench: ExecutorDriver) -> None:
    with pytest.raises(NotFound, match="proxy:gone"):
        await bench.executor.start(RUN, STEP, (*BOTH_TARGETS, "proxy:gone"), 7, lambda: 1003.0)
    assert bench.journal.records() == {}
    assert (await bench.executor.revert(RUN)).ok


@pytest.mark.parametrize(
    ("method", "expected"), [("resolve", Refused), ("undo_steps", InjectionFailed), ("inject", InjectionFailed)]
)
async def test_a_bug_in_a_fault_is_reported_as_an_error_of_that_fault(
    bench: ExecutorDriver, monkeypatch: pytest.MonkeyPatch, method: str, expected: type[RaftchaosError]
) -> None:
    monkeypatch.setattr(type(bench.fault("latency")), method, raise_key_error)
    with pytest.raises(expected, match="defect in the fault latency: KeyError: 'no such thing'"):
        await bench.start()
    assert (await bench.executor.revert(RUN)).ok
    assert bench.executor.unfinished_runs() == frozenset()


def test_a_fault_whose_support_check_raises_is_not_offered(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(
            CatalogFault, "unsupported_reason", lambda fault: raise_key_error() if fault.type == "latency" else None
        )
        bench = ExecutorDriver(tmp_path)
    assert bench.executor.types == ("http_error", "reset_peer")
    assert bench.executor.unsupported == {"latency": "defect in the fault latency: KeyError: 'no such thing'"}
    assert "defect in the fault latency" in caplog.text


def test_a_fault_that_cannot_be_built_is_not_offered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "make", raise_key_error)
    clock = FakeClock()
    host = Host(proxy=FakeDataPlane(clock), data_dir=tmp_path)
    executor = FaultExecutor(host, node="a", clock=clock, reaper=SettableReaper(), proxies=tuple)
    executor.close()
    assert executor.unsupported["partition"] == "defect in the fault partition: KeyError: 'no such thing'"
    assert "http_error" in executor.types


async def test_a_bug_in_a_revert_leaves_the_record_open(bench: ExecutorDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    await bench.start()
    with monkeypatch.context() as patch:
        for method in ("revert", "effects", "observe"):
            patch.setattr(type(bench.fault("latency")), method, raise_key_error)
        revert = await bench.executor.revert(RUN)
        assert not revert.ok
        assert revert.error is not None
        assert "latency on proxy:api, proxy:web: defect in the fault latency" in revert.error
        assert len(await bench.executor.inventory()) > 0
    assert bench.executor.unfinished_runs() == {RUN}
    assert (await bench.executor.revert(RUN)).ok


def raise_key_error(*_: object) -> None:
    raise KeyError("no such thing")


async def test_hanging_target_lookups_do_not_block_the_undo_journal(
    bench: ExecutorDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    release = threading.Event()
    fault_class = type(bench.fault("latency"))
    resolve = fault_class.resolve
    monkeypatch.setattr(fault_class, "resolve", lambda *arguments: resolve(*arguments) if release.wait(10) else ())
    lookups = [asyncio.create_task(bench.executor.resolve(STEP)) for _ in range(40)]
    try:
        async with asyncio.timeout(5):
            await asyncio.to_thread(bench.journal.records)
    finally:
        release.set()
    assert await asyncio.gather(*lookups) == [await bench.executor.resolve(STEP)] * 40
    bench.executor.close()


async def test_a_hanging_target_lookup_can_be_cancelled_and_times_out(
    bench: ExecutorDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    release = threading.Event()
    monkeypatch.setattr(type(bench.fault("latency")), "resolve", lambda *_: ("proxy:web",) if release.wait(20) else ())
    try:
        async with asyncio.timeout(5):
            lookup = asyncio.create_task(bench.executor.resolve(STEP))
            await asyncio.sleep(0.1)
            lookup.cancel()
            await asyncio.wait([lookup])
            monkeypatch.setattr("raftchaos.faults.runtime.targets.TARGET_LOOKUP_TIMEOUT", 0.1)
            with pytest.raises(Refused, match="targets of the step 'slow' took longer than"):
                await bench.executor.resolve(STEP)
    finally:
        release.set()
        bench.executor.close()


async def test_a_fault_missing_from_the_proxy_process_has_ended_early(bench: ExecutorDriver) -> None:
    await bench.start()
    fault = bench.fault("latency")
    assert await fault.ended_early() == {}
    await bench.proxy.revert(RUN + "#0@api")
    assert list(await fault.ended_early()) == [(RUN + "#0", "proxy:api")]
    await bench.executor.revert(RUN)
    assert await fault.ended_early() == {}


async def test_targets_whose_state_stays_unknown_count_as_lost(
    bench: ExecutorDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    injection = Injection(0, bench.fault("latency"), "proxy:web", Parameters(), RUN, 1, confirmed_active=True)

    async def fail() -> dict[tuple[str, str], str]:
        raise OSError("no descriptor is left")

    monkeypatch.setattr(injection.fault, "ended_early", fail)
    monitor = FaultMonitor(FakeClock(), resolve=bench.executor.resolve, end_run=lambda *_: None, on_loss=lambda: None)
    monitor.begin(RUN, SimpleNamespace(retarget=False), [injection], ())

    await monitor.check({RUN: [injection]})
    assert not monitor.losses
    for _ in range(10):
        await monitor.check({RUN: [injection]})
    assert "could no longer check" in monitor.losses[RUN].cause


@pytest.mark.parametrize("returns", [False, True])
async def test_a_target_that_may_be_restarting_is_lost_only_if_the_run_ends_without_it(
    bench: ExecutorDriver, monkeypatch: pytest.MonkeyPatch, returns: bool
) -> None:
    injection = Injection(0, bench.fault("latency"), "proxy:web", Parameters(), RUN, 1, confirmed_active=True)
    ended = {(injection.key, injection.target): TargetGone("web has stopped", may_return=True)}
    monkeypatch.setattr(injection.fault, "ended_early", lambda: asyncio.sleep(0, ended))
    clock = FakeClock()
    monitor = FaultMonitor(clock, resolve=bench.executor.resolve, end_run=lambda *_: None, on_loss=lambda: None)
    monitor.begin(RUN, SimpleNamespace(retarget=False), [injection], ())

    clock.now += 1
    await monitor.check({RUN: [injection]})
    if returns:
        ended.clear()
    clock.now += 1
    await monitor.check({RUN: [injection]})
    assert not monitor.losses
    monitor.end(RUN)
    assert monitor.losses == ({} if returns else {RUN: TargetLoss("web has stopped", 1000)})


async def test_a_dormant_pulse_has_not_ended_early(bench: ExecutorDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    """This holds even if the pulse is active again by the time another fault has finished its check."""
    pulse, other = (
        Injection(0, bench.fault(name), "proxy:web", Parameters(), RUN, 1, confirmed_active=True)
        for name in ("latency", "http_error")
    )
    pulse_checked = asyncio.Event()

    async def check_while_dormant() -> dict[tuple[str, str], str]:
        pulse.confirmed_active = False
        pulse_checked.set()
        return {(RUN, "proxy:web"): "its rules are gone"}

    async def check_slowly() -> dict[tuple[str, str], str]:
        await pulse_checked.wait()
        pulse.confirmed_active = True
        return {}

    monkeypatch.setattr(pulse.fault, "ended_early", check_while_dormant)
    monkeypatch.setattr(other.fault, "ended_early", check_slowly)
    end_reasons: dict[str, str] = {}
    monitor = FaultMonitor(
        FakeClock(), resolve=bench.executor.resolve, end_run=end_reasons.__setitem__, on_loss=lambda: None
    )
    await monitor.check({RUN: [pulse, other]})
    assert end_reasons == {}


def test_the_executor_offers_only_catalog_faults_and_all_fit_the_revert_budget(bench: ExecutorDriver) -> None:
    assert set(bench.executor.types) <= {*FAULTS, *INTERNAL_FAULTS}
    for fault in FAULTS.values():
        assert fault.revert_seconds + REVERT_SLACK <= limits.REVERT_BUDGET


def test_seeds_are_deterministic_and_differ_between_faults() -> None:
    assert fault_seed(7, "slow", 0) == fault_seed(7, "slow", 0)
    assert len({fault_seed(seed, name, index) for seed in (1, 2) for name in "ab" for index in (0, 1)}) == 8
