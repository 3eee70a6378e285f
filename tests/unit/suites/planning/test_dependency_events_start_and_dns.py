"""Tests of when `raftchaos init --service` writes a start during an outage or a failure of DNS."""

import json

import pytest
from msgspec.structs import replace

from raftchaos.experiments.cells import FaultKind
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.loader import load_files, resolve
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.suites.planning.service_experiments import plan_experiments
from raftchaos.suites.planning.service_plan import Dependency, ServicePlan
from tests.support.service_maps import seen_service

SHOP = seen_service("shop")
CACHE = Dependency("cache", "redis", "a", is_optional=True)
PLAN = ServicePlan(SHOP, [CACHE], consents=frozenset({Consent.RESTART_SERVICE}))


def written(plan: ServicePlan, fault: FaultKind) -> dict[str | None, ResolvedOrchestration]:
    return {
        experiment.position.dependency: resolve(load_files([("file", json.dumps(experiment.document))]))[0]
        for experiment in plan_experiments(plan)
        if experiment.position.fault is fault
    }


def test_even_an_optional_dependency_only_has_to_work_after_the_start() -> None:
    experiment = written(PLAN, FaultKind.START_DURING_OUTAGE)["cache"]
    (step,) = experiment.steps
    assert [fault.type for fault in step.faults] == ["packet_reject", "process_restart"]
    assert (step.restarted_services, experiment.consents) == ({"shop"}, (Consent.RESTART_SERVICE,))
    assert all(ProbePhase.CHAOS not in probe.during for probe in experiment.steady_state)


@pytest.mark.parametrize(
    "plan",
    [
        PLAN._replace(consents=frozenset({Consent.RESTART_DEPENDENCY})),
        PLAN._replace(service=replace(SHOP, kind=ServiceKind.PROGRAM)),
        PLAN._replace(service=replace(SHOP, kind=ServiceKind.CONTAINER)),
    ],
)
def test_a_start_needs_consent_a_supervisor_and_a_network_that_outlasts_it(plan: ServicePlan) -> None:
    assert not written(plan, FaultKind.START_DURING_OUTAGE)


def test_a_program_is_restarted_by_the_command_of_the_user() -> None:
    plan = PLAN._replace(service=replace(SHOP, kind=ServiceKind.PROGRAM), restart_command=("restart-shop",))
    _, restart = written(plan, FaultKind.START_DURING_OUTAGE)["cache"].steps[0].faults
    assert restart.parameters["command"] == ["restart-shop"]


def test_dns_fails_once_for_a_service_and_only_if_a_lookup_was_seen() -> None:
    declared = CACHE._replace(host_name="cache.test")
    assert not written(PLAN._replace(dependencies=[declared]), FaultKind.DNS_FAILURE)
    seen = [Dependency(name, "http", "a", is_looked_up=True) for name in ("mail", "payments")]
    experiments = written(PLAN._replace(dependencies=[declared, *seen]), FaultKind.DNS_FAILURE)
    assert list(experiments) == ["mail"]
    # A route that calls another dependency may fail too, and must not count as unrelated.
    assert [probe.watched_dependency for probe in experiments["mail"].steady_state] == [None]


def test_dns_does_not_fail_for_an_excluded_link() -> None:
    plan = PLAN._replace(dependencies=[Dependency("mail", "http", "a", is_looked_up=True)])
    assert not written(plan._replace(other_dependencies=frozenset({"bank"})), FaultKind.DNS_FAILURE)


def test_dns_fails_although_the_first_link_is_idle() -> None:
    idle = Dependency("mail", "http", "a", is_looked_up=True, is_idle=True)
    plan = PLAN._replace(dependencies=[idle, idle._replace(name="payments", is_idle=False)])
    assert list(written(plan, FaultKind.DNS_FAILURE)) == ["payments"]


POD_PLAN = PLAN._replace(
    service=replace(seen_service("shop/web"), kind=ServiceKind.WORKLOAD),
    dependencies=[Dependency("shop/db", "postgresql", "a", host_name="db.shop.svc", is_cluster_service=True)],
)


def test_a_pod_starts_during_an_outage_in_its_own_network() -> None:
    experiment = written(POD_PLAN, FaultKind.START_DURING_OUTAGE)["shop/db"]
    (step,) = experiment.steps
    assert [fault.type for fault in step.faults] == ["packet_reject", "pod_restart"]
    assert step.restarted_in_pods == {"shop/web"}
    assert experiment.recovery_timeout_seconds > 300  # the kubelet's longest back-off


@pytest.mark.parametrize(("consents", "closed"), [((), ()), ((Consent.CLOSE_DATABASE_CONNECTIONS,), ("shop/db",))])
def test_the_name_of_a_kubernetes_service_needs_no_lookup(
    consents: tuple[Consent, ...], closed: tuple[str, ...]
) -> None:
    plan = POD_PLAN._replace(consents=frozenset(consents))
    assert written(plan, FaultKind.NEW_ADDRESS)["shop/db"].steps[0].faults[0].parameters["name"] == "db.shop.svc"
    experiment = written(plan, FaultKind.DNS_FAILURE)["shop/db"]
    assert (experiment.steps[0].faults[0].common.reconnected, experiment.consents) == (closed, consents)


@pytest.mark.parametrize(("keeps_connections", "closed"), [(True, ("payments",)), (False, ())])
def test_a_service_that_keeps_its_connections_is_made_to_look_up(
    keeps_connections: bool, closed: tuple[str, ...]
) -> None:
    named = Dependency("payments", "http", "a", speaks_http=True, is_looked_up=True)
    by_address = Dependency("rates", "http", "a", speaks_http=True)
    plan = PLAN._replace(dependencies=[named._replace(has_lasting_connections=keeps_connections), by_address])
    assert written(plan, FaultKind.DNS_FAILURE)["payments"].steps[0].faults[0].common.reconnected == closed
