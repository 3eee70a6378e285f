"""Tests that the folder which `init --all` of a release has written keeps its meaning, and its user's changes."""

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from raftchaos.experiments.files.folder import read_folder
from raftchaos.experiments.files.loading import load_user_files
from raftchaos.experiments.validation.loader import parse_suite
from raftchaos.onboarding.project_files import project_files
from raftchaos.suites.planning.comparison import find_untested
from raftchaos.suites.planning.suite_document import folder_suite
from tests.support.earlier_directories import DATA, releases_with
from tests.support.service_maps import NOW_MS, map_of_links, seen_system

pytestmark = pytest.mark.parametrize("release", releases_with("project"))


def expected_of(release: str) -> dict[str, Any]:
    expected: dict[str, Any] = json.loads((DATA / release / "project" / "expected.json").read_text())
    return expected


def test_the_folder_is_a_valid_suite(release: str) -> None:
    folder = DATA / release / "project" / "chaos"
    contents = read_folder(folder)
    assert not contents.skipped
    texts = [(str(file), text) for file, text in contents.texts.items()]
    documents = load_user_files(texts, {}, environment=False, application=None)
    suite = parse_suite(folder_suite(folder, documents), "request").suite
    acceptances = {experiment.name: experiment.cell.acceptance for experiment in suite.experiments}
    assert acceptances == expected_of(release)["acceptances"]
    assert suite.covers_system
    assert find_untested(suite, seen_system(map_of_links("shop cache")), NOW_MS) == []
    assert suite.may_restart_services


def test_only_the_files_that_the_user_has_changed_are_kept(tmp_path: Path, release: str) -> None:
    changes = expected_of(release)["userChanges"]
    folder = shutil.copytree(DATA / release / "project" / "chaos" / "shop", tmp_path / "shop")
    names = {*changes, *(file.name for file in (folder / "experiments").iterdir())}
    generated = project_files(folder)
    for name in names:
        generated.write(folder / "experiments" / name, "a later version\n", may_restore=False)
    assert {Path(kept.file).name: kept.change for kept in generated.kept} == changes
