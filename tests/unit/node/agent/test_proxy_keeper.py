"""Tests that the replicated state follows a node's stored proxies, and that a new data directory gets them back."""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator
from pathlib import Path

from msgspec.structs import replace

from raftchaos.cluster.state.autopilot import ChangeReason
from raftchaos.cluster.state.host_settings import HostSettings, ProxyDefinition
from raftchaos.cluster.state_machine import commands as c
from raftchaos.common.network.address import parse_address
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.agent.proxy_keeper import ProxyKeeper
from raftchaos.node.proxies.proxy_manager import ProxyManager, read_stored_proxies
from raftchaos.proxy.control.listening import listen_on
from tests.support.agent.lease_cluster import LeaseCluster, peer_context
from tests.support.fakes.fake_data_plane import FakeDataPlane
from tests.support.waiting import until

UPSTREAM = "127.0.0.1:9"


def definition(name: str) -> ProxyDefinition:
    return ProxyDefinition(name, "127.0.0.1:0", f"127.0.0.1:{free_port()}", UPSTREAM)


def append(cluster: LeaseCluster, *commands: c.Command) -> None:
    for command in commands:
        cluster.append(f"test:{len(cluster.log)}", c.encode(command))


def cluster_that_has_lost(*proxies: ProxyDefinition) -> LeaseCluster:
    """Return a cluster whose node `a` had these proxies in another data directory."""
    cluster = LeaseCluster("a", "b")
    cluster.elect("b")
    append(
        cluster,
        c.LeaderStarted(cluster.term, "b"),
        c.RegisterNode("b", 1, "dir-b", "", ""),
        c.RegisterNode("a", 1, "lost", "", ""),
        c.SaveProxies("a", 1, proxies),
        c.NodeFailed(cluster.term, "a", 1),
        c.RemoveFailedNode(cluster.term, "a", "lost", ChangeReason.NAME_TAKEN),
    )
    return cluster


def saved(cluster: LeaseCluster) -> HostSettings | None:
    return cluster.logs["b"].machine.state.host_settings.get("a")


@contextlib.asynccontextmanager
async def running_node(
    cluster: LeaseCluster, data_dir: Path, *configured: tuple[str, ...]
) -> AsyncIterator[ProxyManager]:
    with contextlib.closing(ProxyManager(data_dir, control=FakeDataPlane(SystemClock()))) as proxies:
        await proxies.open(configured)
        async with asyncio.TaskGroup() as group:
            keeper = group.create_task(ProxyKeeper(peer_context(cluster.logs["a"]), proxies).run())
            await asyncio.sleep(0)
            append(cluster, c.RegisterNode("a", 1, "dir-a", "", ""))
            yield proxies
            keeper.cancel()


async def test_the_state_follows_the_stored_proxies_but_not_those_of_the_configuration_file(tmp_path: Path) -> None:
    cluster = cluster_that_has_lost()
    async with running_node(cluster, tmp_path, ("configured", "127.0.0.1:0", UPSTREAM)) as proxies:
        web = await proxies.add("web", "127.0.0.1:0", UPSTREAM)
        await until(lambda: saved(cluster) == HostSettings("a", "dir-a", (web.to_definition(),)))
        changed = await proxies.change("web", web.listen, "127.0.0.1:10")
        await until(lambda: saved(cluster) == HostSettings("a", "dir-a", (changed.to_definition(),)))
        await proxies.remove("web")
        await until(lambda: saved(cluster) is None)
    assert len(cluster.commands(c.SaveProxies)) == 4


async def test_a_new_directory_gets_the_proxies_at_their_ports_and_can_remove_them(tmp_path: Path) -> None:
    web = definition("web")
    cluster = cluster_that_has_lost(web)
    async with running_node(cluster, tmp_path) as proxies:
        await until(lambda: saved(cluster) == HostSettings("a", "dir-a", (web,)))
        socket.create_connection(parse_address(web.listen)).close()
        assert list(read_stored_proxies(tmp_path)) == ["web"]
        await proxies.remove("web")
        await until(lambda: saved(cluster) is None)
        assert proxies.names() == ()


async def test_a_proxy_that_cannot_start_is_reported_and_kept_for_the_next_start(tmp_path: Path) -> None:
    address = f"127.0.0.1:{free_port()}"
    blocked = ProxyDefinition("blocked", address, address, UPSTREAM)
    secure = replace(definition("secure"), certificate=str(tmp_path / "gone.pem"), key=str(tmp_path / "gone.key"))
    definitions = (blocked, secure, definition("web"))
    cluster = cluster_that_has_lost(*definitions)
    with listen_on(address):
        async with running_node(cluster, tmp_path) as proxies:
            await until(lambda: saved(cluster) == HostSettings("a", "dir-a", definitions))
            assert proxies.names() == ("web",)
            assert len(proxies.problems()) == 2
    assert list(read_stored_proxies(tmp_path)) == ["blocked", "secure", "web"]
