"""The limits of an inventory, and what a lookup does with a truncated one."""

from collections.abc import Sequence

import msgspec
import pytest
from msgspec.structs import replace

from raftchaos.common.errors import NotFound
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.discovery import truncation
from raftchaos.faults.discovery.join import join_inventories
from raftchaos.faults.discovery.truncation import truncate_inventory
from raftchaos.faults.results.inventory import (
    AddressTranslation,
    DiscoveryGapKind,
    LocalNamespace,
    LocalService,
    NodeInventory,
    OutboundCall,
    RelatedProcesses,
    ServiceKind,
    ServiceListener,
)
from raftchaos.faults.results.service_map import DependencyKind
from raftchaos.faults.selection.destinations import dependency_endpoints
from raftchaos.faults.selection.lookup import find_instances

HOST = 1
ADDRESS = "10.0.0.1"
ROOM = 10_000


@pytest.fixture(autouse=True)
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(truncation, "MAX_SERVICE_BYTES", ROOM)
    monkeypatch.setattr(truncation, "MAX_TRANSLATION_BYTES", ROOM)
    monkeypatch.setattr(truncation, "MAX_OMITTED_NAMES", 200)


def server(name: str, user: int, ports: Sequence[int] = (80,), namespace: int = HOST) -> LocalService:
    return LocalService(
        name=name,
        kind=ServiceKind.PROGRAM,
        namespace=namespace,
        listeners=tuple(ServiceListener(TcpAddress(ADDRESS, port)) for port in ports),
        programs=(RelatedProcesses(starter=user, user_ids=(user,), pid=1, listens=True),),
    )


def node(*services: LocalService) -> NodeInventory:
    inodes = {HOST, *(service.namespace for service in services)}
    namespaces = tuple(
        LocalNamespace(inode=inode, is_host=inode == HOST, addresses=(ADDRESS,) if inode == HOST else ())
        for inode in inodes
    )
    return NodeInventory(node="b", boot_id="boot", services=services, namespaces=namespaces)


CACHE = server("cache", user=7, ports=range(1, 10))


def test_an_inventory_within_the_limits_is_unchanged() -> None:
    assert truncate_inventory(node(CACHE)) == node(CACHE)


@pytest.mark.parametrize(
    "excess",
    [
        pytest.param([server(f"x{number}", 8) for number in range(150)], id="programs"),
        pytest.param([server(f"x{number}", 8, namespace=2 + number) for number in range(150)], id="namespaces"),
        pytest.param([server("x", 8, range(100, 1000))], id="listeners"),
    ],
)
def test_the_excess_of_one_user_blocks_only_the_names_that_were_left_out(excess: list[LocalService]) -> None:
    truncated = truncate_inventory(node(*excess, CACHE))
    assert len(msgspec.json.encode((truncated.services, truncated.namespaces))) < 1.05 * ROOM
    assert [gap.kind for gap in truncated.gaps] == [DiscoveryGapKind.TRUNCATED]
    assert find_instances("cache", [truncated]) == [CACHE]
    assert find_instances("shop", [truncated]) == []
    omitted = excess[-1]
    with pytest.raises(NotFound, match=f"b has too many programs .* {omitted.name} may be among the rest"):
        dependency_endpoints(omitted.name, HOST, [node(omitted), truncated])


def test_a_service_with_too_many_destinations_keeps_its_busiest() -> None:
    calls = tuple(
        OutboundCall(service="cache", namespace=HOST, destination=TcpAddress(ADDRESS, port)) for port in range(100, 300)
    )
    truncated = truncate_inventory(replace(node(CACHE), calls=calls))
    assert find_instances("cache", [truncated]) == [CACHE]
    assert 0 < len(truncated.calls) < len(calls)
    assert truncated.calls == calls[: len(truncated.calls)]
    assert [gap.kind for gap in truncated.gaps] == [DiscoveryGapKind.TRUNCATED]


def test_no_name_is_looked_up_if_the_omissions_cannot_be_listed() -> None:
    translations = tuple(AddressTranslation(address=TcpAddress(ADDRESS, port), targets=()) for port in range(500))
    many_programs = node(CACHE, *(server(f"x{number}", 8) for number in range(300)))
    for inventory in (many_programs, replace(node(CACHE), translations=translations)):
        truncated = truncate_inventory(inventory)
        assert len(msgspec.json.encode(truncated)) < 1.05 * ROOM
        with pytest.raises(NotFound, match="too many"):
            find_instances("cache", [truncated])


def test_the_map_does_not_say_that_nothing_listens_where_a_server_was_left_out() -> None:
    calls = tuple(
        OutboundCall(service=client, namespace=HOST, destination=TcpAddress(ADDRESS, 100), new_connections=1)
        for client in ("cache", "x")
    )
    inventory = replace(node(CACHE, server("x", 8, range(100, 1000))), calls=calls)
    (link,) = join_inventories({"b": truncate_inventory(inventory)}).links
    assert (link.service, link.dependency_kind) == ("cache", DependencyKind.UNIDENTIFIED)
