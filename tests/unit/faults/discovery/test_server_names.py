"""The host names of servers that are no services: how they are found, and how the map shows them."""

from collections.abc import Sequence
from ipaddress import ip_address
from typing import Any

import pytest

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.discovery.join import join_inventories
from raftchaos.faults.discovery.server_names import ServiceView, configured_hosts, infer_name
from raftchaos.faults.discovery.service_dns import Resolution, parse_resolver_settings, search_order
from raftchaos.faults.results.inventory import LocalNamespace, NodeInventory, OutboundCall, WireProtocol

ZONE = {"cache.test": ("10.8.0.2", "fd08::2"), "alias.test": ("10.8.0.2",), "moved.test": ("10.8.0.9",)}


def call(host: str = "10.8.0.2", service: str = "shop", **fields: Any) -> OutboundCall:
    return OutboundCall(service=service, namespace=1, destination=TcpAddress(host, 6379), **fields)


def resolve(name: str) -> Resolution | None:
    return Resolution(name, frozenset(map(ip_address, ZONE[name]))) if name in ZONE else None


@pytest.mark.parametrize(
    ("setting", "expected"),
    [
        ("REDIS_URL=redis://user:secret@Cache.test:6379/0?a=b", ["cache.test"]),
        ("--db=jdbc:redis://a.test,b.test:6379", ["a.test", "b.test"]),
        ("PGHOST=db", ["db"]),
        ("SERVERS=a.test:6379,b.test:6379", ["a.test", "b.test"]),
        ("OTHER=redis://cache.test:80", []),
        ("PASSWORD=correct.horse", []),
        ("LOGIN=admin:1234", []),
        ("URL=redis://user:sec@ret.word/x@cache.test", []),
        ("URL=redis://user/name:secret@cache.test", []),
        ("REDIS_HOST=10.8.0.2", []),
    ],
)
def test_only_what_is_clearly_a_host_is_sent_to_a_name_server(setting: str, expected: list[str]) -> None:
    assert configured_hosts([setting], [6379]) == expected


@pytest.mark.parametrize(
    ("connections", "used", "configured", "looked_up", "expected"),
    [
        ("open", [], ["unknown.test", "moved.test", "cache.test"], [], "cache.test"),
        ("open", ["alias.test"], ["cache.test"], [], "alias.test"),
        ("open", ["moved.test"], [], [], "moved.test"),
        ("open", ["moved.test"], ["cache.test"], [], "cache.test"),
        ("new", ["moved.test"], [], [], None),
        ("new", [], [], ["cache.test"], "cache.test"),
        ("new", [], [], ["cache.test", "alias.test"], None),
        ("open", [], [], ["cache.test"], None),
    ],
)
def test_a_name_without_a_lookup(
    connections: str, used: list[str], configured: list[str], looked_up: list[str], expected: str | None
) -> None:
    view = ServiceView(resolve, configured, lambda _: ())
    found = infer_name(call(**{f"{connections}_connections": 1}), view, used, looked_up)
    assert (found and found.name) == expected


@pytest.mark.parametrize(
    ("name", "expected"),
    [("db.a", ["db.a.svc", "db.a"]), ("db.a.b", ["db.a.b", "db.a.b.svc"]), ("DB.", ["db"])],
)
def test_the_order_of_search_domains(name: str, expected: list[str]) -> None:
    assert search_order(name, parse_resolver_settings("search svc\noptions ndots:2")) == expected


def node(boot_id: str, calls: Sequence[OutboundCall]) -> NodeInventory:
    namespaces = (LocalNamespace(inode=1, is_host=True),)
    return NodeInventory(boot_id=boot_id, services=(), namespaces=namespaces, calls=tuple(calls))


def test_all_addresses_of_a_name_are_one_link_on_all_nodes() -> None:
    others = (TcpAddress("10.8.0.3", 6379), TcpAddress("fd08::2", 6379))
    seen = call(new_connections=1, host_name="cache.test", other_addresses=others, protocols=(WireProtocol.HTTP,))
    pooled = [call("fd08::2", open_connections=2), call(service="billing", open_connections=1)]
    billing, shop = join_inventories({"a": node("1", [seen]), "b": node("2", pooled)}).links
    assert billing.dependency == "10.8.0.2:6379"
    assert (shop.dependency, shop.nodes, shop.protocol) == ("cache.test:6379", ("a", "b"), "http")
    assert shop.addresses == (seen.destination, *others)
    assert (shop.new_connections, shop.open_connections) == (1, 2)
