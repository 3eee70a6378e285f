"""Tests of the proxies in front of a Redis or Kafka cluster, where each server keeps its proxy port."""

import asyncio
import contextlib
import os
import signal
from pathlib import Path

import pytest

from raftchaos.common.errors import Conflict, HostEnvironmentError, Refused, UsageError
from raftchaos.common.network.address import parse_address
from raftchaos.common.records.files import read_record
from raftchaos.common.records.formats import CLUSTER_SERVERS
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.proxies.proxy_manager import ProxyManager
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.spec.proxy_spec import AnnouncedServers, TlsFiles
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.network_guard import LINK_LOCAL_HOST
from tests.support.proxy.process_driver import spare_ports
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("forked_proxies")


async def serve_moved(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answer MOVED, with the address that its request names."""
    with contextlib.closing(writer):
        writer.write(b"-MOVED 1 %s\r\n" % (await reader.readline()).split()[1])


async def moved_to(proxy: str, server: str) -> str:
    reader, writer = await asyncio.open_connection(*parse_address(proxy))
    with contextlib.closing(writer):
        writer.write(f"GET {server}\r\n".encode())
        return (await asyncio.wait_for(reader.read(), 20)).split()[-1].decode()


async def test_a_server_keeps_its_port(tmp_path: Path) -> None:
    """The port survives restarts of the proxy and the peer. A server without a port is reported; others still work."""
    cluster, ports = spare_ports(2)
    first, second = (f"127.0.0.1:{port}" for port in ports)
    plane = ProxySupervisor(tmp_path / "proxy", SystemClock())
    proxies = ProxyManager(tmp_path, control=plane)
    async with (
        await asyncio.start_server(serve_moved, "127.0.0.1", 0) as server,
        contextlib.AsyncExitStack() as stack,
    ):
        upstream = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        await plane.start()
        stack.push_async_callback(plane.stop)
        stack.callback(proxies.close)
        entry = (await proxies.add("db", "127.0.0.1:0", upstream, cluster=cluster)).listen
        assert [await moved_to(entry, address) for address in ("z:1", upstream, "a:1")] == [first, second, "a:1"]
        assert await moved_to(second, "z:1") == first
        file = tmp_path / "cluster-db.msgpack"
        await until(lambda: (read_record(file, CLUSTER_SERVERS, AnnouncedServers) or AnnouncedServers()).problems, 60)
        records = await proxies.records()
        assert "the server a:1 has no proxy" in records[0].problems[0]
        assert [(record.name, record.upstream) for record in records] == [
            ("db", upstream),
            ("db-1", "z:1"),
            ("db-2", upstream),
        ]

        assert plane.pid is not None
        os.kill(plane.pid, signal.SIGKILL)
        await until(lambda: plane.restarts == 1, 60)
        assert await moved_to(second, upstream) == second

        await plane.stop()
        proxies.close()
        plane = ProxySupervisor(tmp_path / "proxy", SystemClock())
        proxies = ProxyManager(tmp_path, control=plane)
        await plane.start()
        stack.push_async_callback(plane.stop)
        stack.callback(proxies.close)
        await proxies.open()
        assert await moved_to(second, upstream) == second

        await proxies.remove("db")
        assert await plane.stats() == {}
        entry = (await proxies.add("db", "127.0.0.1:0", upstream, cluster=cluster)).listen
        assert await moved_to(entry, "a:1") == first


async def test_a_cluster_gets_all_its_ports_and_names_or_none(tmp_path: Path) -> None:
    proxies = ProxyManager(tmp_path, control=FakeDataPlane(SystemClock()))
    (cluster, ports) = spare_ports(3)
    with listen_on(f"127.0.0.1:{ports[2]}"), pytest.raises(HostEnvironmentError, match=str(ports[2])):
        await proxies.add("db", "127.0.0.1:0", "db:1", cluster=cluster)
    assert proxies.names() == ()
    with pytest.raises(UsageError, match="HOST:FIRST-LAST"):
        await proxies.add("db", "127.0.0.1:0", "db:1", cluster="127.0.0.1:9-8")
    await proxies.add("db", "127.0.0.1:0", "db:1", cluster=cluster)
    assert proxies.names() == ("db", "db-1", "db-2", "db-3")
    with pytest.raises(Conflict, match="db-2"):
        await proxies.add("db-2", "127.0.0.1:0", "db:2")
    with pytest.raises(Refused, match="part of the cluster db"):
        await proxies.remove("db-2")
    proxies.close()


async def test_a_client_cannot_reach_the_peer_through_an_announced_address(tmp_path: Path) -> None:
    cluster, _ = spare_ports(2)
    plane = ProxySupervisor(tmp_path / "proxy", SystemClock())
    async with contextlib.AsyncExitStack() as stack:
        server = await stack.enter_async_context(await asyncio.start_server(serve_moved, "127.0.0.1", 0))
        peer_socket = stack.enter_context(listen_on("127.0.0.1:0"))
        proxies = ProxyManager(tmp_path, control=plane, forbidden_ports=[peer_socket.getsockname()[1]])
        await plane.start()
        stack.push_async_callback(plane.stop)
        stack.callback(proxies.close)
        upstream = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        entry = (await proxies.add("db", "127.0.0.1:0", upstream, cluster=cluster)).listen
        for target in (f"localhost:{peer_socket.getsockname()[1]}", f"{LINK_LOCAL_HOST}:80"):
            with pytest.raises((ConnectionError, IndexError)):
                await moved_to(await moved_to(entry, target), "a:1")
        with pytest.raises(BlockingIOError):
            peer_socket.accept()
        file = tmp_path / "cluster-db.msgpack"
        await until(lambda: "link-local" in str(read_record(file, CLUSTER_SERVERS, AnnouncedServers)), 60)
        assert "a port of this peer itself" in (await proxies.records())[0].problems[0]


async def test_no_proxy_relays_to_the_peer_or_to_itself_and_a_changed_config_takes_effect(tmp_path: Path) -> None:
    cluster, ports = spare_ports(2)
    plane = ProxySupervisor(tmp_path / "proxy", SystemClock())
    async with contextlib.AsyncExitStack() as stack:
        server = await stack.enter_async_context(await asyncio.start_server(serve_moved, "127.0.0.1", 0))
        upstream = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        peer_socket = stack.enter_context(listen_on("127.0.0.1:0"))
        peer_port = peer_socket.getsockname()[1]
        await plane.start()
        stack.push_async_callback(plane.stop)

        async def start_main_process(plain_upstream: str) -> dict[str, str]:
            proxies = ProxyManager(tmp_path, control=plane, forbidden_ports=[peer_port])
            stack.callback(proxies.close)
            clustered = ("db", "127.0.0.1:0", upstream, *TlsFiles(), cluster)
            await proxies.open([clustered, ("plain", "127.0.0.1:0", plain_upstream)])
            return {record.name: record.listen for record in proxies.records_without_stats()}

        addresses = await start_main_process(f"0.0.0.0:{peer_port}")
        spare_port_of_itself = await moved_to(addresses["db"], f"0.0.0.0:{ports[0]}")
        for proxy in (addresses["plain"], spare_port_of_itself):
            with pytest.raises((ConnectionError, IndexError)):
                await moved_to(proxy, "a:1")
        with pytest.raises(BlockingIOError):
            peer_socket.accept()
        assert (await plane.stats())["db-1"].upstream_errors == 1

        assert await start_main_process(upstream) == addresses
        assert await moved_to(addresses["plain"], "a:1") == "a:1"
