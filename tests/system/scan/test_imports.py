"""Tests that a real scan with reports loads nothing of the cluster's half, which the command line could import."""

import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

EXPECTED_PACKAGES = {
    "_version",
    "capture",
    "cli",
    "common",
    "measurements",
    "probes",
    "proxy",
    "reports",
    "scan",
}
REPORTS = ("scan.html", "scan.md", "scan.xml")


@pytest.fixture
def dependency_url(tmp_path: Path) -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


def test_a_scan_loads_only_its_own_half(dependency_url: str, tmp_path: Path) -> None:
    scan = [sys.executable, "-X", "importtime", "-m", "raftchaos.cli.main", "scan"]
    report_options = [f"--report={name}" for name in REPORTS]
    job = [sys.executable, "-c", f"import urllib.request; urllib.request.urlopen({dependency_url!r}, timeout=1).read()"]
    process = subprocess.run(
        [*scan, *report_options, "--", *job], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert all((tmp_path / name).exists() for name in REPORTS), process.stderr[-2000:]
    assert set(re.findall(r"\| +raftchaos\.(\w+)", process.stderr)) == EXPECTED_PACKAGES
