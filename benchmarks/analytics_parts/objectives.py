"""Measure what it costs three real peers to analyze 1,000 series of a real Prometheus.

Each series has two weeks of history. The benchmark measures the time until all have a forecast, and how soon an
objective that is added meanwhile gets its first. It then watches the peers until each series has been fitted again,
which takes most of an hour. CPU time and memory (PSS) cover all processes of a peer, which Prometheus also scrapes.
"""

import argparse
import asyncio
import math
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import numpy as np
import psutil

from benchmarks.processes import cpu, pss_mib
from benchmarks.report import machine, show, table
from raftchaos.analytics.spec.objective import Objective, ObjectiveKind, PrometheusSource
from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials
from raftchaos.common.errors import NotFound
from tests.support.processes.cluster_driver import Cluster, PeerProcess
from tests.support.services.prometheus_server import DAY, PrometheusServer, SeriesFunction

PEERS = 3
SERIES_PER_OBJECTIVE = 50
LATE_OBJECTIVE = "late"
LATE_AFTER_SECONDS = 45.0
SAMPLE_SECONDS = 2.0
POLL_SECONDS = 30.0
MAX_FIRST_FIT_SECONDS = 1800.0
LIMITS = {
    ObjectiveKind.TRAFFIC: None,
    ObjectiveKind.ERRORS: 0.05,
    ObjectiveKind.LATENCY: 1.0,
    ObjectiveKind.SATURATION: 0.9,
}


def make_series(kind: ObjectiveKind, seed: int, now: float) -> SeriesFunction:
    """Return a disk that fills slowly, or a noisy series with a daily and a weekly season."""
    generator = np.random.default_rng(seed)
    noise = generator.normal(size=5003)
    share = generator.random()

    def value(at: float) -> float:
        deviation = float(noise[int(at // 60) % len(noise)])
        days = (at - now) / DAY
        if kind is ObjectiveKind.SATURATION:
            return 0.5 + share * (0.3 + 0.02 * days) + 0.002 * deviation
        seasons = (1 + 0.5 * math.sin(math.tau * (days + share))) * (0.7 if days % 7 > 5 else 1.0)
        return 0.2 * (LIMITS[kind] or 1000) * seasons * math.exp(0.1 * deviation)

    return value


class Meter:
    """The CPU time and the memory of the peers from now on."""

    def __init__(self, peers: list[PeerProcess]) -> None:
        self._processes = [psutil.Process(peer.pid) for peer in peers]
        self._cpu_before = [cpu([process]) for process in self._processes]
        self._sizes: list[list[float]] = [[] for _ in peers]
        self._started_at = time.monotonic()

    @property
    def seconds(self) -> float:
        """The time since the start."""
        return time.monotonic() - self._started_at

    async def sample(self, seconds: float) -> None:
        """Sample the memory for a while."""
        for _ in range(math.ceil(seconds / SAMPLE_SECONDS)):
            await asyncio.sleep(SAMPLE_SECONDS)
            for process, sizes in zip(self._processes, self._sizes, strict=True):
                sizes.append(pss_mib([process]))

    def figures(self) -> dict[str, Any]:
        """Return the figures of each peer."""
        used = [cpu([process]) - before for process, before in zip(self._processes, self._cpu_before, strict=True)]
        return {
            "seconds": round(self.seconds),
            "cores": [round(seconds / self.seconds, 3) for seconds in used],
            "medianMiB": [round(statistics.median(sizes)) for sizes in self._sizes],
            "peakMiB": [round(max(sizes)) for sizes in self._sizes],
        }


async def fit_times(client: Client, objectives: list[Objective]) -> dict[str, float]:
    """Return when each series that has a model was fitted."""
    times = {}
    for objective in objectives:
        try:
            analysis = (await client.objective_analysis(objective.name)).analysis
        except NotFound:
            continue  # Its peer has not begun yet.
        times |= {series.metric: series.fitted_at for series in analysis.series if series.fitted_at is not None}
    return times


async def measure(peers: list[PeerProcess], objectives: list[Objective], watch_seconds: float) -> dict[str, Any]:
    """Add the objectives, the last one later, and measure the first fits and the time after them."""
    *early, late = objectives
    series_count = SERIES_PER_OBJECTIVE * len(objectives)
    async with Client([f"127.0.0.1:{peers[0].api}"], credentials=Credentials(insecure=True), timeout=60) as client:
        meter = Meter(peers)
        await client.save_objectives(early)
        await meter.sample(LATE_AFTER_SECONDS)
        late_added_at = time.time()
        await client.save_objectives([late])
        first_fits: dict[str, float] = {}
        while len(first_fits) < series_count and meter.seconds < MAX_FIRST_FIT_SECONDS:
            await meter.sample(POLL_SECONDS)
            first_fits = await fit_times(client, objectives) | first_fits
        late_fits = [at for metric, at in first_fits.items() if metric.startswith(late.name)]
        result = {
            "firstFits": {"series": len(first_fits), **meter.figures()},
            "lateObjectiveSeconds": round(min(late_fits) - late_added_at) if late_fits else None,
        }
        print(result, file=sys.stderr)

        meter = Meter(peers)
        refitted_count = 0
        max_age = 0.0
        while refitted_count < series_count and meter.seconds < watch_seconds:
            await meter.sample(POLL_SECONDS)
            latest_fits = await fit_times(client, objectives)
            refitted_count = sum(at > first_fits.get(metric, math.inf) for metric, at in latest_fits.items())
            max_age = max(max_age, time.time() - min(latest_fits.values(), default=math.inf))
        return result | {"refits": {"series": refitted_count, **meter.figures()}, "oldestModelSeconds": round(max_age)}


def main(arguments: list[str]) -> None:
    """Measure, and print a table and JSON."""
    parser = argparse.ArgumentParser(prog="analytics.py objectives", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--objectives", type=int, default=20, help=f"of {SERIES_PER_OBJECTIVE} series each")
    parser.add_argument("--minutes", type=float, default=65.0, help="the longest wait for the second fits")
    options = parser.parse_args(arguments)
    all_kinds = list(ObjectiveKind)
    names = [*(f"service{number}" for number in range(1, options.objectives)), LATE_OBJECTIVE]
    kinds = {name: all_kinds[number % len(all_kinds)] for number, name in enumerate(names)}
    series: dict[str, SeriesFunction] = {}
    for name, kind in kinds.items():
        for host in range(SERIES_PER_OBJECTIVE):
            series[f'{name}{{host="host-{host}"}}'] = make_series(kind, len(series), time.time())
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder), ("--insecure",))
        try:
            cluster.start(PEERS)
            targets = [f"127.0.0.1:{peer.api}" for peer in cluster.running()]
            print(f"peers: {', '.join(targets)}", file=sys.stderr)
            with PrometheusServer(Path(folder), series, scrape_seconds=30, targets=targets) as server:
                server.wait_for_scrapes(2)
                objectives = [
                    Objective(name=name, kind=kind, source=PrometheusSource(server.url, name), below=LIMITS[kind])
                    for name, kind in kinds.items()
                ]
                result = asyncio.run(measure(cluster.running(), objectives, 60 * options.minutes))
        finally:
            cluster.end()
    result["machine"] = machine()
    rows = [(key, result["firstFits"][key], result["refits"][key]) for key in result["refits"]]
    show(result, table(("", "first fits", "until all are fitted again"), rows))
