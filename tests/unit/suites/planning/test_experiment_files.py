"""Tests that `raftchaos init --force` neither loses experiments nor points them at another service."""

import shutil
from pathlib import Path

import pytest

from raftchaos.common.errors import Conflict
from raftchaos.onboarding.project_files import write_files
from raftchaos.suites.planning.experiment_files import check_application_owner, set_aside, signature, signed_files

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
