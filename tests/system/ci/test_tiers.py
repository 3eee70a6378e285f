"""Tests that CI runs every test in exactly one tier, and reports every failure."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import NamedTuple

import pytest
import yaml

from tests.support.halves import Half, half_of
from tests.support.paths import REPOSITORY_ROOT
from tests.support.requirements import require_programs

MAX_MAKE_TARGETS = 15
WITH_BASE_PROGRAMS = ".ci/with-base-programs"
COLLECTION_TIMEOUT_SECONDS = 900
"""The collection imports every test module, and competes for the processor with clusters and browsers."""
REPETITION = re.compile(r" --(runs|busy|seeds|userland-proxy)\b")
"""The options with which a suite runs tests again, under other conditions."""


class Suite(NamedTuple):
    """A line of `.ci/suites`."""

    tier: str
    half: str
    name: str
    command: str


def read(path: str) -> str:
    return (REPOSITORY_ROOT / path).read_text()


SUITES = [Suite(*line.split(maxsplit=3)) for line in re.findall(r"^[a-z].*", read(".ci/suites"), re.M)]


def run(command: list[str], timeout_seconds: float = 300) -> subprocess.CompletedProcess[str]:
    """Run a command in the repository, without the options of a make that runs this test."""
    return subprocess.run(
        command,
        cwd=REPOSITORY_ROOT,
        env={name: value for name, value in os.environ.items() if name != "MAKEFLAGS"},
        capture_output=True,
        text=True,
        timeout=timeout_seconds,
        check=False,
    )


def pytest_arguments_of(suite: Suite) -> list[list[str]]:
    """Return the arguments of each pytest command that a suite would run."""
    commands = suite.command.removesuffix(" &").removesuffix(" ;").removeprefix(f"{WITH_BASE_PROGRAMS} ")
    if commands.startswith("make ") and "pytest" not in commands:
        dry_run = run([*shlex.split(commands), "--dry-run"])
        assert dry_run.returncode == 0, dry_run.stderr
        commands = dry_run.stdout
    return [shlex.split(arguments) for arguments in re.findall(r"\bpytest (.+)", commands)]


def collected_tests(argument_lists: list[list[str]]) -> list[set[str]]:
    """Return, for each list of arguments, the IDs of the tests that pytest selects."""
    command = [sys.executable, "-m", "tests.system.ci.collection", json.dumps(argument_lists)]
    collection = run(command, COLLECTION_TIMEOUT_SECONDS)
    assert collection.returncode == 0, collection.stderr
    return [set(test_ids) for test_ids in json.loads(collection.stdout)]


def half_of_test(test_id: str) -> Half | None:
    return half_of(REPOSITORY_ROOT / test_id.partition("::")[0])


@pytest.mark.timeout(COLLECTION_TIMEOUT_SECONDS)
def test_every_test_is_in_exactly_one_suite_and_each_suite_names_the_half_of_its_tests() -> None:
    commands = [(suite, arguments) for suite in SUITES for arguments in pytest_arguments_of(suite)]
    all_tests, *selections = collected_tests([["tests"], *(arguments for _, arguments in commands)])

    suite_counts: Counter[str] = Counter()
    soak_tests: set[str] = set()
    for (suite, _), selection in zip(commands, selections, strict=True):
        assert selection, f"the suite {suite.name} selects no test"
        halves = {half_of_test(test) or "both" for test in selection}
        assert suite.half == (halves.pop() if len(halves) == 1 else "both"), f"correct the half of {suite.name}"
        if suite.tier == "soak":
            soak_tests |= selection
        elif not REPETITION.search(suite.command):
            suite_counts.update(selection)
    # A suite of the soak tier is the long form of another, so it also repeats that suite's tests.
    suite_counts.update(soak_tests - suite_counts.keys())
    assert {test: suite_counts[test] for test in all_tests if suite_counts[test] != 1} == {}, "correct .ci/suites"


@pytest.mark.timeout(COLLECTION_TIMEOUT_SECONDS)
def test_a_half_has_its_own_tests_and_the_shared_ones() -> None:
    paths = ["tests/unit/common", "tests/unit/scan/model", "tests/system/cluster", "tests/unit/test_coordinator.py"]
    all_tests, *selections = collected_tests([paths, *([*paths, f"--half={half}"] for half in Half)])
    assert {half_of_test(test) for test in all_tests} == {*Half, None}
    for half, selection in zip(Half, selections, strict=True):
        assert selection == {test for test in all_tests if half_of_test(test) is not half.other}


@pytest.mark.gate
def test_the_gate_has_a_test_of_each_guarantee() -> None:
    named_tests = dict(re.findall(r"^\| (G\d+) \| `(\S+)` \|$", read("docs/development/tests.md"), re.M))
    assert list(named_tests) == re.findall(r"^## (G\d+) ", read("docs/explanations/guarantees.md"), re.M)

    test_ids = {f"tests/system/{test}" for test in named_tests.values()}
    (gate_tests,) = collected_tests([["-m", "gate", *{test_id.partition("::")[0] for test_id in test_ids}]])

    assert test_ids <= {test_id.partition("[")[0] for test_id in gate_tests}


@pytest.mark.gate
def test_the_hosted_workflow_runs_every_suite() -> None:
    jobs = yaml.safe_load(read(".github/workflows/suites.yaml"))["jobs"]
    suites_in_container = jobs.pop("suite")["strategy"]["matrix"]["suite"]
    # The job `compose` runs all of tests/compose.
    names = {"gate" if suite.tier == "gate" else re.sub("^compose-.*", "compose", suite.name) for suite in SUITES}
    assert {*suites_in_container, *jobs} == names


@pytest.mark.gate
def test_the_page_on_ci_says_when_to_run_each_suite_of_the_release_tier() -> None:
    cells = re.findall(r"^\| (`[a-z`, -]+`) \|", read("docs/development/ci.md"), re.M)
    assert set(re.findall("[a-z-]+", " ".join(cells))) == {
        suite.name for suite in SUITES if suite.tier in ("release", "soak")
    }


@pytest.mark.gate
@pytest.mark.root
def test_the_unit_suite_sees_only_the_programs_that_the_readme_names() -> None:
    (unit,) = (suite for suite in SUITES if suite.name == "unit")
    assert unit.command.startswith(f"{WITH_BASE_PROGRAMS} make test")
    named = ["python3", "make", "git", "sh", "mount"]
    others = ["nft", "/usr/sbin/nft", "/sbin/ip", "openssl", "node", "gcc", "curl", "micromamba", "promtool"]
    script = 'for program; do ! command -v "$program" > /dev/null || echo "$program"; done'
    result = run([WITH_BASE_PROGRAMS, "bash", "-c", script, "bash", *named, *others])
    assert result.stdout.split() == named, result.stderr


@pytest.mark.gate
def test_make_help_lists_all_of_the_few_targets() -> None:
    listed = re.findall(r"^make (\S+)", run(["make", "help"]).stdout, re.M)
    assert {*listed, "help"} == set(re.findall(r"^([a-z-]+):", read("Makefile"), re.M))
    assert len(listed) <= MAX_MAKE_TARGETS


@pytest.mark.gate
@pytest.mark.parametrize(
    ("arguments", "exit_code", "summary"),
    [
        ([], 0, "passed waits, passed between, passed signals"),
        (["full"], 1, "passed waits, passed between, passed signals, FAILED background, passed other"),
        (["release"], 1, "passed waits, passed between, passed signals, FAILED background, passed other, FAILED last"),
        (["soak"], 0, "passed long"),
        (["background"], 1, "FAILED background"),
        (["last", "other"], 1, "passed other, FAILED last"),
        (["gate", "unknown"], 2, ""),
        (["scan", "release"], 1, "passed waits, passed between, passed signals, FAILED background"),
        (["cluster", "full"], 0, "passed waits, passed between, passed signals, passed other"),
        (["cluster"], 0, "passed waits, passed between, passed signals"),
        (["cluster", "background"], 2, ""),
        (["scan", "soak"], 0, "passed long"),
    ],
)
def test_a_run_reports_all_of_its_suites(tmp_path: Path, arguments: list[str], exit_code: int, summary: str) -> None:
    require_programs("micromamba")
    scripts = tmp_path / ".ci"
    scripts.mkdir()
    shutil.copy(REPOSITORY_ROOT / ".ci/run", scripts)
    (scripts / "install-packages").touch()
    (scripts / "suites").write_text(
        "gate     both     waits       timeout 60 sh -c 'until [ -e signal ]; do sleep 0.1; done' &\n"
        "gate     both     between     true ;\n"
        "gate     both     signals     touch signal\n"
        "full     scan     background  exit 3 &\n"
        "full     cluster  other       true\n"
        "release  cluster  last        false\n"
        'soak     both     long        echo "options: $PYTEST_ADDOPTS"\n'
    )
    (tmp_path / "Makefile").write_text(".venv/.ready:\n")

    result = run(["bash", str(scripts / "run"), *arguments])

    assert result.returncode == exit_code, result.stderr
    assert ("--half=scan" in result.stdout) is (arguments == ["scan", "soak"])
    outcomes = re.findall(r"^(passed|FAILED) .* (\S+)$", result.stdout.partition("==== summary")[2], re.M)
    assert ", ".join(map(" ".join, outcomes)) == summary
