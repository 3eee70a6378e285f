"""Tests that `raftchaos init --force` neither loses experiments nor points them at another service."""

import shutil
from pathlib import Path

import pytest

from raftchaos.common.errors import Conflict
from raftchaos.onboarding.project_files import write_files
from raftchaos.suites.planning.experiment_files import (
    check_application_owner,
    read_acceptance,
    set_aside,
    signature,
    signed_files,
    write_experiments,
)
from raftchaos.suites.planning.service_experiments import plan_experiments
from raftchaos.suites.planning.service_plan import Dependency, ServicePlan
from tests.support.service_maps import seen_service

SPEC = "spec: {application: ../application.yaml}\n"


@pytest.fixture
def experiment(tmp_path: Path) -> Path:
    file = tmp_path / "experiments" / "1-shop-db-slow.yaml"
    write_files(tmp_path, {file: signature("shop", file) + SPEC})
    return file


def test_a_copy_belongs_to_the_user(tmp_path: Path, experiment: Path) -> None:
    shutil.copy(experiment, experiment.with_name("mine.yaml"))
    assert signed_files(tmp_path, "shop") == [experiment]
    assert signed_files(tmp_path, "mail") == []


def test_setting_a_file_aside_keeps_earlier_backups(experiment: Path) -> None:
    first = set_aside(experiment)
    experiment.write_text("second")
    assert set_aside(experiment).read_text() == "second"
    assert SPEC in first.read_text()
    assert not list(experiment.parent.glob("*.yaml"))


def test_only_its_own_service_replaces_an_application(tmp_path: Path, experiment: Path) -> None:
    experiment.with_name("mine.yaml").write_text(SPEC)
    check_application_owner(tmp_path / "application.yaml", "shop")
    with pytest.raises(Conflict, match="other experiments"):
        check_application_owner(tmp_path / "application.yaml", "mail")


def write_shop(folder: Path, objective: str = "errors") -> list[Path]:
    plan = ServicePlan(seen_service("shop", "ab"), [Dependency("db", None, "a")], objectives=[objective])
    return write_experiments(folder, "shop", list(plan_experiments(plan)), {}, force=True).written


def test_a_replaced_file_keeps_its_acceptance(tmp_path: Path) -> None:
    file, other_file, *_ = write_shop(tmp_path)
    file.write_text(file.read_text().replace("  annotations:\n", "  annotations:\n    raftchaos.io/accepted: known\n"))
    assert file in write_shop(tmp_path, "latency")
    assert (read_acceptance(file), read_acceptance(other_file)) == ("known", None)
    assert "objective: latency" in file.read_text()


def test_force_keeps_edits_and_deletions(tmp_path: Path) -> None:
    edited, deleted, *unchanged = write_shop(tmp_path)
    text = edited.read_text().replace("spec:\n", "spec:\n  safety: {requireApproval: true}\n")
    edited.write_text(text)
    deleted.unlink()
    for objective in ("latency", "saturation"):
        assert write_shop(tmp_path, objective) == unchanged
        assert sorted(tmp_path.glob("experiments/*.yaml")) == sorted([edited, *unchanged])
        assert edited.read_text() == text
        assert f"objective: {objective}" in Path(f"{edited}.generated").read_text()


def test_deleting_all_experiments_starts_over(tmp_path: Path) -> None:
    files = write_shop(tmp_path)
    shutil.rmtree(tmp_path / "experiments")
    assert write_shop(tmp_path) == files


def test_deletions_and_acceptances_follow_an_address_to_its_host_name(tmp_path: Path) -> None:
    def write(*dependencies: Dependency) -> list[Path]:
        experiments = list(plan_experiments(ServicePlan(seen_service("shop"), dependencies)))
        write_experiments(tmp_path, "shop", experiments, {}, force=True, dependencies=dependencies)
        return sorted(tmp_path.glob("experiments/*.yaml"))

    addresses = {"bank:443": "10.0.0.8:443", "db:5432": "10.0.0.9:5432"}
    for file in write(*(Dependency(address, None, "a") for address in addresses.values())):
        if "-443-" in file.name or file.name.endswith("-down.yaml"):
            file.unlink()
        elif file.name.endswith("-slow.yaml"):
            file.write_text(file.read_text().replace("annotations:\n", "annotations:\n    raftchaos.io/accepted: ok\n"))
    named = [Dependency(name, None, "a", host_name="x", addresses=(address,)) for name, address in addresses.items()]
    for _ in range(2):
        assert {file.name: read_acceptance(file) for file in write(*named)} == {
            "1-shop-db-5432-slow.yaml": "ok",
            "1-shop-db-5432-short-outage.yaml": None,
            "6-shop-db-5432-failover.yaml": None,
            "7-shop-db-5432-new-address.yaml": None,
        }
