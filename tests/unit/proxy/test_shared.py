"""One proxy in several real processes: its clients cannot tell, and its faults end in all of them."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.clock import SystemClock
from raftchaos.core.proxied import MAIN_LEASE, FaultSpec
from raftchaos.core.tickets import Deal
from raftchaos.errors import ProxyUnavailable
from raftchaos.faults.undo_plan import UndoPass
from raftchaos.proxy import shared
from raftchaos.proxy.shared import Memory, Seat, SharedLedger
from raftchaos.proxy.workers import ProxyWorkers
from tests.unit.proxy import explored
from tests.unit.proxy.proxy_world import World, boot, hang_up, read_response, request
from tests.waiting import until

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]
RESET = 0


@contextlib.asynccontextmanager
async def served_by(count: int, folder: Path) -> AsyncIterator[Any]:
    plane = ProxyWorkers(folder / f"of{count}", SystemClock(), most=count)
    await plane.start()
    try:
        async with World.open(plane) as world:
            yield world
    finally:
        await plane.stop()


async def ask(connection: Connection, user: int = 0) -> int:
    reader, writer = connection
    try:
        writer.write(request("GET", "/", user=str(user)))
        return (await asyncio.wait_for(read_response(reader), 30))[0]
    except (ConnectionError, asyncio.IncompleteReadError):
        return RESET


@contextlib.contextmanager
def frozen(*pids: int) -> Iterator[None]:
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


async def connect_at(world: Any, place: int) -> tuple[Connection | None, int]:
    """A connection that this process has, and what its first request gets."""
    pids = [process.pid for process in world.process.processes.values()]
    del pids[place % len(pids)]
    with frozen(*pids):
        try:
            connection = await world.connect()
        except ConnectionError:
            return None, RESET
        return connection, await ask(connection)


async def open_connections(world: Any, count: int) -> None:
    async with asyncio.timeout(30):
        while (await world.process.stats())["web"]["active"] != count:  # noqa: ASYNC110 - other processes know it
            await asyncio.sleep(0.005)


FAULTS: list[tuple[str, dict[str, Any]]] = [
    ("http_error", {"statusCodes": [500, 502, 503], "probability": 0.5}),
    ("http_error", {"statusCode": 503, "pattern": "burst", "probability": 0.2}),
    ("http_error", {"statusCode": 503, "pattern": "sequential", "passesInRow": 2, "per": "header:user"}),
    ("http_error", {"statusCode": 503, "sample": {"percent": 50, "by": "connection"}}),
    ("rate_limit", {"requestsPerSecond": 0.001, "burst": 7, "per": "proxy"}),
    ("rate_limit", {"requestsPerSecond": 0.001, "burst": 3, "per": "header:user"}),
    ("connection_limit", {"maxConnections": 7}),
    ("connection_refused", {"probability": 0.5}),
    ("limit_data", {"limitBytes": 60, "probability": 0.5}),
]


async def experience(world: Any, fault: str, parameters: dict[str, Any]) -> tuple[list[int], dict[str, int]]:
    """What clients get that were connected before the fault or come under it, spread unevenly; and its effect."""
    made = [await connect_at(world, place) for place in (0, 1, 1, 0, 1, 1)]
    await hang_up(made.pop(1)[0][1])
    await open_connections(world, 5)
    run = await world.inject(fault, **parameters)
    made += [await connect_at(world, place) for place in (1, 1, 0, 1, 0, 0)]
    got = [status for _, status in made]
    for turn in range(3):
        got += [await ask(one, (turn + user) % 3) for user, (one, first) in enumerate(made) if first != RESET]
    effect = await world.process.revert(run)
    while world.writers:
        await hang_up(world.writers.pop())
    await open_connections(world, 0)
    return got, effect


async def test_clients_get_the_same_from_one_process_and_from_two(tmp_path: Path) -> None:
    async with served_by(1, tmp_path) as one, served_by(2, tmp_path) as two:
        for fault, parameters in FAULTS:
            alone = await experience(one, fault, parameters)
            assert 5 < alone[0].count(200) < len(alone[0]), f"{fault} {parameters} shows nothing"
            assert await experience(two, fault, parameters) == alone, f"{fault} {parameters}"
        assert all([(await each.stats())["web"]["requests"] for each in two.process.processes.values()])

        await tickets_are_used_once_and_in_their_order(two)

        await two.inject("bandwidth", "echo", kilobytesPerSecond=100, sharedBy="proxy")
        await limits_hold_in_a_rush(two)


async def tickets_are_used_once_and_in_their_order(world: Any) -> None:
    search = explored.parameters(explored.candidate("http_error", "web"), entry="web")
    await world.process.inject(FaultSpec("search@web", "explore", "web", search, 1, boot() + 60))
    first, second = [(await connect_at(world, place))[0] for place in (0, 1)]
    assert first
    assert second
    await world.process.exchange("search", explored.deal([0], [], [0], [], []))
    assert [await ask(one) for one in (second, first, first)] == [503, 200, 503]
    seen = await world.process.exchange("search", Deal())
    assert (sorted(one.ticket for one in seen.ended), seen.unused) == ([1, 2, 3], (4, 5))
    assert [(at.proxy, at.requests) for at in seen.proxies] == [("web", 3)]
    await world.process.revert("search@web")
    for _, writer in (first, second):
        await hang_up(writer)
    await open_connections(world, 0)


async def limits_hold_in_a_rush(world: Any) -> None:
    echoes = [await world.connect("echo") for _ in range(8)]
    began = time.monotonic()
    for _, writer in echoes:
        writer.write(bytes(2500))
    await asyncio.gather(*(reader.readexactly(2500) for reader, _ in echoes))
    assert time.monotonic() - began >= 0.2

    async def many(connection: Connection) -> list[int]:
        return [await ask(connection) for _ in range(30)]

    await world.inject("connection_limit", maxConnections=10)
    await world.inject("rate_limit", requestsPerSecond=0.001, burst=200, per="proxy")
    connections = await asyncio.gather(*(world.connect() for _ in range(20)), return_exceptions=True)
    got = await asyncio.gather(*(many(one) for one in connections if isinstance(one, tuple)))
    statuses = [status for some in got for status in some]
    assert (statuses.count(200), statuses.count(429)) == (200, 100)


async def test_faults_end_everywhere_and_outlive_a_process(tmp_path: Path) -> None:
    async with served_by(2, tmp_path) as world:
        plane = world.process

        async def statuses() -> list[int]:
            made = [await connect_at(world, place) for place in (0, 1)]
            while world.writers:
                await hang_up(world.writers.pop())
            return [status for _, status in made]

        for turn in range(3):  # both close the port at once, as when a caller of toxiproxy's API disables a proxy
            await plane.inject(
                FaultSpec(
                    f"{turn}@web", "connection_refused", "web", {"unseen": True}, 1, boot() + 60, lease=MAIN_LEASE
                )
            )
            await plane.revert(f"{turn}@web")
            assert await statuses() == [200, 200]

        await world.inject("connection_refused", lease=4.0)
        assert await statuses() == [RESET, RESET]
        with contextlib.suppress(ConnectionResetError), pytest.raises(ConnectionRefusedError):
            await world.connect()  # it is reset if it comes just before the port is closed
        async with asyncio.timeout(30):
            for process in plane.processes.values():
                while await process.active():  # noqa: ASYNC110 - another process knows it
                    await asyncio.sleep(0.1)
        assert await statuses() == [200, 200], "the lease has opened the port, and both accept"
        await open_connections(world, 0)

        limit = await world.inject("connection_limit", maxConnections=3)
        rate = await world.inject("rate_limit", requestsPerSecond=0.001, burst=4, per="proxy")
        (kept, _), *others = [await connect_at(world, place) for place in (0, 1, 1, 0)]
        assert [status for _, status in others] == [200, 200, RESET]
        victim = list(plane.processes.values())[1]
        os.kill(victim.pid, signal.SIGKILL)
        await until(lambda: not plane.ready)
        with pytest.raises(ProxyUnavailable):
            await world.inject("blackhole")
        assert await ask(kept) == 200, "the other one relays on, and no fault has begun in it alone"
        await until(lambda: plane.ready, 60)
        got = [(await connect_at(world, place))[1] for place in (1, 0, 1)]
        assert got == [429, 429, RESET], "the tokens are still spent; the connections that were lost count no more"

        with UndoPass() as undoing:  # as the reaper does
            steps = [{"socket": path, "key": key} for key in (limit, rate) for path in plane.sockets_of("web")]
            undoing.revert_on_proxies(steps[:1])
            assert list(await plane.active()) == [rate], "what one process has ended is lost"
            undoing.revert_on_proxies(steps[1:])
        assert await statuses() == [200, 200]

        await plane.inject(FaultSpec("idle@web", "http_error", "web", {"statusCode": 503}, 1, boot() + 60))
        await open_connections(world, 0)
        await world.connect()
        await open_connections(world, 1)
        effect = await plane.revert("idle@web")
        assert effect.keys() == {"touched", "connections"}, "as one process says that nobody asked"


def seats(count: int) -> list[Seat]:
    memory = Memory.new()
    return [Seat(memory, number, count) for number in range(count)]


def test_turns_even_out_connections_and_nobody_waits_for_the_dead() -> None:
    first, second = seats(2)
    for number in range(4):
        first.opened(number, 1.0)
    assert first.take_turn(10.0, 2) == 0, "the other has fewer"
    assert second.take_turn(10.0, 10) == 7
    assert first.take_turn(10.1, 3) == 0, "it is not its turn"
    assert first.take_turn(11.0, 3) == 0, "that turn is over, though nobody has ended it; the other still has fewer"
    assert first.take_turn(11.1, 3) == 3


def test_each_pulse_numbers_the_open_connections_oldest_first() -> None:
    both, memory = seats(2), Memory.new()
    ledgers = [SharedLedger(memory, seat) for seat in both]
    for at, number in enumerate((1, 0, 0, 1), 1):
        both[number].opened(at, at)
    for pulse, order in enumerate(((0, 1), (1, 0))):
        for number in order:
            ledgers[number].line_up()
        positions = [ledgers[number].position() for number in (1, 0, 0, 1, 0)]
        assert positions == list(range(5 * pulse, 5 * pulse + 5))


def test_keys_in_use_survive_a_flood_of_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shared, "_SETS", 2)
    ledger = SharedLedger(Memory.new(), seats(1)[0])
    ledger.of("idle", 5)
    for number in range(200):
        ledger.of("busy", 0)[0] += 1
        assert ledger.of(str(number), number)[0] == number
    assert (ledger.of("busy", 0)[0], ledger.of("idle", 0)[0]) == (200, 0)


def test_who_is_frozen_with_the_lock_holds_nobody_up(caplog: pytest.LogCaptureFixture) -> None:
    memory = Memory.new()
    code = f"import fcntl; fcntl.lockf({memory.fileno()}, fcntl.LOCK_EX); print(flush=True); input()"
    command, pipe = [sys.executable, "-S", "-c", code], subprocess.PIPE
    with subprocess.Popen(command, pass_fds=[memory.fileno()], stdin=pipe, stdout=pipe) as holder:
        holder.stdout.readline()
        ledger = SharedLedger(memory, seats(1)[0])
        assert [ledger.position() for _ in range(3)] == [0, 1, 2]
        holder.kill()
    assert caplog.text.count("is frozen") == 1, "it waits once"
