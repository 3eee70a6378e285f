"""Tests of what a repeated `raftchaos init --all` adds and keeps, and of the suite that its folder makes."""

import shlex
import shutil
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import pytest
import yaml
from msgspec import to_builtins
from msgspec.structs import replace

from raftchaos.cli.init import all_services, service
from raftchaos.common.system.generated_files import MANIFEST_NAME
from raftchaos.experiments.files.folder import read_folder
from raftchaos.experiments.files.loading import load_user_files
from raftchaos.experiments.suites import SavedSuite, SystemPart
from raftchaos.experiments.validation.loader import parse_suite
from raftchaos.faults.results.service_map import ServiceKind
from raftchaos.operator.documents import to_suite_document
from raftchaos.operator.policy import OperatorPolicy
from raftchaos.operator.validation import analyze_suite_in_worker
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.suites.planning.comparison import compare_suite
from raftchaos.suites.planning.service_experiments import PlannedExperiment, plan_experiments
from raftchaos.suites.planning.service_plan import ServicePlan
from raftchaos.suites.planning.suite_document import folder_suite
from tests.support.cli import CliResult
from tests.support.service_maps import map_of_links

AUDIT = "--audit 'shop=POST http://shop.example/orders name={record}' '/orders/{record}'"


@dataclass
class Project:
    """A folder, and a system whose links the test chooses."""

    folder: Path
    raftchaos: Callable[..., CliResult]
    links: list[str] = field(default_factory=lambda: ["shop db"])
    refused: set[str] = field(default_factory=set)

    def init(self, options: str = "", code: int = 0) -> CliResult:
        result = self.raftchaos("init", str(self.folder), "--all", *shlex.split(options))
        assert result.code == code, result.err
        return result

    def accept(self, plan: ServicePlan, *_: object) -> list[PlannedExperiment]:
        return [] if plan.service.name in self.refused else list(plan_experiments(plan))

    def files(self, pattern: str = "*") -> dict[Path, str]:
        return {file: file.read_text() for file in self.folder.glob(f"*/experiments/{pattern}")}

    def delete(self, pattern: str) -> None:
        for file in self.files(pattern):
            file.unlink()

    def suite(self) -> SavedSuite:
        contents = read_folder(self.folder)
        assert not contents.skipped
        texts = [(str(file), text) for file, text in contents.texts.items()]
        documents = load_user_files(texts, {}, environment=False, application=None)
        return parse_suite(folder_suite(self.folder, documents), "request")

    def untested(self) -> tuple[SystemPart, ...]:
        suite = self.suite().suite
        cells = [experiment.cell for experiment in suite.experiments if experiment.cell]
        return compare_suite(map_of_links(*self.links), suite.known, cells).untested


@pytest.fixture
def project(tmp_path: Path, raftchaos: Callable[..., CliResult], monkeypatch: pytest.MonkeyPatch) -> Project:
    project = Project(tmp_path / "chaos", raftchaos)
    for command in (all_services, service):
        monkeypatch.setattr(command, "read_environments", lambda _: {})
        monkeypatch.setattr(command, "accepted_experiments", project.accept)
        monkeypatch.setattr(command, "discover_services", lambda *_: map_of_links(*project.links))
    return project


def test_what_is_untested_is_added_without_touching_edits_or_deleted_files(project: Project) -> None:
    project.init()
    project.delete("*-down.yaml")
    for file, text in project.files("*-slow.yaml").items():
        file.write_text(text.replace("2000", "500"))
    before = project.files()
    project.links += ["shop payments", "mail db"]
    assert project.untested() == (SystemPart("mail"), SystemPart("shop", "payments"))
    project.init()
    assert project.files("*-shop-db-*") == before
    assert project.files("*-shop-payments-slow.yaml")
    assert project.untested() == ()


@pytest.mark.parametrize("options", ["", "--force"])
def test_an_excluded_link_stays_excluded(project: Project, options: str) -> None:
    project.links += ["shop bank"]
    project.init()
    project.delete("*-bank-*")
    with (project.folder / "known-services.txt").open("a") as known:
        known.write("shop->ledger  # never\n")
    project.links += ["shop ledger"]
    assert "shop -> bank, shop -> ledger" in project.init(options).out
    assert project.files() == project.files("*-db-*")
    assert project.untested() == ()


def test_a_link_that_may_have_been_deleted_under_0_4_0_gets_no_fault(project: Project) -> None:
    project.links += ["shop bank"]
    project.init()
    project.delete("*-bank-*")
    for file in ("known-services.txt", "suite.yaml", f"shop/{MANIFEST_NAME}"):
        (project.folder / file).unlink()
    assert "shop -> bank" in project.init().out
    project.links += ["shop payments"]
    project.init()
    assert (bool(project.files("*-bank-*")), bool(project.files("*-payments-*"))) == (False, True)


@pytest.mark.parametrize("options", ["", "--force"])
def test_a_deleted_link_that_is_not_listed_gets_no_further_event(project: Project, options: str) -> None:
    project.links += ["shop bank"]
    project.init()
    project.delete("*-bank-*")
    (project.folder / "known-services.txt").unlink()  # `init --service` writes none.
    project.init(f"--allow restartDependency {options}")
    assert not project.files("*-bank-*.yaml")


