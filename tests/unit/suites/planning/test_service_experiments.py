"""Tests of the experiments that `raftchaos init --service` writes."""

import json
from collections.abc import Sequence

import pytest
import yaml

from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.cells import FaultKind
from raftchaos.experiments.resolved import AssertionKind, ResolvedOrchestration
from raftchaos.experiments.validation.loader import ApplicationFiles, load_files, resolve
from raftchaos.faults.discovery.naming import NO_CONTAINERS, CgroupMembership, name_service, parse_cgroups
from raftchaos.faults.results.inventory import OWN_SERVICE, ServiceKind
from raftchaos.faults.results.service_map import DependencyKind, MappedService, ServiceInstance, ServiceLink, ServiceMap
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.probes.spec.resolved import ProbePhase, SourcePolicy
from raftchaos.suites.planning.audit_load import audit_load
from raftchaos.suites.planning.left_out_events import LeftOut, left_out_events
from raftchaos.suites.planning.service_experiments import PlannedExperiment, plan_experiments
from raftchaos.suites.planning.service_plan import Dependency, ServicePlan
from tests.support.service_maps import mapped_service, plan_of, remembered

APPLICATION = """
apiVersion: raftchaos.io/v1
kind: Application
metadata: {name: shop}
spec: {baseUrl: "http://shop.example", requests: [{name: cart, path: /cart, expect: {maxLatencyMs: 1100}}]}
"""
PAGES = yaml.safe_load(APPLICATION)["spec"]
DATABASE = Dependency("db", "postgresql", "b")


def service(nodes: str = "bc", kind: ServiceKind = ServiceKind.UNIT, name: str = "shop") -> SeenService:
    instances = tuple(
        ServiceInstance(node=node, addresses=(), container=f"shop-{number}") for number, node in enumerate(nodes, 1)
    )
    return remembered(MappedService(name=name, kind=kind, aliases=(), instances=instances))


def link(name: str, protocol: str | None = None, kind: DependencyKind = DependencyKind.SERVICE) -> ServiceLink:
    return ServiceLink(
        service="shop",
        nodes=("c",),
        dependency=name,
        dependency_kind=kind,
        dependency_nodes=(),
        port=1,
        addresses=(),
        protocol=protocol,
        open_connections=1,
        new_connections=0,
    )


def map_of(*links: ServiceLink) -> ServiceMap:
    return ServiceMap(
        watched_seconds=5, services=(mapped_service("shop", "c"),), links=links, nodes=(), missing_nodes=()
    )


def planned(plan: ServicePlan, fault: FaultKind) -> PlannedExperiment:
    return next(experiment for experiment in plan_experiments(plan) if experiment.position.fault is fault)


def resolved(plan: ServicePlan) -> dict[str, ResolvedOrchestration]:
    """Validate the experiments, and return them by name, in the order in which their folder runs."""
    files = sorted((experiment.file_name, json.dumps(experiment.document)) for experiment in plan_experiments(plan))
    documents = load_files(files, application_files=ApplicationFiles(lambda _: APPLICATION))
    return {experiment.name: experiment for experiment in resolve(documents)}


@pytest.mark.parametrize("protocol", ["http", "redis", "postgresql", "mysql", "mongodb", "amqp", "kafka"])
def test_each_protocol_gets_its_errors_after_the_milder_faults(protocol: str) -> None:
    plan = ServicePlan(service(), [DATABASE._replace(protocol=protocol)], PAGES, consents=frozenset(Consent))
    experiments = resolved(plan)
    expected = ["shop-db-slow", "shop-db-down", "shop-db-errors", "shop-instance-cut-off"]
    assert [name for name in experiments if name in expected] == expected
    assert experiments["shop-db-errors"].steps[0].faults[0].type == f"{protocol}_error"
    assert all(experiment.targets == TargetRule(count=1) for experiment in experiments.values())


