"""Several proxy processes as one data plane: who gets which proxy, and what they tell together."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from raftchaos import limits
from raftchaos.clock import SystemClock
from raftchaos.core.measures.cells import ALL, OTHER, REQUEST, Cell, Group, Waiting
from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.core.measures.traffic import Traffic
from raftchaos.core.proxied import FaultSpec, ProxySpec
from raftchaos.proxy import workers
from raftchaos.proxy.workers import ProxyWorkers
from tests.in_memory.proxy import InMemoryProxy
from tests.unit.proxy.proxy_world import World, boot, listener, read_response, request


class Stub(InMemoryProxy):
    """A process that is there at once."""

    def __init__(self, path: Path, clock: SystemClock, *, arguments: Any, on_ready: Callable[[bool], None]) -> None:
        super().__init__(clock, str(path))
        self.changed = on_ready
        self.traffic = Traffic()
        self.cells: list[bytes] = []

    async def start(self) -> None:
        self.changed(True)

    def take_cells(self) -> list[bytes]:
        taken, self.cells = self.cells, []
        return taken


@pytest.fixture
def stubs(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Callable[..., Awaitable[Any]]:
    monkeypatch.setattr(workers, "ProxyProcess", Stub)

    async def start(most: int, proxies: int = 0) -> ProxyWorkers:
        plane = ProxyWorkers(tmp_path / "proxy", SystemClock(), most=most)
        await plane.start(proxies)
        return plane

    return start


async def add(plane: ProxyWorkers, *names: str) -> list[str]:
    """The processes that get these proxies, which cannot be shared, by the names of their sockets."""
    with listener() as sock:
        for name in names:
            await plane.add_proxy(ProxySpec(name, "127.0.0.1:1", "https://example.com", "a.pem", "a.pem"), sock)
    return [Path(path).name for name in names for path in plane.sockets_of(name)]


async def test_no_more_processes_than_proxies_and_new_ones_go_where_fewest_are(stubs: Any) -> None:
    plane = await stubs(3)
    assert list(plane.processes) == ["proxy"], "a node without proxies needs no more"
    assert await add(plane, "a", "b", "c", "d", "e") == ["proxy", "proxy-2", "proxy-3", "proxy", "proxy-2"]
    await plane.remove_proxy("b")
    await plane.remove_proxy("e")
    assert await add(plane, "f", "g") == ["proxy-2", "proxy-2"]
    assert set(await plane.stats()) == set("acdfg")
    assert list((await stubs(3, 2)).processes) == ["proxy", "proxy-2"]
    assert list((await stubs(1, 9)).processes) == ["proxy"]


async def test_a_proxy_that_gets_another_address_stays_in_its_process(stubs: Any) -> None:
    """The undo records of its faults name the socket of that process."""
    plane = await stubs(2)
    await add(plane, "a", "b", "c")
    await plane.remove_proxy("c")
    await plane.remove_proxy("a")
    await plane.remove_proxy("b")
    assert await add(plane, "b") == ["proxy-2"]


async def test_a_fault_goes_to_the_process_of_its_proxy(stubs: Any) -> None:
    plane = await stubs(2)
    await add(plane, "a", "b")
    plane.set_lease(boot() + 60)
    for name in "ab":
        await plane.inject(FaultSpec(f"r#0@{name}", "latency", name, {}, 1, boot() + 60))
    assert [list(each.faults) for each in plane.processes.values()] == [["r#0@a"], ["r#0@b"]]
    assert await plane.active() == {"r#0@a": ("latency", "a"), "r#0@b": ("latency", "b")}
    plane.processes["proxy-2"].touch("r#0@b", 3)
    assert await plane.revert("r#0@b") == {"touched": 3}
    assert list(await plane.active()) == ["r#0@a"]
    await plane.remove_proxy("b")
    await add(plane, "other")
    assert await plane.revert("r#0@b") == {"touched": 3}, "also when its proxy is forgotten"
    await plane.forget("r#0@b")
    assert list(await plane.effects()) == ["r#0@a"]


def cell(at: int, requests: int = 1, oldest: float = 0.0) -> bytes:
    return Cell(at, counts={"type": {REQUEST: (requests, 0)}}, waiting=Waiting(int(oldest > 0), oldest)).encode()


async def test_a_second_is_told_once_with_what_all_processes_had(stubs: Any) -> None:
    plane = await stubs(2, 2)
    first, second = plane.processes.values()

    def told() -> list[tuple[int, int, Waiting]]:
        return [(one.at, one.events, one.waiting) for one in map(Cell.decode, plane.take_cells())]

    first.cells = [cell(100, 5, 30.0), cell(101)]
    assert told() == []
    second.cells = [cell(100, 2, 40.0)]
    assert told() == [(100, 7, Waiting(2, 40.0))]
    second.cells = [cell(at) for at in range(102, 106)]
    assert told() == [(101, 1, Waiting())], "nobody waits for ever for a process that is busy"
    first.cells = [b"nonsense", *(cell(at) for at in range(102, 106))]
    assert [(at, events) for at, events, _ in told()] == [(at, 2) for at in range(102, 106)]


def test_a_sum_of_cells_keeps_the_bounds_of_one() -> None:
    def full(letter: str) -> Cell:
        names = [f"GET /{letter}{number}" for number in range(limits.EVENT_ENDPOINTS)]
        latencies = {name: LogHistogram({5: 1}) for name in names} | {ALL: LogHistogram({5: len(names)})}
        one = Cell(1, counts={"endpoint": dict.fromkeys(names, (1, 0))}, latencies=latencies)
        one.groups = {"sampled": Group(2, 1, LogHistogram({5: 1}))}
        one.samples = [{"type": REQUEST}] * limits.CELL_SAMPLES
        return one

    total = full("a")
    total.add(full("b"))
    found = Cell.decode(total.encode())
    assert found.counts["endpoint"][OTHER] == (limits.EVENT_ENDPOINTS, 0)
    assert found.latencies[OTHER].count == limits.EVENT_ENDPOINTS
    assert found.latencies[ALL].count == 2 * limits.EVENT_ENDPOINTS
    assert found.groups["sampled"][:2] == (4, 2)
    assert (len(found.samples), found.unsampled) == (limits.CELL_SAMPLES, limits.CELL_SAMPLES)


async def test_the_traffic_of_a_replaced_process_stays_in_the_sum(stubs: Any) -> None:
    plane = await stubs(2, 2)
    first, second = plane.processes.values()
    first.traffic.requests["2xx"], second.traffic.requests["2xx"] = 10, 5
    first.traffic.observed.add(3.0)
    assert plane.traffic.requests["2xx"] == 15
    first.changed(False)
    assert plane.traffic.requests["2xx"] == 15
    first.changed(True)
    first.traffic.requests["2xx"] = 1
    assert plane.traffic.requests["2xx"] == 16
    assert plane.traffic.observed.count == 1


# ---- with real processes


@pytest.mark.parametrize(("before", "after"), [(2, 1), (1, 2)])
async def test_the_next_main_adopts_all_whatever_its_option_says(before: int, after: int, tmp_path: Path) -> None:
    first = ProxyWorkers(tmp_path / "proxy", SystemClock(), most=before)
    await first.start()
    async with World.open(first) as world:
        for name in ("web", "echo"):
            await first.inject(FaultSpec(f"r@{name}", "blackhole", name, {}, 1, boot() + 60))
        pids = {name: each.pid for name, each in first.processes.items()}
        reader, writer = await world.connect("web")
        await first.stop(shutdown=False)
        world.process = second = ProxyWorkers(tmp_path / "proxy", SystemClock(), most=after)
        await second.start()
        assert {name: each.pid for name, each in second.processes.items()} == pids
        assert await second.active() == {}, "faults belong to the main that injected them"
        taken = await second.take_sockets()
        for name, sock in taken.items():
            await second.add_proxy(ProxySpec(name, f"127.0.0.1:{world.ports[name]}", world.upstreams[name]), sock)
            sock.close()
        writer.write(request("GET", "/"))
        assert (await read_response(reader))[0] == 200, "connections outlive their main"
        await world.inject("connection_limit", maxConnections=1)
        with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
            await world.get()  # the one that was open counts, whichever process accepts this one
        assert len(second.sockets_of("web")) == 2
        await second.stop()
