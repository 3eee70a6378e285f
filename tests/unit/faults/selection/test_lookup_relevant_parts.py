"""Tests that the parts of the inventories that a fault gets lead to the same addresses as the whole inventories."""

import random
from collections.abc import Sequence
from ipaddress import ip_address

import pytest

from raftchaos.common.errors import RaftchaosError
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.results.inventory import (
    AddressTranslation,
    LocalNamespace,
    LocalService,
    NodeInventory,
    ServiceKind,
    ServiceListener,
    name_checksum,
)
from raftchaos.faults.selection import destinations
from raftchaos.faults.selection.lookup import OtherNodes

HOST = 1
CONTAINER = 2
NODES = range(1, 5)
PORTS = (80, 6379, 8080)
NAMES = ("store", "stores", "shop/store", "web", "web", "cron", "cron")
HOSTS = ("127.0.0.1", "10.96.0.1", "172.17.0.2", *(f"10.{net}.0.{number}" for net in (0, 1) for number in NODES))


def random_inventory(rng: random.Random, number: int) -> NodeInventory:
    """Return an inventory with so few names, hosts and ports that they often collide."""
    hosts = {HOST: f"10.0.0.{number}", CONTAINER: rng.choice(("172.17.0.2", f"10.1.0.{number}"))}

    def own_address(namespace: int) -> TcpAddress:
        return TcpAddress(rng.choice(("0.0.0.0", "::", "127.0.0.1", hosts[namespace])), rng.choice(PORTS))

    services = []
    for _ in range(rng.randrange(4)):
        namespace = rng.choice((HOST, CONTAINER))
        listeners = tuple(ServiceListener(own_address(namespace)) for _ in range(rng.randrange(3)))
        services.append(
            LocalService(name=rng.choice(NAMES), kind=ServiceKind.UNIT, namespace=namespace, listeners=listeners)
        )
    translations = tuple(
        AddressTranslation(
            address=rng.choice((own_address(HOST), TcpAddress("10.96.0.1", rng.choice(PORTS)))),
            targets=tuple(TcpAddress(rng.choice(HOSTS), rng.choice(PORTS)) for _ in range(rng.randrange(4))),
            name=rng.choice((None, None, None, "shop/store", "shop/web")),
        )
        for _ in range(rng.randrange(3))
    )
    namespaces = tuple(
        LocalNamespace(inode=inode, is_host=inode == HOST, addresses=(host,)) for inode, host in hosts.items()
    )
    return NodeInventory(
        node=str(number),
        boot_id=str(number),
        services=tuple(services),
        namespaces=namespaces,
        translations=translations,
        omitted_names=(name_checksum("store"),) if rng.random() < 0.02 else (),
    )


def outcome(inventories: Sequence[NodeInventory], former: frozenset[Endpoint], pod: str | None) -> object:
    """Return what a client on the first node finds out about the dependency `store`."""
    name = destinations.qualify_for_pod("store", pod, inventories) if pod else "store"
    try:
        current, vacated = destinations.dependency_endpoints(name, HOST, inventories, former)
    except RaftchaosError as error:
        return error.message
    if current or name != "store":
        return name, current, vacated
    return vacated, destinations.unreachable_dependency(name, inventories, OtherNodes()).message


@pytest.mark.simulation
def test_the_parts_give_the_same_outcome_as_the_whole() -> None:
    for seed in range(1500):
        rng = random.Random(seed)
        inventories = [random_inventory(rng, number) for number in NODES]
        former = frozenset(Endpoint(ip_address(rng.choice(HOSTS)), rng.choice(PORTS)) for _ in range(rng.randrange(6)))
        pod = rng.choice((None, "shop/web-1"))
        others = [part for part in destinations.relevant_parts("store", former, inventories) if part.node != "1"]
        assert outcome([inventories[0], *others], former, pod) == outcome(inventories, former, pod), seed


def test_other_services_on_the_same_port_and_their_nodes_are_left_out() -> None:
    def node(number: int, name: str) -> NodeInventory:
        services = tuple(
            LocalService(name=service, kind=ServiceKind.UNIT, namespace=HOST, listeners=(ServiceListener(address),))
            for service, address in ((name, TcpAddress("::", 8080)), ("sshd", TcpAddress("::", 22)))
        )
        namespace = LocalNamespace(inode=HOST, is_host=True, addresses=(f"10.0.0.{number}",))
        return NodeInventory(node=str(number), boot_id="", services=services, namespaces=(namespace,))

    former = frozenset(Endpoint(ip_address(host), 8080) for host in ("10.0.0.1", "127.0.0.1"))
    (part,) = destinations.relevant_parts("store", former, [node(1, "store"), node(2, "web")])
    assert (part.node, [service.name for service in part.services]) == ("1", ["store"])