def plan_for_ports(*protocols: str | None, http: Sequence[str] = ()) -> ServicePlan:
    """Return the plan for a dependency that has a link for each protocol."""
    service_map = map_of(*(link("db", protocol) for protocol in protocols))
    return plan_of(service_map, "shop", http=tuple(http))._replace(application=PAGES)


@pytest.mark.parametrize("protocols", [["redis"], ["https"], [None], ["http", None], ["http", "redis"]])
def test_without_consents_only_http_gets_errors(protocols: list[str | None]) -> None:
    assert "shop-db-errors" not in resolved(plan_for_ports(*protocols))


@pytest.mark.parametrize(("protocols", "http"), [(["http", "http"], []), (["redis", None], ["db"])])
def test_http_that_was_observed_or_named_is_recorded(protocols: list[str | None], http: list[str]) -> None:
    plan = plan_for_ports(*protocols, http=http)
    errors = planned(plan, FaultKind.ERRORS)
    assert errors.document["spec"]["steps"][0]["parameters"]["speaksHttp"] is True
    assert resolved(plan)["shop-db-errors"].steps[0].faults[0].type == "http_error"
    assert left_out_events(plan, *plan.dependencies) == {
        LeftOut.REPLICAS_UNKNOWN,
        LeftOut.RESTART_WITHOUT_SUPERVISOR,
        LeftOut.NEW_ADDRESS_WITHOUT_NAME,
        LeftOut.DNS_WITHOUT_LOOKUP,
        LeftOut.START_WITHOUT_CONSENT,
    }


def test_http_on_only_some_ports_gets_errors_under_a_consent() -> None:
    plan = plan_for_ports(None, "http")
    assert LeftOut.ERRORS_WITHOUT_CONSENT in left_out_events(plan, *plan.dependencies)
    errors = planned(plan._replace(consents=frozenset(Consent)), FaultKind.ERRORS)
    (step,) = errors.document["spec"]["steps"]
    assert (step["scenario"], "speaksHttp" in step["parameters"]) == ("http_error", False)
    assert errors.document["spec"]["safety"] == {"allow": ["closeDatabaseConnections"]}


def test_only_the_given_consents_are_written_and_only_where_they_are_needed() -> None:
    plan = ServicePlan(service(), [DATABASE], PAGES, consents=frozenset({Consent.CLOSE_DATABASE_CONNECTIONS}))
    assert planned(plan, FaultKind.ERRORS).document["spec"]["safety"] == {"allow": ["closeDatabaseConnections"]}
    assert "safety" not in planned(plan, FaultKind.SLOW).document["spec"]


@pytest.mark.parametrize("has_application", [False, True])
def test_every_experiment_observes_the_service(has_application: bool) -> None:
    plan = ServicePlan(service(), [DATABASE], PAGES if has_application else None, consents=frozenset(Consent))
    for name, experiment in resolved(plan).items():
        probe, *pages = (probe for probe in experiment.steady_state if probe.watch_role is None)
        assert (probe.type, probe.parameters["service"]) == ("service", "shop")
        assert probe.parameters.get("dependency") == (None if name == "shop-instance-cut-off" else "db")
        assert bool(pages) == has_application
        assert experiment.recovery_timeout_seconds == 90


@pytest.mark.parametrize(
    ("is_optional", "expected"),
    [(True, ["service shop", "errors", "cart", "other instances"]), (False, ["no hang: cart"])],
)
def test_requests_may_fail_only_without_a_required_dependency(is_optional: bool, expected: list[str]) -> None:
    plan = ServicePlan(service(), [DATABASE._replace(is_optional=is_optional)], PAGES, objectives=["errors"])
    probes = resolved(plan)["shop-db-down"].steady_state
    assert [probe.name for probe in probes if ProbePhase.CHAOS in probe.during] == expected
    after = [probe.name for probe in probes if ProbePhase.AFTER in probe.during]
    assert after == ["service shop", "errors", "cart", "other instances"]


