"""Measure the list of moved metrics on the recordings of Nezha (Yu et al., ESEC/FSE 2023).

They hold a reading per minute of each pod's metrics in two microservice applications, with faults of three minutes.
The folder must have files `nezha-*.npz` with the arrays `times` (seconds), `names` (`SERVICE/METRIC`), `values` (a row
for each name) and `faults` (JSON: a list of start, service and kind).

A fault counts as found if a metric of its service is among the first five of the list. Windows without a fault begin
an hour after the last fault, and should list nothing. As in a report, the series pass the recognition of counters.
"""

import argparse
import json
import time
from collections import Counter
from pathlib import Path

import numpy as np

from benchmarks.report import show, table
from raftchaos.analytics.moved.comparison import RELIABLE_HISTORY_READINGS, Comparison, Timeline, compare
from raftchaos.analytics.moved.counters import DeclaredTypes, RawSeries, to_candidates
from raftchaos.analytics.results.moved import ReturnState

STEP_SECONDS = 60
FAULT_SECONDS = 180
WINDOW_SECONDS = 420
"""The time from the start of a fault to its report."""
QUIET_AFTER_SECONDS = 3600
FIRST_LINES = 5
FAULT_GROUPS = {"cpu_contention": "CPU", "cpu_consumed": "CPU", "network_delay": "network"}


class Recording:
    """One day of metrics and faults. Times are in seconds since the first reading."""

    def __init__(self, path: Path) -> None:
        with np.load(path) as arrays:
            origin = int(arrays["times"][0])
            self.end = int(arrays["times"][-1]) - origin
            self.names = arrays["names"].tolist()
            self.values = arrays["values"]
            faults = json.loads(str(arrays["faults"]))
        self.faults = [(start - origin, service, kind) for start, service, kind in faults]

    def compare_at(self, start: int) -> Comparison:
        """Return what a report finds for a fault that begins at this time."""
        other_faults = [(other, other + FAULT_SECONDS) for other, _, _ in self.faults if other != start]
        now = min(start + WINDOW_SECONDS, self.end)
        timeline = Timeline((start, start + FAULT_SECONDS), other_faults, STEP_SECONDS, now)
        columns = np.array(timeline.times) // STEP_SECONDS
        rows = np.where(columns >= 0, self.values[:, np.maximum(columns, 0)], np.nan)
        series = []
        for name, readings in zip(self.names, rows.tolist(), strict=True):
            service, _, metric = name.partition("/")
            series.append(RawSeries(metric, {"instance": service}, readings))
        return compare(to_candidates(series, DeclaredTypes(), timeline), timeline)


def main(arguments: list[str]) -> None:
    """Print how many faults are found, and how many windows without a fault list something."""
    parser = argparse.ArgumentParser(prog="analytics.py moved", description=__doc__)
    parser.add_argument("--data", type=Path, required=True, metavar="FOLDER", help="folder with nezha-*.npz")
    folder = parser.parse_args(arguments).data
    paths = sorted(folder.glob("nezha-*.npz"))
    if not paths:
        parser.error(f"{folder} has no files named nezha-*.npz")
    hits: Counter[str] = Counter()
    totals: Counter[str] = Counter()

    def count(figure: str, is_hit: bool) -> None:
        hits[figure] += is_hit
        totals[figure] += 1

    series_count = 0
    for recording in map(Recording, paths):
        for start, service, kind in recording.faults:
            comparison = recording.compare_at(start)
            series_count += len(recording.names)
            count("faults with too little history to compare", not comparison.history_lengths)
            if comparison.history_lengths:
                services = [metric.labels["instance"] for metric in comparison.most_notable()[:FIRST_LINES]]
                count(f"faults found: {FAULT_GROUPS.get(kind, 'code')}", service in services)
        last_start, _, _ = recording.faults[-1]
        for start in range(last_start + QUIET_AFTER_SECONDS, recording.end - WINDOW_SECONDS, WINDOW_SECONDS):
            comparison = recording.compare_at(start)
            series_count += len(recording.names)
            history = "full" if max(comparison.history_lengths) >= RELIABLE_HISTORY_READINGS else "shorter"
            states = {metric.state for metric in comparison.moved}
            count(f"no fault, {history} history: lists a metric", bool(states))
            count(f"no fault, {history} history: says 'did not return'", ReturnState.NOT_RETURNED in states)
    rows = [[figure, hits[figure], total, f"{hits[figure] / total:.1%}"] for figure, total in sorted(totals.items())]
    cpu_seconds = round(1000 * time.process_time() / series_count, 3)
    show(
        {"hits": hits, "totals": totals, "cpu_seconds_per_1000_series": cpu_seconds},
        table(["", "count", "of", "share"], rows),
    )
