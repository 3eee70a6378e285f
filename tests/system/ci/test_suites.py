"""Tests that CI runs every test, and reports every failure."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.support.paths import REPOSITORY_ROOT
from tests.support.requirements import require_programs

STAGES: list[tuple[str, str]] = re.findall(r"^([a-z-]+) +(.+)$", (REPOSITORY_ROOT / ".ci/suites").read_text(), re.M)
"""The suite and the command of each stage."""
SUITES = {suite for suite, _ in STAGES}
COLLECTION_TIMEOUT_SECONDS = 900
"""The collection imports every test module, and competes for the processor with clusters and browsers."""


def run(command: list[str], timeout_seconds: float = 300) -> subprocess.CompletedProcess[str]:
    """Run a command in the repository, without the options of the make and pytest that run this test."""
    inherited_options = ("MAKEFLAGS", "PYTEST_ADDOPTS")
    environment = {name: value for name, value in os.environ.items() if name not in inherited_options}
    return subprocess.run(
        command,
        cwd=REPOSITORY_ROOT,
        env=environment,
        capture_output=True,
        text=True,
        timeout=timeout_seconds,
        check=False,
    )


def pytest_arguments_of(stage: str) -> list[list[str]]:
    """Return the arguments of each pytest command that a stage would run."""
    dry_run = run([*shlex.split(stage), "--dry-run"])
    assert dry_run.returncode == 0, dry_run.stderr
    argument_lists = map(shlex.split, re.findall(r"-m pytest ([^|\n]+)", dry_run.stdout))
    return [arguments for arguments in argument_lists if "--collect-only" not in arguments]


def collected_tests(argument_lists: list[list[str]]) -> list[set[str]]:
    """Return, for each list of arguments, the IDs of the tests that pytest selects."""
    command = [sys.executable, "-m", "tests.system.ci.collection", json.dumps(argument_lists)]
    collection = run(command, COLLECTION_TIMEOUT_SECONDS)
    assert collection.returncode == 0, collection.stderr
    return [set(test_ids) for test_ids in json.loads(collection.stdout)]


@pytest.mark.timeout(COLLECTION_TIMEOUT_SECONDS)
def test_every_test_belongs_to_the_gate_or_a_suite() -> None:
    argument_lists = [arguments for _, stage in STAGES for arguments in pytest_arguments_of(stage)]
    all_tests, *selections = collected_tests([["tests"], *argument_lists])
    assert all_tests
    remaining_tests = all_tests.difference(*selections)
    assert not remaining_tests, "add the folder of these tests to a suite in .ci/suites"


@pytest.mark.gate
def test_the_hosted_workflow_runs_every_suite() -> None:
    jobs = yaml.safe_load((REPOSITORY_ROOT / ".github/workflows/suites.yaml").read_text())["jobs"]
    suites_in_container = jobs.pop("suite")["strategy"]["matrix"]["suite"]
    assert {*suites_in_container, *jobs} == SUITES


@pytest.mark.gate
def test_the_guide_for_contributors_describes_every_suite() -> None:
    guide = (REPOSITORY_ROOT / "CONTRIBUTING.md").read_text()
    assert set(re.findall(r"^\| `([a-z-]+)` \|", guide, re.M)) == SUITES


@pytest.mark.gate
@pytest.mark.parametrize(
    ("arguments", "exit_code", "outcomes"),
    [([], 0, ["passed"]), (["full"], 1, ["passed", "FAILED", "FAILED", "passed"]), (["gate", "unknown"], 2, [])],
)
def test_a_run_reports_all_of_its_stages(
    tmp_path: Path, arguments: list[str], exit_code: int, outcomes: list[str]
) -> None:
    require_programs("micromamba")
    scripts = tmp_path / ".ci"
    scripts.mkdir()
    shutil.copy(REPOSITORY_ROOT / ".ci/run", scripts)
    (scripts / "install-packages").touch()
    (scripts / "suites").write_text("gate true\nother false\nother exit 3\nother true\n")
    (tmp_path / "Makefile").write_text(".venv/.ready:\n")

    result = run(["bash", str(scripts / "run"), *arguments])

    assert result.returncode == exit_code, result.stderr
    assert re.findall(r"^(passed|FAILED) .*: ", result.stdout, re.M) == outcomes
