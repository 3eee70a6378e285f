"""Tests of the experiment that restarts a broken service, and of the consent that it needs."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.common.errors import Refused
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.records.record import pack, unpack
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.loader import load_files, resolve
from raftchaos.faults.spec.traffic_access import Consent, TrafficAccess, check_access
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.suites.planning.audit_load import audit_load
from raftchaos.suites.planning.service_restart import restart_experiment
from raftchaos.verdicts.evaluation.write_audit import is_repair

WATCH = {"name": "shop", "type": "service", "parameters": {"service": "shop", "dependency": "db"}}
PAGE = {"name": "page", "type": "http", "parameters": {"url": "http://shop.example/"}, "during": ["before", "after"]}


def experiment(service: str = "shop", step: dict[str, Any] | None = None, **spec: object) -> ResolvedOrchestration:
    step = step or {"scenario": "packet_reject", "parameters": {"service": service, "dependency": "db"}}
    document = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "outage"},
        "spec": {"steps": [{"name": "step", "durationSeconds": 180, **step}], **spec},
    }
    (resolved,) = resolve(load_files([("outage.json", json.dumps(document))]))
    return replace(resolved, cell=CellDefinition(service, "db", "down"))


def test_the_restart_has_no_baseline_and_waits_for_the_pages() -> None:
    restart = restart_experiment(experiment(steadyState=[WATCH, PAGE], environment="staging"), nodes=["b"])
    assert [(probe.name, probe.during) for probe in restart.steady_state] == [
        ("shop", (ProbePhase.AFTER,)),
        ("page", (ProbePhase.AFTER,)),
    ]
    assert (restart.targets.names, restart.environment, restart.cell) == (("b",), "staging", None)
    assert restart.consents == (Consent.RESTART_SERVICE,)
    assert unpack(pack(restart), ResolvedOrchestration) == restart


def test_a_caller_is_restarted_wherever_it_runs_while_the_probes_stay_with_the_tested_service() -> None:
    broken = experiment(steadyState=[WATCH, {**PAGE, "from": "targets"}], recoveryTimeoutSeconds=90)
    caller = replace(experiment("front"), targets=TargetRule(count=1), require_approval=True)
    restart = restart_experiment(broken, other=caller, tested_nodes=["b"], has_full_time=False)
    assert (restart.name, restart.services, restart.targets) == ("restart-front", ["front"], TargetRule())
    assert {probe.source_nodes.names for probe in restart.steady_state} == {("b",)}
    assert (restart.require_approval, restart.recovery_timeout_seconds) == (True, 25)
    assert restart_experiment(broken, other=caller).recovery_timeout_seconds == 90


def test_an_audit_only_has_to_see_jobs_finish_again() -> None:
    load = audit_load({"url": "http://shop.example/jobs/{record}", "read": "/done/{record}"}, None)
    broken = experiment(steadyState=[WATCH], load=[load])
    restart = restart_experiment(broken)
    assert (is_repair(broken), is_repair(restart), restart.assertions) == (False, True, broken.assertions)
    assert unpack(pack(restart), ResolvedOrchestration) == restart


def test_the_faults_are_those_that_a_document_would_give() -> None:
    written = experiment(step={"scenario": "process_restart", "parameters": {"service": "shop"}})
    assert restart_experiment(experiment()).steps[0].faults == written.steps[0].faults
    pods = {"namespace": "web", "count": 1}
    written = experiment(step={"scenario": "pod_kill", "parameters": {"service": "web/shop"}}, targetPods=pods)
    (step,) = restart_experiment(experiment("web/shop", targetPods=pods)).steps
    assert (step.faults, step.pod_rules) == (written.steps[0].faults, written.steps[0].pod_rules)


def test_the_pod_that_broke_is_the_one_that_is_deleted() -> None:
    broken = experiment("web/shop", targetPods={"namespace": "web"})
    (rule,) = restart_experiment(broken, pods=["shop-1"]).steps[0].pod_rules
    assert (rule.namespace, rule.names) == ("web", ("shop-1",))


@pytest.mark.parametrize(("service", "command"), [("shop", ["restart-it"]), ("mail", None)])
def test_only_the_command_for_that_service_is_used(service: str, command: list[str] | None) -> None:
    other = experiment(
        step={"scenario": "process_restart", "parameters": {"service": service, "command": ["restart-it"]}}
    )
    (fault,) = restart_experiment(experiment(), others=[other]).steps[0].faults
    assert (fault.restarted_service, fault.parameters.get("command")) == ("shop", command)


def restarting(*command: str, **spec: object) -> ResolvedOrchestration:
    step = {"scenario": "process_restart", "parameters": {"service": "shop", "command": command}}
    return experiment(step=step, **spec)


def test_a_borrowed_command_keeps_its_need_for_approval() -> None:
    other = replace(restarting("restart-it"), require_approval=True)
    assert restart_experiment(experiment(), others=[other]).require_approval


def test_no_command_is_borrowed_from_another_environment() -> None:
    other = restarting("restart-production", environment="production")
    (fault,) = restart_experiment(experiment(environment="staging"), others=[other]).steps[0].faults
    assert "command" not in fault.parameters


def test_the_consent_for_dependencies_does_not_cover_the_service() -> None:
    access = TrafficAccess(restarted_service="shop")
    check_access(access, [Consent.RESTART_SERVICE], allows_link_local=False)
    with pytest.raises(Refused, match="restart of shop"):
        check_access(access, [Consent.RESTART_DEPENDENCY], allows_link_local=False)
