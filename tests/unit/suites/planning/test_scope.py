"""Tests of what a suite's faults can harm, and of what its verdicts depend on."""

from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.common.identity.impersonation import Confinement, Impersonation
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.results.service_map import ServiceMap
from raftchaos.suites.planning.discovery_memory import SeenSystem, remember
from raftchaos.suites.planning.scope import Scope, suite_scope
from raftchaos.suites.planning.suite_cells import cell_document, suite_cells
from tests.support.core.suite_cluster import planned_suite, suite_of, system_of

SHOP = {"shop": ["db"]}


def scope_in(calls: dict[str, list[str]], suite: ResolvedSuite) -> Scope | None:
    return scope_after([system_of(calls)], suite)


def scope_after(watches: list[ServiceMap], suite: ResolvedSuite) -> Scope | None:
    seen = {}
    for service_map in watches:
        seen = remember(seen, service_map, 0)
    return suite_scope(suite, suite_cells(suite, seen, {}), SeenSystem(seen))


def with_service(service_map: ServiceMap, name: str, **changes: Any) -> ServiceMap:
    services = (replace(service, **changes) if service.name == name else service for service in service_map.services)
    return replace(service_map, services=tuple(services))


def with_instance(service_map: ServiceMap, name: str, **changes: Any) -> ServiceMap:
    return with_service(service_map, name, instances=(replace(service_map.services[0].instances[0], **changes),))


def handwritten(**changes: Any) -> ResolvedSuite:
    """Return a suite with the printed file of a planned cell, after some changes to its spec."""
    cell = suite_cells(planned_suite(SHOP), remember({}, system_of(SHOP), 0), {})[0]
    document = cell_document(cell)
    document["spec"] |= changes
    return suite_of(parse_submission(document, "cell.yaml"))


@pytest.mark.parametrize("suite", [planned_suite(SHOP), handwritten()], ids=["planned", "handwritten"])
def test_a_scope_has_the_callers_up_to_the_front_and_all_that_they_need(suite: ResolvedSuite) -> None:
    calls = {**SHOP, "edge": ["front"], "front": ["shop", "search"], "search": ["index"], "mail": ["queue"]}
    assert scope_in(calls, suite) == {"edge", "front", "shop", "db", "search", "index"}


def test_the_other_clients_of_a_dependency_count_only_if_that_is_restarted() -> None:
    calls = {**SHOP, "mail": ["db", "queue"]}
    assert scope_in(calls, planned_suite(SHOP)) == {"shop", "db"}
    assert scope_in(calls, planned_suite(SHOP, allow=["restartDependency"])) == {"shop", "db", "mail", "queue"}


def test_the_platform_joins_no_suites_unless_one_tests_it() -> None:
    calls = {"shop": ["db", "dnsmasq"], "mail": ["dnsmasq"], "prometheus": ["shop", "mail"]}
    assert scope_in(calls, planned_suite(SHOP)) == {"shop", "db"}
    assert "dnsmasq" in scope_in(calls, planned_suite({"shop": ["dnsmasq"]}))


@pytest.mark.parametrize(
    ("url", "parts"),
    [
        ("https://Front.example/cart", {"front.example:443"}),
        ("http://127.0.0.1:8080/", {"localhost:8080"}),
        ("http://mail/health", {"mail:80", "mail", "queue"}),
    ],
)
def test_a_check_adds_its_server_however_it_is_declared(url: str, parts: set[str]) -> None:
    application = {"baseUrl": url.rpartition("/")[0], "requests": [{"name": "page", "path": "/"}]}
    suites = [
        planned_suite(SHOP, checks=[{"url": url}]),
        planned_suite({"shop": {"dependencies": ["db"], "application": application}}),
        handwritten(steadyState=[{"name": "page", "type": "http", "parameters": {"url": url}}]),
    ]
    assert [scope_in({**SHOP, "mail": ["queue"]}, suite) for suite in suites] == [{"shop", "db", *parts}] * 3


@pytest.mark.parametrize("host", ["127.0.0.1", "10.0.0.5", "www.example"])
def test_a_check_may_call_any_service_that_listens_on_its_port(host: str) -> None:
    service_map = system_of({**SHOP, "mail": ["queue"], "wiki": []})
    service_map = with_instance(service_map, "mail", addresses=(TcpAddress("10.0.0.5", 8080),))
    scope = scope_after([service_map], planned_suite(SHOP, checks=[{"url": f"http://{host}:8080/"}]))
    assert scope & {"mail", "queue", "wiki"} == {"mail", "queue"}


@pytest.mark.parametrize(
    ("host", "servers"),
    [
        ("smtp.team", {"team/mail"}),
        ("smtp.team.svc.cluster.local", {"team/mail"}),
        ("unknown.team.svc", {"team/mail", "team/wiki"}),
    ],
)
def test_a_check_may_call_a_workload_by_the_name_of_its_kubernetes_service(host: str, servers: set[str]) -> None:
    service_map = system_of({**SHOP, "team/mail": [], "team/wiki": [], "other/blog": []})
    for name, aliases in {"team/mail": ("smtp.team",), "team/wiki": (), "other/blog": ()}.items():
        service_map = with_service(service_map, name, kind=ServiceKind.WORKLOAD, aliases=aliases)
    scope = scope_after([service_map], planned_suite(SHOP, checks=[{"url": f"http://{host}/"}]))
    assert scope == {"shop", "db", f"{host}:80", *servers}


def test_calls_through_a_proxy_of_raftchaos_count_even_if_a_later_watch_misses_them() -> None:
    proxied = system_of({"front": ["shop"], "shop": ["cache"]}, proxy="proxy")
    watches = [proxied, system_of({**SHOP, "front": [], "cache": []})]
    assert scope_after(watches, planned_suite(SHOP)) == {"front", "shop", "db", "cache"}


def test_services_that_share_a_unix_socket_call_each_other() -> None:
    service_map = system_of({**SHOP, "nginx": [], "mail": [], "wiki": []})
    for name, path in {"shop": "/run/shop.sock", "nginx": "/run/shop.sock", "mail": "/run/mail.sock"}.items():
        service_map = with_instance(service_map, name, unix_sockets=(path,))
    for name in ("shop", "wiki"):
        paths = (*service_map.services_named(name)[0].instances[0].unix_sockets, "/run/dbus/system_bus_socket")
        service_map = with_instance(service_map, name, unix_sockets=paths)
    assert scope_after([service_map], planned_suite(SHOP)) == {"nginx", "shop", "db"}


def test_a_tunnel_carries_a_fault_to_its_callers() -> None:
    assert "front" in scope_in({**SHOP, "front": ["socat"], "socat": ["shop"]}, planned_suite(SHOP))


@pytest.mark.parametrize(
    "suite",
    [
        planned_suite({"unseen": ["db"]}),
        planned_suite({"shop": {"dependencies": ["db"], "objectives": ["errors"]}}),
        replace(planned_suite(SHOP), impersonation=Impersonation(confinement=Confinement(("",), max_pods=1))),
        suite_of("shop-db-slow"),
        handwritten(safety={"maxNodes": 1}),
        handwritten(steps=[{"name": "busy", "scenario": "cpu_load", "durationSeconds": 5}]),
    ],
    ids=["unseen service", "metric", "operator's limit", "fault in a proxy", "blast radius", "stress"],
)
def test_a_suite_that_may_reach_anything_has_no_scope(suite: ResolvedSuite) -> None:
    assert scope_in(SHOP, suite) is None
