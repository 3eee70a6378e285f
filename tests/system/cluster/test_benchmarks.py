"""Tests that `python -m benchmarks` gets its figures from a real peer and a real browser."""

import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from benchmarks.suite import presentation
from benchmarks.suite.results import THIS, Run
from tests.support.host.network_namespaces import missing_namespace_requirement
from tests.support.paths import REPOSITORY_ROOT
from tests.support.requirements import require, require_programs

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.timeout(900)]


def test_each_interface_has_a_figure(tmp_path: Path) -> None:
    """The exit code is ignored, because it also depends on speeds."""
    require(not missing_namespace_requirement(), missing_namespace_requirement())
    require_programs("chromium")
    page = tmp_path / "page.md"
    page.write_text(f"{presentation.BEGIN_MARKER}\n{presentation.END_MARKER}\n")
    results_file = tmp_path / "results.json"
    options = ["proxies", "metrics", f"--json={results_file}", f"--page={page}"]
    subprocess.run([sys.executable, "-m", "benchmarks", *options], cwd=REPOSITORY_ROOT, timeout=850, check=False)

    run = msgspec.json.decode(results_file.read_bytes(), type=Run)
    assert [failure for _, _, failure in run.failures() if not failure.is_not_installed] == []
    measured = {result.name.partition(".")[2] for result in run.results if result.growth(THIS)}
    assert measured == {"cli", "api", "python", "console", "scrape"}
    assert "| a scrape" in page.read_text()
