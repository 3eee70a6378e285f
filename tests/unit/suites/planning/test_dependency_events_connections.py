"""Tests of the outages and the failover that `raftchaos init --service` writes."""

import json

import pytest

from raftchaos.experiments.cells import FaultKind
from raftchaos.experiments.validation.loader import load_files, resolve
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.planning.left_out_events import LeftOut, left_out_events
from raftchaos.suites.planning.service_experiments import plan_experiments
from raftchaos.suites.planning.service_plan import Dependency, ServicePlan
from tests.support.service_maps import seen_service

SHOP = seen_service("shop")
CONSENTS = frozenset({Consent.CLOSE_DATABASE_CONNECTIONS})


def plan_for(protocol: str = "redis", *, has_lasting_connections: bool = True) -> ServicePlan:
    dependency = Dependency("db", protocol, "a", has_lasting_connections=has_lasting_connections)
    return ServicePlan(SHOP, [dependency], objectives=["errors"])


def steps_of(plan: ServicePlan, event: FaultKind) -> list[ResolvedStep]:
    """Validate the experiment of an event, and return its steps."""
    (planned,) = (experiment for experiment in plan_experiments(plan) if experiment.position.fault is event)
    (experiment,) = resolve(load_files([(planned.file_name, json.dumps(planned.document))]))
    return list(experiment.steps)


def test_the_short_outage_is_repeated() -> None:
    steps = steps_of(plan_for(), FaultKind.SHORT_OUTAGE)
    assert [(step.scenario, step.duration_seconds) for step in steps] == [("packet_reject", 3)] * 3


@pytest.mark.parametrize(
    ("outage_seconds", "step_seconds", "expected"), [(None, 15, 65), (None, 90, 90), (5, 15, 5), (140, 15, 140)]
)
def test_the_length_of_the_long_outage(outage_seconds: int | None, step_seconds: int, expected: int) -> None:
    plan = plan_for()._replace(outage_seconds=outage_seconds, step_seconds=step_seconds)
    refusal, silence, disappearance, hang = steps_of(plan, FaultKind.DOWN)
    assert disappearance.faults[0].parameters["ignoreNewConnections"] is True
    assert (hang.scenario, hang.faults[0].parameters["resetOpenConnections"]) == ("frozen_server", True)
    assert (refusal.scenario, refusal.duration_seconds, silence.scenario) == ("packet_reject", expected, "partition")


@pytest.mark.parametrize("protocol", ["redis", "postgresql", "mysql"])
def test_read_only_connections_need_the_consent(protocol: str) -> None:
    plan = plan_for(protocol)
    assert [step.scenario for step in steps_of(plan, FaultKind.FAILOVER)] == ["dead_connections"]
    assert LeftOut.ERRORS_WITHOUT_CONSENT in left_out_events(plan, *plan.dependencies)
    silent, read_only = steps_of(plan._replace(consents=CONSENTS), FaultKind.FAILOVER)
    assert (silent.scenario, read_only.scenario) == ("dead_connections", f"{protocol}_error")
    assert read_only.faults[0].parameters["onlyOpenConnections"] is True


def test_the_errors_of_grpc_need_the_consent_since_streams_may_be_open() -> None:
    plan = plan_for("grpc")
    assert LeftOut.ERRORS_WITHOUT_CONSENT in left_out_events(plan, *plan.dependencies)
    assert [step.scenario for step in steps_of(plan._replace(consents=CONSENTS), FaultKind.ERRORS)] == ["grpc"]


def test_plain_http2_gets_no_errors() -> None:
    plan = plan_for("http2")._replace(consents=CONSENTS)
    assert LeftOut.ERRORS_OF_UNSUPPORTED_PROTOCOL in left_out_events(plan, *plan.dependencies)


def test_an_encrypted_database_gets_errors_only_if_tls_may_be_turned_off() -> None:
    plan = ServicePlan(SHOP, [Dependency("db", "postgresql", "a", is_encrypted=True)], consents=CONSENTS)
    assert FaultKind.ERRORS not in {experiment.position.fault for experiment in plan_experiments(plan)}
    assert LeftOut.ERRORS_UNDER_TLS in left_out_events(plan, *plan.dependencies)
    assert [step.scenario for step in steps_of(plan, FaultKind.FAILOVER)] == ["dead_connections"]
    assert steps_of(plan._replace(consents=CONSENTS | {Consent.DISABLE_TLS}), FaultKind.ERRORS)


def test_other_protocols_have_no_read_only_step() -> None:
    plan = plan_for("amqp")._replace(consents=CONSENTS)
    assert [step.scenario for step in steps_of(plan, FaultKind.FAILOVER)] == ["dead_connections"]


def test_a_service_without_an_open_connection_gets_no_failover() -> None:
    plan = plan_for(has_lasting_connections=False)
    assert FaultKind.FAILOVER not in {experiment.position.fault for experiment in plan_experiments(plan)}
    assert LeftOut.FAILOVER_WITHOUT_CONNECTIONS in left_out_events(plan, *plan.dependencies)
