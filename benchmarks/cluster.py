"""Benchmark a cluster of three real peers on loopback, next to a three-member etcd if it is installed.

    python benchmarks/cluster.py [--rounds 3] [--seconds 4] [--kills 20]

Commits are measured in alternation, with 1 and 64 in flight: `POST /api/v1/nodes/NAME/undrain` at the leader, which is
one Raft command that is applied before the response; the log alone, without HTTP; and a put to etcd's leader, by its
native gRPC and by its JSON gateway. Both systems sync every write to the same disk, and both run without TLS.
`server_us` is the CPU time of all members per write. Unlike the other figures, it hardly depends on other load on the
machine.

It then measures the cost of TLS for a commit and a failover (`secure.py`), idle CPU and memory, and the startup time of
the CLI.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import psutil

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.consensus import ask, replicas
from benchmarks.etcd import Etcd, etcd, is_etcd_installed
from benchmarks.load import Target, cpu, load
from benchmarks.report import cell, machine, show, spread, table
from benchmarks.secure import compare
from benchmarks.secure import rows as tls_rows
from tests.support.processes.cluster_driver import Cluster, PeerProcess

IDLE_SECONDS = 20.0
FLIGHTS = (1, 64)
Rounds = dict[str, list[dict[str, float]]]


def processes(cluster: Cluster) -> list[psutil.Process]:
    """Return the main processes of all peers."""
    return [psutil.Process(peer.pid) for peer in cluster.running()]


def api_write_target(peer: PeerProcess) -> Target:
    """Return the request for a committed write through this peer's API."""
    return Target(f"http://127.0.0.1:{peer.api}/api/v1/nodes/node-1/undrain", b"{}")


def log_only_commits(options: argparse.Namespace) -> Rounds:
    """Measure the Raft log alone, without HTTP."""

    async def measure() -> Rounds:
        async with replicas() as children:
            result: Rounds = {}
            for flight in FLIGHTS:
                for _ in range(options.rounds):
                    before = cpu(members := [psutil.Process(child.pid) for child in children.values()])
                    figures = await ask(children["a"], do="write", flight=flight, seconds=options.seconds)
                    cores = (cpu(members) - before) / options.seconds
                    figures["server_us"] = round(cores / figures["per_second"] * 1e6)
                    result.setdefault(f"raftchaos, the log alone, {flight}", []).append(figures)
            return result

    return asyncio.run(measure())


def verified_etcd_load(etcd_: Etcd, target: Target, flight: int, seconds: int) -> dict[str, float]:
    """Load etcd, and exit if it did not store every put. gRPC reports errors with HTTP status 200."""
    before = etcd_.revision()
    figures = load(target, flight, seconds, etcd_.processes)
    if etcd_.revision() - before < figures["per_second"] * seconds:
        raise SystemExit(f"etcd answered {figures['per_second'] * seconds} puts and did not write them all")
    return figures


def commits(options: argparse.Namespace) -> dict[str, dict[str, list[float]]]:
    """Measure the commits of all systems in alternation."""
    result: Rounds = {}
    with contextlib.ExitStack() as stack:
        roots = [Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(2)]
        cluster = Cluster(roots[0], ("--insecure",))
        stack.callback(cluster.end)
        cluster.start(3)
        ours = api_write_target(cluster.leader())
        etcd_cluster = stack.enter_context(etcd(roots[1])) if is_etcd_installed() else None
        for flight in FLIGHTS:
            for _ in range(options.rounds):
                figures = load(ours, flight, options.seconds, processes(cluster))
                result.setdefault(f"raftchaos, HTTP API, {flight}", []).append(figures)
                for name in ("grpc", "gateway") if etcd_cluster is not None else ():
                    figures = verified_etcd_load(etcd_cluster, getattr(etcd_cluster, name), flight, options.seconds)
                    result.setdefault(f"etcd, {name}, {flight}", []).append(figures)
    result |= log_only_commits(options)
    return {name: spread(rounds) for name, rounds in result.items()}


def usage(peer: PeerProcess) -> dict[str, dict[str, float]]:
    """Return the CPU seconds and resident MiB of each process of a peer."""
    usage_by_kind = {}
    for process in [psutil.Process(peer.pid), *peer.children()]:
        command_line = " ".join(process.cmdline())
        kind = "proxy" if "raftchaos.proxy" in command_line else "reaper" if "reaper" in command_line else "main"
        if kind == "main" and process.pid != peer.pid:
            continue  # This is the analyst, which starts only with the first traffic or query.
        times = process.cpu_times()
        usage_by_kind[kind] = {"cpu": times.user + times.system, "rss_mib": round(process.memory_info().rss / 2**20, 1)}
    return usage_by_kind


def idle(cluster: Cluster) -> dict[str, dict[str, dict[str, float]]]:
    """Return each idle process's CPU use, in percent of a core, and its resident MiB."""
    before = {peer.name: usage(peer) for peer in cluster.running()}
    started_at = time.perf_counter()
    time.sleep(IDLE_SECONDS)
    elapsed = time.perf_counter() - started_at
    result = {}
    for peer in cluster.running():
        after = usage(peer)
        result[peer.name + (" (leader)" if peer is cluster.leader() else "")] = {
            kind: {
                "cpu_percent": round((after[kind]["cpu"] - before[peer.name][kind]["cpu"]) / elapsed * 100, 2),
                "rss_mib": after[kind]["rss_mib"],
            }
            for kind in after
        }
    return result


def help_seconds() -> dict[str, float]:
    """Return the wall seconds of `raftchaos --help` and of an empty Python program."""
    result = {}
    for name, arguments in (("help", ["-m", "raftchaos.cli.main", "--help"]), ("python", ["-c", "pass"])):
        times = []
        for _ in range(7):
            started_at = time.perf_counter()
            subprocess.run([sys.executable, *arguments], check=True, capture_output=True)
            times.append(time.perf_counter() - started_at)
        result[name] = round(statistics.median(times), 3)
    return result


def main() -> None:
    """Measure everything and print it."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=4, help="how long each load lasts")
    parser.add_argument("--kills", type=int, default=20, help="leaders killed with and without TLS")
    options = parser.parse_args()
    result: dict[str, Any] = {"machine": machine()}
    result["commits"] = commits(options)
    result["tls"] = compare(options.kills)
    with tempfile.TemporaryDirectory() as root:
        cluster = Cluster(Path(root), ("--insecure",))
        try:
            result["idle"] = idle(cluster.start(3))
        finally:
            cluster.end()
    result |= {"cli": help_seconds(), "after": machine()}
    columns = ("per_second", "p50_ms", "p99_ms", "server_us", "client_cores")
    rows = [
        (name, *(cell(figures[column]) if column in figures else "" for column in columns))
        for name, figures in result["commits"].items()
    ]
    show(result, table(("who, in flight", *columns), rows) + "\n\n" + tls_rows(result["tls"]))


if __name__ == "__main__":
    main()
