"""Tests of temporary proxies with a real proxy process."""

import asyncio
import contextlib
import socket
import stat
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import pytest

from raftchaos.client.messages.temporary_proxies import TemporaryProxyBody
from raftchaos.common import limits
from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.network.address import parse_address, unix_socket_name
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.proxies.proxy_config import ProxyRecord
from raftchaos.node.proxies.proxy_manager import ProxyManager
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.control.temporary_pool import MAX_TEMPORARY_PROXIES
from raftchaos.proxy.spec.proxy_spec import FaultSpec
from tests.support.fakes.fake_data_plane import FakeDataPlane

pytestmark = pytest.mark.usefixtures("forked_proxies")

PING = b"*1\r\n$4\r\nPING\r\n"
OWN_PORT = 7480
TIMEOUT_SECONDS = 20


class SkippingClock(SystemClock):
    """The system's clock, which a test can move forward."""

    skipped_seconds = 0.0

    def boot(self) -> float:
        return SystemClock().boot() + self.skipped_seconds


@dataclass
class Node:
    """The proxies of a node, and what a test needs to control them."""

    folder: Path
    control: ProxySupervisor | FakeDataPlane
    clock: SkippingClock = field(default_factory=SkippingClock)
    used_targets: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.proxies = ProxyManager(
            self.folder / "data",
            control=self.control,
            in_use=self.used_targets.__contains__,
            forbidden_ports=[OWN_PORT],
            clock=self.clock,
        )
        (self.folder / "data").mkdir()

    async def open(self, upstream: str, owner: str = "first", name: str = "redis") -> ProxyRecord:
        return await self.proxies.temporary.open(TemporaryProxyBody(owner, name, upstream))

    async def refuse_connections(self) -> None:
        lease_end = SystemClock().boot() + TIMEOUT_SECONDS
        await self.control.inject(FaultSpec("refuse", "connection_refused", "redis", {}, 1, lease_end))


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    """A node whose proxies listen but relay nothing."""
    node = Node(tmp_path, FakeDataPlane(SystemClock()))
    yield node
    node.proxies.close()


@pytest.fixture
async def real_node(tmp_path: Path) -> AsyncIterator[Node]:
    control = ProxySupervisor(tmp_path / "proxy", SystemClock())
    node = Node(tmp_path, control)
    await control.start()
    yield node
    await control.stop()
    node.proxies.close()


async def reply_with(reply: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer):
        if await reader.read(len(PING)):
            writer.write(reply)


async def ping(address: str) -> bytes:
    """Return the reply to a command, which is empty if the connection is refused or reset."""
    with contextlib.suppress(ConnectionError):
        if socket_name := unix_socket_name(address):
            reader, writer = await asyncio.open_unix_connection(socket_name)
        else:
            reader, writer = await asyncio.open_connection(*parse_address(address))
        with contextlib.closing(writer):
            writer.write(PING)
            return await asyncio.wait_for(reader.readline(), TIMEOUT_SECONDS)
    return b""


def address_of(server: asyncio.Server) -> str:
    return f"127.0.0.1:{server.sockets[0].getsockname()[1]}"


async def test_one_proxy_serves_both_ip_families_and_keeps_its_faults_with_a_new_upstream(real_node: Node) -> None:
    async with (
        await asyncio.start_server(partial(reply_with, b"+old\r\n"), "127.0.0.1", 0) as old_server,
        await asyncio.start_server(partial(reply_with, b"+new\r\n"), "127.0.0.1", 0) as new_server,
    ):
        proxy = await real_node.open(address_of(old_server))
        addresses = list(filter(None, (proxy.listen, proxy.listen_ipv6)))
        assert {await ping(address) for address in addresses} == {b"+old\r\n"}
        await real_node.refuse_connections()
        await real_node.proxies.temporary.set_upstream("first", "redis", address_of(new_server))
        assert {await ping(address) for address in addresses} == {b""}
        await real_node.control.revert("refuse")
        assert {await ping(address) for address in addresses} == {b"+new\r\n"}
        (record,) = await real_node.proxies.records()
        assert record.stats is not None
        assert (record.upstream, record.stats.protocol) == (address_of(new_server), "redis")


