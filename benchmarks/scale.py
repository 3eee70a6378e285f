"""Measure what each additional observer costs three voters, all as real processes on this machine.

    python benchmarks/scale.py [--observers 0 10 20 40 60] [--seconds 4]

At each size it measures the idle CPU and memory of each kind of process, the traffic on the Raft connections (from the
kernel's counters), commits through the leader with 1 and 64 in flight and through an observer with 1, and the time that
a new peer takes to join. Finally it kills the leader and measures the time until each of the newest observers has
completed a write.

Here all peers share the same cores, unlike observers on their own machines. The main processes of all but the newest
observers therefore run at a low priority. The leader then behaves as if they were remote, except that they lag. No more
observers are started than fit into free memory.
"""

from __future__ import annotations

import argparse
import asyncio
import collections
import contextlib
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import aiohttp
import psutil

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.load import Target, load, set_niceness
from benchmarks.report import machine, quantiles, show, table
from raftchaos.http_client import http_session
from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until

VOTERS = 3
START_BATCH_SIZE = 4
NICE = 19
OPTIONS = ("--insecure", "--log-level", "warning")  # `secure.py` measures the cost of TLS.
PEER_BYTES = 120 * 2**20  # The free memory that one more peer needs.
IDLE_SECONDS = 20.0
SETTLE_SECONDS = 5.0
MARK = "RAFTCHAOS_TEST_PEER"
_SOCKET = re.compile(r"(\w+):(\d+)(?:\s|$)")


def processes_by_kind(cluster: Cluster) -> dict[str, dict[str, psutil.Process]]:
    """Return each peer's processes by kind."""
    names = {str(peer.data): peer.name for peer in cluster.running()}
    processes: dict[str, dict[str, psutil.Process]] = collections.defaultdict(dict)
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            name = names.get(process.environ().get(MARK, ""))
            command_line = " ".join(process.cmdline())
            if name is not None:
                kind = (
                    "proxy" if "raftchaos.proxy" in command_line else "reaper" if "reaper" in command_line else "main"
                )
                processes[name][kind] = process
    return processes


def sockets(cluster: Cluster) -> dict[str, collections.Counter[str]]:
    """Return the bytes and data segments that each peer's Raft connections have sent and received."""
    ports = {peer.raft for peer in cluster.running()}
    pids = {peer.pid: peer.name for peer in cluster.running()}
    text = subprocess.run(["ss", "-tinpH", "state", "established"], capture_output=True, text=True, check=True).stdout
    totals: dict[str, collections.Counter[str]] = collections.defaultdict(collections.Counter)
    for head, counters in _pairs(text.splitlines()):
        owner = re.search(r"pid=(\d+)", head)
        ends = {int(end.rpartition(":")[2]) for end in head.split()[2:4]}
        if owner is not None and int(owner[1]) in pids and ends & ports:
            peer_totals = totals[pids[int(owner[1])]]
            peer_totals["connections"] += 1
            peer_totals.update({key: int(value) for key, value in _SOCKET.findall(counters)})
    return totals


