"""Compare the time per trial in a scan of 20 tests of django-redis with that of an earlier commit, side by side.

    python -m venv /tmp/suite && cd /tmp/suite
    bin/pip download --no-deps --no-binary django-redis django-redis==7.0.0 && tar xf django_redis-7.0.0.tar.gz
    bin/pip install django-redis==7.0.0 django==5.2.20 redis==8.2.1 typing_extensions msgpack
    bin/pip install pytest==9.2.0 pytest-cov pytest-mock pytest-xdist && cd -
    python benchmarks/scan_pytest.py COMMIT /tmp/suite/bin/python /tmp/suite/django_redis-7.0.0

Both scans run at the same time, each with its own Redis and peer. The time is that of the whole command, so it includes
all runs without faults. The tests run without pytest-xdist and coverage, which would slow down each start of pytest.
This takes about ten minutes.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.memory import REPOSITORY, check_out
from benchmarks.report import machine, show, table
from raftchaos.common.subprocesses.ports import free_port
from tests.support.services.real_servers import redis

TEST_COUNT = 20
MAX_SCAN_SECONDS = 1800


def copy_suite(suite: Path, project: Path, redis_port: int) -> None:
    """Make a copy of django-redis that has its own ports for Redis and for the scan's peer."""
    shutil.copytree(suite, project)
    settings = project / "tests" / "settings" / "sqlite.py"
    settings.write_text(settings.read_text().replace(":6379", f":{redis_port}"))
    peer = {"name": "suite", "listen": f"127.0.0.1:{free_port()}", "raft-listen": f"127.0.0.1:{free_port()}"}
    (project / "chaos").mkdir()
    (project / "chaos" / "peer.yaml").write_text(json.dumps(peer))


def pytest_command(python: Path, project: Path) -> list[str]:
    """Return the command that runs the first tests of the backend with the default settings."""
    pytest = [str(python), "-m", "pytest", "-q", "--no-cov", "--numprocesses=0"]
    listing = subprocess.check_output([*pytest, "--co", "tests/test_backend.py"], cwd=project, text=True, timeout=120)
    return pytest + [line for line in listing.splitlines() if line.endswith("[sqlite]")][:TEST_COUNT]


def measure(source: Path, python: Path, suite: Path) -> dict[str, Any]:
    """Scan the tests with the raftchaos in `source`, and return the figures."""
    with tempfile.TemporaryDirectory() as folder, redis(Path(folder)) as port:
        project = Path(folder) / "project"
        copy_suite(suite, project, port)
        scan = [sys.executable, "-m", "raftchaos.cli.main", "scan", "--output=json"]
        command = [*scan, "--", *pytest_command(python, project)]
        environment = {**os.environ, "PYTHONPATH": str(source), "HOME": folder}
        started_at = time.monotonic()
        process = subprocess.run(
            command, cwd=project, env=environment, stdout=subprocess.PIPE, timeout=MAX_SCAN_SECONDS
        )
        seconds = time.monotonic() - started_at
    report = json.loads(process.stdout)
    if "result" not in report:
        raise SystemExit(f"The scan with {source} has no result: {report}")
    trials = report["result"]["trials"]
    return {
        "seconds": round(seconds, 1),
        "trials": trials,
        "seconds_per_trial": round(seconds / trials, 2),
        "summary": report["summary"],
    }


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", help="the commit to compare the working tree with")
    parser.add_argument("python", type=Path, help="the interpreter that has the packages of the tests")
    parser.add_argument("suite", type=Path, help="the unpacked source archive of django-redis")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, ThreadPoolExecutor() as pool:
        Path(folder).chmod(0o755)  # Sandboxed processes must be able to read the source.
        sources = (check_out(options.commit, Path(folder) / "source"), REPOSITORY)
        before, now = pool.map(lambda source: measure(source, options.python.absolute(), options.suite), sources)
    ratio = round(now["seconds_per_trial"] / before["seconds_per_trial"], 3)
    rows = [(name, before[name], now[name]) for name in now]
    show({"machine": machine(), "before": before, "now": now, "ratio": ratio}, table(("", options.commit, "now"), rows))


if __name__ == "__main__":
    main()
