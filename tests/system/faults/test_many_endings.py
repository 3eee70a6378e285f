"""Many faults of one node end as few do: all of them, whatever their number."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.host.network_namespaces import missing_namespace_requirement

BENCHMARK = Path(__file__).parents[3] / "benchmarks" / "halt.py"
MANY = "64"


@pytest.mark.parametrize("end", ["halt", "all"])
def test_many_faults_are_off_after_their_end(end: str, require: Callable[[bool, str], None]) -> None:
    """The benchmark makes a network of its own, and gives up after a minute."""
    require(not missing_namespace_requirement(), missing_namespace_requirement())
    words = [sys.executable, str(BENCHMARK), "--faults", MANY, "--ends", end]
    done = subprocess.run(words, capture_output=True, text=True, timeout=240, check=False)
    assert done.returncode == 0, done.stderr
    (seconds,) = json.loads(done.stdout.splitlines()[-1])["seconds"].values()
    assert seconds.keys() == {"partitions", "toxics", "processes"}
    assert all(value < float("inf") for value in seconds.values()), seconds
