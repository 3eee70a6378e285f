"""Score the general anomaly detector on the labeled series of the Numenta Anomaly Benchmark (NAB).

`--nab` is a folder with `data/CATEGORY/FILE.csv` and the labels. `--scorer` is a program that takes that folder and a
folder of scores, and prints `standard score X at threshold Y`. Neither is part of raftchaos.

Three scores are reported: with the best threshold for all series, with the product's threshold (0.5), and with a
threshold per category that was chosen on the other categories only. The report also has the microseconds per value, and
the bytes per metric with a full history.
"""

import argparse
import csv
import re
import subprocess
import sys
import tempfile
import time
import tracemalloc
from collections.abc import Callable
from pathlib import Path

import numpy as np

from benchmarks.report import machine, show, table
from raftchaos.analytics.anomalies.detector import ALARM_SCORE, Detector
from raftchaos.analytics.anomalies.tail_score import DEFAULT_HISTORY_SIZE
from raftchaos.analytics.inputs.csv_files.cells import Notation
from raftchaos.analytics.inputs.csv_files.series import read_csv

_SCORER_OUTPUT = re.compile(r"standard score ([-\d.]+) at threshold ([-\d.e]+)")


def main(arguments: list[str]) -> None:
    """Score, and print a table and JSON."""
    parser = argparse.ArgumentParser(prog="analytics.py detection", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--nab", type=Path, required=True)
    parser.add_argument("--scorer", type=Path, required=True)
    options = parser.parse_args(arguments)

    def score(folder: Path, only: str = "") -> tuple[float, float]:
        words = [
            sys.executable,
            str(options.scorer),
            str(options.nab),
            str(folder),
            *(["--only", only] if only else []),
        ]
        match = _SCORER_OUTPUT.search(subprocess.run(words, check=True, capture_output=True, text=True).stdout)
        assert match is not None, "the scorer says neither score nor threshold"
        return float(match[1]), float(match[2])

    with tempfile.TemporaryDirectory() as temporary:
        scores = Path(temporary) / "scores"
        micros = detect_all(options.nab / "data", scores)
        categories = sorted(path.name for path in scores.iterdir())
        best, best_threshold = score(scores)
        fixed = _score_with_thresholds(scores, Path(temporary) / "fixed", dict.fromkeys(categories, ALARM_SCORE), score)
        thresholds = {
            name: score(scores, ",".join(category + "/" for category in categories if category != name))[1]
            for name in categories
        }
        folds = _score_with_thresholds(scores, Path(temporary) / "folds", thresholds, score)
    full_history_micros, size = full_memory()
    result = {
        "best": best,
        "bestLine": best_threshold,
        "fixedLine": fixed,
        "crossValidated": folds,
        "foldLines": thresholds,
        "microsecondsPerReading": round(micros, 1),
        "microsecondsWithFullMemory": round(full_history_micros, 1),
        "bytesPerMetric": size,
        "machine": machine(),
    }
    rows = [
        ("score, one line for all, chosen on all", f"{best:.1f} (line {best_threshold:.4f})"),
        (f"score, line {ALARM_SCORE}", f"{fixed:.1f}"),
        ("score, line of each category chosen on the others", f"{folds:.1f}"),
        ("µs a reading; with full memory", f"{micros:.0f}; {full_history_micros:.0f}"),
        ("MB a metric with full memory", f"{size / 1e6:.1f}"),
    ]
    show(result, table(("detection", "measured"), rows))


def detect_all(data: Path, target: Path) -> float:
    """Write each file's scores as the CLI does, and return the CPU microseconds per value, excluding I/O."""
    cpu_seconds = 0.0
    count = 0
    for file in sorted(data.rglob("*.csv")):
        with file.open("rb") as source:
            (series,) = read_csv(source, str(file), Notation()).series
        rows = series.readings
        detector = Detector()
        started_at = time.process_time()
        scores = detector.update([row.time for row in rows], [row.value for row in rows]).tolist()
        cpu_seconds += time.process_time() - started_at
        count += len(rows)
        out = target / file.relative_to(data)
        out.parent.mkdir(parents=True, exist_ok=True)
        lines = (f"{row.time_text},{row.value_text},{score:.6f}\n" for row, score in zip(rows, scores, strict=True))
        out.write_text("timestamp,value,anomaly_score\n" + "".join(lines))
    return cpu_seconds / count * 1e6


def _score_with_thresholds(
    scores: Path, target: Path, thresholds: dict[str, float], score: Callable[[Path], tuple[float, float]]
) -> float:
    """Return the score with a fixed threshold per category. Binary alarms leave the scorer nothing to tune."""
    for file in scores.rglob("*.csv"):
        with file.open() as source:
            rows = list(csv.DictReader(source))
        out = target / file.relative_to(scores)
        out.parent.mkdir(parents=True, exist_ok=True)
        threshold = thresholds[file.relative_to(scores).parts[0]]
        alarms = (f"{row['timestamp']},{int(float(row['anomaly_score']) >= threshold)}\n" for row in rows)
        out.write_text("timestamp,anomaly_score\n" + "".join(alarms))
    return score(target)[0]


def full_memory() -> tuple[float, int]:
    """Return the microseconds per value and the bytes of a detector whose history is full."""
    values = np.random.default_rng(1).normal(size=2 * DEFAULT_HISTORY_SIZE + 4000).tolist()
    tracemalloc.start()
    detector = Detector()
    detector.update(60.0 * np.arange(2 * DEFAULT_HISTORY_SIZE), values[: 2 * DEFAULT_HISTORY_SIZE])
    size = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    started_at = time.process_time()
    detector.update(60.0 * np.arange(2 * DEFAULT_HISTORY_SIZE, len(values)), values[2 * DEFAULT_HISTORY_SIZE :])
    return (time.process_time() - started_at) / 4000 * 1e6, size
