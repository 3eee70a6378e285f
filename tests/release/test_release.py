"""What `make release` has put into `dist` works for somebody who has nothing else of raftchaos."""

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
_ANALYTICS: Final = """
import importlib, pkgutil
from raftchaos import analytics
for module in pkgutil.walk_packages(analytics.__path__, "raftchaos.analytics."):
    importlib.import_module(module.name)
"""
"""Imports all that needs the large libraries, of which the image leaves parts out."""
IMAGE: Final = "docker.io/library/raftchaos:latest"

pytestmark = pytest.mark.timeout(600)

Run = Callable[..., str]


@pytest.fixture(scope="module")
def installed() -> Iterator[Run]:
    """Runs a program of an environment that has the wheel and what it depends on, from an empty folder."""
    with tempfile.TemporaryDirectory(prefix="raftchaos-wheel-") as folder:
        programs = Path(folder) / "environment" / "bin"
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
        environment |= {"XDG_STATE_HOME": folder, "PATH": f"{programs}:{environment['PATH']}"}

        def run(*words: str) -> str:
            done = subprocess.run(words, cwd=folder, env=environment, capture_output=True, text=True, check=False)
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stdout

        run(sys.executable, "-m", "venv", str(programs.parent))
        (wheel,) = DIST.glob("*.whl")  # `make release` makes it, and starts these tests
        run(str(programs / "pip"), "install", str(wheel))
        yield run


def test_the_wheel_runs_the_demonstration(installed: Run) -> None:
    assert installed("raftchaos", "--version") == f"raftchaos {VERSION}\n"
    assert "passed" in installed("raftchaos", "demo")


def test_the_image_runs_what_the_wheel_does(container: Containerd) -> None:
    def run(*words: str) -> str:
        command = ["ctr", "--address", container.socket, "run", "--rm", IMAGE, "release", *words]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    container.ctr("images", "import", str(DIST / "raftchaos-image.tar"))
    assert run("raftchaos", "--version") == f"raftchaos {VERSION}\n"
    assert run("/bin/sh", "-c", "id -u; echo eu.1 | tr . -").split() == ["65532", "eu-1"]  # as deploy/kubernetes does
    run("python3", "-c", _ANALYTICS)
    assert "passed" in run("raftchaos", "demo")
