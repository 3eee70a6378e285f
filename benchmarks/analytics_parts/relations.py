"""Measure the coverage of the confidence intervals of an impact, on series with a known ground truth.

Each series has `n` values, with AR(1) errors of coefficient ρ.
"""

import argparse
import json

import numpy as np

from raftchaos.analytics.impact.estimate import impact_by_time
from raftchaos.analytics.impact.samples import RequestSample, quantile_change
from raftchaos.analytics.series import Series

EDGES = np.geomspace(0.1, 100_000.0, 700)


def main(arguments: list[str]) -> None:
    """Measure and print JSON."""
    parser = argparse.ArgumentParser(prog="analytics.py relations", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--series", type=int, default=500, help="of each kind")
    count: int = parser.parse_args(arguments).series
    print(json.dumps({"impact": impact(count), "change": change(count)}, indent=2))


def autoregression(generator: np.random.Generator, length: int, rho: float) -> np.ndarray:
    """Return an AR(1) series with variance 1."""
    noise = generator.normal(size=length + 300) * np.sqrt(1 - rho * rho)
    values = np.zeros(length + 300)
    for index in range(1, len(values)):
        values[index] = rho * values[index - 1] + noise[index]
    return values[300:]


def impact(count: int) -> list[dict[str, float]]:
    """Return how often an interrupted series' 95 % interval covers the true effect of 3 standard deviations."""
    rows = []
    for rho in (0.0, 0.3, 0.6, 0.9):
        for length in (60, 150, 600):
            covered = 0
            width = 0.0
            for number in range(count):
                generator = np.random.default_rng([number, length, round(100 * rho), 7])
                values = autoregression(generator, length, rho)
                start = round(length * 0.4)
                end = round(length * 0.7)
                values[start:end] += 3.0
                series = _series(values)
                effect = impact_by_time("x", "", series, series.times[start], series.times[end]).effect
                if effect.low is not None and effect.high is not None:
                    covered += effect.low <= 3.0 <= effect.high
                    width += effect.high - effect.low
            rows.append({"n": length, "rho": rho, "coverage": covered / count, "mean_width": round(width / count, 2)})
    return rows


def change(count: int) -> list[dict[str, float]]:
    """Return the coverage of a quantile change's interval when latencies are correlated within each second."""
    rows = []
    for block_spread in (0.0, 0.3):
        for blocks in (30, 120):
            covered = {0.5: 0, 0.95: 0}
            for number in range(count):
                generator = np.random.default_rng([number, blocks, round(10 * block_spread), 9])
                first, second = (_requests(generator, blocks, median, block_spread) for median in (40.0, 60.0))
                for share, z_score in ((0.5, 0.0), (0.95, 1.6449)):
                    truth = 20.0 * np.exp(z_score * np.hypot(0.5, block_spread))
                    estimate = quantile_change(first, second, share, number)
                    if estimate.low is not None and estimate.high is not None:
                        covered[share] += estimate.low <= truth <= estimate.high
            rows.append(
                {"blocks": blocks, "spread_of_seconds": block_spread}
                | {f"coverage_p{round(100 * share)}": total / count for share, total in covered.items()}
            )
    return rows


def _series(values: np.ndarray) -> Series:
    return Series.regular(1_700_000_000.0, 60.0, values)


def _requests(generator: np.random.Generator, blocks: int, median: float, block_spread: float) -> RequestSample:
    """Return blocks of 50 requests, with log-normal latencies around each block's own median."""
    level = block_spread * np.repeat(generator.normal(size=blocks), 50).reshape(blocks, 50)
    latencies = median * np.exp(level + generator.normal(0, 0.5, size=(blocks, 50)))
    counts = np.stack([np.histogram(row, bins=np.append(EDGES, np.inf))[0] for row in latencies]).astype(np.float64)
    return RequestSample(EDGES, counts, np.zeros(blocks), np.full(blocks, 50.0))
