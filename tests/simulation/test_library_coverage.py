"""PySyncObj does the work of Raft: simulated clusters run most of its `syncobj.py`."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PROGRAM = """
from tests.simulation.seeds import run_seed
for seed in range(1, 6):
    run_seed(seed, seconds=8)
"""


@pytest.mark.simulation
def test_the_simulation_runs_most_of_pysyncobj(tmp_path: Path) -> None:
    coverage = [sys.executable, "-m", "coverage"]
    data_file = f"--data-file={tmp_path / 'coverage'}"
    report_file = tmp_path / "coverage.json"
    program = tmp_path / "simulate.py"
    program.write_text(PROGRAM)
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    for arguments in (
        ["run", data_file, "--include=*/pysyncobj/syncobj.py", str(program)],
        ["json", data_file, "-o", str(report_file)],
    ):
        subprocess.run([*coverage, *arguments], cwd=ROOT, env=environment, check=True, capture_output=True, timeout=110)
    (report,) = json.loads(report_file.read_text())["files"].values()
    assert report["summary"]["percent_covered"] >= 60
    for method in ("_onTick", "__onMessageReceived", "__sendAppendEntries"):
        assert report["functions"][f"SyncObj.{method}"]["summary"]["percent_covered"] >= 60, method
