"""Tests that all faults of a node are reverted, however many there are."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.host.network_namespaces import missing_namespace_requirement
from tests.support.requirements import require

BENCHMARK = Path(__file__).parents[3] / "benchmarks" / "halt.py"
FAULT_COUNT = "64"


@pytest.mark.parametrize("end", ["halt", "all"])
@pytest.mark.root
def test_many_faults_are_all_reverted(end: str) -> None:
    """The benchmark creates its own network, and gives up after a minute."""
    require(not missing_namespace_requirement(), missing_namespace_requirement())
    command = [sys.executable, str(BENCHMARK), "--faults", FAULT_COUNT, "--ends", end]
    process = subprocess.run(command, capture_output=True, text=True, timeout=240, check=False)
    assert process.returncode == 0, process.stderr
    (seconds,) = json.loads(process.stdout.splitlines()[-1])["seconds"].values()
    assert seconds.keys() == {"partitions", "toxics", "processes"}
    assert all(value < float("inf") for value in seconds.values()), seconds
