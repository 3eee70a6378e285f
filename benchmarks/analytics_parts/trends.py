"""Measure trend detection on known series: false positives, power, calibration and change points."""

import argparse
import itertools
import sys
import time
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray
from scipy.signal import lfilter

from benchmarks.report import machine, show, table
from raftchaos.analytics.regression.significance import least_squares, mann_kendall
from raftchaos.analytics.series import Series
from raftchaos.analytics.trends.trend import MIN_EFFECTIVE_SIZE, find_trend

LENGTHS = {60: 1.0, 300: 1.0, 1_440: 0.4}
"""The share of `--series` that is generated for each length. Long series are slow to analyze."""
RHOS = (0.0, 0.3, 0.6, 0.9)
CHANGE = 3.0  # The size of a slope or step, in standard deviations.
LEVEL = 20.0  # In standard deviations. It is far enough from 0 for pure noise to count as stable.
STEP_TOLERANCE = 0.05  # The tolerance for the position of a step, as a share of the series' length.
SEED = 7
Values = NDArray[np.float64]


def main(arguments: Sequence[str]) -> None:
    """Measure, and print the tables and JSON."""
    parser = argparse.ArgumentParser(prog="benchmarks/analytics.py trends", description=__doc__)
    parser.add_argument("--series", type=int, default=400, help="of each kind (default 400)")
    parser.add_argument("--seed", type=int, default=SEED, help="another one gives series never seen before")
    options = parser.parse_args(arguments)
    count = options.series
    seed = options.seed
    rng = np.random.default_rng(seed)
    cells = []
    for length, share in LENGTHS.items():
        for rho in RHOS:
            cells.append(_cell(rng, length, rho, max(1, int(share * count)), seed))
            print(cells[-1], file=sys.stderr, flush=True)
    calibrated = list(_calibration(rng, 5 * count))
    classes = _classes(rng, count)
    head = ("n", "ρ", "GLS", "Mann–Kendall", "told", "unknown", "found", "change points", "step found", "ms")
    text = table(head, [tuple(cell.values()) for cell in cells])
    text += "\n\n" + table(("probability said", "series", "rose"), [tuple(row.values()) for row in calibrated])
    text += "\n\n" + table(("truth", "called so"), classes.items())
    show({"machine": machine(), "cells": cells, "calibration": calibrated, "classes": classes}, text)


def _noise(rng: np.random.Generator, length: int, rho: float) -> Values:
    """Return an AR(1) series with variance 1."""
    shocks = rng.normal(size=length + 200) * np.sqrt(1 - rho**2)
    return np.asarray(lfilter([1.0], [1.0, -rho], shocks), dtype=np.float64)[200:]


def _trend(values: Values) -> Any:
    return find_trend(Series.regular(0.0, 60.0, values + LEVEL))


def _cell(rng: np.random.Generator, length: int, rho: float, count: int, seed: int) -> dict[str, Any]:
    """Return the detection rates in `count` series without a trend, and in the same series with one."""
    positions = np.arange(float(length))
    mann_kendall_alarms = false_trends = unknown = true_trends = false_changes = true_steps = 0
    cpu_seconds = 0.0
    for _ in range(count):
        values = _noise(rng, length, rho)
        mann_kendall_alarms += mann_kendall(positions, values).p_value < 0.05
        started = time.process_time()
        quiet = _trend(values)
        cpu_seconds += time.process_time() - started
        false_trends += quiet.direction in ("increasing", "decreasing")
        unknown += quiet.direction == "unknown"
        false_changes += bool(quiet.change_points)
        true_trends += _trend(values + CHANGE * positions / length).direction == "increasing"
        at = length // 2
        step = _trend(values + CHANGE * (positions >= at))
        true_steps += any(abs(point.at / 60 - at) <= STEP_TOLERANCE * length for point in step.change_points)
    shares = (mann_kendall_alarms, false_trends, unknown, true_trends, false_changes, true_steps)
    names = ("mannKendall", "told", "unknown", "found", "changePoints", "stepFound")
    cell = {"n": length, "rho": rho, "gls": false_positives(length, rho, seed)} | {
        name: f"{share / count:.1%}" for name, share in zip(names, shares, strict=True)
    }
    return cell | {"milliseconds": round(1e3 * cpu_seconds / count, 1)}


def false_positives(length: int, rho: float, seed: int) -> str:
    """Return the false positive rate of least squares at the 5 % level. It is fast, so 1,000 series are used."""
    rng = np.random.default_rng([seed, length, int(10 * rho)])
    positions = np.arange(float(length))
    alarms = sum(least_squares(positions, _noise(rng, length, rho)).p_value < 0.05 for _ in range(1_000))
    return f"{alarms / 1_000:.1%}"


def _calibration(rng: np.random.Generator, count: int) -> Iterator[dict[str, Any]]:
    """Compare the predicted probability of a rise with its actual frequency, over random slopes."""
    probabilities = []
    rose = []
    while len(probabilities) < count:
        length = int(rng.integers(60, 300))
        rho = float(rng.choice(RHOS))
        slope = float(rng.normal(0.0, 2.0))
        positions = np.arange(float(length))
        verdict = least_squares(positions, _noise(rng, length, rho) + slope * positions / length)
        if verdict.autocorrelation.effective_size >= MIN_EFFECTIVE_SIZE:
            probabilities.append(verdict.probability_rising)
            rose.append(slope > 0)
    probability = np.array(probabilities)
    truth = np.array(rose)
    edges = (0.0, 0.025, 0.1, 0.25, 0.5, 0.75, 0.9, 0.975, 1.0)
    for low, high in itertools.pairwise(edges):
        within = (probability >= low) & (probability <= high)
        if within.any():
            mean = f"{probability[within].mean():.1%}"
            yield {"said": mean, "series": int(within.sum()), "rose": f"{truth[within].mean():.1%}"}


def _classes(rng: np.random.Generator, count: int) -> dict[str, str]:
    """Return how often each class is identified correctly, with 300 values and ρ = 0.3."""
    line = np.arange(300.0) / 300
    generators = {
        "increasing": lambda noise: LEVEL + noise + CHANGE * line,
        "decreasing": lambda noise: LEVEL + noise - CHANGE * line,
        "stable": lambda noise: LEVEL + noise,
        "volatile": lambda noise: LEVEL + 0.5 * LEVEL * noise,
    }
    return {
        name: f"{sum(_classify(make(_noise(rng, 300, 0.3))) == name for _ in range(count)) / count:.1%}"
        for name, make in generators.items()
    }


def _classify(values: Values) -> str:
    return str(find_trend(Series.regular(0.0, 60.0, values)).direction)
