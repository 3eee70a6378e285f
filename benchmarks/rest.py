"""Measure the resources that a peer uses while it has nothing to do.

    python benchmarks/rest.py [--rounds 3] [--seconds 10]
    python benchmarks/rest.py --against OTHER_VENV --seconds 3600 [--stand-ins 50]

With `--against`, an observer of this installation is compared with one of another, each in a cluster with three voters.
Memory is the median of the anonymous memory of all its processes. CPU time includes the processes that have exited, and
so the fits of the forecasts. Bytes include the headers of the packets. Afterwards, stand-ins for further observers join
both clusters, which shows what each costs the leader. This takes about eight minutes more, and needs `ss`. The
stand-ins import internal modules, so pass `--stand-ins 0` if the other installation is 0.4.0.

Otherwise, the peer is the one of the pytest fixture. `ready_s` is the time from its first use until it has a proxy, and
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
from benchmarks.rest_parts.side_by_side import compare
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


def show_comparison(options: argparse.Namespace) -> None:
    """Compare this installation with the other one, and print the figures."""
    with tempfile.TemporaryDirectory() as root:
        other, own = compare(
            [options.against, Path(sys.prefix)],
            Path(root),
            seconds=options.seconds,
            stand_ins=options.stand_ins,
            first_port=options.first_port,
        )
    rows = [[name, f"{other[name]:.4g}", f"{own[name]:.4g}", f"{own[name] / other[name]:.2f}"] for name in own]
    show({"machine": machine(), "other": other, "own": own}, table(["figure", "other", "this", "ratio"], rows))


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=10, help="how long the rest is watched")
    parser.add_argument("--against", type=Path, help="the virtual environment of the installation to compare with")
    parser.add_argument("--stand-ins", type=int, default=50, help="0 leaves out the measurement of the leaders")
    parser.add_argument("--first-port", type=int, default=17600, help="the comparison uses 20 ports from this one on")
    options = parser.parse_args()
    if options.against is not None:
        show_comparison(options)
        return
    with tempfile.TemporaryDirectory() as root:
        figures = spread([measure(Path(root) / str(number), options.seconds) for number in range(options.rounds)])
    show({"machine": machine(), **figures}, table(list(figures), [[cell(values) for values in figures.values()]]))


if __name__ == "__main__":
    main()
