"""Fixtures for the tests of stressors."""

import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import psutil
import pytest

from tests.support.host.fault_driver import FaultDriver
from tests.support.host.stressor_processes import StressorFaultFactory, stressor_pids
from tests.support.requirements import require


@pytest.fixture
async def make(tmp_path: Path) -> AsyncIterator[StressorFaultFactory]:
    """A factory of faults with a temporary data directory. Teardown reverts them and checks that no process is left."""
    faults: list[FaultDriver] = []

    def make_fault(name: str, **parameters: object) -> FaultDriver:
        faults.append(FaultDriver(name, parameters, tmp_path))
        return faults[-1]

    yield make_fault
    for fault in faults:
        await fault.revert()
    assert not [pid for fault in faults for pid in stressor_pids(fault)]


@pytest.fixture(params=["ours", "stress-ng"])
def by(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """The implementation of the stressor: the built-in workers or stress-ng."""
    lookup = psutil.Popen(["sh", "-c", "command -v stress-ng"], stdout=subprocess.PIPE)
    stress_ng_path = lookup.communicate()[0].decode().strip()
    if request.param == "ours":
        monkeypatch.setenv("PATH", "/nonexistent")
    else:
        require(bool(stress_ng_path), "stress-ng (install the package stress-ng)")
    return str(request.param)
