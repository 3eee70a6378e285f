"""Tests of what the cluster remembers of its watches, and of the names that stand for it."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.seen_services import SeenServices
from raftchaos.common import limits
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.records.record import pack
from raftchaos.common.schema.api_body import MissingNode
from raftchaos.faults.results.service_map import ServiceLink, ServiceMap
from raftchaos.suites.planning.discovery_memory import DAY_MS, SeenSystem, memory_commands, remember
from tests.support.core.suite_cluster import system_of
from tests.support.service_maps import NOW_MS, map_of_links, mapped_service, seen_service, service_link

NAME = "db.example:5432"


def after(*maps: ServiceMap) -> SeenServices:
    seen: SeenServices = {}
    for service_map in maps:
        seen = remember(seen, service_map, NOW_MS)
    return seen


def outside(name: str, *hosts: str) -> ServiceLink:
    addresses = tuple(TcpAddress(host, 5432) for host in hosts)
    return service_link("shop", name, addresses=addresses, host_names=("db.example",) if name == NAME else ())


def test_a_rare_call_is_not_forgotten() -> None:
    seen = after(map_of_links("shop db", "shop bank"), map_of_links("shop db"))
    assert [link.dependency for link in seen["shop"].links] == ["bank", "db"]


@pytest.mark.parametrize("order", [1, -1])
def test_a_quiet_watch_takes_nothing_from_a_busy_one(order: int) -> None:
    busy = service_link("shop", "db", protocol="http", host_names=("db.example",))
    idle = service_link("shop", "db", idle_connections=1)
    brief = service_link("shop", "db", brief_connections=1, new_connections=9)
    assert after(*map(map_of_links, [busy, idle, brief][::order])) == after(map_of_links(busy))


@pytest.mark.parametrize("order", [1, -1])
def test_an_address_and_the_name_that_resolves_to_it_are_one_link(order: int) -> None:
    links = [outside("10.0.0.1:5432", "10.0.0.1"), outside(NAME, "10.0.0.1", "10.0.0.2")]
    seen = after(*map(map_of_links, links[::order]))
    (link,) = seen["shop"].links
    assert (link.dependency, link.addresses) == (NAME, ("10.0.0.1:5432", "10.0.0.2:5432"))
    system = SeenSystem(seen)
    assert system.full_name("10.0.0.2:5432") == NAME
    assert all(NAME in system.all_names(name) for name in ("db.example", "10.0.0.1"))


def test_a_service_is_gone_only_after_a_watch_that_would_have_seen_it() -> None:
    first = map_of_links("shop db")
    without = map_of_links("mail db")
    assert not after(first, replace(without, other_names=("shop",)))["shop"].is_gone
    assert after(first, without)["shop"].is_gone
    assert after(first, without, first)["shop"] == after(first)["shop"]


@pytest.mark.parametrize(("missing", "count"), [("b", 2), ("c", 1)])
def test_the_instances_on_a_node_that_did_not_answer_stay_known(missing: str, count: int) -> None:
    link = service_link("shop", "db", dependency_nodes=("a", "b"), instance_count=2)
    whole = replace(map_of_links(link), services=(mapped_service("db", "ab"), mapped_service("shop")))
    partial = replace(map_of_links("shop db"), missing_nodes=(MissingNode(missing, "it is busy"),))
    seen = after(whole, partial, partial)
    assert (seen["db"].instance_count, len(seen["db"].nodes), seen["shop"].links[0].instance_count) == (count,) * 3
    assert after(whole, partial, map_of_links("shop db"))["db"].instance_count == 1
    failed = Node(missing, 1, "", "", "", NodeStatus.FAILED)
    assert remember(seen, partial, NOW_MS, nodes=[failed])["db"].instance_count == 1


def test_a_watch_that_adds_nothing_writes_nothing_until_the_next_day() -> None:
    service_map = map_of_links("shop db")
    seen = after(service_map)
    assert list(memory_commands(seen, service_map, NOW_MS + 1)) == []
    assert len(list(memory_commands(seen, service_map, NOW_MS + DAY_MS))) == 1


def test_a_large_system_is_stored_in_commands_that_fit() -> None:
    names = [f"{number:0200}" for number in range(400)]
    service_map = map_of_links(*(f"{name} {other}" for name in names for other in names[:5]))
    commands = list(memory_commands({}, service_map, NOW_MS))
    assert len(commands) > 1
    assert max(len(pack(command)) for command in commands) < limits.MAX_COMMAND_BYTES
    assert {service.name: service for command in commands for service in command.services} == after(service_map)


def test_an_ambiguous_alias_selects_nothing_but_excludes_everything() -> None:
    system = SeenSystem({name: seen_service(name, aliases=("web",)) for name in ("a/web", "b/web")})
    assert (system.full_name("web"), system.all_names("web")) == ("web", {"web", "a/web", "b/web"})
    assert (system.knows("web"), system.knows("wbe")) == (True, False)


@pytest.mark.parametrize("name", [NAME, "198.18.0.7:5432"])
def test_the_address_to_which_a_fault_has_moved_a_dependency_is_no_new_link(name: str) -> None:
    usual = map_of_links(service_link("shop", "db", host_names=("db.example",)))
    moved = map_of_links(outside(name, "198.18.0.7"))
    assert [link.dependency for link in after(usual, moved)["shop"].links] == ["db"]
    # Some networks use these addresses themselves.
    assert [link.dependency for link in after(moved)["shop"].links] == [name]


def test_a_guess_does_not_replace_a_protocol_that_was_observed():
    observed = remember({}, system_of({"shop": ["queue"]}, protocol="amqp-1.0"), 0)
    quiet_watch = system_of({"shop": ["queue"]}, protocol="amqp", is_protocol_guessed=True)
    assert remember(observed, quiet_watch, 0)["shop"].links[0].protocol == "amqp-1.0"
