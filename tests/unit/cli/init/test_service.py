"""Tests of the command `raftchaos init --service`, and of its notes."""

import re
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftchaos.cli.files import read_documents, suite_of
from raftchaos.cli.init import service as init_service
from raftchaos.cli.init.service import (
    accepted_experiments,
    audit_note,
    discovery_notes,
    plan_notes,
    restart_and_address_notes,
)
from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.experiments.cells import WORKLOAD_FAULTS, FaultKind
from raftchaos.experiments.validation.loader import parse_suite
from raftchaos.faults.results.inventory import PodController, ServiceKind
from raftchaos.faults.results.service_map import MappedService, ServiceInstance, ServiceMap
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.onboarding.project_files import write_files
from raftchaos.suites.planning.dry_runs import DryRunResult, RefusedExperiment
from raftchaos.suites.planning.experiment_files import signature
from raftchaos.suites.planning.service_experiments import plan_experiments
from raftchaos.suites.planning.service_plan import Dependency, ServicePlan
from raftchaos.suites.report.labels import EVENT_LABELS
from raftchaos.verdicts.results.tasks import RefusalView
from tests.support.cli import CliResult
from tests.support.service_maps import APPLICATION, map_of_links, remembered, watch_of

NO_LINKS = ServiceMap(watched_seconds=5, services=(), links=(), nodes=(), missing_nodes=())
DATABASE = Dependency("db", "postgresql", "b")


def service(nodes: str = "bc", name: str = "shop") -> MappedService:
    instances = tuple(ServiceInstance(node=node, addresses=()) for node in nodes)
    return MappedService(name=name, kind=ServiceKind.UNIT, aliases=(), instances=instances)


def seen(nodes: str = "bc") -> SeenService:
    return remembered(service(nodes))


def notes_about(dependency: Dependency) -> list[str]:
    return plan_notes(ServicePlan(seen("b"), [dependency], APPLICATION))


def test_a_scan_does_not_replace_the_application_of_a_running_service(
    raftchaos: Callable[..., CliResult], tmp_path: Path
) -> None:
    experiment = tmp_path / "experiments" / "1-shop-db-slow.yaml"
    write_files(tmp_path, {experiment: signature("shop", experiment) + "spec: {application: ../application.yaml}\n"})
    result = raftchaos("init", str(tmp_path), "--force", "--url", "http://127.0.0.1:1/", "--", "true")
    assert experiment.name in result.err
    assert not (tmp_path / "application.yaml").exists()


@pytest.mark.parametrize(("protocol", "option"), [("redis", "--allow closeDatabaseConnections"), (None, "--http db")])
def test_advice_on_missing_errors_replaces_the_files_that_were_just_written(protocol: str | None, option: str) -> None:
    (note,) = plan_notes(ServicePlan(seen("b"), [DATABASE._replace(protocol=protocol)], APPLICATION))
    assert f"add --force {option}" in note


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("--service shop --status 200", "add --url"),
        ("--service shop --flow ./buy", "--flow applies only to a scan"),
        ("--service shop -- true", "already running"),
        ("--service shop --audit http://shop/orders /orders", "has no {record}"),
        ("--service shop --audit http://ann@shop/{record} /orders", "first value of --audit"),
        ("--service shop --audit http://shop/{record} ftp://shop", "second value of --audit"),
        ("--all --steady-state errors", "--steady-state must name its service"),
        ("--all --ca-file ca.pem", "--ca-file needs a service"),
        ("--all --audit worker=http://shop/orders /orders", "has no {record}"),
        ("--optional redis", "--optional applies only with --service"),
    ],
)
def test_options_that_do_not_fit_are_refused(
    raftchaos: Callable[..., CliResult], arguments: str, expected: str
) -> None:
    result = raftchaos("init", *arguments.split())
    assert (result.code, expected in result.err) == (2, True), result.err


