"""PySyncObj does the work of Raft: simulated clusters run most of its `syncobj.py`."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
SEEDS = 5


@pytest.mark.simulation
def test_the_simulation_runs_most_of_pysyncobj(tmp_path: Path) -> None:
    coverage = [sys.executable, "-m", "coverage"]
    data_file = f"--data-file={tmp_path / 'coverage'}"
    report_file = tmp_path / "coverage.json"
    simulation = ["-m", "tests.simulation", "--digests", "--seeds", str(SEEDS), "--seconds", "8"]
    for arguments in (
        ["run", data_file, "--include=*/pysyncobj/syncobj.py", *simulation],
        ["json", data_file, "-o", str(report_file)],
    ):
        subprocess.run([*coverage, *arguments], cwd=ROOT, check=True, capture_output=True, timeout=110)
    (report,) = json.loads(report_file.read_text())["files"].values()
    assert report["summary"]["percent_covered"] >= 60
    for method in ("_onTick", "__onMessageReceived", "__sendAppendEntries"):
        assert report["functions"][f"SyncObj.{method}"]["summary"]["percent_covered"] >= 60, method
