"""The proxies of a cluster in real processes: a server keeps its port, whatever ends."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
from pathlib import Path

import pytest

from raftchaos.address import parse_address
from raftchaos.agent.proxy_config import listen_on
from raftchaos.agent.proxy_manager import ProxyManager
from raftchaos.clock import SystemClock
from raftchaos.core.ports.proxy_spec import AnnouncedServers, ClusterSpec
from raftchaos.errors import Conflict, HostEnvironmentError, Refused, UsageError
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.runtime.cluster_endpoints import ClusterPortMap
from raftchaos.records.files import read_record
from raftchaos.records.formats import CLUSTER_SERVERS
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.proxy.process_driver import spare_ports
from tests.support.waiting import until


async def redirects(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Sends a client to the address that it names."""
    with contextlib.closing(writer):
        writer.write(b"-MOVED 1 %s\r\n" % (await reader.readline()).split()[1])


async def sent_to(proxy: str, server: str) -> str:
    reader, writer = await asyncio.open_connection(*parse_address(proxy))
    with contextlib.closing(writer):
        writer.write(f"GET {server}\r\n".encode())
        return (await asyncio.wait_for(reader.read(), 20)).split()[-1].decode()


async def test_a_server_keeps_its_port(tmp_path: Path) -> None:
    """Over the end of the process, and of the peer. One that gets no port is named, and the others go on."""
    cluster, ports = spare_ports(2)
    first, second = (f"127.0.0.1:{port}" for port in ports)
    plane = ProxySupervisor(tmp_path / "proxy", SystemClock())
    proxies = ProxyManager(tmp_path, control=plane)
    async with await asyncio.start_server(redirects, "127.0.0.1", 0) as server, contextlib.AsyncExitStack() as stack:
        true = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        await plane.start()
        stack.push_async_callback(plane.stop)
        stack.callback(proxies.close)
        entry = (await proxies.add("db", "127.0.0.1:0", true, cluster=cluster)).listen
        assert [await sent_to(entry, one) for one in ("z:1", true, "a:1")] == [first, second, "a:1"]
        assert await sent_to(second, "z:1") == first
        file = tmp_path / "cluster-db.msgpack"
        await until(lambda: (read_record(file, CLUSTER_SERVERS, AnnouncedServers) or AnnouncedServers()).problems, 60)
        records = await proxies.records()
        assert "the server a:1 has no proxy" in records[0].problems[0]
        assert [(one.name, one.upstream) for one in records] == [("db", true), ("db-1", "z:1"), ("db-2", true)]

        assert plane.pid is not None
        os.kill(plane.pid, signal.SIGKILL)
        await until(lambda: plane.restarts == 1, 60)
        assert await sent_to(second, true) == second

        await plane.stop()
        proxies.close()
        plane = ProxySupervisor(tmp_path / "proxy", SystemClock())
        proxies = ProxyManager(tmp_path, control=plane)
        await plane.start()
        stack.push_async_callback(plane.stop)
        stack.callback(proxies.close)
        await proxies.open()
        assert await sent_to(second, true) == second

        await proxies.remove("db")
        assert await plane.stats() == {}
        entry = (await proxies.add("db", "127.0.0.1:0", true, cluster=cluster)).listen
        assert await sent_to(entry, "a:1") == first


async def test_a_cluster_has_all_its_ports_and_names_or_none(tmp_path: Path) -> None:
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


async def test_which_address_a_client_gets(tmp_path: Path) -> None:
    """On all addresses of the machine: the one that it has reached. No proxy leads to a proxy, or to nonsense."""
    cluster = ClusterPortMap(ClusterSpec("db", "0.0.0.0:100", "0.0.0.0:101-103", str(tmp_path / "servers")))
    assert cluster.proxy_address(("db", 100), "10.0.0.1") == ("10.0.0.1", 101)
    assert cluster.proxy_address(("db", 100), "127.0.0.1") == ("127.0.0.1", 101)
    for server in (("10.0.0.1", 100), ("localhost", 103), ("?", 7000), ("db", 0), ("db", 99_999)):
        assert cluster.proxy_address(server, "10.0.0.1") == server
    assert (cluster.server_at(1), cluster.server_at(2)) == (("db", 100), None)
    await cluster.wait_until_saved()


async def test_a_client_is_not_led_to_the_peer_by_what_it_lets_a_server_announce(tmp_path: Path) -> None:
    cluster, _ = spare_ports(2)
    plane = ProxySupervisor(tmp_path / "proxy", SystemClock())
    async with contextlib.AsyncExitStack() as stack:
        server = await stack.enter_async_context(await asyncio.start_server(redirects, "127.0.0.1", 0))
        own = stack.enter_context(listen_on("127.0.0.1:0"))
        proxies = ProxyManager(tmp_path, control=plane, forbidden_ports=[own.getsockname()[1]])
        await plane.start()
        stack.push_async_callback(plane.stop)
        stack.callback(proxies.close)
        true = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        entry = (await proxies.add("db", "127.0.0.1:0", true, cluster=cluster)).listen
        for target in (f"localhost:{own.getsockname()[1]}", "169.254.169.254:80"):
            with pytest.raises((ConnectionError, IndexError)):
                await sent_to(await sent_to(entry, target), "a:1")
        with pytest.raises(BlockingIOError):
            own.accept()
        file = tmp_path / "cluster-db.msgpack"
        await until(lambda: "link-local" in str(read_record(file, CLUSTER_SERVERS, AnnouncedServers)), 60)
        assert "a port of this peer itself" in (await proxies.records())[0].problems[0]


@pytest.mark.parametrize("near", ["localhost", "127.9.9.9", "0.0.0.0", "0x7f.1", "::ffff:127.0.0.1", "100.100.100.200"])
async def test_a_server_elsewhere_announces_nothing_that_only_this_machine_reaches(tmp_path: Path, near: str) -> None:
    cluster = ClusterPortMap(ClusterSpec("db", "0.0.0.0:7000", "0.0.0.0:7001-7002", str(tmp_path / "servers")))
    found = socket.getaddrinfo(near, 6379)
    await cluster.check_addresses("192.0.2.1", socket.getaddrinfo("192.0.2.2", 6379))
    await cluster.check_addresses(near, found)
    with pytest.raises(PermissionError, match=r"but the upstream 192\.0\.2\.1 does not"):
        await cluster.check_addresses("192.0.2.1", found)
    await cluster.wait_until_saved()
