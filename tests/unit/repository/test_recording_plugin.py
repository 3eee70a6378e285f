"""A live scan leaves its recording behind only if its test fails."""

import os
import re
import subprocess
import sys
from pathlib import Path

from tests.support.paths import REPOSITORY_ROOT

TESTS = """
import pathlib, pytest
from tests.support.live_scans import live_scan

@pytest.mark.parametrize("outcome", ["passed", "failed"])
def test_scan(outcome):
    with live_scan(f"{pathlib.Path.cwd().name}/{outcome}") as command:
        pathlib.Path(command[-1].removeprefix("--record=")).write_text(outcome)
    assert outcome == "passed"
"""


def test_only_a_failed_test_keeps_its_recording_and_names_it(tmp_path: Path) -> None:
    (tmp_path / "test_scans.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.scan_recordings.plugin", "test_scans.py"]
    variables = {"PYTHONPATH": str(REPOSITORY_ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PATH": os.defpath}

    run = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=100, check=False)

    (file,) = map(Path, re.findall(r"^/.*\.scan\.xz$", run.stdout, re.MULTILINE))
    try:
        assert file.read_text() == "failed"
        assert not list(file.parent.glob(f"{tmp_path.name}-passed-*"))
    finally:
        file.unlink()
