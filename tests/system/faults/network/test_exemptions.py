"""Tests of what is spared when a whole host is cut off, and of DNS faults for one name.

The faults are on the server, `there`, which echoes on `PORT`.
"""

import socket
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.errors import Refused
from raftchaos.faults.base import NodeContext
from raftchaos.faults.netstack import netns
from raftchaos.faults.spec.verdict_traffic import Destination, VerdictTraffic
from tests.support.host.fault_driver import NODE, FaultDriver
from tests.support.host.network_namespaces import PORT, TwoHosts
from tests.support.host.network_observations import SERVER_IPV4, SERVER_IPV6, FaultFactory, connects, measure_network

pytestmark = pytest.mark.root

CLIENT_IPV4, CLIENT_IPV6 = TwoHosts.HERE
SCRAPE = b"GET /metrics HTTP/1.1\r\n\r\n"
REQUEST = b"GET /metrics-of-my-cart HTTP/1.1\r\n\r\n"


async def cut_off(
    hosts: TwoHosts, folder: Path, node: NodeContext = NODE, cluster: tuple[str, ...] = (), **parameters: Any
) -> FaultDriver:
    fault = FaultDriver(
        "partition", {"namespace": {"name": hosts.there}, **parameters}, folder, node=node, cluster=cluster
    )
    await fault.inject()
    hosts.run("ip", "neighbor", "flush", "all")  # Spared traffic must not depend on cached neighbors.
    return fault


def connect(hosts: TwoHosts, host: str = SERVER_IPV4, port: int = PORT) -> socket.socket:
    return netns.call_in(netns.named_namespace(hosts.here), lambda: socket.create_connection((host, port), 1.5))


def is_echoed(connection: socket.socket, data: bytes) -> bool:
    connection.sendall(data)
    try:
        return connection.recv(len(data)) == data
    except TimeoutError:
        return False


def monitored(*service: Destination) -> NodeContext:
    """Return the context of a task whose Prometheus is on the client's host."""
    servers = tuple(Destination(address, 9090, "") for address in TwoHosts.HERE)
    return NodeContext("there", (), verdict_traffic=VerdictTraffic(monitoring=servers, service=service))


async def test_only_the_peers_and_the_lookups_of_their_names_are_spared(hosts: TwoHosts, tmp_path: Path) -> None:
    hosts.serve(hosts.here, list(TwoHosts.HERE))
    cluster = (f"[{CLIENT_IPV6}]:{PORT}", "localhost:7481")
    fault = await cut_off(hosts, tmp_path, cluster=cluster)
    assert await connects(hosts, CLIENT_IPV6, where=hosts.there)
    assert await connects(hosts, SERVER_IPV6), "the peer's own port is open"
    assert not await connects(hosts, CLIENT_IPV4, where=hosts.there), "no peer has this address"
    with pytest.raises(TimeoutError):
        connect(hosts, port=PORT + 2)
    for name, field in (("localhost.example", "addresses"), ("db.example", "error")):
        assert field in await measure_network(hosts, "ask_dns", where=hosts.there, server=CLIENT_IPV4, name=name)
    await fault.revert()
    await cut_off(hosts, tmp_path, NodeContext("there", (), ("selfHarm",)), cluster)
    assert not await connects(hosts, CLIENT_IPV6, where=hosts.there)


@pytest.mark.parametrize(
    ("options", "outcome"),
    [
        ({}, ConnectionRefusedError),
        ({"spareSsh": False}, TimeoutError),
        ({"localPorts": 22}, TimeoutError),
        ({"node": monitored(Destination(SERVER_IPV4, 22))}, TimeoutError),
    ],
)
async def test_ssh_is_spared_by_default(
    hosts: TwoHosts, tmp_path: Path, options: dict[str, Any], outcome: type[OSError]
) -> None:
    await cut_off(hosts, tmp_path, **options)
    with pytest.raises(outcome):
        connect(hosts, port=22)


