"""Tests of unmanaged faults, which a caller sets directly.

Their undo record is written first, the main process renews their lease, and a halt or a manual revert ends them.
"""

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from raftchaos.api.toxiproxy.interface import RequestedFault
from raftchaos.api.toxiproxy.toxics import MAX_TOXIC_NAME_LENGTH
from raftchaos.api.toxiproxy.unmanaged import TOXIPROXY_LEASE, UnmanagedFaults
from raftchaos.common.errors import FaultRefused, Halted, ProxyUnavailable, RaftchaosError, Refused
from raftchaos.faults.base import Host
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.machine.pid_watch import process_start_time
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.runtime.factory import build_fault
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from tests.support.fakes.fake_clock import FakeClock
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.faults.executor_driver import PlaceholderSocket, SettableReaper

LATENCY = (RequestedFault("latency", {"latencyMs": 100}),)
BLACKHOLE = (RequestedFault("blackhole", {}),)


class UnmanagedDriver:
    def __init__(self, data_dir: Path) -> None:
        self.clock = FakeClock()
        self.journal = UndoJournal(data_dir)
        self.proxy = FakeDataPlane(self.clock)
        self.halted = False
        host = Host(proxy=self.proxy, data_dir=data_dir)
        faults = {name: build_fault(host, name) for name in ("latency", "blackhole", "connection_refused")}
        self.executor = FaultExecutor(
            host,
            node="a",
            clock=self.clock,
            reaper=SettableReaper(lease_end=0.0),
            proxies=lambda: ["web"],
            faults=faults,
        )
        self.unmanaged = UnmanagedFaults(self.executor, self.proxy, self.clock, incarnation=7, check=self.check)

    def check(self) -> None:
        if self.halted:
            raise Halted("halted")

    async def inject(self, label: str = "slow") -> str:
        return await self.unmanaged.inject(label, "web", LATENCY)

    async def until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(10):
            while not condition():
                self.unmanaged.wake()
                await asyncio.sleep(0.01)


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[UnmanagedDriver]:
    driver = UnmanagedDriver(tmp_path)
    await driver.proxy.add_proxy(ProxySpec("web", "127.0.0.1:1", "127.0.0.1:2"), PlaceholderSocket())
    running = asyncio.create_task(driver.unmanaged.run())
    yield driver
    assert not running.done()
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    driver.executor.close()
    driver.journal.close()


async def test_a_fault_needs_no_node_lease_and_its_record_is_held_by_the_main_process(bench: UnmanagedDriver) -> None:
    key = await bench.inject("a name/with # and @")
    assert key == "toxiproxy:a%20name%2Fwith%20%23%20and%20%40/7/1"
    assert bench.proxy.faults == {f"{key}#0@web": ("latency", "web")}
    record = bench.journal.records()[key]
    assert (record.done, record.holder) == (False, f"{os.getpid()} {process_start_time(os.getpid())}")
    assert bench.unmanaged.active_keys() == {key}
    assert bench.unmanaged.affects_target("proxy:web")
    inventory = await bench.executor.inventory()
    assert [(entry.run, entry.fault, entry.target, entry.drift_state, entry.origin) for entry in inventory] == [
        (key, "latency", "proxy:web", "", "toxiproxy")
    ]
    await bench.unmanaged.revert(key)
    await bench.unmanaged.revert(key)
    assert (bench.proxy.faults, bench.unmanaged.active_keys()) == ({}, set())
    assert bench.journal.records()[key].done
    assert not bench.unmanaged.affects_target("proxy:web")


async def test_a_fault_stays_active_while_the_main_process_renews_it(bench: UnmanagedDriver) -> None:
    key = await bench.inject()
    for _ in range(10):
        bench.clock.now += 0.8 * TOXIPROXY_LEASE
        bench.unmanaged.wake()
        await asyncio.sleep(0.01)
    assert bench.unmanaged.active_keys() == {key}
    assert len(bench.proxy.faults) == 1


async def test_a_fault_ends_if_the_main_process_stalls_for_too_long(bench: UnmanagedDriver) -> None:
    key = await bench.inject()
    await asyncio.sleep(0.01)  # The first poll has happened, and the next is not due yet.
    bench.clock.now += TOXIPROXY_LEASE + 0.1
    assert bench.proxy.faults == {}, "the proxy process ends it by itself"
    with pytest.raises(RaftchaosError):
        await bench.inject("another")
    await bench.until(lambda: bench.journal.records()[key].done)
    assert bench.unmanaged.active_keys() == set()
    assert await bench.inject("another")


async def test_a_halt_reverts_faults_and_refuses_new_ones(bench: UnmanagedDriver) -> None:
    key = await bench.inject()
    bench.halted = True
    await bench.until(lambda: bench.journal.records()[key].done)
    assert bench.proxy.faults == {}
    with pytest.raises(Halted):
        await bench.inject()
    bench.halted = False
    assert bench.proxy.faults == {}
    assert await bench.inject() != key


