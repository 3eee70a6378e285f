"""The output of `raftchaos analytics detect`: each reading of a file with its anomaly score, as CSV."""

import csv
import io
import itertools
import math
from collections.abc import Iterable, Sequence
from typing import Final, TextIO

import numpy as np

from raftchaos.analytics.anomalies.detector import ALARM_SCORE, Detector
from raftchaos.analytics.inputs.csv_files.series import FileSeries, Reading
from raftchaos.cli.views.output import print_note, sanitize

_ROWS_PER_WRITE: Final = 1_000
"""Each write to stdout is checked, which takes longer than formatting a row."""


def write_scores(all_series: Sequence[FileSeries], target: TextIO) -> None:
    """Write the readings of one series after another, and print the number of alarms of each on stderr."""
    has_several = len(all_series) > 1
    _write_rows([["timestamp", "value", "anomaly_score", *(["series"] if has_several else [])]], target)
    for series in all_series:
        name = [sanitize(series.name)] if has_several else []
        scores = _scores(series.readings)
        rows = (
            [sanitize(reading.time_text), _plain_value(reading), f"{score:.6f}", *name]
            for reading, score in zip(series.readings, scores, strict=True)
        )
        _write_rows(rows, target)
        alarm_count = sum(score >= ALARM_SCORE for score in scores)
        print_note(": ".join([*name, f"{len(scores):,} rows, {alarm_count:,} with a score of {ALARM_SCORE} or more"]))


def _write_rows(rows: Iterable[Sequence[str]], target: TextIO) -> None:
    for batch in itertools.batched(rows, _ROWS_PER_WRITE, strict=False):
        text = io.StringIO()
        csv.writer(text, lineterminator="\n").writerows(batch)
        target.write(text.getvalue())


def _scores(readings: Sequence[Reading]) -> list[float]:
    """Return the score of each reading. The detector sees them in the order of their times."""
    times = np.array([reading.time for reading in readings])
    values = np.array([reading.value for reading in readings])
    order = np.argsort(times, kind="stable")
    scores = np.empty(len(readings))
    scores[order] = Detector().update(times[order], values[order])
    return list(scores.tolist())


def _plain_value(reading: Reading) -> str:
    """Return a value as the file has it if any program would read it so, and otherwise in a plain notation."""
    try:
        written = float(reading.value_text)
    except ValueError:
        pass
    else:
        if written == reading.value or not math.isfinite(written):
            return reading.value_text
    return "" if math.isnan(reading.value) else f"{reading.value:.15g}"
