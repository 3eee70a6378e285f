"""Measure a single peer's startup and its idle resource use.

    python benchmarks/rest.py [--rounds 3] [--seconds 10]

The peer is the one of the pytest fixture. `ready_s` is the time from its first use until it has a proxy, and
`start_cpu_s` is the CPU time of its processes until then. Memory is the proportional set size, which shrinks if other
Python processes share libraries with the peer. `own_mib` is the unshared memory.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from pathlib import Path

import psutil

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import cell, machine, show, spread, table
from raftchaos.testing.chaos import Chaos
from raftchaos.testing.shared_peer import join_shared_peer

SETTLE_SECONDS = 3.0  # seconds


def cpu(processes: list[psutil.Process]) -> float:
    """Return the CPU seconds that these processes have used, with microsecond precision."""
    threads = [
        schedstat for process in processes for schedstat in Path(f"/proc/{process.pid}/task").glob("*/schedstat")
    ]
    return sum(int(schedstat.read_text().split()[0]) for schedstat in threads) / 1e9


def measure(folder: Path, seconds: float) -> dict[str, float]:
    """Start one peer and measure it."""
    started_at = time.perf_counter()
    with join_shared_peer(folder) as member, Chaos(member).proxy("idle", "127.0.0.1:9"):
        ready = time.perf_counter() - started_at
        main = next(
            candidate
            for candidate in psutil.process_iter(["cmdline"])
            if member.peer in (candidate.info["cmdline"] or ())
        )
        start_cpu = cpu([main, *main.children()])
        time.sleep(SETTLE_SECONDS)
        processes = [main, *main.children()]
        before = cpu(processes)
        time.sleep(seconds)
        memory = [process.memory_full_info() for process in processes]
        return {
            "ready_s": round(ready, 2),
            "start_cpu_s": round(start_cpu, 2),
            "processes": len(processes),
            "cpu_percent": round((cpu(processes) - before) / seconds * 100, 2),
            "mib": round(sum(info.pss for info in memory) / 2**20, 1),
            "own_mib": round(sum(info.uss for info in memory) / 2**20, 1),
        }


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=10, help="how long the rest is watched")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as root:
        figures = spread([measure(Path(root) / str(number), options.seconds) for number in range(options.rounds)])
    show({"machine": machine(), **figures}, table(list(figures), [[cell(values) for values in figures.values()]]))


if __name__ == "__main__":
    main()