async def test_a_fault_ends_when_the_node_lease_lapses_and_can_be_set_again(bench: UnmanagedDriver) -> None:
    key = await bench.inject()
    bench.unmanaged.on_lapsed(1)
    assert bench.unmanaged.active_keys() == set()
    await bench.until(lambda: not bench.proxy.faults)
    assert bench.journal.records()[key].done
    await bench.inject()
    assert len(bench.proxy.faults) == 1


async def test_a_manually_reverted_fault_is_no_longer_active(bench: UnmanagedDriver) -> None:
    key = await bench.inject()
    with bench.journal.lock(5):
        bench.journal.mark_done(key, (), "command")
    await bench.until(lambda: not bench.proxy.faults)
    assert bench.unmanaged.active_keys() == set()


async def test_a_replacement_reuses_the_undo_record(bench: UnmanagedDriver) -> None:
    key = await bench.inject()
    with bench.journal.lock(5):  # Nothing is written, because the same undo plan reverts the replacement.
        await bench.unmanaged.replace_all(key, BLACKHOLE)
    assert bench.unmanaged.active_keys() == {key}
    assert bench.proxy.faults == {f"{key}#0@web": ("blackhole", "web")}
    assert [(entry.fault, entry.drift_state) for entry in await bench.executor.inventory()] == [("blackhole", "")]
    await bench.unmanaged.revert(key)
    assert bench.proxy.faults == {}
    assert bench.journal.open_records() == []


@pytest.mark.parametrize(("error", "stands"), [(FaultRefused("no"), True), (ProxyUnavailable("gone"), False)])
async def test_a_failed_replacement_keeps_or_ends_the_original_fault(
    bench: UnmanagedDriver, monkeypatch: pytest.MonkeyPatch, error: RaftchaosError, stands: bool
) -> None:
    key = await bench.inject()

    async def fail(*call: Any) -> None:
        raise error

    monkeypatch.setattr(bench.proxy, "inject", fail)
    with pytest.raises(type(error)):
        await bench.unmanaged.replace_all(key, BLACKHOLE)
    assert bench.unmanaged.active_keys() == ({key} if stands else set())
    assert list(bench.proxy.faults.values()) == [("latency", "web")] * stands
    assert len(bench.journal.open_records()) == stands


@pytest.mark.parametrize("halted", [False, True])
async def test_a_fault_reverted_during_its_replacement_does_not_come_back(
    bench: UnmanagedDriver, monkeypatch: pytest.MonkeyPatch, halted: bool
) -> None:
    key = await bench.inject()
    inject = bench.proxy.inject

    async def revert_then_inject(*call: Any) -> None:
        await bench.unmanaged.revert(key)
        await inject(*call)
        bench.halted = halted

    monkeypatch.setattr(bench.proxy, "inject", revert_then_inject)
    with pytest.raises(Halted) if halted else contextlib.nullcontext():
        await bench.unmanaged.replace_all(key, BLACKHOLE)
    assert bench.proxy.faults == {}
    bench.halted = False
    with pytest.raises(Refused, match="reverted in the meantime"):
        await bench.unmanaged.replace_all(key, BLACKHOLE)


async def test_a_failed_injection_leaves_nothing_behind(bench: UnmanagedDriver) -> None:
    with pytest.raises(RaftchaosError):
        await bench.unmanaged.inject("elsewhere", "nowhere", LATENCY)
    assert bench.unmanaged.active_keys() == set()
    assert bench.journal.open_records() == []


