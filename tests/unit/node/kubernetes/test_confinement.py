"""Tests that the planned cells of a resource stay within what the operator has checked, whatever discovery sees."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.seen_services import SeenLink, SeenService
from raftchaos.common.errors import Refused
from raftchaos.common.identity.impersonation import Confinement, Impersonation
from raftchaos.common.network.kubernetes import Json
from raftchaos.experiments.cells import FaultKind
from raftchaos.experiments.resolved import ResolvedOrchestration, SafetyLimits
from raftchaos.experiments.suites import ResolvedSuite, SystemPart
from raftchaos.experiments.validation.loader import parse_suite
from raftchaos.faults.results.inventory import PodController, ServiceKind
from raftchaos.node.kubernetes.confinement import confine
from raftchaos.node.kubernetes.pod_lookup import resolve_pods
from raftchaos.suites.planning.comparison import find_untested
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.suite_cells import resolve_cell, suite_cells


def seen(name: str, *dependencies: str, kind: ServiceKind = ServiceKind.WORKLOAD, alias: str = "") -> SeenService:
    aliases = tuple(filter(None, (name.partition("/")[2], alias)))
    links = tuple(SeenLink(dependency, "a", 0) for dependency in dependencies)
    return SeenService(name=name, kind=kind, nodes=("a",), seen_day=0, aliases=aliases, links=links)


def suite(dependency: str, *namespaces: str, **fields: object) -> ResolvedSuite:
    spec = {"allow": ["restartDependency"], "services": {"shop/web": {"dependencies": [dependency]}}, **fields}
    metadata = {"name": "weekly", "namespace": "shop"}
    document: Json = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosSuite", "metadata": metadata, "spec": spec}
    impersonation = Impersonation("bob", confinement=Confinement(("shop", *namespaces), max_nodes=1, max_pods=2))
    return replace(parse_suite(document, "the suite").suite, impersonation=impersonation)


def experiments(resolved: ResolvedSuite, *services: SeenService) -> dict[str, ResolvedOrchestration]:
    """Return the experiments of a suite by their kind of fault."""
    cells = suite_cells(resolved, {service.name: service for service in services}, {})
    return {cell.definition.fault: resolve_cell(resolved, cell) for cell in cells if cell.definition}


def test_a_cell_gets_the_limits_of_the_operator() -> None:
    planned = experiments(suite("shop/db"), seen("shop/web", "shop/db"), seen("shop/db"))
    assert FaultKind.RESTART in planned
    assert {confine(each).limits for each in planned.values()} == {SafetyLimits(max_nodes=1, max_pods=2)}
    stricter = replace(planned[FaultKind.SLOW], limits=SafetyLimits(max_pods=1))
    assert confine(stricter).limits.max_pods == 1


@pytest.mark.parametrize("services", [(), (seen("shop/web", "shop/db", kind=ServiceKind.COMPOSE),)])
async def test_a_service_that_is_no_workload_gets_no_fault_and_no_request(services: tuple[SeenService, ...]) -> None:
    planned = experiments(suite("shop/db", checks=[{"url": "http://ledger.bank/"}]), *services)
    assert planned
    for experiment in planned.values():
        with pytest.raises(Refused, match="only pods in shop"):
            await resolve_pods(experiment, {})


@pytest.mark.parametrize(
    ("name", "dependency", "needed"),
    [
        ("db.bank", seen("bank/postgres", alias="db.bank"), "bank"),
        ("postgres", seen("postgres", kind=ServiceKind.UNIT), ""),
        ("shop/db", seen("shop/db", kind=ServiceKind.COMPOSE), ""),
    ],
)
def test_a_dependency_elsewhere_is_cut_off_but_not_restarted(name: str, dependency: SeenService, needed: str) -> None:
    services = seen("shop/web", dependency.name), dependency
    planned = experiments(suite(name), *services)
    assert confine(planned[FaultKind.DOWN]).targets_pods
    with pytest.raises(Refused, match="only pods in shop"):
        confine(planned[FaultKind.RESTART])
    assert confine(experiments(suite(name, needed), *services)[FaultKind.RESTART]).limits.max_nodes == 1


@pytest.mark.parametrize(
    "others", [(seen("bank/db"),), (seen("bank/db"), seen("shop/db"), seen("db", kind=ServiceKind.UNIT))]
)
def test_a_bare_name_is_the_workload_in_the_namespace_of_the_suite(others: tuple[SeenService, ...]) -> None:
    services = seen("shop/web", "shop/db"), *others
    planned = experiments(suite("db"), *services)
    assert {experiment.cell.dependency for experiment in planned.values() if experiment.cell} == {"shop/db"}
    assert not experiments(suite("shop/db", never=["db"]), *services)


def test_an_eviction_and_a_rollout_are_confined_like_any_cell() -> None:
    def replacements(name: str) -> list[ResolvedOrchestration]:
        workload = replace(seen(name), controller=PodController.DEPLOYMENT, listens=True)
        planned = experiments(suite("shop/db", services={name: {}}, allow=["replacePods"]), workload)
        return [planned[FaultKind.EVICTION], planned[FaultKind.ROLLOUT]]

    for experiment in map(confine, replacements("shop/web")):
        assert {rule.namespace for step in experiment.steps for rule in step.pod_rules} == {"shop"}
        assert (experiment.impersonation and experiment.impersonation.user, experiment.limits.max_pods) == ("bob", 2)
    for experiment in replacements("bank/ledger"):
        with pytest.raises(Refused, match="only pods in shop"):
            confine(experiment)


def test_only_the_namespaces_of_the_suite_have_anything_untested() -> None:
    services = [seen("shop/web", "shop/db"), seen("shop/cart", "shop/db"), seen("bank/ledger", "bank/db")]
    services.append(seen("nginx", "shop/web", kind=ServiceKind.UNIT))
    system = SeenSystem({service.name: service for service in services})
    assert find_untested(suite("db"), system, 0) == [SystemPart("shop/cart")]
