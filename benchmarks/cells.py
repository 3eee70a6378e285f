"""Measure the time that the cells of a result matrix spend without a fault.

    python benchmarks/cells.py [--against VENV]

Run it as root. It takes about ten minutes for each installation. On a simulated host, a worker takes jobs from Redis,
and is judged by a URL and an audit. Its link gets the short outage, which has three steps and has to learn the link's
baseline, and is then slow. A second worker stops at its first error, and is restarted.
"""

import argparse
import contextlib
import json
import sys
import tempfile
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import machine, show, table
from tests.support.host.running_system import FILES, start_as, start_restartable, wait_for
from tests.support.host.simulated_hosts import simulated_hosts
from tests.support.services import job_shop

SHOP = f"http://127.0.0.1:{job_shop.PORT}"


class CellTimes(NamedTuple):
    """The seconds of a cell without a fault."""

    before: float
    between_steps: float
    after: float
    """Until the next cell is submitted, which includes a restart."""


def run_cells(venv: Path, worker: str) -> list[dict[str, Any]]:
    """Run some cells of a worker on a new host, and return their tasks in order."""
    source = Path(job_shop.__file__).read_text()
    with tempfile.TemporaryDirectory() as folder, simulated_hosts(Path(folder), "a") as (host,):
        host.run(
            f"cd {host.folder} && mkdir -m 755 {FILES}",
            f"export PATH={venv}/bin:$PATH OPENBLAS_NUM_THREADS=1 RAFTCHAOS_PEER=127.0.0.1:7480",
            f"raftchaos peer --plugins {FILES} &> peer.log &",
        )
        start_as(host, "redis", "redis-server --save ''")
        wait_for(host, "redis-cli ping")
        for name in ("shop", worker):
            start_restartable(host, name, source)
        wait_for(host, f"raftchaos status --wait && curl -fs {SHOP}")
        checks = f"--url {SHOP}/ --audit 'POST {SHOP}/orders/{{record}}' '/orders/{{record}}'"
        restart = f"--allow restartService --restart-command {worker} restart-{worker}"
        host.run(f"raftchaos init --service {worker} {checks} {restart}")
        # Only the last experiment, the start during an outage, has the command for a restart.
        result = host.attempt("raftchaos run chaos/experiments/[19]-* --report report.json 2>&1", timeout=1200)
        report_file = host.folder / "report.json"
        if not report_file.exists():
            sys.exit(result.output)
        tasks = [report["task"] for report in json.loads(report_file.read_text())["reports"]]
    return sorted((task for task in tasks if task["name"].startswith(worker)), key=lambda task: task["submittedMs"])


def times_of(task: dict[str, Any], next_ms: int) -> CellTimes:
    """Return the times of a cell, given the moment at which the next one was submitted."""
    faults = [(run["activeMs"], run["endedMs"]) for step in task["steps"] for run in step["runs"]]
    between_ms = sum(start_ms - end_ms for (_, end_ms), (start_ms, _) in pairwise(faults))
    return CellTimes((faults[0][0] - task["submittedMs"]) / 1000, between_ms / 1000, (next_ms - faults[-1][1]) / 1000)


def measure(venv: Path) -> list[list[object]]:
    """Return a row for each cell of each worker."""
    rows: list[list[object]] = []
    for worker in ("worker", "stalling-worker"):
        outage, slow, *_ = run_cells(venv, worker)
        for task, next_ms in ((outage, slow["submittedMs"]), (slow, slow["endedMs"])):
            times = times_of(task, next_ms)
            rows.append([str(venv), task["name"], task["verdict"], *map(round, times), round(sum(times))])
    return rows


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", type=Path, metavar="VENV", help="also measure the raftchaos in this environment")
    venvs = filter(None, [Path(sys.prefix), parser.parse_args().against])
    with contextlib.redirect_stdout(sys.stderr):  # A host's shell prints its commands.
        rows = [row for venv in venvs for row in measure(venv.absolute())]
    head = ["installation", "cell", "verdict", "before", "between steps", "after", "seconds without a fault"]
    show({**machine(), "rows": rows}, table(head, rows))


if __name__ == "__main__":
    main()
