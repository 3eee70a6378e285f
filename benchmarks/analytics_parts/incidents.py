"""Count the labeled incidents that `raftchaos analytics anomalies` lists, and its false alarms.

`--data` is a folder of files `*.csv.gz` with the columns timestamp (in seconds), value and label, such as the series
of Microsoft's cloud monitoring dataset. It is not part of raftchaos. The first day of each series does not count.

Labeled readings that are at most half an hour apart are one incident, which is found if a listed reading is within
half an hour of it. Incidents that begin at the same time on most days are a scheduled job, and count neither way. The
other listed readings are merged likewise, and each six hours of such a run are one false alarm. The labels are
incomplete, so that number is an upper bound.
"""

import argparse
import json
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import Final

import numpy as np

from benchmarks.report import show, table
from raftchaos.analytics.series import Floats, Mask

DAY: Final = 86_400
TOLERANCE_SECONDS: Final = 1_800
FALSE_ALARM_SECONDS: Final = 6 * 3_600
SCHEDULE_TOLERANCE_SECONDS: Final = 300


def listed_readings(command: list[str], times: Floats, values: Floats) -> Mask:
    """Run the command on a series, and return which readings belong to the incidents that it lists."""
    rows = [f"{time:.0f},{value}" for time, value in zip(times, values, strict=True)]
    text = "\n".join(["timestamp,value", *rows])
    process = subprocess.run(command, input=text, text=True, stdout=subprocess.PIPE, check=True, timeout=600)
    is_listed = np.zeros(len(times), dtype=bool)
    for anomaly in json.loads(process.stdout)["anomalies"]:
        is_listed[times.searchsorted(anomaly["start"])] = True
        if anomaly["end"] is not None:
            is_listed |= (anomaly["start"] <= times) & (times < anomaly["end"])
    return is_listed


def merged_periods(times: Floats) -> list[tuple[float, float]]:
    """Return the first and the last time of each group of nearby times."""
    periods: list[tuple[float, float]] = []
    for time in times.tolist():
        if periods and time - periods[-1][1] <= TOLERANCE_SECONDS:
            periods[-1] = (periods[-1][0], time)
        else:
            periods.append((time, time))
    return periods


def count_outcomes(times: Floats, is_labeled: Mask, is_listed: Mask) -> Counter[str]:
    """Return the numbers of incidents, of those found, of false alarms, and of seconds in one series."""
    is_counted = times >= times[0] + DAY
    counts = Counter(seconds=int(times[-1] - times[0] - DAY))
    incidents = merged_periods(times[is_labeled & is_counted])
    starts = np.array([start for start, _ in incidents])
    is_false = is_listed & is_counted
    for start, end in incidents:
        is_near = (start - TOLERANCE_SECONDS <= times) & (times <= end + TOLERANCE_SECONDS)
        is_false &= ~is_near
        at_same_time = (starts - start + SCHEDULE_TOLERANCE_SECONDS) % DAY <= 2 * SCHEDULE_TOLERANCE_SECONDS
        is_scheduled = at_same_time.sum() > max(2, counts["seconds"] / DAY / 2)
        if not is_scheduled:
            counts.update(incidents=1, found=int((is_listed & is_counted & is_near).any()))
    for start, end in merged_periods(times[is_false]):
        counts["false"] += 1 + int((end - start) // FALSE_ALARM_SECONDS)
    return counts


def main(arguments: list[str]) -> None:
    """Measure, and print a table and JSON."""
    parser = argparse.ArgumentParser(prog="analytics.py incidents", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--data", type=Path, required=True, help="the folder of the labeled series")
    parser.add_argument("--all", action="store_true", help="also count the minor incidents")
    parser.add_argument("--raftchaos", metavar="PROGRAM", help="measure another installation, for comparison")
    options = parser.parse_args(arguments)
    files = sorted(options.data.glob("*.csv.gz"))
    if not files:
        parser.error(f"found no *.csv.gz in {options.data}")
    program = [options.raftchaos] if options.raftchaos else [sys.executable, "-m", "raftchaos.cli.main"]
    command = [*program, "analytics", "anomalies", "-", "-o", "json", *(["--all"] if options.all else [])]
    total: Counter[str] = Counter()
    for file in files:
        columns = np.genfromtxt(file, delimiter=",", names=True)
        is_listed = listed_readings(command, columns["timestamp"], columns["value"])
        total += count_outcomes(columns["timestamp"], columns["label"] == 1, is_listed)
    result = {
        "incidents": total["incidents"],
        "found": total["found"],
        "falsePerSeriesAndDay": round(total["false"] / total["seconds"] * DAY, 3),
    }
    show(result, table(("incidents", "found", "false per series and day"), [tuple(result.values())]))
