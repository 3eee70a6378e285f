"""Tests that an engine's answers mean the same whether it omits unset fields or, like Docker 29, leaves them empty."""

import msgspec
import pytest

from raftchaos.capture.compose.docker import Container, Network
from raftchaos.common.network.container_engine import parse_container_list


def network(*pools):
    return msgspec.convert({"Driver": "bridge", "IPAM": {"Config": list(pools) or None}, "Containers": None}, Network)


@pytest.mark.parametrize(
    ("fields", "gateway"),
    [
        ({}, "172.18.0.1"),
        ({"IPRange": "", "Gateway": ""}, "172.18.0.1"),
        ({"IPRange": "", "Gateway": "172.18.0.254"}, "172.18.0.254"),
        ({"Gateway": "172.18.0.254/16"}, "172.18.0.254"),
    ],
)
def test_the_gateway_of_a_network(fields, gateway):
    (pool,) = network({"Subnet": "172.18.0.0/16", **fields}).pools
    assert (pool.gateway_address, pool.ip_range) == (gateway, "")


def test_a_pool_without_a_subnet_is_ignored():
    assert network({"Subnet": "", "IPRange": "", "Gateway": ""}, {}).pools == network().pools == []


def test_empty_addresses_and_ports_of_an_inspected_container_are_ignored():
    settings = {
        "Networks": {"shop": {"IPAddress": "172.18.0.2", "GlobalIPv6Address": ""}, "none": {"IPAddress": ""}},
        "Ports": {"80/tcp": [{"HostIp": "", "HostPort": "8080"}], "81/tcp": [{"HostPort": ""}], "82/tcp": None},
    }
    state = {"Running": True, "Paused": False, "ExitCode": 0, "StartedAt": "2026-01-01T00:00:00Z"}
    fields = {"Id": "1", "Name": "/web", "Image": "web", "Path": "serve", "Args": [], "Config": {}, "Mounts": []}
    container = msgspec.convert({**fields, "State": state, "NetworkSettings": settings}, Container)
    assert (container.addresses, container.published_ports) == (["172.18.0.2"], {8080: 80})


def test_empty_addresses_and_ports_of_a_listed_container_are_ignored():
    endpoint = {"IPAddress": "172.18.0.2", "IPPrefixLen": 16, "GlobalIPv6Address": "", "GlobalIPv6PrefixLen": 0}
    ports = [
        {"IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": 8080, "Type": "tcp"},
        {"IP": "", "PrivatePort": 81, "Type": "tcp"},
        {"IP": "", "PrivatePort": 82, "PublicPort": 0, "Type": "tcp"},
    ]
    entry = {"Id": "1", "Names": ["/web"], "Ports": ports, "NetworkSettings": {"Networks": {"shop": endpoint}}}
    (container,) = parse_container_list([entry])
    assert list(map(str, container.interfaces)) == ["172.18.0.2/16"]
    assert container.published_ports == {("0.0.0.0", 8080): 80}
