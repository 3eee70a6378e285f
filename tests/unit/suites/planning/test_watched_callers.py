"""Tests of the watchers that planned cells get."""

from msgspec.structs import replace

from raftchaos.cluster.state.seen_services import SeenLink
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.suites.planning.suite_cells import resolve_cell, suite_cells
from raftchaos.suites.planning.watched_callers import MAX_CALLERS
from tests.support.service_maps import map_of_links, seen_service, seen_system
from tests.support.suite_specs import listing, suite_with


def watchers(cell_name, *links, changes=None, **spec):
    """Return the role, the service and the dependency of each watcher in a cell of the link from pool to db."""
    pairs = [link.split() for link in ("pool db", *links)]
    seen = {}
    for name in {name for pair in pairs for name in pair}:
        own_links = tuple(SeenLink(dependency, "a", 0) for service, dependency in pairs if service == name)
        seen[name] = replace(seen_service(name, "a", links=own_links), kind=ServiceKind.UNIT)
        seen[name] = replace(seen[name], **(changes or {}).get(name, {}))
    suite = suite_with(services=listing("pool db"), allow=["restartDependency"], **spec)
    cell = next(cell for cell in suite_cells(suite, seen, {}) if cell.name == cell_name)
    probes = resolve_cell(suite, cell).steady_state
    return [(probe.watch_role, probe.watched_service, probe.watched_dependency) for probe in probes if probe.watch_role]


def test_a_cell_watches_the_callers_up_to_the_front() -> None:
    expected = [("caller", "shop", "pool"), ("caller", "front", "shop")]
    for cell in ("pool-db-slow", "pool-db-restart"):
        assert watchers(cell, "shop pool", "front shop", "shop front", "mail db", "db pool") == expected


def test_clients_that_may_end_and_protected_services_are_not_watched() -> None:
    changes = {"script": {"kind": ServiceKind.PROGRAM, "listens": False}, "old": {"is_gone": True}}
    links = ("script pool", "old pool", "billing pool", "sshd pool")
    assert watchers("pool-db-slow", *links, changes=changes, never=["billing"]) == []


def test_a_cell_watches_the_other_instances() -> None:
    changes = {"pool": {"nodes": ("a", "b"), "instance_count": 2}}
    assert watchers("pool-db-slow", changes=changes) == [("otherInstances", "pool", "db")]


def test_only_the_nearest_of_many_callers_are_watched() -> None:
    links = [f"shop{number} pool" for number in range(30)]
    assert {dependency for _, _, dependency in watchers("pool-db-down", "front shop1", *links)} == {"pool"}
    assert len(watchers("pool-db-down", *links)) == MAX_CALLERS


def test_the_suite_of_a_kubernetes_user_watches_only_the_callers_in_its_namespaces() -> None:
    links = ["shop/web shop/db", "shop/front shop/web", "shop/mail bank/api0", "host shop/web"]
    links += [f"bank/api{number} shop/web" for number in range(MAX_CALLERS)]
    seen = {
        name: replace(service, kind=ServiceKind.WORKLOAD if "/" in name else ServiceKind.UNIT)
        for name, service in seen_system(map_of_links(*links)).services.items()
    }
    suite = suite_with(services=listing("shop/web shop/db"))
    suite = replace(suite, plan=replace(suite.plan, watched_namespaces=("shop",)))
    for cell in suite_cells(suite, seen, {}):
        probes = resolve_cell(suite, cell).steady_state
        assert [probe.watched_service for probe in probes if probe.watch_role == "caller"] == ["shop/front"]
