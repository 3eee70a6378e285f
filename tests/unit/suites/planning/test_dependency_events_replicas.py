"""Tests of the events for several instances of a dependency, and for a link that is used only on reconnecting."""

import json

import pytest

from raftchaos.experiments.cells import FaultKind
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.loader import load_files, resolve
from raftchaos.faults.results.service_map import InstanceChoice
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.planning.left_out_events import LeftOut, left_out_events
from raftchaos.suites.planning.service_experiments import plan_experiments
from raftchaos.suites.planning.service_plan import Dependency, ServicePlan
from tests.support.service_maps import seen_service

SHOP = seen_service("shop")
CONSENTS = frozenset({Consent.CLOSE_DATABASE_CONNECTIONS})
REDIS = Dependency("redis", "redis", "a")
SENTINEL = Dependency("sentinel", "redis", "a", is_quiet=True, is_idle=True)


def experiments_of(plan: ServicePlan) -> dict[FaultKind, ResolvedOrchestration]:
    """Validate the experiments of a plan's first dependency."""
    return {
        planned.position.fault: resolve(load_files([(planned.file_name, json.dumps(planned.document))]))[0]
        for planned in plan_experiments(plan)
        if planned.position.dependency == plan.dependencies[0].name
    }


def replica_steps(*dependencies: Dependency) -> list[tuple[str, int | None, bool]]:
    """Return each step's fault, its instance, and whether a failure is inconclusive."""
    steps = experiments_of(ServicePlan(SHOP, dependencies))[FaultKind.REPLICA_DOWN].steps
    assert all(step.until_recovered for step in steps)
    return [(s.scenario, s.faults[0].common.instance, "mayBeNeeded" in s.faults[0].parameters) for s in steps]


@pytest.mark.parametrize(("protocol", "choice"), [("http", InstanceChoice.NAME), ("redis", InstanceChoice.QUORUM)])
def test_at_most_three_replicas_are_down_and_then_frozen(protocol: str, choice: InstanceChoice) -> None:
    steps = replica_steps(Dependency("api", protocol, "a", instance_count=40, instance_choice=choice))
    assert steps == [(fault, number, False) for fault in ("packet_reject", "frozen_server") for number in (1, 2, 3)]


def test_instances_that_may_be_shards_count_as_replicas_once_each_was_down() -> None:
    steps = replica_steps(Dependency("api", "http", "a", instance_count=2, instance_choice=InstanceChoice.CALLS))
    assert [may_be_needed for _, _, may_be_needed in steps] == [True, True, False, False]


def test_a_sentinel_without_a_peer_is_a_replica_if_another_was_called() -> None:
    first = Dependency("10.0.0.1:26379", "redis", "a", is_quiet=True, instance_choice=InstanceChoice.QUORUM)
    assert replica_steps(first) == [("frozen_server", 1, True), ("packet_reject", 1, False)]
    assert replica_steps(first, first._replace(name="10.0.0.2:26379"))[0] == ("frozen_server", 1, False)


@pytest.mark.parametrize(
    ("protocol", "count", "choice", "reasons"),
    [
        ("redis", 3, InstanceChoice.CALLS, {LeftOut.REPLICAS_WITH_ROLES}),
        ("postgresql", 2, InstanceChoice.NAME, {LeftOut.REPLICAS_WITH_ROLES}),
        ("http", 3, None, {LeftOut.REPLICAS_NOT_CHOSEN}),
        ("redis", 1, InstanceChoice.QUORUM, set()),
    ],
)
def test_no_replica_is_lost_where_a_sound_service_would_fail(
    protocol: str, count: int, choice: InstanceChoice | None, reasons: set[LeftOut]
) -> None:
    dependency = Dependency("db", protocol, "a", instance_count=count, instance_choice=choice, is_quiet=True)
    plan = ServicePlan(SHOP, [dependency])
    assert FaultKind.REPLICA_DOWN not in experiments_of(plan)
    assert left_out_events(plan, dependency) & {LeftOut.REPLICAS_WITH_ROLES, LeftOut.REPLICAS_NOT_CHOSEN} == reasons


@pytest.mark.parametrize(("count", "modes"), [(1, []), (2, ["refused", "timeout"])])
def test_the_first_of_several_name_servers_fails_before_all_do(count: int, modes: list[str]) -> None:
    dependency = REDIS._replace(host_name="redis.test", is_looked_up=True, name_server_count=count)
    *first_steps, last = experiments_of(ServicePlan(SHOP, [dependency]))[FaultKind.DNS_FAILURE].steps
    assert [step.faults[0].parameters["mode"] for step in first_steps] == modes
    assert all(step.until_recovered and step.faults[0].spares_others for step in first_steps)
    assert not last.faults[0].spares_others


def test_an_idle_link_is_tested_while_the_service_reconnects() -> None:
    experiments = experiments_of(ServicePlan(SHOP, [SENTINEL, REDIS], consents=CONSENTS))
    assert set(experiments) == {FaultKind.SLOW, FaultKind.SHORT_OUTAGE, FaultKind.DOWN}
    for experiment in experiments.values():
        assert {step.faults[0].common.reconnected for step in experiment.steps} == {("redis",)}
        assert Consent.CLOSE_DATABASE_CONNECTIONS in experiment.consents


def test_closing_http_connections_needs_no_consent() -> None:
    plan = ServicePlan(SHOP, [SENTINEL, REDIS, Dependency("api", "http", "a", speaks_http=True)])
    experiment = experiments_of(plan)[FaultKind.SLOW]
    assert experiment.steps[0].faults[0].parameters["reconnect"] == {"dependencies": ["api"], "speaksHttp": True}
    assert not experiment.consents


@pytest.mark.parametrize(
    ("other", "consents"),
    [
        pytest.param(REDIS, frozenset(), id="no consent"),
        pytest.param(REDIS._replace(may_be_disconnected=False), CONSENTS, id="excluded"),
        pytest.param(REDIS._replace(is_quiet=True), CONSENTS, id="quiet too"),
    ],
)
def test_other_connections_stay_open(other: Dependency, consents: frozenset[Consent]) -> None:
    experiments = experiments_of(ServicePlan(SHOP, [SENTINEL, other], consents=consents))
    assert set(experiments) == {FaultKind.SHORT_OUTAGE}
    assert not experiments[FaultKind.SHORT_OUTAGE].steps[0].faults[0].common.reconnected
