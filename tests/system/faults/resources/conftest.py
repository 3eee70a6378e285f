"""Fixtures of loads: who makes them, and that nothing of them is left."""

from __future__ import annotations

import subprocess
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import psutil
import pytest

from tests.support.host.fault_driver import FaultDriver
from tests.support.host.stressor_processes import StressorFaultFactory, stressor_pids


@pytest.fixture
async def make(tmp_path: Path) -> AsyncIterator[StressorFaultFactory]:
    """Makes faults whose data directory is a temporary one; ends whatever they have left running."""
    made: list[FaultDriver] = []

    def one(name: str, **parameters: object) -> FaultDriver:
        made.append(FaultDriver(name, parameters, tmp_path))
        return made[-1]

    yield one
    for each in made:
        await each.revert()
    assert not [pid for each in made for pid in stressor_pids(each)]


@pytest.fixture(params=["ours", "stress-ng"])
def by(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, require: Callable[[bool, str], None]) -> str:
    """Who makes the load: our own processes, or stress-ng."""
    found = psutil.Popen(["sh", "-c", "command -v stress-ng"], stdout=subprocess.PIPE)
    place = found.communicate()[0].decode().strip()
    if request.param == "ours":
        monkeypatch.setenv("PATH", "/nonexistent")
    else:
        require(bool(place), "stress-ng (install the package stress-ng)")
    return str(request.param)
