"""Faults that are a caller's own: a record first, a lease that main renews, an end by halt or by hand."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from raftchaos import limits
from raftchaos.core.ports.proxy_spec import FaultSpec, ProxySpec
from raftchaos.core.ports.toxiproxy import RequestedFault
from raftchaos.errors import FaultRefused, Halted, ProxyUnavailable, RaftchaosError, Refused
from raftchaos.faults import build_fault
from raftchaos.faults.base import Host
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.proxy.unmanaged import UnmanagedFaults
from raftchaos.faults.reaper.pid_watch import process_start_time
from raftchaos.faults.runtime.executor import FaultExecutor
from tests.support.fakes.fake_clock import FakeClock
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.faults.executor_driver import PlaceholderSocket, SettableReaper

SLOW = (RequestedFault("latency", {"latencyMs": 100}),)
STUCK = (RequestedFault("blackhole", {}),)


class Bench:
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
        self.own = UnmanagedFaults(self.executor, self.proxy, self.clock, incarnation=7, check=self.check)

    def check(self) -> None:
        if self.halted:
            raise Halted("halted")

    async def put(self, label: str = "slow") -> str:
        return await self.own.inject(label, "web", SLOW)

    async def until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(10):
            while not condition():
                self.own.wake()
                await asyncio.sleep(0.01)


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[Bench]:
    made = Bench(tmp_path)
    await made.proxy.add_proxy(ProxySpec("web", "127.0.0.1:1", "127.0.0.1:2"), PlaceholderSocket())
    running = asyncio.create_task(made.own.run())
    yield made
    assert not running.done()
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    made.executor.close()
    made.journal.close()


async def test_without_a_lease_of_the_node_it_is_on_and_stands_in_the_journal_for_main(bench: Bench) -> None:
    key = await bench.put("a name/with # and @")
    assert key == "toxiproxy:a%20name%2Fwith%20%23%20and%20%40/7/1"
    assert bench.proxy.faults == {f"{key}#0@web": ("latency", "web")}
    record = bench.journal.records()[key]
    assert (record.done, record.holder) == (False, f"{os.getpid()} {process_start_time(os.getpid())}")
    assert bench.own.types_and_proxies() == {key}
    assert bench.own.affects_target("proxy:web")
    seen = await bench.executor.inventory()
    assert [(one.run, one.fault, one.target, one.mark, one.origin) for one in seen] == [
        (key, "latency", "proxy:web", "", "toxiproxy")
    ]
    await bench.own.revert(key)
    await bench.own.revert(key)
    assert (bench.proxy.faults, bench.own.types_and_proxies()) == ({}, set())
    assert bench.journal.records()[key].done
    assert not bench.own.affects_target("proxy:web")


async def test_it_stays_as_long_as_main_looks_after_it(bench: Bench) -> None:
    key = await bench.put()
    for _ in range(10):
        bench.clock.now += 0.8 * limits.TOXIPROXY_LEASE
        bench.own.wake()
        await asyncio.sleep(0.01)
    assert bench.own.types_and_proxies() == {key}
    assert len(bench.proxy.faults) == 1


async def test_a_main_that_stood_still_for_too_long_finds_it_over(bench: Bench) -> None:
    key = await bench.put()
    await asyncio.sleep(0.01)  # main has taken its first look; the next is not due yet
    bench.clock.now += limits.TOXIPROXY_LEASE + 0.1
    assert bench.proxy.faults == {}, "the proxy process ends it by itself"
    with pytest.raises(RaftchaosError):
        await bench.put("another")
    await bench.until(lambda: bench.journal.records()[key].done)
    assert bench.own.types_and_proxies() == set()
    assert await bench.put("another")


async def test_a_halt_takes_it_off_and_refuses_what_is_new(bench: Bench) -> None:
    key = await bench.put()
    bench.halted = True
    await bench.until(lambda: bench.journal.records()[key].done)
    assert bench.proxy.faults == {}
    with pytest.raises(Halted):
        await bench.put()
    bench.halted = False
    assert bench.proxy.faults == {}
    assert await bench.put() != key


async def test_it_goes_off_with_the_lease_of_the_node_and_may_be_set_without_one(bench: Bench) -> None:
    key = await bench.put()
    bench.own.on_lapsed(1)
    assert bench.own.types_and_proxies() == set()
    await bench.until(lambda: not bench.proxy.faults)
    assert bench.journal.records()[key].done
    await bench.put()
    assert len(bench.proxy.faults) == 1


async def test_what_is_reverted_by_hand_is_not_on_any_more(bench: Bench) -> None:
    key = await bench.put()
    with bench.journal.lock(5):
        bench.journal.mark_done(key, (), "command")
    await bench.until(lambda: not bench.proxy.faults)
    assert bench.own.types_and_proxies() == set()


async def test_another_takes_its_place_under_its_record(bench: Bench) -> None:
    key = await bench.put()
    with bench.journal.lock(5):  # nothing is written: what is altered is reverted as before
        await bench.own.replace_all(key, STUCK)
    assert bench.own.types_and_proxies() == {key}
    assert bench.proxy.faults == {f"{key}#0@web": ("blackhole", "web")}
    assert [(one.fault, one.mark) for one in await bench.executor.inventory()] == [("blackhole", "")]
    await bench.own.revert(key)
    assert bench.proxy.faults == {}
    assert bench.journal.open_records() == []


@pytest.mark.parametrize(("error", "stands"), [(FaultRefused("no"), True), (ProxyUnavailable("gone"), False)])
async def test_what_is_not_altered_is_as_it_was_or_over(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, error: RaftchaosError, stands: bool
) -> None:
    key = await bench.put()

    async def fail(*call: Any) -> None:
        raise error

    monkeypatch.setattr(bench.proxy, "inject", fail)
    with pytest.raises(type(error)):
        await bench.own.replace_all(key, STUCK)
    assert bench.own.types_and_proxies() == ({key} if stands else set())
    assert list(bench.proxy.faults.values()) == [("latency", "web")] * stands
    assert len(bench.journal.open_records()) == stands


@pytest.mark.parametrize("halted", [False, True])
async def test_what_is_over_while_it_is_altered_does_not_come_back(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, halted: bool
) -> None:
    key = await bench.put()
    inject = bench.proxy.inject

    async def late(*call: Any) -> None:
        await bench.own.revert(key)
        await inject(*call)
        bench.halted = halted

    monkeypatch.setattr(bench.proxy, "inject", late)
    with pytest.raises(Halted) if halted else contextlib.nullcontext():
        await bench.own.replace_all(key, STUCK)
    assert bench.proxy.faults == {}
    bench.halted = False
    with pytest.raises(Refused, match="reverted in the meantime"):
        await bench.own.replace_all(key, STUCK)


async def test_what_cannot_be_put_on_leaves_nothing(bench: Bench) -> None:
    with pytest.raises(RaftchaosError):
        await bench.own.inject("elsewhere", "nowhere", SLOW)
    assert bench.own.types_and_proxies() == set()
    assert bench.journal.open_records() == []


async def test_what_cannot_be_taken_back_is_tried_again(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    key = await bench.put()
    revert = bench.proxy.revert

    async def fail(run: str) -> dict[str, int]:
        raise ProxyUnavailable("it does not answer")

    monkeypatch.setattr(bench.proxy, "revert", fail)
    await bench.own.revert(key)
    assert bench.own.types_and_proxies() == set()
    assert bench.own.affects_target("proxy:web")
    assert not bench.journal.records()[key].done
    monkeypatch.setattr(bench.proxy, "revert", revert)
    await bench.until(lambda: bench.journal.records()[key].done)
    assert bench.proxy.faults == {}


class Slow:
    """A proxy process that reverts at its leisure: once `let` is set."""

    def __init__(self, bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
        self.asked: list[str] = []
        self.let = asyncio.Event()
        self._revert = bench.proxy.revert
        monkeypatch.setattr(bench.proxy, "revert", self.revert)

    async def revert(self, run: str) -> dict[str, int]:
        self.asked.append(run)
        await self.let.wait()
        return await self._revert(run)


async def look(bench: Bench) -> None:
    """Let it look some times."""
    for _ in range(5):
        bench.own.wake()
        await asyncio.sleep(0.01)


async def test_what_is_being_taken_back_is_not_taken_back_twice(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    key = await bench.put()
    slow = Slow(bench, monkeypatch)
    ending = asyncio.create_task(bench.own.revert(key))
    await look(bench)
    slow.let.set()
    await ending
    assert slow.asked == [f"{key}#0@web"]
    assert bench.journal.records()[key].done
    await look(bench)
    assert not bench.executor.injections(key)


async def test_a_revert_that_takes_its_time_holds_up_no_renewal_and_no_halt(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = await bench.put(), await bench.put()
    slow = Slow(bench, monkeypatch)
    with bench.journal.lock(5):  # the first waits for the lock, as behind a reaper that reverts
        slow.let.set()
        ending = asyncio.create_task(bench.own.revert(first))
        for _ in range(3):
            bench.clock.now += 0.8 * limits.TOXIPROXY_LEASE
            await look(bench)
        assert bench.own.types_and_proxies() == {second}
        assert len(bench.proxy.faults) == 1
        bench.halted = True
        await look(bench)
        assert bench.proxy.faults == {}
        assert not bench.journal.records()[second].done
    await ending
    await bench.until(lambda: not bench.journal.open_records())


async def test_a_record_whose_disk_failed_is_reverted(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    write = os.pwrite

    def fail(fd: int, data: bytes, at: int) -> int:
        patch.setattr(os, "pwrite", write)
        write(fd, data, at)  # it is kept all the same
        raise OSError(5, "Input/output error")

    with monkeypatch.context() as patch:
        patch.setattr(os, "pwrite", fail)
        with pytest.raises(RaftchaosError, match="Input/output error"):
            await bench.put()
    assert bench.journal.open_records() == []
    assert not bench.own.affects_target("proxy:web")


async def test_a_label_is_cut_so_that_all_keys_fit_into_a_message(bench: Bench) -> None:
    assert len(await bench.put("\N{GRINNING FACE}" * limits.MAX_TOXIC_NAME_LENGTH)) < 600


async def test_what_a_new_proxy_does_not_get_is_over_with_all_that_would_follow(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys = [await bench.put(), await bench.put(), await bench.put()]
    await bench.proxy.remove_proxy("web")
    await bench.proxy.add_proxy(ProxySpec("web", "127.0.0.1:3", "127.0.0.1:2"), PlaceholderSocket())
    inject = bench.proxy.inject

    async def fail(wanted: FaultSpec) -> None:
        if wanted.key.startswith(keys[1]):
            raise ProxyUnavailable("it has just ended")
        await inject(wanted)

    monkeypatch.setattr(bench.proxy, "inject", fail)
    with pytest.raises(ProxyUnavailable):
        await bench.own.reinject("web")
    assert bench.own.types_and_proxies() == {keys[0]}
    assert list(bench.proxy.faults) == [f"{keys[0]}#0@web"]


async def test_a_new_proxy_of_the_same_name_gets_it_again(bench: Bench) -> None:
    key = await bench.put()
    await bench.proxy.remove_proxy("web")
    assert bench.proxy.faults == {}
    await bench.proxy.add_proxy(ProxySpec("web", "127.0.0.1:3", "127.0.0.1:2"), PlaceholderSocket())
    await bench.own.reinject("web")
    assert list(bench.proxy.faults) == [f"{key}#0@web"]


async def test_a_new_proxy_gets_it_again_once_the_proxy_process_is_there(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = await bench.put()
    await bench.proxy.remove_proxy("web")
    await bench.proxy.add_proxy(ProxySpec("web", "127.0.0.1:3", "127.0.0.1:2"), PlaceholderSocket())
    with monkeypatch.context() as patch:
        patch.setattr(FakeDataPlane, "ready", False)
        again = asyncio.create_task(bench.own.reinject("web"))
        await look(bench)
        assert not again.done()
    await again
    assert bench.own.types_and_proxies() == {key}
    assert list(bench.proxy.faults) == [f"{key}#0@web"]


async def test_what_is_over_while_a_new_proxy_gets_it_does_not_stay_on(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = await bench.put()
    await bench.proxy.remove_proxy("web")
    await bench.proxy.add_proxy(ProxySpec("web", "127.0.0.1:3", "127.0.0.1:2"), PlaceholderSocket())
    inject, let = bench.proxy.inject, asyncio.Event()

    async def slowly(*call: Any) -> None:
        await let.wait()
        await inject(*call)

    monkeypatch.setattr(bench.proxy, "inject", slowly)
    again = asyncio.create_task(bench.own.reinject("web"))
    await look(bench)
    with bench.journal.lock(5):
        bench.journal.mark_done(key, (), "command")
    await bench.until(lambda: not bench.own.affects_target("proxy:web"))
    let.set()
    await again
    assert bench.proxy.faults == {}


async def test_a_peer_that_ends_takes_everything_back_and_begins_nothing(bench: Bench) -> None:
    key = await bench.put()
    await bench.own.stop()
    assert bench.journal.records()[key].done
    with pytest.raises(Refused, match="is shutting down"):
        await bench.put()
