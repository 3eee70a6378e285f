"""Measure the events recorded per second on one core, and the memory of a full recording.

A batch has columns for the type, 200 endpoints, a protocol, a node, a status and a latency, in time order over
`--seconds`. For the memory, a year of ring buffers is filled at every resolution with 200 endpoints, 20 of which have
latencies of 100 requests a second. Rates use CPU time, so that other load does not affect them; rates by wall time are
shown too.
"""

from __future__ import annotations

import argparse
import resource
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from benchmarks.report import machine, show, table
from raftchaos.analytics.recording import storage
from raftchaos.analytics.recording.buckets import RESOLUTIONS, Resolution
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.core.stats.histogram import LogHistogram
from raftchaos.core.stats.traffic_bucket import TrafficBucket

NOW = 1_700_000_000
ENDPOINTS = [f"GET /service/{number}" for number in range(200)]


def main(arguments: list[str]) -> None:
    """Measure, and print a table and JSON."""
    parser = argparse.ArgumentParser(prog="analytics.py recording", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--sigma", type=float, default=0.5, help="of the log-normal latencies that fill the memory")
    options = parser.parse_args(arguments)
    # This runs first, since reusing freed memory would hide the growth.
    figures: dict[str, float] = memory(options.sigma)
    for name, run in (("batch", batch(options.rows, options.seconds)), ("single", single(options.rows // 4))):
        cpu, wall = timed(run)
        rows = options.rows if name == "batch" else options.rows // 4
        figures |= {f"{name}_rows_per_cpu_second": round(rows / cpu), f"{name}_rows_per_second": round(rows / wall)}
    rows = [[name, f"{value:,}"] for name, value in figures.items()]
    show({**machine(), **figures}, table(["recording", "measured"], rows))


def timed(run: Callable[[], None]) -> tuple[float, float]:
    """Return the CPU time and the wall time of a call, in seconds."""
    cpu = time.process_time()
    wall = time.perf_counter()
    run()
    return time.process_time() - cpu, time.perf_counter() - wall


def batch(rows: int, seconds: int) -> Callable[[], None]:
    """Return a function that records one batch of columns."""
    rng = np.random.default_rng(1)
    times = NOW + np.arange(rows) * (seconds / rows)
    endpoint = [ENDPOINTS[index] for index in (200 * rng.random(rows) ** 3).astype(int)]
    protocol = ["http", "websocket"] * (rows // 2)
    status = rng.choice([200, 200, 200, 404, 503], rows)
    latency = rng.lognormal(3, 1, rows)
    analytics = ChaosAnalytics()

    def run() -> None:
        analytics.record_events(
            times, "request", endpoint=endpoint, protocol=protocol, node="n1", status=status, latency_ms=latency
        )

    return run


def single(rows: int) -> Callable[[], None]:
    """Return a function that records events one at a time."""
    analytics = ChaosAnalytics()

    def run() -> None:
        record = analytics.record_event
        for row in range(rows):
            record(
                "request",
                at=NOW + row / 200_000,
                endpoint=ENDPOINTS[row % 200],
                protocol="http",
                status=200,
                latency_ms=12.5,
            )
        analytics.metrics()

    return run


def memory(sigma: float) -> dict[str, float]:
    """Return the resident memory that full ring buffers add, and the size of their file."""
    analytics = ChaosAnalytics()
    histograms = {resolution: drawn_histograms(resolution.step, sigma) for resolution in RESOLUTIONS}
    before = resident()
    for bucket in full_year(histograms):
        analytics.record_bucket(bucket)
    added_bytes = resident() - before
    histogram_bytes = sum(len(blob) for ring in analytics._rings for blob in ring.latencies.packed.values())
    evicted = {f"histograms_forgotten_{ring.step}s": float(ring.latencies.evicted_buckets) for ring in analytics._rings}
    with TemporaryDirectory() as folder:
        cpu, _ = timed(lambda: storage.save(analytics, Path(folder)))
        size = (Path(folder) / storage.FILE_NAME).stat().st_size
    return {
        "resident_mib": round(added_bytes / 2**20, 1),
        "histograms_mib": round(histogram_bytes / 2**20, 1),
        "file_mib": round(size / 2**20, 1),
        "save_cpu_seconds": round(cpu, 2),
        **{name: value for name, value in evicted.items() if value},
    }


def full_year(histograms: dict[Resolution, list[LogHistogram]]) -> Iterator[TrafficBucket]:
    """Yield buckets that fill the ring buffer of every resolution, oldest first."""
    for resolution in reversed(RESOLUTIONS):
        for index in range(resolution.size):
            at = NOW - NOW % resolution.step - (resolution.size - index) * resolution.step
            counts = {
                "type": {f"type-{n}": (100 * resolution.step, n) for n in range(6)},
                "fault": {f"fault-{n}": (resolution.step, 1) for n in range(6)},
                "endpoint": {name: ((200 - n) * resolution.step, 3) for n, name in enumerate(ENDPOINTS)},
                "protocol": {"http": (resolution.step, 1)},
                "node": {"n1": (resolution.step, 1)},
                "status": {str(200 + n): (resolution.step, 0) for n in range(8)},
            }
            names = ["", *ENDPOINTS[:20]]
            latencies = {name: histograms[resolution][(index + n) % 40] for n, name in enumerate(names)}
            yield TrafficBucket(at, resolution.step, counts, latencies)


def drawn_histograms(step: int, sigma: float) -> list[LogHistogram]:
    """Return forty random latency histograms of 100 requests a second."""
    rng = np.random.default_rng(step)
    histograms = [LogHistogram() for _ in range(40)]
    for histogram in histograms:
        for value in rng.lognormal(3, sigma, min(100 * step, 20_000)).tolist():
            histogram.add(value)
    return histograms


def resident() -> int:
    """Return the resident bytes of this process."""
    with open("/proc/self/statm", "rb") as file:
        return int(file.read().split()[1]) * resource.getpagesize()