@pytest.mark.parametrize("opt_in", ["restartService", "restartDependency"])
def test_the_folder_of_one_service_restarts_it_only_with_the_opt_in(
    raftchaos: Callable[..., CliResult], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, opt_in: str
) -> None:
    monkeypatch.setattr(init_service, "watch_system", lambda *_: watch_of(map_of_links("shop db")))
    monkeypatch.setattr(init_service, "accepted_experiments", lambda plan, *_: list(plan_experiments(plan)))
    result = raftchaos("init", str(tmp_path), "--service", "shop", "--allow", opt_in)
    assert result.code == 0, result.err
    folders = [tmp_path / "experiments"]
    suite = parse_suite(suite_of(folders, read_documents(folders)), "request").suite
    assert {suite.may_restart_after(each.name) for each in suite.experiments} == {opt_in == "restartService"}


def test_a_worker_is_offered_the_audit() -> None:
    worker = service("b")
    assert "--audit" in str(audit_note(ServicePlan(remembered(worker), [DATABASE])))
    server = replace(worker, instances=(ServiceInstance(node="b", addresses=(TcpAddress("10.0.0.2", 80),)),))
    assert audit_note(ServicePlan(remembered(server), [DATABASE])) is None


def test_open_unix_sockets_are_named() -> None:
    assert discovery_notes(NO_LINKS, service()) == []
    instance = ServiceInstance(node="b", addresses=(), unix_sockets=("/run/db.sock",))
    (note,) = discovery_notes(NO_LINKS, replace(service(), instances=(instance,)))
    assert "cannot see Unix sockets" in note
    assert "/run/db.sock" in note


def test_plain_http_needs_no_note() -> None:
    assert notes_about(DATABASE._replace(protocol="http", speaks_http=True)) == []


def test_http_on_only_some_ports_is_explained() -> None:
    (note,) = notes_about(DATABASE._replace(protocol="http"))
    assert "only some of its ports" in note
    assert "--allow closeDatabaseConnections" in note


@pytest.mark.parametrize("protocol", ["redis", "postgresql", "mysql"])
def test_what_a_failover_lacks_is_named(protocol: str) -> None:
    dependency = DATABASE._replace(protocol=protocol)
    assert any("read-only" in note for note in notes_about(dependency))
    assert any("no failover" in note for note in notes_about(dependency._replace(has_lasting_connections=False)))


def test_refused_experiments_are_named(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    plan = ServicePlan(seen(), [DATABASE])
    refusal = RefusalView("refused", "no", "ask")
    refused = [RefusedExperiment("slow", refusal, False), RefusedExperiment("failover", refusal, True)]
    monkeypatch.setattr(
        init_service, "call_peer", lambda *_: DryRunResult(list(plan_experiments(plan)), refused, set())
    )
    accepted_experiments(plan, None, "auto")
    assert capsys.readouterr().err == "note: left out slow: no; ask\nnote: left out a step of failover: no; ask\n"


RESTART_PLAN = ServicePlan(seen("b"), [DATABASE], consents=frozenset({Consent.RESTART_SERVICE}))


@pytest.mark.parametrize(
    "plan",
    [
        RESTART_PLAN,
        RESTART_PLAN._replace(consents=frozenset()),
        RESTART_PLAN._replace(dependencies=[DATABASE._replace(host_name="cache.test", has_lasting_connections=False)]),
        RESTART_PLAN._replace(dependencies=[DATABASE._replace(is_looked_up=True)]),
    ],
)
def test_exactly_the_events_that_are_left_out_are_named(plan: ServicePlan) -> None:
    notes = " ".join([*plan_notes(plan), *restart_and_address_notes(plan)]).replace('"', "")
    named = {fault for fault, label in EVENT_LABELS.items() if re.search(rf"no (new )?{label.split()[0]}", notes)}
    planned = {experiment.position.fault for experiment in plan_experiments(plan)}
    assert named == set(FaultKind) - planned - set(WORKLOAD_FAULTS)  # A service outside of pods cannot have those.
    assert "no one instance" in notes


def test_a_workload_is_told_how_to_get_its_eviction_and_its_rollout() -> None:
    workload = replace(seen("b"), controller=PodController.DEPLOYMENT, listens=True)
    assert "--allow replacePods" in " ".join(restart_and_address_notes(ServicePlan(workload, [])))
