"""Measure the cost of TLS between peers, with two three-peer clusters on loopback, one of them --insecure.

    python benchmarks/secure.py [--rounds 20]

A round is fifty sequential commits at each cluster's leader, and one killed leader in each. Requests use a peer's Unix
socket, so the figures exclude the API's own TLS. `server_us` is the CPU time of all members per commit.
`benchmarks/cluster.py` includes the same measurement.
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.load import cpu
from benchmarks.report import machine, show, table
from raftchaos.blocking_http import BlockingConnection, HttpEndpoint
from raftchaos.identity.unix_socket import find_socket
from tests.support.processes.cluster_driver import ApiError, Cluster, PeerProcess

COMMITS = 50
WRITE = "/api/v1/nodes/node-1/undrain"
MODES: dict[str, tuple[str, ...]] = {"insecure": ("--insecure",), "secure": ()}


@contextlib.contextmanager
def clusters() -> Iterator[dict[str, Cluster]]:
    """Run one cluster with TLS and one without."""
    with contextlib.ExitStack() as stack:
        by_mode = {}
        for mode, extra in MODES.items():
            by_mode[mode] = Cluster(Path(stack.enter_context(tempfile.TemporaryDirectory())), extra)
            stack.callback(by_mode[mode].end)
            by_mode[mode].start(3)
        yield by_mode


def commits(peer: PeerProcess) -> list[float]:
    """Return the milliseconds of each of many writes through this peer, on one connection."""
    address = f"127.0.0.1:{peer.api}"
    path = find_socket(address)
    assert path is not None
    latencies = []
    with contextlib.closing(BlockingConnection(HttpEndpoint(address, unix_socket=path), timeout=10)) as connection:
        for _ in range(COMMITS):
            started_at = time.perf_counter()
            connection.request("POST", WRITE, "{}", {"Content-Type": "application/json"})
            connection.getresponse().read()
            latencies.append((time.perf_counter() - started_at) * 1000)
    return latencies


def failover(cluster: Cluster) -> float:
    """Kill the leader, and return the milliseconds until another peer accepts a write."""
    leader = cluster.leader()
    other = next(peer for peer in cluster.running() if peer is not leader)
    started_at = time.perf_counter()
    leader.kill()
    while True:
        with contextlib.suppress(ApiError, OSError):
            other.post(WRITE)
            break
    elapsed_ms = (time.perf_counter() - started_at) * 1000
    leader.start(extra=cluster.extra)
    cluster.wait_ready(60)
    return elapsed_ms


def compare(rounds: int) -> dict[str, dict[str, float]]:
    """Measure both clusters in alternation."""
    writes: dict[str, list[float]] = {mode: [] for mode in MODES}
    kills: dict[str, list[float]] = {mode: [] for mode in MODES}
    cpu_seconds = dict.fromkeys(MODES, 0.0)
    with clusters() as by_mode:
        for number in range(rounds):
            # The order alternates, so that one cluster's leftover work does not always slow the other.
            order = list(by_mode.items())[:: 1 if number % 2 else -1]
            for mode, cluster in order:
                leader = cluster.leader()
                processes = [psutil.Process(peer.pid) for peer in cluster.running()]
                before = cpu(processes)
                writes[mode] += commits(leader)
                cpu_seconds[mode] += cpu(processes) - before
            for mode, cluster in order:
                kills[mode].append(failover(cluster))
    figures = {mode: _figures(writes[mode], kills[mode], cpu_seconds[mode]) for mode in MODES}
    ratios = {key: round(figures["secure"][key] / figures["insecure"][key], 2) for key in figures["secure"]}
    return {**figures, "secure / insecure": ratios}


def _figures(writes: list[float], kills: list[float], cpu_seconds: float) -> dict[str, float]:
    return {
        "commit_p50_ms": round(statistics.median(writes), 2),
        "commit_p99_ms": round(statistics.quantiles(writes, n=100)[98], 2),
        "server_us": round(cpu_seconds / len(writes) * 1e6),
        "failover_p50_ms": round(statistics.median(kills), 1),
        "failover_max_ms": round(max(kills), 1),
    }


def rows(by_mode: dict[str, dict[str, float]]) -> str:
    """Format the figures as a table."""
    columns = tuple(by_mode["secure"])
    return table(
        ("", *columns), [(mode, *(figures[column] for column in columns)) for mode, figures in by_mode.items()]
    )


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=20)
    options = parser.parse_args()
    result: dict[str, Any] = {"machine": machine()}
    result |= {"tls": compare(options.rounds), "after": machine()}
    show(result, rows(result["tls"]))


if __name__ == "__main__":
    main()
