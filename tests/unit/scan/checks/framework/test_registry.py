"""The discovery and the selection of checks."""

import tomllib

import pytest

from raftchaos.common.errors import UsageError
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import ENTRY_POINT_GROUP, built_in_checks, load_check_file, select_checks
from raftchaos.scan.model import check_names
from raftchaos.scan.results.scan_result import Subject
from tests.support.paths import REPOSITORY_ROOT

EXAMPLE = REPOSITORY_ROOT / "examples/plugins/checks"


def names(selection):
    return [check.name for check in selection.checks]


def test_there_are_at_most_30_checks_and_each_has_the_module_of_its_name():
    base_names = {check.base_name for check in built_in_checks()}
    assert base_names == {file.stem for file in (REPOSITORY_ROOT / "raftchaos/scan/checks").glob("[a-z]*.py")}
    assert len(base_names) <= 30


def test_each_name_by_which_a_module_refers_to_a_check_is_that_of_a_check():
    constants = {value for name, value in vars(check_names).items() if name.isupper()}
    assert constants | {Subject.FAILOVER, Subject.ISOLATION} <= {check.name for check in built_in_checks()}


def test_checks_are_selected_by_name():
    selection = select_checks(Check, only=["timeout", "recovery"], skip=["recovery"])
    assert names(selection) == ["timeout"]
    assert {"recovery", "isolation"} <= set(selection.skipped)


@pytest.mark.parametrize(
    "options",
    [
        {"only": ["timeuot"]},
        {"skip": ["duplicate_jobs"]},
        {"only": ["timeout"], "skip": ["timeout"]},
        {"extra": built_in_checks()},
    ],
)
def test_an_impossible_selection_is_an_error(options):
    with pytest.raises(UsageError):
        select_checks(Check, **options)


def test_an_installed_package_adds_its_check(tmp_path, monkeypatch):
    entry_points = tomllib.loads((EXAMPLE / "pyproject.toml").read_text())["project"]["entry-points"]
    ((name, module),) = entry_points[ENTRY_POINT_GROUP].items()
    metadata = tmp_path / "example-1.0.dist-info"
    metadata.mkdir()
    (metadata / "entry_points.txt").write_text(f"[{ENTRY_POINT_GROUP}]\n{name} = {module}\nbroken = no_such_module\n")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.syspath_prepend(EXAMPLE)
    with pytest.raises(UsageError, match="broken"):
        select_checks(Check)
    assert "slow_failure" in names(select_checks(Check, skip=["broken"]))


@pytest.mark.parametrize("source", ["", "CHECK = 1", "def ("])
def test_a_file_without_a_check_is_an_error_that_names_it(tmp_path, source):
    file = tmp_path / "mine.py"
    file.write_text(source)
    with pytest.raises(UsageError, match=r"mine\.py"):
        load_check_file(file)
