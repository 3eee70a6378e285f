"""Connections that end at an awkward moment are not kept, and one that fails keeps no fault on the others."""

from __future__ import annotations

import asyncio
import os
import socket
import time
from collections.abc import Sequence

import pytest

from raftchaos import limits
from raftchaos.agent.proxy_config import listen_on
from raftchaos.clock import SystemClock
from raftchaos.console.sessions import is_same_user
from raftchaos.core.ports.proxy_spec import FaultSpec, ProxySpec
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.engine.toxic import TrafficFault
from raftchaos.proxy.runtime.connection import ProxyConnection
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.subprocesses.spawn import new_event_loop
from tests.support.proxy.process_driver import echo
from tests.support.waiting import finish_closing_after, until


async def _open_connections(clients: int) -> int:
    """How many connections a proxy has at the end, after so many clients have connected."""
    plane = DataPlane(SystemClock())
    service = await asyncio.get_running_loop().create_server(asyncio.Protocol, "127.0.0.1", 0)
    sock = listen_on("127.0.0.1:0")
    own, upstream = (f"127.0.0.1:{each.getsockname()[1]}" for each in (sock, service.sockets[0]))
    await plane.add_proxy(ProxySpec("web", own, upstream), sock)
    stats = plane.proxies["web"].stats
    for _ in range(clients):
        with socket.create_connection(sock.getsockname()) as client:
            client.setblocking(False)
            async with asyncio.timeout(10):
                with pytest.raises(ConnectionResetError):
                    await asyncio.get_running_loop().sock_recv(client, 1)
    for _ in range(200):
        if not stats.active:
            break
        await asyncio.sleep(0.01)
    left = stats.active
    await plane.stop()
    service.close()
    return left


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a connection away")
def test_what_strangers_say_through_a_proxy_is_not_said_by_root() -> None:
    """A service on loopback that asks the kernel whose a connection is, as the console does."""

    async def whose() -> bool:
        plane = DataPlane(SystemClock())
        found = asyncio.get_running_loop().create_future()

        async def asks(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.read(1)
            found.set_result(is_same_user(writer.get_extra_info("peername"), writer.get_extra_info("sockname")))
            writer.close()

        service = await asyncio.start_server(asks, "127.0.0.1", 0)
        sock = listen_on("127.0.0.1:0")
        own, upstream = (f"127.0.0.1:{each.getsockname()[1]}" for each in (sock, service.sockets[0]))
        await plane.add_proxy(ProxySpec("web", own, upstream), sock)
        reader, client = await asyncio.open_connection(*sock.getsockname())
        client.write(b"x")
        await reader.read()
        client.close()
        await client.wait_closed()
        await plane.stop()
        service.close()
        return await found

    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        assert not runner.run(finish_closing_after(whose()))


def test_a_client_that_is_lost_just_when_the_service_is_reached_leaves_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    made = ProxyConnection.on_connected

    def made_and_lost(relay: ProxyConnection, direction: int) -> None:
        made(relay, direction)
        if direction == DOWNSTREAM:
            relay.on_disconnected(UPSTREAM)  # what its reset does when the loop has both news in one turn

    monkeypatch.setattr(ProxyConnection, "on_connected", made_and_lost)
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        assert runner.run(finish_closing_after(_open_connections(3))) == 0


def test_a_service_that_is_reached_just_as_the_time_for_it_ends_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    made = ProxyConnection.on_connected

    def made_late(relay: ProxyConnection, direction: int) -> None:
        made(relay, direction)
        if direction == DOWNSTREAM:
            time.sleep(0.3)  # a busy machine: the end of the time is noticed before the connection is

    monkeypatch.setattr(ProxyConnection, "on_connected", made_late)
    monkeypatch.setattr(limits, "PROXY_CONNECT_TIMEOUT", 0.2)
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        assert runner.run(finish_closing_after(_open_connections(3))) == 0


async def _answers_after_a_revert(clients: int) -> list[bytes]:
    """What each client gets of what a fault has held, once that was taken off; nothing if its connection has ended."""
    plane = DataPlane(SystemClock())
    service = await asyncio.start_server(echo, "127.0.0.1", 0)
    sock = listen_on("127.0.0.1:0")
    own, upstream = (f"127.0.0.1:{each.getsockname()[1]}" for each in (sock, service.sockets[0]))
    await plane.add_proxy(ProxySpec("echo", own, upstream), sock)
    plane.inject(FaultSpec("late", "latency", "echo", {"latencyMs": 600_000}, 1, plane.clock.boot() + 60))
    pairs = [await asyncio.open_connection(*sock.getsockname()) for _ in range(clients)]
    try:
        async with asyncio.timeout(10):
            for _, writer in pairs:
                writer.write(b"x")
            while plane.stats()["echo"].bytes_down < clients:  # noqa: ASYNC110 - it has come back, and is held
                await asyncio.sleep(0.01)
            plane.fault_table.revert("late")
            return [await reader.read(1) for reader, _ in pairs]
    finally:
        for _, writer in pairs:
            writer.transport.abort()
        await plane.stop()
        service.close()


async def _answer_after_a_removal() -> bytes:
    """What a client gets whose connection outlives its proxy, as those to pods do."""
    plane = DataPlane(SystemClock())
    service = await asyncio.start_server(echo, "127.0.0.1", 0)
    sock = listen_on("127.0.0.1:0")
    address = sock.getsockname()
    await plane.add_proxy(ProxySpec("pod", "{}:{}".format(*address), "localhost:1", is_transparent=True), sock)
    proxy = plane.proxies["pod"]
    proxy.upstream = service.sockets[0].getsockname()  # the kernel has not turned the connection here
    plane.inject(FaultSpec("late", "latency", "pod", {"latencyMs": 600_000}, 1, plane.clock.boot() + 60))
    reader, writer = await asyncio.open_connection(*address)
    try:
        async with asyncio.timeout(10):
            writer.write(b"x")
            while not plane.stats()["pod"].bytes_down:  # noqa: ASYNC110 - it has come back, and is held
                await asyncio.sleep(0.01)
            await plane.remove_proxy("pod")
            return await reader.read(1)
    finally:
        writer.transport.abort()
        await until(lambda: not proxy.stats.active)
        await plane.stop()
        service.close()


def test_a_connection_that_outlives_its_proxy_has_no_fault_any_more() -> None:
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        assert runner.run(finish_closing_after(_answer_after_a_removal())) == b"x"


def test_a_connection_that_fails_when_a_fault_ends_keeps_it_on_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    change = ProxyConnection.set_faults
    failed = []

    def fail_once(relay: ProxyConnection, faults: Sequence[TrafficFault], now: float) -> None:
        if not faults and not failed:
            failed.append(relay)
            raise RuntimeError("a defect")
        change(relay, faults, now)

    monkeypatch.setattr(ProxyConnection, "set_faults", fail_once)
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        assert runner.run(finish_closing_after(_answers_after_a_revert(3))) == [b"", b"x", b"x"]
