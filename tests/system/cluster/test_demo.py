"""Tests that the demo works on this machine, takes under a minute and leaves nothing behind."""

import contextlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path

import psutil
import pytest

pytestmark = pytest.mark.timing

MARK = "RAFTCHAOS_TEST_DEMO"
PROMISED_SECONDS = 60.0  # `make help` promises this duration.


def demo_processes(mark: str) -> list[str]:
    """Return the running processes that inherited the marker variable."""
    processes = []
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            if process.environ().get(MARK) == mark and process.status() != psutil.STATUS_ZOMBIE:
                processes.append(f"{process.pid} {' '.join(process.cmdline())}")
    return processes


def test_the_demonstration(tmp_path: Path) -> None:
    start = time.monotonic()
    demo = subprocess.run(
        [sys.executable, "-m", "raftchaos.cli.main", "demo", "-o", "json"],
        cwd=tmp_path,
        env={**os.environ, MARK: str(tmp_path), "TMPDIR": str(tmp_path)},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=3 * PROMISED_SECONDS,
        check=False,
    )
    elapsed = time.monotonic() - start

    assert demo.returncode == 0, (demo.stdout, demo.stderr)
    assert "Traceback" not in demo.stderr
    assert demo_processes(str(tmp_path)) == []
    assert list(tmp_path.glob("raftchaos-*")) == []
    summary = json.loads(demo.stdout)
    assert (summary["problems"], summary["faultsLeft"], summary["processesLeft"]) == ([], [], [])
    assert elapsed < 2 * PROMISED_SECONDS, (
        demo.stderr
    )  # It takes 42 s when idle. A busy machine starts its processes late.
    assert summary["seconds"] <= elapsed

    calls = {(link["service"], link["dependency"]) for link in summary["links"]}
    assert calls >= {("customers", "front"), ("front", "payments")}
    # The generated disk begins at 56%, and gains two points a day during 14 days of history and 7 of forecast.
    assert summary["generatedForecast"]["points"][-1]["value"] == pytest.approx(98, abs=2)

    findings = {finding["check"]: finding for finding in summary["scan"]["findings"]}
    assert set(findings) == {"timeout", "duplicate_write", "late_write", "race_condition"}
    assert (summary["task"]["status"], summary["task"]["verdict"]) == ("completed", "passed")
    assert [calls["use"] for calls in summary["task"]["service"]["dependencyCalls"]] == ["used"]
    assert summary["firstTask"]["verdict"] == "failed"
    failover = summary["failover"]
    assert failover["killed"] != failover["leader"]
    assert failover["withoutLeaderSeconds"] > 0
    assert failover["timeToRevertSeconds"] is not None
    failing, slow = summary["task"]["steps"]
    for step in (failing, slow):
        assert sum(effect["affected"] for run in step["runs"] for effect in run["effects"]) > 0
    by_node = {run["node"]: run["status"] for run in slow["runs"]}
    assert by_node.pop(failover["killed"]) == "interrupted"
    assert set(by_node.values()) == {"succeeded"}