def _pairs(lines: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Pair up the two lines that `ss` prints for each connection."""
    return zip(lines[::2], lines[1::2], strict=False)


def idle(cluster: Cluster, leader: PeerProcess) -> dict[str, Any]:
    """Return the idle resource use of the leader, and the means of the other voters and of the observers."""
    processes = processes_by_kind(cluster)
    cpu = {
        name: {kind: sum(process.cpu_times()[:2]) for kind, process in by_kind.items()}
        for name, by_kind in processes.items()
    }
    earlier = sockets(cluster)
    started_at = time.perf_counter()
    time.sleep(IDLE_SECONDS)
    elapsed = time.perf_counter() - started_at
    later = sockets(cluster)
    rows: dict[str, list[dict[str, float]]] = collections.defaultdict(list)
    for name, by_kind in processes.items():
        role = "leader" if name == leader.name else "voter" if cluster[name] in voters(cluster) else "observer"
        row = {f"{kind}_cpu": (sum(p.cpu_times()[:2]) - cpu[name][kind]) / elapsed * 100 for kind, p in by_kind.items()}
        row |= {f"{kind}_mib": p.memory_full_info().pss / 2**20 for kind, p in by_kind.items()}
        for key, label in (("data_segs_out", "sends"), ("bytes_sent", "bytes_out"), ("bytes_received", "bytes_in")):
            row[f"{label}_per_s"] = (later[name][key] - earlier[name][key]) / elapsed
        rows[role].append({**row, "connections": float(later[name]["connections"])})
    return {
        role: {key: round(statistics.mean(row.get(key, 0.0) for row in role_rows), 2) for key in role_rows[0]}
        for role, role_rows in rows.items()
    }


def voters(cluster: Cluster) -> list[PeerProcess]:
    """Return the voters, which are the first peers."""
    return list(cluster.peers.values())[:VOTERS]


def observers(cluster: Cluster) -> list[PeerProcess]:
    """Return the observers, which are all later peers."""
    return list(cluster.peers.values())[VOTERS:]


def grow(cluster: Cluster, target_count: int) -> dict[str, float]:
    """Start observers in batches, and return the seconds that the last batch took to become ready."""
    while (missing := target_count - len(observers(cluster))) > 0:
        for peer in observers(cluster):
            set_niceness(peer.pid, NICE)
        if psutil.virtual_memory().available < START_BATCH_SIZE * PEER_BYTES:
            raise SystemExit(f"there is no memory for more than {len(observers(cluster))} observers")
        started_at = time.perf_counter()
        batch = []
        for _ in range(min(START_BATCH_SIZE, missing)):
            peer = PeerProcess(f"node-{len(cluster.peers) + 1}", cluster.root)
            cluster.peers[peer.name] = peer
            batch.append(peer.start(voters(cluster)[0].api, ("--observer", *OPTIONS)))
        for peer in batch:
            wait_until(peer.ready, 120, f"{peer.name} is ready\n{peer.output()[-2000:]}")
        batch_seconds = time.perf_counter() - started_at
        expected = len(observers(cluster))
        wait_until(lambda expected=expected: len(voters(cluster)[0].status()["observers"]) >= expected, 60, "members")
    return {"join_seconds": round(batch_seconds, 2)} if target_count else {}


def write(peer: PeerProcess) -> Target:
    """Return the request for a committed write through this peer."""
    return Target(f"http://127.0.0.1:{peer.api}/api/v1/nodes/node-1/undrain", b"{}")


def loads(cluster: Cluster, leader: PeerProcess, seconds: int) -> dict[str, Any]:
    """Measure commits, and the leader's CPU time per commit."""
    main = [psutil.Process(leader.pid)]
    results = {f"leader, {flight}": load(write(leader), flight, seconds, main) for flight in (1, 64)}
    if observers(cluster):
        results["observer, 1"] = load(write(observers(cluster)[-1]), 1, seconds, main)
    for figures in results.values():
        figures["leader_us_per_commit"] = figures["server_us"]
    return results


async def _first_writes(peers: list[PeerProcess], started_at: float) -> list[float]:
    """Retry a write through each peer, and return the seconds from `started_at` until each succeeded."""
    async with http_session(timeout=aiohttp.ClientTimeout(3)) as session:

        async def first(peer: PeerProcess) -> float:
            while True:
                with contextlib.suppress(aiohttp.ClientError, TimeoutError):
                    async with session.post(write(peer).url, json={}) as answer:
                        if answer.status == 200:
                            return time.perf_counter() - started_at

        async with asyncio.timeout(60):
            return await asyncio.gather(*(first(peer) for peer in peers))


def failover(cluster: Cluster, leader: PeerProcess) -> dict[str, float]:
    """Kill the leader, and return the milliseconds until writes through the newest observers commit."""
    started_at = time.perf_counter()
    leader.kill()
    return quantiles(asyncio.run(_first_writes(observers(cluster)[-START_BATCH_SIZE:], started_at)))


def measure(cluster: Cluster, size: int, seconds: int) -> dict[str, Any]:
    """Take all measurements at one size."""
    result: dict[str, Any] = {"observers": size, **grow(cluster, size)}
    leader = cluster.leader()
    time.sleep(SETTLE_SECONDS)
    result["idle"] = idle(cluster, leader)
    started_at = time.perf_counter()
    result["metrics_bytes"] = len(leader.get("/metrics"))
    result["metrics_ms"] = round((time.perf_counter() - started_at) * 1e3, 1)
    result["loads"] = loads(cluster, leader, seconds)
    return {**result, **machine()}


def main() -> None:
    """Measure every size in one growing cluster and print it."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--observers", type=int, nargs="+", default=[0, 10, 20, 40, 60])
    parser.add_argument("--seconds", type=int, default=4, help="how long each load lasts")
    options = parser.parse_args()
    results: list[dict[str, Any]] = []
    with tempfile.TemporaryDirectory() as root:
        cluster = Cluster(Path(root), OPTIONS)
        try:
            cluster.start(VOTERS)
            for size in sorted(options.observers):
                results.append(measure(cluster, size, options.seconds))
                print(f"{size} observers: {results[-1]}", file=sys.stderr, flush=True)
            killed = failover(cluster, cluster.leader()) if observers(cluster) else {}
        finally:
            cluster.end()
    columns = ("main_cpu", "sends_per_s", "bytes_out_per_s", "bytes_in_per_s", "connections", "main_mib")
    rows = [
        (result["observers"], role, *(result["idle"][role][column] for column in columns))
        for result in results
        for role in result["idle"]
    ]
    figures = ("per_second", "p50_ms", "p99_ms", "leader_us_per_commit")
    commits = [
        (result["observers"], name, *(load[figure] for figure in figures))
        for result in results
        for name, load in result["loads"].items()
    ]
    text = table(("observers", "idle", *columns), rows) + "\n\n" + table(("observers", "commits by", *figures), commits)
    show({"sizes": results, "failover": killed}, text)


if __name__ == "__main__":
    main()