async def test_a_failed_revert_is_retried(bench: UnmanagedDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    key = await bench.inject()
    revert = bench.proxy.revert

    async def fail(run: str) -> dict[str, int]:
        raise ProxyUnavailable("it does not answer")

    monkeypatch.setattr(bench.proxy, "revert", fail)
    await bench.unmanaged.revert(key)
    assert bench.unmanaged.active_keys() == set()
    assert bench.unmanaged.affects_target("proxy:web")
    assert not bench.journal.records()[key].done
    monkeypatch.setattr(bench.proxy, "revert", revert)
    await bench.until(lambda: bench.journal.records()[key].done)
    assert bench.proxy.faults == {}


class SlowRevert:
    """A proxy process whose reverts block until `release` is set."""

    def __init__(self, bench: UnmanagedDriver, monkeypatch: pytest.MonkeyPatch) -> None:
        self.requests: list[str] = []
        self.release = asyncio.Event()
        self._revert = bench.proxy.revert
        monkeypatch.setattr(bench.proxy, "revert", self.revert)

    async def revert(self, run: str) -> dict[str, int]:
        self.requests.append(run)
        await self.release.wait()
        return await self._revert(run)


async def run_polls(bench: UnmanagedDriver) -> None:
    """Let the polling loop run several times."""
    for _ in range(5):
        bench.unmanaged.wake()
        await asyncio.sleep(0.01)


async def test_a_revert_in_progress_is_not_started_again(
    bench: UnmanagedDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = await bench.inject()
    slow = SlowRevert(bench, monkeypatch)
    ending = asyncio.create_task(bench.unmanaged.revert(key))
    await run_polls(bench)
    slow.release.set()
    await ending
    assert slow.requests == [f"{key}#0@web"]
    assert bench.journal.records()[key].done
    await run_polls(bench)
    assert not bench.executor.injections(key)


async def test_a_slow_revert_blocks_neither_renewals_nor_a_halt(
    bench: UnmanagedDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = await bench.inject()
    second = await bench.inject()
    slow = SlowRevert(bench, monkeypatch)
    with bench.journal.lock(5):  # The first revert waits for the lock, as it would while the reaper reverts.
        slow.release.set()
        ending = asyncio.create_task(bench.unmanaged.revert(first))
        for _ in range(3):
            bench.clock.now += 0.8 * TOXIPROXY_LEASE
            await run_polls(bench)
        assert bench.unmanaged.active_keys() == {second}
        assert len(bench.proxy.faults) == 1
        bench.halted = True
        await run_polls(bench)
        assert bench.proxy.faults == {}
        assert not bench.journal.records()[second].done
    await ending
    await bench.until(lambda: not bench.journal.open_records())


async def test_a_record_whose_disk_failed_is_reverted(bench: UnmanagedDriver, monkeypatch: pytest.MonkeyPatch) -> None:
    write = os.pwrite

    def fail(fd: int, data: bytes, at: int) -> int:
        patch.setattr(os, "pwrite", write)
        write(fd, data, at)  # The data reaches the disk despite the error.
        raise OSError(5, "Input/output error")

    with monkeypatch.context() as patch:
        patch.setattr(os, "pwrite", fail)
        with pytest.raises(RaftchaosError, match="Input/output error"):
            await bench.inject()
    assert bench.journal.open_records() == []
    assert not bench.unmanaged.affects_target("proxy:web")


async def test_a_label_is_truncated_so_that_all_keys_fit_into_a_message(bench: UnmanagedDriver) -> None:
    assert len(await bench.inject("\N{GRINNING FACE}" * MAX_TOXIC_NAME_LENGTH)) < 600


async def test_a_failed_reinjection_ends_that_fault_and_all_later_ones(
    bench: UnmanagedDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys = [await bench.inject(), await bench.inject(), await bench.inject()]
    await bench.proxy.remove_proxy("web")
    await bench.proxy.add_proxy(ProxySpec("web", "127.0.0.1:3", "127.0.0.1:2"), PlaceholderSocket())
    inject = bench.proxy.inject

    async def fail(spec: FaultSpec) -> None:
        if spec.key.startswith(keys[1]):
            raise ProxyUnavailable("it has just ended")
        await inject(spec)

    monkeypatch.setattr(bench.proxy, "inject", fail)
    with pytest.raises(ProxyUnavailable):
        await bench.unmanaged.reinject("web")
    assert bench.unmanaged.active_keys() == {keys[0]}
    assert list(bench.proxy.faults) == [f"{keys[0]}#0@web"]


async def test_a_fault_is_reinjected_into_a_new_proxy_of_the_same_name(bench: UnmanagedDriver) -> None:
    key = await bench.inject()
    await bench.proxy.remove_proxy("web")
    assert bench.proxy.faults == {}
    await bench.proxy.add_proxy(ProxySpec("web", "127.0.0.1:3", "127.0.0.1:2"), PlaceholderSocket())
    await bench.unmanaged.reinject("web")
    assert list(bench.proxy.faults) == [f"{key}#0@web"]


async def test_reinjection_waits_until_the_proxy_process_is_ready(
    bench: UnmanagedDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = await bench.inject()
    await bench.proxy.remove_proxy("web")
    await bench.proxy.add_proxy(ProxySpec("web", "127.0.0.1:3", "127.0.0.1:2"), PlaceholderSocket())
    with monkeypatch.context() as patch:
        patch.setattr(FakeDataPlane, "ready", False)
        reinjecting = asyncio.create_task(bench.unmanaged.reinject("web"))
        await run_polls(bench)
        assert not reinjecting.done()
    await reinjecting
    assert bench.unmanaged.active_keys() == {key}
    assert list(bench.proxy.faults) == [f"{key}#0@web"]


async def test_a_fault_reverted_during_its_reinjection_does_not_stay_active(
    bench: UnmanagedDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = await bench.inject()
    await bench.proxy.remove_proxy("web")
    await bench.proxy.add_proxy(ProxySpec("web", "127.0.0.1:3", "127.0.0.1:2"), PlaceholderSocket())
    inject = bench.proxy.inject
    release = asyncio.Event()

    async def slow_inject(*call: Any) -> None:
        await release.wait()
        await inject(*call)

    monkeypatch.setattr(bench.proxy, "inject", slow_inject)
    reinjecting = asyncio.create_task(bench.unmanaged.reinject("web"))
    await run_polls(bench)
    with bench.journal.lock(5):
        bench.journal.mark_done(key, (), "command")
    await bench.until(lambda: not bench.unmanaged.affects_target("proxy:web"))
    release.set()
    await reinjecting
    assert bench.proxy.faults == {}


async def test_stopping_reverts_everything_and_refuses_new_faults(bench: UnmanagedDriver) -> None:
    key = await bench.inject()
    await bench.unmanaged.stop()
    assert bench.journal.records()[key].done
    with pytest.raises(Refused, match="is shutting down"):
        await bench.inject()
