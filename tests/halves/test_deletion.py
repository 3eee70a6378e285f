"""Deletes a half of raftchaos, or both, in a copy of the checkout, and runs the unit tests of what remains."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.checkouts import copied_checkout
from tests.support.halves import MODULES, Half, unit_tests_of

RUN_TIMEOUT_SECONDS = 1800


def delete(half: Half, checkout: Path) -> None:
    for name in MODULES[half]:
        package = checkout / "raftchaos" / name
        if package.is_dir():
            shutil.rmtree(package)
        else:
            package.with_suffix(".py").unlink()


@pytest.mark.timeout(RUN_TIMEOUT_SECONDS + 60)
@pytest.mark.parametrize("remaining", [*Half, None], ids=[*Half, "shared"])
def test_the_unit_tests_pass_without_the_other_halves(remaining: Half | None) -> None:
    with copied_checkout() as checkout:
        for half in set(Half) - {remaining}:
            delete(half, checkout)
        command = [sys.executable, "-m", "pytest", "-q", "-n", "4", "--dist", "worksteal", "--timeout", "900"]
        if remaining is not Half.CLUSTER:
            command += ["-p", "no:raftchaos"]  # The installation's entry point names a deleted module.
        command += ["-m", "not simulation", *unit_tests_of(remaining)]
        process = subprocess.run(
            command,
            cwd=checkout,
            env={**os.environ, "PYTHONPATH": str(checkout)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=RUN_TIMEOUT_SECONDS,
            check=False,
        )
    if process.returncode != pytest.ExitCode.OK:
        pytest.fail(process.stdout, pytrace=False)
