"""Tests of the evidence that a client can choose among the instances of its dependency."""

import pytest

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.discovery.instance_choice import find_choice
from raftchaos.faults.results.inventory import OutboundCall, ServiceKind
from raftchaos.faults.results.service_map import InstanceChoice, MappedService, ServiceInstance

PORT = 9000
HOSTS = ("10.0.0.1", "10.0.0.2", "10.0.0.3")
SERVER = MappedService(
    name="api",
    kind=ServiceKind.UNIT,
    aliases=(),
    instances=tuple(ServiceInstance(node=host, addresses=(TcpAddress(host, PORT),)) for host in HOSTS),
)


def call(host: str, *other_hosts: str, node: str = "a") -> tuple[str, OutboundCall]:
    others = tuple(TcpAddress(other, PORT) for other in other_hosts)
    return node, OutboundCall(service="shop", namespace=1, destination=TcpAddress(host, PORT), other_addresses=others)


@pytest.mark.parametrize(
    ("calls", "product", "expected"),
    [
        pytest.param([call(HOSTS[0])], None, (3, None), id="one of them"),
        pytest.param([call(HOSTS[0]), call(HOSTS[1])], None, (3, InstanceChoice.CALLS), id="two of them"),
        pytest.param([call(HOSTS[0]), call(HOSTS[1], node="b")], None, (3, None), id="each client its own"),
        pytest.param([call(*HOSTS)], None, (3, InstanceChoice.NAME), id="one name"),
        pytest.param([call(HOSTS[0])], "Redis Sentinel", (3, InstanceChoice.QUORUM), id="a quorum"),
        pytest.param([call("10.96.0.7")], "etcd", (1, None), id="a virtual address"),
        pytest.param([call("127.0.0.1")], "etcd", (1, None), id="the local member"),
    ],
)
def test_a_dependency_with_peers(
    calls: list[tuple[str, OutboundCall]], product: str | None, expected: tuple[int, InstanceChoice | None]
) -> None:
    assert find_choice(calls, SERVER, product, PORT) == expected


def test_the_addresses_of_a_name_count_within_one_ip_version() -> None:
    assert find_choice([call(HOSTS[0], "fd00::1")], None, None, PORT) == (1, None)
    assert find_choice([call(*HOSTS, "fd00::1")], None, None, PORT) == (3, InstanceChoice.NAME)
