"""Tests of when `raftchaos init --service` writes a restart or a new address, and where their faults go."""

import json

import pytest

from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.cells import FaultKind
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.loader import load_files, resolve
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.probes.spec.resolved import SourcePolicy
from raftchaos.suites.planning.service_experiments import plan_experiments
from raftchaos.suites.planning.service_plan import Dependency, ServicePlan
from tests.support.service_maps import seen_service

SHOP = seen_service("shop")
DATABASE = Dependency("db", "postgresql", "a", server_nodes=("b",), kind=ServiceKind.UNIT)


def written(dependency: Dependency, fault: FaultKind, *, has_consent: bool = True) -> ResolvedOrchestration | None:
    consents = frozenset({Consent.RESTART_DEPENDENCY} if has_consent else ())
    plan = ServicePlan(SHOP, [dependency], objectives=["errors"], consents=consents)
    for experiment in plan_experiments(plan):
        if experiment.position.fault is fault:
            (resolved,) = resolve(load_files([(experiment.file_name, json.dumps(experiment.document))]))
            return resolved
    return None


def test_a_restart_targets_the_dependency_and_watches_the_service() -> None:
    experiment = written(DATABASE, FaultKind.RESTART)
    assert experiment is not None
    assert (experiment.targets, experiment.services) == (TargetRule(count=1), ["db"])
    assert experiment.consents == (Consent.RESTART_DEPENDENCY,)
    for probe in experiment.steady_state:
        assert probe.type != "service" or probe.source_nodes is SourcePolicy.ONE


def test_a_workload_is_restarted_by_deleting_one_of_its_pods() -> None:
    experiment = written(DATABASE._replace(name="data/db", kind=ServiceKind.WORKLOAD), FaultKind.RESTART)
    assert experiment is not None
    (step,) = experiment.steps
    assert (step.faults[0].type, step.services, step.pod_rules[0].namespace) == ("pod_kill", ["data/db"], "data")


def test_the_command_for_a_server_without_a_peer_runs_beside_the_service() -> None:
    dependency = Dependency("10.0.0.2:5432", "postgresql", "a", restart_command=("restart-db", "--fast"))
    experiment = written(dependency, FaultKind.RESTART)
    assert experiment is not None
    assert (experiment.targets, experiment.services) == (TargetRule(count=1), [])
    assert experiment.steps[0].faults[0].parameters["command"] == ["restart-db", "--fast"]


@pytest.mark.parametrize(
    ("kind", "has_consent"), [(ServiceKind.UNIT, False), (ServiceKind.PROGRAM, True), (None, True)]
)
def test_a_restart_needs_consent_and_a_way_to_start(kind: ServiceKind | None, has_consent: bool) -> None:
    assert written(DATABASE._replace(kind=kind), FaultKind.RESTART, has_consent=has_consent) is None


def test_a_system_program_is_restarted_only_by_a_command_of_the_user() -> None:
    docker = DATABASE._replace(name="docker", is_system_program=True)
    assert written(docker, FaultKind.RESTART) is None
    assert written(docker._replace(restart_command=("restart-docker",)), FaultKind.RESTART) is not None


def test_a_new_address_needs_a_name() -> None:
    assert written(DATABASE, FaultKind.NEW_ADDRESS) is None
    experiment = written(DATABASE._replace(host_name="db.test"), FaultKind.NEW_ADDRESS)
    assert experiment is not None
    assert experiment.steps[0].faults[0].parameters["name"] == "db.test"
