"""Tests of races in a proxy connection's lifecycle.

A connection that ends at an awkward moment is not leaked, and one that fails leaves no fault active on the others.
"""

import asyncio
import socket
import time
from collections.abc import Sequence

import pytest

from raftchaos.common import limits
from raftchaos.common.subprocesses.spawn import new_event_loop
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.runtime.connection import ProxyConnection
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from raftchaos.proxy.toxics.toxic import TrafficFault
from tests.support.proxy.process_driver import echo
from tests.support.waiting import finish_closing_after


async def _open_connections(clients: int) -> int:
    """Connect the given number of clients, and return how many connections the proxy still has afterwards."""
    plane = DataPlane(SystemClock())
    service = await asyncio.get_running_loop().create_server(asyncio.Protocol, "127.0.0.1", 0)
    sock = listen_on("127.0.0.1:0")
    listen, upstream = (f"127.0.0.1:{endpoint.getsockname()[1]}" for endpoint in (sock, service.sockets[0]))
    await plane.add_proxy(ProxySpec("web", listen, upstream), sock)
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
    remaining = stats.active
    await plane.stop()
    service.close()
    return remaining


def test_a_client_lost_just_as_the_upstream_connects_leaves_no_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    on_connected = ProxyConnection.on_connected

    def connect_and_lose_client(connection: ProxyConnection, direction: int) -> None:
        on_connected(connection, direction)
        if direction == DOWNSTREAM:
            # A client's reset has this effect when the loop gets both events in one iteration.
            connection.on_disconnected(UPSTREAM)

    monkeypatch.setattr(ProxyConnection, "on_connected", connect_and_lose_client)
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        assert runner.run(finish_closing_after(_open_connections(3))) == 0


def test_an_upstream_that_connects_just_at_the_timeout_is_abandoned(monkeypatch: pytest.MonkeyPatch) -> None:
    on_connected = ProxyConnection.on_connected

    def connect_late(connection: ProxyConnection, direction: int) -> None:
        on_connected(connection, direction)
        if direction == DOWNSTREAM:
            time.sleep(0.3)  # On a busy machine, the timeout is noticed before the connection.

    monkeypatch.setattr(ProxyConnection, "on_connected", connect_late)
    monkeypatch.setattr(limits, "PROXY_CONNECT_TIMEOUT", 0.2)
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        assert runner.run(finish_closing_after(_open_connections(3))) == 0


async def _answers_after_a_revert(clients: int) -> list[bytes]:
    """Return what each client receives of its delayed data after the revert, or b"" if its connection closed."""
    plane = DataPlane(SystemClock())
    service = await asyncio.start_server(echo, "127.0.0.1", 0)
    sock = listen_on("127.0.0.1:0")
    listen, upstream = (f"127.0.0.1:{endpoint.getsockname()[1]}" for endpoint in (sock, service.sockets[0]))
    await plane.add_proxy(ProxySpec("echo", listen, upstream), sock)
    plane.inject(FaultSpec("late", "latency", "echo", {"latencyMs": 600_000}, 1, plane.clock.boot() + 60))
    pairs = [await asyncio.open_connection(*sock.getsockname()) for _ in range(clients)]
    try:
        async with asyncio.timeout(10):
            for _, writer in pairs:
                writer.write(b"x")
            while plane.stats()["echo"].bytes_down < clients:  # noqa: ASYNC110 - the echo is being delayed
                await asyncio.sleep(0.01)
            plane.fault_table.revert("late")
            return [await reader.read(1) for reader, _ in pairs]
    finally:
        for _, writer in pairs:
            writer.transport.abort()
        await plane.stop()
        service.close()


def test_a_connection_that_fails_during_a_revert_does_not_keep_the_fault_on_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    set_faults = ProxyConnection.set_faults
    failed = []

    def fail_once(connection: ProxyConnection, faults: Sequence[TrafficFault], now: float) -> None:
        if not faults and not failed:
            failed.append(connection)
            raise RuntimeError("a defect")
        set_faults(connection, faults, now)

    monkeypatch.setattr(ProxyConnection, "set_faults", fail_once)
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        assert runner.run(finish_closing_after(_answers_after_a_revert(3))) == [b"", b"x", b"x"]
