"""Measure the main process's cost of a scrape of /metrics in a large cluster.

    python benchmarks/scrape.py [--nodes N] [--tasks N] [--running N] [--rounds N]

The state has 500 nodes and 1,000 tasks, of which 20 are running on all nodes. That is more runs than a cluster accepts.
The metrics are rendered in this process, as the main process would render them.
"""

from __future__ import annotations

import argparse
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import machine, quantiles, show, table
from raftchaos.telemetry.catalogue import max_series
from raftchaos.telemetry.counts import PeerCounters
from raftchaos.telemetry.exposition import MetricsExporter
from tests.support.fakes.fake_metrics_source import FixedClock, large_cluster_source

KIB = 1024


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--nodes", type=int, default=500)
    parser.add_argument("--tasks", type=int, default=1_000)
    parser.add_argument("--running", type=int, default=20)
    parser.add_argument("--rounds", type=int, default=50)
    options = parser.parse_args()
    source = large_cluster_source(options.nodes, options.tasks, options.running)
    metrics = MetricsExporter(source, FixedClock(), PeerCounters())
    seconds = []
    for _ in range(options.rounds + 1):
        started_at = time.process_time()
        text = metrics.text()
        seconds.append(time.process_time() - started_at)
    series = sum(not line.startswith("#") for line in text.splitlines())
    size = round(len(text) / KIB)
    first, *later = seconds  # The first scrape decodes every finished task.
    cpu = quantiles(later, 1)
    figures = {"first_ms": round(first * 1e3, 1), **cpu}
    result = {**vars(options), "cpu": figures, "series": series, "kib": size, "machine": machine()}
    bound = max_series(options.nodes, options.running, options.tasks, len(source.replica_metrics().links))
    row = (options.nodes, options.tasks, options.running, series, bound, size, *figures.values())
    head = ("nodes", "tasks", "running", "series", "bound", "KiB", "first ms", "p50", "p90", "p99", "max")
    show(result, table(head, [row]))


if __name__ == "__main__":
    main()