async def test_a_unix_socket_is_reached_only_through_a_private_unix_socket(real_node: Node, tmp_path: Path) -> None:
    async with await asyncio.start_unix_server(partial(reply_with, b"+PONG\r\n"), tmp_path / "redis"):
        proxy = await real_node.open(f"unix:{tmp_path / 'redis'}")
        socket_file = Path(unix_socket_name(proxy.listen) or "")
        assert not proxy.listen_ipv6
        assert stat.S_IMODE(socket_file.parent.stat().st_mode) == 0o700
        assert await ping(proxy.listen) == b"+PONG\r\n"
        await real_node.refuse_connections()
        assert [await ping(proxy.listen), await ping(proxy.listen)] == [b"", b""]
        await real_node.control.revert("refuse")
        assert await ping(proxy.listen) == b"+PONG\r\n"
    other_proxy = await real_node.open("127.0.0.1:6379", name="other")
    with pytest.raises(Refused):
        await real_node.proxies.temporary.set_upstream("first", other_proxy.name, proxy.upstream)
    await real_node.proxies.temporary.release("first")
    assert real_node.proxies.names() == ()
    assert socket_file not in list(socket_file.parent.iterdir())


async def test_names_are_valid_and_unique_and_nothing_is_stored(node: Node) -> None:
    await node.proxies.add("redis", "127.0.0.1:0", "127.0.0.1:1")
    names = [(await node.open("127.0.0.1:6379", owner)).name for owner in ("first", "second", "first")]
    assert names == ["redis-2", "redis-3", "redis-2"]
    assert (await node.open("127.0.0.1:2", name="/my server/")).name == "my-server"
    with pytest.raises(Refused):
        await node.proxies.add("redis-2", "127.0.0.1:0", "127.0.0.1:1")
    with pytest.raises(NotFound):
        await node.proxies.temporary.set_upstream("second", "redis-2", "127.0.0.1:3")
    await node.proxies.save()
    assert ProxyManager(node.folder / "data", control=node.control).names() == ("redis",)


async def test_the_peer_itself_is_no_upstream(node: Node) -> None:
    configured = await node.proxies.add("web", "127.0.0.1:0", "127.0.0.1:1")
    tcp_proxy = await node.open("127.0.0.1:6379")
    unix_proxy = await node.open("unix:@redis")
    (node.folder / "link").symlink_to(node.folder / "data/proxy")
    own_addresses = [f"localhost:{OWN_PORT}", configured.listen, tcp_proxy.listen, unix_proxy.listen]
    for upstream in (*own_addresses, f"unix:{node.folder}/link"):
        with pytest.raises(Refused):
            await node.open(upstream)


async def test_only_proxies_that_are_renewed_stay(node: Node) -> None:
    await node.open("127.0.0.1:6379", "first")
    abandoned = await node.open("127.0.0.1:6379", "second")
    for _ in range(2):
        node.clock.skipped_seconds += 0.6 * limits.TEMPORARY_PROXY_LEASE
        assert node.proxies.temporary.renew("first") == ("redis",)
        await node.proxies.temporary.remove_orphans()
    assert node.proxies.names() == ("redis",)
    assert node.proxies.temporary.renew("second") == ()
    with socket.socket() as client, pytest.raises(ConnectionRefusedError):
        client.connect(parse_address(abandoned.listen))


async def test_a_restarted_program_gets_the_proxy_that_an_experiment_still_uses(node: Node) -> None:
    proxy = await node.open("127.0.0.1:6379", "first")
    node.used_targets.add("proxy:redis")
    await node.proxies.temporary.release("first")
    assert await node.open("127.0.0.1:6379", "second") == proxy
    await node.proxies.temporary.release("second")
    node.used_targets.clear()
    await node.proxies.temporary.remove_orphans()
    assert node.proxies.names() == ()


async def test_the_number_of_proxies_is_limited(node: Node) -> None:
    for port in range(1, MAX_TEMPORARY_PROXIES + 1):
        await node.open(f"127.0.0.1:{port}")
    with pytest.raises(Refused):
        await node.open("127.0.0.1:6379")
