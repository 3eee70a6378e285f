"""The output of `raftchaos analytics detect`: each reading of a file with its anomaly score, as CSV."""

from __future__ import annotations

import contextlib
import csv
import math
from collections.abc import Sequence
from typing import TextIO

from raftchaos.analytics.anomalies.detector import ALARM_SCORE, Detector
from raftchaos.analytics.inputs.csv_files.series import FileSeries, Reading
from raftchaos.cli.views.output import print_note, sanitize


def write_scores(all_series: Sequence[FileSeries], target: TextIO) -> None:
    """Write the readings of one series after another, and print the number of alarms of each on stderr."""
    has_several = len(all_series) > 1
    writer = csv.writer(target, lineterminator="\n")
    writer.writerow(["timestamp", "value", "anomaly_score", *(["series"] if has_several else [])])
    for series in all_series:
        name = [sanitize(series.name)] if has_several else []
        scores = _scores(series.readings)
        for reading, score in zip(series.readings, scores, strict=True):
            writer.writerow([sanitize(reading.time_text), _plain_value(reading), f"{score:.6f}", *name])
        alarm_count = sum(score >= ALARM_SCORE for score in scores)
        print_note(": ".join([*name, f"{len(scores):,} rows, {alarm_count:,} with a score of {ALARM_SCORE} or more"]))


def _scores(readings: Sequence[Reading]) -> list[float]:
    """Return the score of each reading. The detector sees them in the order of their times."""
    detector = Detector()
    scores = [0.0] * len(readings)
    for index in sorted(range(len(readings)), key=lambda index: readings[index].time):
        scores[index] = detector.update(readings[index].time, readings[index].value)
    return scores


def _plain_value(reading: Reading) -> str:
    """Return a value as the file has it if any program would read it so, and otherwise in a plain notation."""
    with contextlib.suppress(ValueError):
        written = float(reading.value_text)
        if written == reading.value or not math.isfinite(written):
            return reading.value_text
    return "" if math.isnan(reading.value) else f"{reading.value:.15g}"
