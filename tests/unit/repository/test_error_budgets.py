"""Tests that the mistakes of all cases add up, also across workers and repeated runs."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import REPOSITORY_ROOT

CASES = """
import pytest
from tests.support.error_budgets import ErrorBudget

@pytest.mark.parametrize("number", range(4))
def test_case(number, count_mistakes):
    count_mistakes(ErrorBudget("misses", 0.25), int(number == 0), 1)
"""


@pytest.mark.parametrize(
    ("options", "exit_code", "summary"),
    [
        (["--runs=2"], 0, "Within its budget: misses: 2 of 8"),
        (["-p", "xdist.plugin", "-n1", "-k", "not test_case[3]"], 1, "FAILED misses: 1 of 3"),
    ],
    ids=["within", "exceeded"],
)
def test_a_run_fails_only_if_it_exceeds_a_budget(
    tmp_path: Path, options: list[str], exit_code: int, summary: str
) -> None:
    file = tmp_path / "test_cases.py"
    file.write_text(CASES)
    plugins = ["-p", "tests.support.error_budgets", "-p", "tests.support.options", "-p", "no:cacheprovider"]
    result = subprocess.run(
        [sys.executable, "-m", "pytest", "--disable-plugin-autoload", *plugins, *options, str(file)],
        cwd=REPOSITORY_ROOT,
        env={**os.environ, "PYTEST_ADDOPTS": "", "PYTHONPATH": str(REPOSITORY_ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == exit_code, result.stdout + result.stderr
    assert summary in result.stdout
