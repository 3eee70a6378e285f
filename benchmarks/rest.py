"""What a single peer takes to start, and then while nothing happens.

    python benchmarks/rest.py [--rounds 3] [--seconds 10]

The peer is that of the pytest fixture: `ready_s` is the time from its first use until it has a proxy, and
`start_cpu_s` the CPU time of the peer's processes until then. Memory is the proportional set size, so other Python
processes on the machine, which share libraries with the peer, make it smaller; `own_mib` is what it shares with nobody.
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

SETTLE = 3.0  # seconds


def cpu(processes: list[psutil.Process]) -> float:
    """CPU seconds of these processes so far, to the microsecond."""
    threads = [each for process in processes for each in Path(f"/proc/{process.pid}/task").glob("*/schedstat")]
    return sum(int(each.read_text().split()[0]) for each in threads) / 1e9


def measured(folder: Path, seconds: float) -> dict[str, float]:
    """One peer from its start."""
    began = time.perf_counter()
    with join_shared_peer(folder) as member, Chaos(member).proxy("idle", "127.0.0.1:9"):
        ready = time.perf_counter() - began
        main = next(one for one in psutil.process_iter(["cmdline"]) if member.peer in (one.info["cmdline"] or ()))
        started = cpu([main, *main.children()])
        time.sleep(SETTLE)
        processes = [main, *main.children()]
        before = cpu(processes)
        time.sleep(seconds)
        memory = [process.memory_full_info() for process in processes]
        return {
            "ready_s": round(ready, 2),
            "start_cpu_s": round(started, 2),
            "processes": len(processes),
            "cpu_percent": round((cpu(processes) - before) / seconds * 100, 2),
            "mib": round(sum(each.pss for each in memory) / 2**20, 1),
            "own_mib": round(sum(each.uss for each in memory) / 2**20, 1),
        }


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=10, help="how long the rest is watched")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as root:
        found = spread([measured(Path(root) / str(number), options.seconds) for number in range(options.rounds)])
    show({"machine": machine(), **found}, table(list(found), [[cell(each) for each in found.values()]]))


if __name__ == "__main__":
    main()
