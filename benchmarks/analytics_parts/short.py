"""Measure forecasts of short generated series, as far ahead as they are long: coverage, drift and CPU time."""

import argparse
import itertools
import time
from collections.abc import Callable, Sequence

import numpy as np
from scipy.signal import lfilter

from benchmarks.report import machine, show, table
from raftchaos.analytics.forecasts.model import StlArimaModel, fit_model
from raftchaos.analytics.series import Floats, Series

LENGTHS = (30, 60, 200)
KINDS: dict[str, Callable[[Floats, Floats], Floats]] = {
    "noise": lambda _, noise: 100 + noise,
    "correlated noise": lambda _, noise: 100 + lfilter([1.0], [1.0, -0.7], noise),
    "skewed noise": lambda _, noise: 100 * np.exp(noise / 2),
    "random walk": lambda _, noise: 100 + np.cumsum(noise),
    "steady rise": lambda steps, noise: 100 + 8 * steps / len(steps) + noise,
    "late rise": lambda steps, noise: 100 + np.maximum(0, steps - len(steps) / 2 + 12) + noise,
    "late shift": lambda steps, noise: 100 + 30 * (steps >= len(steps) / 2 - 6) + noise,
    "season and rise": lambda steps, noise: 100 + 0.2 * steps + 8 * np.sin(2 * np.pi * steps / 10) + noise,
    "mostly zero": lambda _, noise: 0.02 * (noise > 1.3),
}
"""Each kind makes a history and an equally long future from step numbers and standard normal noise."""
COLUMNS = ("in 80 %", "in 95 %", "width of 95 %", "error", "with drift", "with season", "CPU s")


def main(arguments: Sequence[str]) -> None:
    """Measure, and print the table and JSON."""
    parser = argparse.ArgumentParser(prog="benchmarks/analytics.py short", description=__doc__)
    parser.add_argument("--series", type=int, default=40, help="of each kind and length (default 40)")
    parser.add_argument("--missing", type=float, default=0.0, help="the share of readings that are gaps")
    parser.add_argument("--seed", type=int, default=1, help="another one gives series never seen before")
    options = parser.parse_args(arguments)
    rng = np.random.default_rng(options.seed)
    figures = {}
    for kind, length in itertools.product(KINDS, LENGTHS):
        means = np.mean([_measure(kind, length, options.missing, rng) for _ in range(options.series)], axis=0)
        figures[f"{kind}, {length}"] = dict(zip(COLUMNS, means.round(2).tolist(), strict=True))
    cells = [(name, *row.values()) for name, row in figures.items()]
    show({"machine": machine(), "short": figures}, table(("series", *COLUMNS), cells))


def _measure(kind: str, length: int, missing: float, rng: np.random.Generator) -> list[float]:
    history, future = np.split(KINDS[kind](np.arange(2.0 * length), rng.normal(size=2 * length)), 2)
    history[rng.choice(length, int(missing * length), replace=False)] = np.nan
    started = time.process_time()
    model = fit_model(Series.regular(0.0, 30.0, history), length)
    assert isinstance(model, StlArimaModel)
    prediction = model.predict(length)
    cpu_seconds = time.process_time() - started
    intervals = [prediction.interval(level) for level in (0.8, 0.95)]
    return [
        *(float(np.mean((low <= future) & (future <= high))) for low, high in intervals),
        float(np.mean(np.diff(intervals[-1], axis=0))),
        float(np.mean(np.abs(prediction.median - future))),
        model.arima.order.d + model.arima.order.constant > 1,
        bool(model.periods),
        cpu_seconds,
    ]