def test_a_deleted_file_stays_deleted_while_its_service_has_other_files(project: Project) -> None:
    project.init("--allow restartDependency")
    for file in project.files().keys() - project.files("*-restart.yaml").keys():
        file.unlink()
    project.init("--force")
    assert not project.files("*.yaml")


@pytest.mark.parametrize("scope", ["--all", "--service"])
def test_a_link_that_was_silent_during_force_is_not_excluded(project: Project, scope: str) -> None:
    project.links += ["shop bank"]
    project.init()
    project.delete("*-bank-down.yaml")
    before = project.files("*.yaml")
    project.links.remove("shop bank")
    if scope == "--all":
        project.init("--force")
    else:
        assert project.raftchaos("init", str(project.folder / "shop"), "--service", "shop", "--force").code == 0
    project.links += ["shop bank"]
    assert project.untested() == (SystemPart("shop", "bank"),)
    project.init()
    assert project.files("*.yaml") == before


def test_a_refused_service_is_not_untested_and_is_tried_again(project: Project) -> None:
    project.links += ["mail db"]
    project.refused = {"mail"}
    project.init()
    assert (project.files("*-mail-*"), project.untested()) == ({}, ())
    project.refused = set()
    project.init()
    assert project.files("*-mail-*")
    shutil.rmtree(project.folder / "mail")
    project.init()
    assert not project.files("*-mail-*")


def test_the_suite_file_is_written_once_and_its_comments_are_a_valid_schedule(project: Project) -> None:
    output = project.init("--allow restartService").out
    assert "raftchaos suite save" in output
    assert "A run takes about" in output
    assert (project.suite().suite.may_restart_services, project.suite().schedule) == (True, None)
    file = project.folder / "suite.yaml"
    lines = [line.replace("  # ", "  ", 1) if ":" in line else line for line in file.read_text().splitlines(True)]
    file.write_text("".join(lines))
    project.init("--force")
    assert project.suite().schedule is not None
    assert project.suite().suite.window_seconds == 7200


def test_a_new_dependency_gets_no_earlier_consent(project: Project) -> None:
    project.init("--allow restartDependency")
    project.links += ["shop payments"]
    project.init()
    assert [file.name for file in project.files("*-restart.yaml")] == ["5-shop-db-restart.yaml"]


@pytest.mark.parametrize("later_options", ["", "--force", f"--optional shop=db {AUDIT}"])
def test_the_options_of_a_service_are_kept(project: Project, later_options: str) -> None:
    project.links += ["mail db"]
    project.init(f"--optional shop=db {AUDIT}")
    project.links += ["shop payments"]
    project.init(later_options)
    suite = project.suite().suite
    experiments = [suite.experiment(f"{link}-slow") for link in ("shop-db", "shop-payments", "mail-db")]
    assert [bool(experiment.load) for experiment in experiments] == [True, True, False]
    assert [ProbePhase.CHAOS in experiment.steady_state[0].during for experiment in experiments] == [True, False, False]


def test_a_silent_optional_dependency_is_no_error_but_an_unknown_one_is(project: Project) -> None:
    project.links += ["shop cache"]
    project.init("--optional shop=cache")
    project.links.remove("shop cache")
    project.init("--optional shop=cache")
    assert "expected one dependency of shop" in project.init("--optional shop=cach", code=2).err


def test_options_change_existing_experiments_only_by_force(project: Project) -> None:
    project.links += ["mail db"]
    project.init()
    before = project.files()
    assert "add --force" in project.raftchaos("init", str(project.folder), "--all", "--optional", "db").err
    assert project.files() == before
    project.init("--optional db --force")
    assert all("keep working" in text for text in project.files("*-slow.yaml").values())


def test_the_folder_of_a_namespace_becomes_a_resource_that_needs_no_other_rights(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    service_map = map_of_links("shop/web shop/db")
    workloads = tuple(replace(service, kind=ServiceKind.WORKLOAD) for service in service_map.services)
    monkeypatch.setattr(all_services, "discover_services", lambda *_: replace(service_map, services=workloads))
    project.init("--allow restartService")
    resource = yaml.safe_load(project.raftchaos("operator", "suite", str(project.folder)).out)
    assert parse_suite(resource, "resource") == project.suite()
    resource["metadata"]["namespace"] = "shop"
    policy = OperatorPolicy(max_blast_radius={"maxPods": 2})
    analysis = analyze_suite_in_worker(to_builtins(policy), to_suite_document(resource, policy), "chaos")
    assert analysis.namespaces == ("shop",)


def test_a_resource_gets_no_value_from_the_environment(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    project.init()
    file, text = project.files("*-slow.yaml").popitem()
    document = yaml.safe_load(text)
    document["spec"]["variables"] = {"key": {"fromEnvironment": "SHOP_KEY", "default": "none"}}
    file.write_text(yaml.safe_dump(document))
    monkeypatch.setenv("SHOP_KEY", "hunter2")
    result = project.raftchaos("operator", "suite", str(project.folder))
    assert (result.code, "hunter2" in result.out) == (0, False)
