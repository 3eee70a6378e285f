"""Compare the memory and CPU use of a peer in use with those of an earlier commit, side by side.

    python benchmarks/memory.py COMMIT [--minutes 30]

Both peers start with an hour of recorded traffic, so that they make insights from the start, and relay the same four
requests a second. Each runs one experiment before the measurement, and is asked for a trend, a decomposition and a
forecast every ten minutes. Memory is the proportional set size (PSS) of all processes of a peer, which shrinks if other
processes share libraries with them. CPU time includes the processes that have exited.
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

from benchmarks.processes import cpu, pss_mib
from benchmarks.report import machine, show, table
from benchmarks.seasonal_service import SeasonalService
from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until

REPOSITORY = Path(__file__).resolve().parent.parent
SAMPLE_INTERVAL_SECONDS = 2.0
QUERY_INTERVAL_SECONDS = 600.0
WRITE_RECORDING = """
import pathlib, sys, time
import numpy as np
from raftchaos.analytics.recording import storage
from raftchaos.analytics.recording.store import ChaosAnalytics

times = time.time() + np.arange(-3600, 0, 0.25)
latencies = np.random.default_rng(1).normal(100, 5, len(times)) + 30 * np.sin(2 * np.pi * (times - times[0]) / 300)
recording = ChaosAnalytics()
recording.record_events(times, "request", endpoint="GET /cart", latency_ms=latencies)
storage.save(recording, pathlib.Path(sys.argv[1]))
"""
"""Each version runs this program, so that it gets a recording in its own format."""


def check_out(commit: str, folder: Path) -> Path:
    """Write the files of a commit to a new folder, and return the folder."""
    folder.mkdir()
    archive = subprocess.check_output(["git", "archive", commit], cwd=REPOSITORY, timeout=60)
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True, timeout=60)
    return folder


def start_peer(cluster: Cluster, name: str, source: Path, service: SeasonalService) -> None:
    """Start a peer that joins no other, from the source tree in `source`."""
    data = cluster.root / name
    data.mkdir(mode=0o700)
    with contextlib.chdir(source):  # Python imports from the working directory first.
        subprocess.run([sys.executable, "-m", "compileall", "-q", "raftchaos", "cli"], check=True, timeout=300)
        subprocess.run([sys.executable, "-c", WRITE_RECORDING, str(data)], check=True, timeout=120)
        peer = cluster.add(name, proxies=service.proxies(name))
    cluster.wait_ready()
    print(f"{name}: process {peer.pid}", file=sys.stderr)


def ask_for_analytics(peer: PeerProcess) -> None:
    """Request each analysis until it is answered. On a busy machine, the first attempt can time out."""
    for analysis in ("trends", "decompositions", "forecasts"):
        path = f"/api/v1/analytics/{analysis}/latency_p95"
        wait_until(lambda path=path: peer.get(path, 60), 300, f"{peer.name} answers {path}", 10)


async def keep_asking(peer: PeerProcess) -> None:
    """Ask for analytics at regular intervals, until cancelled."""
    while True:
        await asyncio.to_thread(ask_for_analytics, peer)
        await asyncio.sleep(QUERY_INTERVAL_SECONDS)


async def measure_peer(cluster: Cluster, service: SeasonalService, seconds: float) -> dict[str, Any]:
    """Run an experiment on a cluster's only peer, and then sample its resource use."""
    (peer,) = cluster.running()
    task_id = await asyncio.to_thread(cluster.submit, service.experiment(peer.name))
    task = await asyncio.to_thread(cluster.wait_task, task_id, 300)
    processes = [psutil.Process(peer.pid)]
    started_at = time.monotonic()
    cpu_before = cpu(processes)
    sizes = []
    async with asyncio.TaskGroup() as group:
        queries = group.create_task(keep_asking(peer))
        while time.monotonic() - started_at < seconds:
            sizes.append(await asyncio.to_thread(pss_mib, processes))
            await asyncio.sleep(SAMPLE_INTERVAL_SECONDS)
        queries.cancel()
    return {
        "experiment": task["status"],
        "mean_mib": round(statistics.mean(sizes), 1),
        "median_mib": round(statistics.median(sizes), 1),
        "peak_mib": round(max(sizes), 1),
        "cpu_percent": round(100 * (cpu(processes) - cpu_before) / (time.monotonic() - started_at), 2),
    }


async def measure(clusters: list[Cluster], service: SeasonalService, seconds: float) -> list[dict[str, Any]]:
    """Measure the peers at the same time."""
    async with service.running():
        return await asyncio.gather(*(measure_peer(cluster, service, seconds) for cluster in clusters))


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", help="the commit to compare the working tree with")
    parser.add_argument("--minutes", type=float, default=30)
    options = parser.parse_args()
    service = SeasonalService()
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        root = Path(folder)
        root.chmod(0o755)  # Sandboxed processes must be able to read the source.
        clusters = []
        for name, source in (("before", check_out(options.commit, root / "source")), ("now", REPOSITORY)):
            cluster = Cluster(root)
            stack.callback(cluster.end)
            start_peer(cluster, name, source, service)
            clusters.append(cluster)
        before, now = asyncio.run(measure(clusters, service, 60 * options.minutes))
    result = {
        "machine": machine(),
        "before": before,
        "now": now,
        "memory_ratio": round(now["mean_mib"] / before["mean_mib"], 3),
        "failed_requests": service.failed_requests,
    }
    show(result, table(("", options.commit, "now"), [(name, before[name], now[name]) for name in now]))


if __name__ == "__main__":
    main()
