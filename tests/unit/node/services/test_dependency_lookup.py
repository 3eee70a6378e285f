"""Tests that a fault learns from the leader's catalog where its dependency runs, and that other nodes stay quiet."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.common.errors import NotFound
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.system.threads import ComputeThread
from raftchaos.faults.results.inventory import LocalNamespace, LocalService, NodeInventory, ServiceKind, ServiceListener
from raftchaos.faults.selection.lookup import DependencyQuery
from raftchaos.node.services import service_catalog
from raftchaos.node.services.dependency_lookup import MAX_AGE_SECONDS, DependencyLookup
from raftchaos.node.services.service_catalog import (
    IDLE_SECONDS,
    RENEWAL_SECONDS,
    WATCH_SECONDS,
    InventoryPublisher,
    ServiceCatalog,
)
from tests.support.agent.messaging_peers import MessagingPeers

pytestmark = pytest.mark.usefixtures("virtual_clock")

QUERY = DependencyQuery("prod", "store")


def program(name: str, *ports: int) -> LocalService:
    listeners = tuple(ServiceListener(TcpAddress("0.0.0.0", port)) for port in ports)
    return LocalService(name=name, kind=ServiceKind.PROGRAM, namespace=1, listeners=listeners)


STORE = program("store", 6379)


class Hosts(MessagingPeers):
    """The voters a, b and c, of which a leads, and the observers d, e and f. The store runs on d, and f asks for it."""

    def __init__(self) -> None:
        super().__init__(voters="abc", observers="def")
        self.services = {name: [program("sshd", 22)] for name in self.nodes}
        self.services["d"].append(STORE)
        self.readings = Counter[str]()
        self.lookup = DependencyLookup(self.contexts["f"])
        self.components: list[InventoryPublisher | ServiceCatalog] = []
        for name, context in self.contexts.items():
            self.components += [InventoryPublisher(context, self._reader(name)), ServiceCatalog(context)]

    def _reader(self, name: str) -> Callable[[], NodeInventory]:
        def read() -> NodeInventory:
            self.readings[name] += 1
            namespace = LocalNamespace(inode=1, is_host=True, addresses=(f"10.0.0.{ord(name)}",))
            return NodeInventory(boot_id=name, services=tuple(self.services[name]), namespaces=(namespace,))

        return read

    async def store_nodes(self) -> str:
        """Look up the store, and return the names of the nodes of which f has learned anything."""
        return "".join(sorted(str(inventory.node) for inventory in (await self.lookup.find(QUERY)).inventories))

    async def follow(self, seconds: float) -> list[str]:
        """Look up the store once a second, as a fault does, and return all results."""
        results = []
        ends_at = asyncio.get_running_loop().time() + seconds
        while asyncio.get_running_loop().time() < ends_at:
            await asyncio.sleep(1)
            results.append(await self.store_nodes())
        return results


@pytest.fixture
async def hosts(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Hosts]:
    async def run_inline(_: ComputeThread, function: Callable[..., Any], *arguments: Any) -> Any:
        return function(*arguments)

    monkeypatch.setattr(ComputeThread, "run", run_inline)  # Virtual time does not wait for threads.
    cluster = Hosts()
    async with cluster.running(component.run() for component in cluster.components):
        yield cluster


async def test_a_dependency_is_followed_when_it_appears_and_moves(hosts: Hosts) -> None:
    assert await hosts.store_nodes() == "d"
    hosts.services["e"].append(STORE)
    assert (await hosts.follow(2))[-1] == "de"
    hosts.services["d"].remove(STORE)
    assert (await hosts.follow(2))[-1] == "e"


@pytest.mark.parametrize("store", [STORE, program("store")], ids=["listening", "not listening"])
@pytest.mark.parametrize("followed", ["sshd", "store"])
async def test_a_fault_that_begins_finds_a_dependency_that_has_just_started(
    hosts: Hosts, store: LocalService, followed: str
) -> None:
    await hosts.lookup.find(DependencyQuery("prod", followed))
    await asyncio.sleep(0.1)
    hosts.services["e"].append(store)
    found = await hosts.lookup.find(QUERY._replace(needs_new_readings=True))
    assert [inventory.node for inventory in found.inventories] == ["d", "e"]


async def test_no_inventory_is_sent_again_while_only_commands_come_and_go(hosts: Hosts) -> None:
    await hosts.store_nodes()
    hosts.delivered.clear()
    for number in range(20):
        hosts.services["e"][1:] = [program(f"command-{number}")]
        await hosts.follow(1)
    assert not any(content.get("inventory") or content.get("inventories") for _, _, content in hosts.delivered)
    assert hosts.count("InventoryUpdate", sender="e") <= 20 / RENEWAL_SECONDS
    assert {recipient for sender, recipient, _ in hosts.delivered if sender == "f"} == {"a"}


async def test_the_faults_of_a_node_share_a_request(hosts: Hosts) -> None:
    await hosts.follow(1)
    await asyncio.sleep(1)
    hosts.delivered.clear()
    await asyncio.gather(*(hosts.store_nodes() for _ in range(5)))
    assert hosts.count("DependencyRequest") == 1


async def test_nodes_read_and_send_nothing_before_and_after_a_fault(hosts: Hosts) -> None:
    await asyncio.sleep(60)
    assert not hosts.readings
    await hosts.store_nodes()
    await asyncio.sleep(IDLE_SECONDS + WATCH_SECONDS + 1)
    hosts.readings.clear()
    hosts.delivered.clear()
    hosts.services["e"].append(STORE)
    await asyncio.sleep(60)
    assert not hosts.readings
    assert not hosts.delivered
    assert await hosts.store_nodes() == "de"


async def test_the_nodes_of_other_environments_are_not_watched(hosts: Hosts) -> None:
    hosts.nodes["d"] = replace(hosts.nodes["d"], environment="staging")
    found = await hosts.lookup.find(QUERY)
    assert (found.inventories, found.other_environments) == ([], ["staging"])
    assert "d" not in hosts.readings


async def test_no_fault_begins_without_a_silent_node_until_that_has_failed(hosts: Hosts) -> None:
    hosts.frozen.add("e")
    with pytest.raises(NotFound, match="the services of e could not be listed"):
        await hosts.store_nodes()
    hosts.nodes["e"] = replace(hosts.nodes["e"], status=NodeStatus.FAILED)
    assert await hosts.store_nodes() == "d"
    assert (await hosts.lookup.find(QUERY)).failed == ["e"]


@pytest.mark.parametrize(("silent", "message"), [("d", "services of d could not"), ("a", "the leader did not list")])
async def test_the_last_answer_of_a_silent_peer_is_used_for_a_limited_time(
    hosts: Hosts, silent: str, message: str
) -> None:
    await hosts.store_nodes()
    hosts.frozen.add(silent)
    assert set(await hosts.follow(MAX_AGE_SECONDS - 3)) == {"d"}
    with pytest.raises(NotFound, match=message):
        await hosts.follow(WATCH_SECONDS + 5)


async def test_a_lost_update_is_repaired_by_the_next_renewal(hosts: Hosts) -> None:
    await hosts.store_nodes()
    hosts.frozen.add("e")
    hosts.services["e"].append(STORE)
    assert await hosts.follow(2) == ["d", "d"]
    hosts.frozen.clear()
    assert (await hosts.follow(RENEWAL_SECONDS))[-1] == "de"


async def test_a_dependency_is_followed_through_the_loss_of_the_leader_on_which_it_runs(hosts: Hosts) -> None:
    hosts.services["a"].append(STORE)
    assert await hosts.store_nodes() == "ad"
    hosts.network.kill("a")
    hosts.services["e"].append(STORE)
    assert set(await hosts.follow(5)) == {"ade"}
    hosts.nodes["a"] = replace(hosts.nodes["a"], status=NodeStatus.FAILED)
    assert await hosts.follow(1) == ["de"]


async def test_a_dependency_that_does_not_fit_into_a_message_is_refused(
    hosts: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_catalog, "_MAX_RESPONSE_BYTES", 100)
    with pytest.raises(NotFound, match="too many instances"):
        await hosts.store_nodes()


async def test_an_invalid_address_fails_the_lookup_and_does_not_stop_the_leader(hosts: Hosts) -> None:
    hosts.services["e"].append(replace(STORE, listeners=(ServiceListener(TcpAddress("nowhere", 6379)),)))
    with pytest.raises(NotFound):
        await hosts.store_nodes()
    hosts.services["e"].pop()
    await asyncio.sleep(2)
    assert await hosts.store_nodes() == "d"
