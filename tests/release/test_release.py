"""Tests that the artifacts that `make release` puts into `dist` work without the source tree."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import pytest

from raftchaos._version import VERSION
from tests.support.services.containerd import Containerd, container

__all__ = ["container"]  # a fixture

DIST: Final = Path(__file__).parents[2] / "dist"
_IMPORT_ANALYTICS: Final = """
import importlib, pkgutil
from raftchaos import analytics
for module in pkgutil.walk_packages(analytics.__path__, "raftchaos.analytics."):
    importlib.import_module(module.name)
"""
"""A program that imports every module that needs the large libraries, which the image trims."""
IMAGE: Final = "docker.io/library/raftchaos:latest"

pytestmark = pytest.mark.timeout(600)

Run = Callable[..., str]


@pytest.fixture(scope="module")
def installed() -> Iterator[Run]:
    """Return a function that runs a program from an empty folder, where only the wheel is installed."""
    with tempfile.TemporaryDirectory(prefix="raftchaos-wheel-") as folder:
        programs = Path(folder) / "environment" / "bin"
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
        environment |= {"XDG_STATE_HOME": folder, "PATH": f"{programs}:{environment['PATH']}"}

        def run(*arguments: str) -> str:
            process = subprocess.run(
                arguments, cwd=folder, env=environment, capture_output=True, text=True, check=False
            )
            assert process.returncode == 0, process.stdout + process.stderr
            return process.stdout

        run(sys.executable, "-m", "venv", str(programs.parent))
        (wheel,) = DIST.glob("*.whl")  # `make release` builds it before it starts these tests.
        run(str(programs / "pip"), "install", str(wheel))
        yield run


def test_the_wheel_runs_the_demonstration(installed: Run) -> None:
    assert installed("raftchaos", "--version") == f"raftchaos {VERSION}\n"
    assert "passed" in installed("raftchaos", "demo")


def test_the_image_runs_what_the_wheel_does(container: Containerd) -> None:
    def run(*arguments: str) -> str:
        command = ["ctr", "--address", container.socket, "run", "--rm", IMAGE, "release", *arguments]
        process = subprocess.run(command, capture_output=True, text=True, check=False)
        assert process.returncode == 0, process.stdout + process.stderr
        return process.stdout

    container.ctr("images", "import", str(DIST / "raftchaos-image.tar"))
    assert run("raftchaos", "--version") == f"raftchaos {VERSION}\n"
    assert run("/bin/sh", "-c", "id -u; echo eu.1 | tr . -").split() == ["65532", "eu-1"]  # as deploy/kubernetes does
    run("python3", "-c", _IMPORT_ANALYTICS)
    assert "passed" in run("raftchaos", "demo")
