"""Disables each safety mechanism of `catalogue.py` in a copy of the checkout, and expects a test to notice.

A mutant is *caught* if its tests fail with it and pass without it. A mechanism that can be removed unnoticed is
untested.
"""

import functools
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.mutants.catalogue import MUTANTS, Mutant
from tests.mutants.switching import switched_off
from tests.support.checkouts import copied_checkout

RUN_TIMEOUT_SECONDS = 900


@pytest.fixture(scope="module")
def checkout() -> Iterator[Path]:
    with copied_checkout() as copy:
        yield copy


def failure_of(checkout: Path, tests: str) -> str | None:
    """Run tests in the checkout, and return the end of their output if one has failed."""
    command = [sys.executable, "-m", "pytest", "-x", "-q", "-p", "no:cacheprovider", "--timeout", "120"]
    command += [f"tests/{test}" for test in tests.split()]
    environment = {**os.environ, "PYTHONPATH": str(checkout), "PYTEST_ADDOPTS": ""}
    try:
        process = subprocess.run(
            command,
            cwd=checkout,
            env=environment,
            capture_output=True,
            text=True,
            timeout=RUN_TIMEOUT_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return f"The tests did not end within {RUN_TIMEOUT_SECONDS} s."
    output = process.stdout[-2000:] + process.stderr[-2000:]
    has_run = process.returncode in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED)
    assert has_run, f"The tests {tests} could not be run:\n{output}"
    return None if process.returncode == pytest.ExitCode.OK else output


@functools.cache
def failure_without_mutant(checkout: Path, tests: str) -> str | None:
    """Run tests on the original code, only once for all mutants that share them."""
    return failure_of(checkout, tests)


@pytest.mark.timeout(2 * RUN_TIMEOUT_SECONDS + 60)
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_a_disabled_mechanism_is_noticed(checkout: Path, mutant: Mutant) -> None:
    failure = failure_without_mutant(checkout, mutant.tests)
    assert failure is None, f"The tests fail even without the mutant:\n{failure}"

    path = checkout / mutant.file
    original = path.read_text()
    path.write_text(switched_off(original, mutant))
    try:
        failure = failure_of(checkout, mutant.tests)
    finally:
        path.write_text(original)
    assert failure is not None, f"{mutant.tests} passed with the mutant of {mutant.function}. Add a test that fails."
