"""Measure forecasts of operational metrics from random origins: their error, coverage and CPU time.

The error is the mean absolute error relative to repeating yesterday, as a geometric mean over the forecasts. So is the
interval score (Gneiting & Raftery 2007), which punishes both the width and the misses of the 95 % interval.

The folder holds CSV files, which may be compressed, with the columns `timestamp` and `value`. Examples are the series
of each minute in microsoft/cloud-monitoring-dataset, and `realAWSCloudwatch` in the Numenta Anomaly Benchmark.
"""

import argparse
import pickle
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pandas as pd

from benchmarks.report import machine, show, table
from raftchaos.analytics.series import Floats

DAY = 86_400
MIN_RELATIVE_ERROR = 0.1  # One nearly perfect forecast must not decide a geometric mean.
MISS_PENALTY = 2 / 0.05
THIS_CHECKOUT = Path(__file__).parents[2]
FORECASTER = Path(__file__).with_name("_forecast_in_checkout.py")


class Case(NamedTuple):
    """The readings before and after an origin, and the error of repeating yesterday."""

    history: Floats
    future: Floats
    naive_error: float


def main(arguments: Sequence[str]) -> None:
    """Forecast the same cases with each checkout, and print one row for each."""
    parser = argparse.ArgumentParser(prog="benchmarks/analytics.py operations", description=__doc__)
    parser.add_argument("--data", type=Path, required=True, help="the folder with the series")
    parser.add_argument("--against", type=Path, help="another checkout to measure side by side")
    parser.add_argument("--origins", type=int, default=10, help="of each series (default 10)")
    parser.add_argument("--seed", type=int, default=1, help="selects the origins (default 1)")
    parser.add_argument("--step", type=int, default=300, help="in seconds (default 300)")
    parser.add_argument("--hours", type=float, default=24, help="the horizon, at most a day (default 24)")
    parser.add_argument("--days", type=float, default=14, help="the longest history (default 14)")
    parser.add_argument("--gaps", type=float, default=0, help="the share of the history's hours to leave out")
    options = parser.parse_args(arguments)
    cases = list(_cases(options))
    if not cases:
        parser.error(f"found no series of more than eight days in {options.data}")
    figures = {"this checkout": _measure(THIS_CHECKOUT, cases, options.step)}
    if options.against:
        figures[str(options.against)] = _measure(options.against, cases, options.step)
    head = ("", "forecasts", "error", "worst", "in 80 %", "in 95 %", "interval score", "CPU s a fit")
    rows = [(name, *row.values()) for name, row in figures.items()]
    show({"machine": machine(), "operations": figures}, table(head, rows))


def read_series(folder: Path, step: int) -> Iterator[Floats]:
    """Yield the values of each file, sampled every `step` seconds."""
    for path in sorted(folder.glob("*.csv*")):
        frame = pd.read_csv(path)
        times = frame["timestamp"].to_numpy()
        if times.dtype == object:
            times = times.astype("datetime64[s]").astype(int)
        yield np.interp(np.arange(times[0], times[-1], step), times, frame["value"].to_numpy())


def _cases(options: argparse.Namespace) -> Iterator[Case]:
    random = np.random.default_rng(options.seed)
    day = DAY // options.step
    horizon = round(options.hours * day / 24)
    for values in read_series(options.data, options.step):
        if len(values) <= 8 * day:
            continue
        for origin in random.integers(7 * day, len(values) - day, options.origins):
            history = values[:origin][-round(options.days * day) :]
            future = values[origin : origin + horizon]
            naive_error = float(np.abs(future - values[origin - day :][:horizon]).mean())
            hours = np.arange(len(history)) * 24 // day
            is_gap = np.random.default_rng(origin).random(hours[-1] + 1)[hours] < options.gaps
            if naive_error > 0:
                yield Case(np.where(is_gap, np.nan, history), future, naive_error)


def _measure(checkout: Path, cases: Sequence[Case], step: int) -> dict[str, float]:
    request = pickle.dumps([(case.history, step, len(case.future)) for case in cases])
    done = subprocess.run([sys.executable, FORECASTER, checkout], input=request, stdout=subprocess.PIPE, check=True)
    paths, cpu_seconds = pickle.loads(done.stdout)
    median, low80, high80, low95, high95 = np.swapaxes(paths, 0, 1)
    futures = np.array([case.future for case in cases])
    naive_errors = np.array([case.naive_error for case in cases])
    errors = np.abs(futures - median).mean(axis=1) / naive_errors
    misses = np.maximum(0, np.maximum(low95 - futures, futures - high95))
    interval_scores = (high95 - low95 + MISS_PENALTY * misses).mean(axis=1) / naive_errors
    figures = {
        "error": _geometric_mean(errors),
        "worst": errors.max(),
        "in80": np.mean((low80 <= futures) & (futures <= high80)),
        "in95": np.mean(misses == 0),
        "score95": _geometric_mean(interval_scores),
        "cpuSeconds": cpu_seconds / len(cases),
    }
    return {"forecasts": len(cases)} | {name: round(float(value), 3) for name, value in figures.items()}


def _geometric_mean(ratios: Floats) -> float:
    return float(np.exp(np.log(np.maximum(ratios, MIN_RELATIVE_ERROR)).mean()))