async def test_dropping_all_icmp_does_not_cut_off_ipv6(hosts: TwoHosts, tmp_path: Path) -> None:
    await cut_off(hosts, tmp_path, protocol="icmp")
    assert await connects(hosts, SERVER_IPV6)


async def test_addresses_and_ports_can_be_excluded(hosts: TwoHosts, tmp_path: Path) -> None:
    await cut_off(hosts, tmp_path, excludeHosts=["fd77::/64", SERVER_IPV4], excludePorts="50-60")
    assert await connects(hosts, SERVER_IPV6)
    assert not await connects(hosts, SERVER_IPV4), "only the remote address counts"
    assert "addresses" in await measure_network(hosts, "ask_dns", server=SERVER_IPV4, name="db.example")


@pytest.mark.parametrize("address", TwoHosts.THERE)
@pytest.mark.parametrize("direction", ["both", "outgoing"])
async def test_scrapes_are_spared_but_not_requests_to_the_same_port(
    hosts: TwoHosts, tmp_path: Path, address: str, direction: str
) -> None:
    with connect(hosts, address) as kept_alive:
        await cut_off(hosts, tmp_path, monitored(Destination(address, PORT, "/cart")), direction=direction)
        assert is_echoed(kept_alive, SCRAPE)
        assert not is_echoed(kept_alive, REQUEST)
    with connect(hosts, address) as scraper, connect(hosts, address) as probe:
        assert is_echoed(scraper, SCRAPE)
        assert not is_echoed(probe, REQUEST)


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"node": monitored(), "spareScrapes": False},
        {"node": monitored(Destination(SERVER_IPV4, PORT))},
        {"node": monitored(Destination(SERVER_IPV4, PORT, "/metrics"))},
    ],
    ids=["no metrics", "switched off", "tcp probe", "probe of the metrics"],
)
async def test_no_handshake_is_spared(hosts: TwoHosts, tmp_path: Path, options: dict[str, Any]) -> None:
    await cut_off(hosts, tmp_path, **options)
    with pytest.raises(TimeoutError):
        connect(hosts)


async def test_a_probe_on_the_host_itself_sees_the_outage(hosts: TwoHosts, tmp_path: Path) -> None:
    await cut_off(hosts, tmp_path, monitored(Destination(SERVER_IPV4, PORT, "/cart")))
    assert not await connects(hosts, SERVER_IPV4, where=hosts.there)
    assert await connects(hosts, SERVER_IPV6, where=hosts.there), "other local traffic is not affected"


@pytest.mark.parametrize("mode", ["timeout", "refused"])
@pytest.mark.parametrize(("server", "tcp"), [(SERVER_IPV4, False), (SERVER_IPV6, False), (SERVER_IPV4, True)])
async def test_dns_fails_for_one_name(hosts: TwoHosts, make: FaultFactory, mode: str, server: str, tcp: bool) -> None:
    longest_name = ".".join(["a" * 49] * 4) + "a"
    await make("dns_failure", names=["orders-db.shop.example.", longest_name], mode=mode).inject()
    for name in ("orders-db.shop.example", "ORDERS-db.Shop.example", longest_name):
        answer = await measure_network(hosts, "ask_dns", server=server, name=name, tcp=tcp)
        assert (answer["error"] == "TimeoutError") is (mode == "timeout")
    for name in ("shop.example", "orders-db.shop.example.org", "x.orders-db.shop.example", "orders-db.shop.exampla"):
        assert "addresses" in await measure_network(hosts, "ask_dns", server=server, name=name, tcp=tcp, timeout=5)


def test_dns_may_fail_for_any_name_but_that_of_a_peer(tmp_path: Path) -> None:
    cluster = ("node-2.invalid:7481",)
    FaultDriver("dns_failure", {"names": "db.invalid"}, tmp_path, cluster=cluster).resolve()
    with pytest.raises(Refused, match="needs DNS"):
        FaultDriver("dns_failure", {"names": "Node-2.invalid."}, tmp_path, cluster=cluster).resolve()
