"""Compare writes through the HTTP API of two builds of raftchaos, and of etcd if it is installed.

    git clone . /tmp/earlier && git -C /tmp/earlier checkout COMMIT
    python benchmarks/writes.py --against /tmp/earlier [--rounds 3] [--seconds 4] [--flight 64]

Each build runs three peers on loopback with --insecure. The leader receives `POST /api/v1/nodes/node-1/undrain`, which
is one Raft command. `leader_us` and `follower_us` are the main process's CPU time per write on the leader and on each
follower, which hardly depends on other load. As root, all processes run with a higher priority. The other build runs
with the packages of this one.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

import psutil

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.etcd import etcd, is_etcd_installed
from benchmarks.load import WARM_UP, Target, cpu, load, set_niceness
from benchmarks.report import cell, machine, show, spread, table
from tests.support.processes.cluster_driver import Cluster

THIS_CHECKOUT = Path(__file__).resolve().parent.parent
HIGH_PRIORITY = -10  # The niceness of all measured processes.
Figures = dict[str, float]


def measure_writes(cluster: Cluster, flight: int, seconds: int) -> Figures:
    """Measure a write load on this cluster's leader."""
    leader = cluster.leader()
    target = Target(f"http://127.0.0.1:{leader.api}/api/v1/nodes/node-1/undrain", b"{}")
    leading = [psutil.Process(leader.pid)]
    following = [psutil.Process(peer.pid) for peer in cluster.running() if peer is not leader]
    before = cpu(leading), cpu(following)
    figures = load(target, flight, seconds, leading + following)
    writes = figures["per_second"] * (seconds + WARM_UP)
    figures["leader_us"] = round((cpu(leading) - before[0]) / writes * 1e6)
    figures["follower_us"] = round((cpu(following) - before[1]) / writes / len(following) * 1e6)
    return figures


def main() -> None:
    """Measure in turns and print it."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", type=Path, help="folder of another build")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=4, help="how long each load lasts")
    parser.add_argument("--flight", type=int, default=64, help="writes under way at any time")
    parser.add_argument("--other-options", default="", help="further options for the peers of the other build")
    options = parser.parse_args()
    result: dict[str, list[Figures]] = {}
    set_niceness(os.getpid(), HIGH_PRIORITY)
    with contextlib.ExitStack() as stack:

        def folder() -> Path:
            return Path(stack.enter_context(tempfile.TemporaryDirectory()))

        contenders: dict[str, Callable[[], Figures]] = {}
        for name, build in (("this build", THIS_CHECKOUT), ("the other build", options.against)):
            if build is not None:
                further_options = [] if build is THIS_CHECKOUT else options.other_options.split()
                cluster = Cluster(folder(), ("--insecure", *further_options))
                stack.callback(cluster.end)
                with contextlib.chdir(build):  # `python -m` imports from the working directory.
                    cluster.start(3)
                for peer in cluster.running():
                    set_niceness(peer.pid, HIGH_PRIORITY)
                contenders[name] = lambda cluster=cluster: measure_writes(cluster, options.flight, options.seconds)
        if is_etcd_installed():
            etcd_cluster = stack.enter_context(etcd(folder()))
            for process in etcd_cluster.processes:
                set_niceness(process.pid, HIGH_PRIORITY)
            contenders["etcd, JSON gateway"] = lambda: load(
                etcd_cluster.gateway, options.flight, options.seconds, etcd_cluster.processes
            )
        for _ in range(options.rounds):
            for name, measure in contenders.items():
                result.setdefault(name, []).append(measure())
    figures = {name: spread(rounds) for name, rounds in result.items()}
    columns = ("per_second", "p50_ms", "p99_ms", "server_us", "leader_us", "follower_us")
    rows = [
        (name, *(cell(spreads[column]) if column in spreads else "" for column in columns))
        for name, spreads in figures.items()
    ]
    show({"machine": machine(), "writes": figures}, table(("who", *columns), rows))


if __name__ == "__main__":
    main()