def test_the_instance_with_the_fault_is_probed_from_its_node() -> None:
    plan = ServicePlan(service(), [DATABASE], PAGES, instance_parameters={"url": "http://127.0.0.1:8000"})
    *_, probe, _ = resolved(plan)["shop-db-slow"].steady_state
    assert (probe.parameters["url"], probe.source_nodes) == ("http://127.0.0.1:8000/cart", SourcePolicy.TARGETS)


def test_the_only_instance_is_not_cut_off() -> None:
    assert list(plan_experiments(ServicePlan(service("b"), [], PAGES))) == []


def test_one_of_several_containers_on_a_node_is_cut_off() -> None:
    (compose,) = resolved(ServicePlan(service("bb", ServiceKind.COMPOSE, "prod/shop"), [], PAGES)).values()
    assert compose.steps[0].faults[0].common.service == "shop-1"
    (workload,) = resolved(ServicePlan(service("bb", ServiceKind.WORKLOAD, "prod/shop"), [], PAGES)).values()
    assert [(rule.namespace, rule.count) for rule in workload.steps[0].pod_rules] == [("prod", 1)]


def test_similar_and_long_names_give_different_experiments() -> None:
    names = ["a/b", "a-b", "[fd00::1]:80", "10.0.0.1:80", "x" * 70 + "1", "x" * 70 + "2"]
    plan = ServicePlan(service("b"), [Dependency(name, None, "b") for name in names], PAGES)
    assert len(resolved(plan)) == len(list(plan_experiments(plan)))


def test_each_other_server_that_listens_is_one_dependency() -> None:
    absent = link("10.0.0.1:1", kind=DependencyKind.NOT_LISTENING)
    service_map = map_of(link("shop"), link(OWN_SERVICE), absent, link("cache"), link("cache", "redis"))
    assert plan_of(service_map, "shop").dependencies == [Dependency("cache", "redis", "c")]


@pytest.mark.parametrize("unit", ["db\a", "${db}", "db:99999", "@1", pytest.param("db" * 200, id="long name")])
def test_a_dependency_gets_valid_experiments_whatever_its_unit_is_called(unit: str) -> None:
    cgroups = parse_cgroups(f"0::/system.slice/{unit}.service")
    name = name_service("postgres", cgroups, CgroupMembership(), NO_CONTAINERS).name
    slow, *_ = resolved(ServicePlan(service(), [DATABASE._replace(name=name)], PAGES)).values()
    assert slow.steps[0].faults[0].common.dependency == name


def test_an_experiment_gets_the_environment_of_its_dependency_if_its_node_has_none() -> None:
    plan = ServicePlan(service("b"), [DATABASE._replace(server_nodes=("c",))], PAGES, environments={"c": "prod"})
    assert {experiment.environment for experiment in resolved(plan).values()} == {"prod"}


def test_every_experiment_gets_the_audit() -> None:
    audit = {"url": "http://shop.example/orders", "method": "POST", "body": "name={record}", "read": "/orders/{record}"}
    plan = ServicePlan(service(), [DATABASE], PAGES, audit_load=audit_load(audit, None))
    for experiment in resolved(plan).values():
        (load,) = experiment.load
        assert load.parameters.audit is not None
        assert load.parameters.audit.read == "http://shop.example/orders/{record}"
        assert AssertionKind.AUDIT in {assertion.kind for assertion in experiment.assertions}


@pytest.mark.parametrize(("host", "has_credentials"), [("shop.example", True), ("other.example", False)])
def test_the_audit_sends_credentials_only_to_their_application(host: str, has_credentials: bool) -> None:
    spec = {"baseUrl": "https://shop.example", "headers": {"Token": {"valueFrom": "token"}}, "login": [{"path": "/"}]}
    load = audit_load({"url": f"https://{host}/orders/{{record}}", "method": "PUT", "read": "/orders"}, spec)
    assert ("headers" in load, "login" in load) == (has_credentials, has_credentials)
