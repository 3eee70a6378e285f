"""What a scrape of /metrics costs main, in a large cluster.

    python benchmarks/scrape.py [--nodes N] [--tasks N] [--running N] [--rounds N]

The state is that of 500 nodes and 1 000 tasks of which 20 run, each on all nodes: more runs than a cluster takes. It is
rendered in this process, as main does it.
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
    asked = parser.parse_args()
    source = large_cluster_source(asked.nodes, asked.tasks, asked.running)
    metrics = MetricsExporter(source, FixedClock(), PeerCounters())
    seconds = []
    for _ in range(asked.rounds + 1):
        began = time.process_time()
        text = metrics.text()
        seconds.append(time.process_time() - began)
    series = sum(not line.startswith("#") for line in text.splitlines())
    size = round(len(text) / KIB)
    first, *later = seconds  # the first reads every ended task
    cpu = quantiles(later, 1)
    figures = {"first_ms": round(first * 1e3, 1), **cpu}
    result = {**vars(asked), "cpu": figures, "series": series, "kib": size, "machine": machine()}
    bound = max_series(asked.nodes, asked.running, asked.tasks, len(source.replica_metrics().links))
    row = (asked.nodes, asked.tasks, asked.running, series, bound, size, *figures.values())
    head = ("nodes", "tasks", "running", "series", "bound", "KiB", "first ms", "p50", "p90", "p99", "max")
    show(result, table(head, [row]))


if __name__ == "__main__":
    main()
