"""Compare the evaluation of expectations with other tools' rules: false alarms and detection delays.

    python benchmarks/verdicts.py [--runs 2000] [--only false|delays|hiccups|well]

It runs `verdicts/evaluation/expectations.py` on simulated traffic, with the expectation that at most 1 % of requests
fail.
"""

import argparse
import sys
from collections.abc import Callable, Iterator
from functools import partial
from itertools import product
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.report import machine, show, table
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.expectations import expectations_for
from raftchaos.verdicts.evaluation.sequential_test import ALPHA, DEFAULT_MAX_OUTAGE_SECONDS
from raftchaos.verdicts.evaluation.window_stats import Measurement

Array = NDArray[np.float64]
ALLOWED_ERROR_SHARE = 0.01
RATES = (2, 50, 2000)
BASELINE_SECONDS = 300  # Seconds at half the allowed error share before a fault.
LENGTH = 600  # seconds of an experiment
KINDS = ("constant", "overdispersed", "drift", "rhythm", "bursts", "outages")
RULES = ("one reading", "three in a row", "30 s mean", "SPRT")
RNG = np.random.default_rng(7)


class ExpectationMonitor:
    """The leader's evaluation of a limit on errors during a step (`verdicts/evaluation/expectations.py`)."""

    def __init__(self, hiccup: int = DEFAULT_MAX_OUTAGE_SECONDS) -> None:
        probe = ResolvedProbe("shop", "traffic", {}, {"maxErrorRate": ALLOWED_ERROR_SHARE}, max_outage_seconds=hiccup)
        (self._expectation,) = expectations_for(probe, None, ALPHA)
        self._ms = 0

    def observe(self, requests: float, bad: float) -> bool:
        """Add one second of traffic, and return whether a breach is now certain."""
        self._expectation.observe(Measurement(self._ms, self._ms + 1000, requests, bad))
        self._ms += 1000
        return bool(self._expectation.breach(self._ms, has_ended=False))

    def is_healthy(self) -> bool:
        """Return whether the service counts as healthy."""
        return bool(self._expectation.status(self._ms).holds)

    def is_breached_at_end(self) -> bool:
        """Return whether the expectation counts as breached when the step ends."""
        return bool(self._expectation.breach(self._ms, has_ended=True))


def traffic(kind: str, rate: float, share: float, runs: int, calm: int = 0) -> tuple[Array, Array]:
    """Return the requests and the failures, each of shape (runs, seconds).

    `share` is the mean error share, or the highest one for "drift" and "rhythm".
    """
    length = LENGTH + calm
    ramp = np.linspace(0, 1, length)
    wave = 0.5 - 0.5 * np.cos(np.linspace(0, 2 * np.pi, length))
    rates = np.full(length, float(rate))
    shares = np.full((runs, length), share)
    if kind == "drift":
        rates = rate * (0.5 + ramp)
        shares = shares * (0.2 + 0.8 * ramp)
    # A day in ten minutes, with nine times the traffic and five times the share at noon.
    elif kind == "rhythm":
        rates = rate * (0.2 + 1.6 * wave)
        shares = shares * (0.2 + 0.8 * wave)
    # Each second's share is drawn independently, with a deviation as large as its mean.
    elif kind == "overdispersed":
        shares = RNG.beta(1, 1 / share - 1, shares.shape)
    # Either 20 % fail for 3 s on average or all for 2 s, and none in between.
    elif kind in ("bursts", "outages"):
        level, mean = (0.2, 3) if kind == "bursts" else (1.0, 2)
        bad_time_share = share / level
        bad = RNG.random(runs) < bad_time_share
        for second in range(length):
            shares[:, second] = level * bad
            draws = RNG.random(runs)
            bad = np.where(bad, draws > 1 / mean, draws < bad_time_share / (1 - bad_time_share) / mean)
    shares[:, :calm] = ALLOWED_ERROR_SHARE / 2
    requests = RNG.poisson(rates, shares.shape)
    return requests.astype(float), RNG.binomial(requests, shares).astype(float)


def our_alarm_times(requests: Array, failed: Array, make: Callable[[], ExpectationMonitor], since: int = 0) -> Array:
    """Return the second of each run at which a breach is certain, or infinity. Observation starts at `since`."""
    alarm_times = np.full(len(requests), np.inf)
    for run, cells in enumerate(np.dstack((requests, failed)).tolist()):
        monitor = make()
        alarms = (second + 1 for second, cell in enumerate(cells) if second >= since and monitor.observe(*cell))
        alarm_times[run] = next(alarms, LENGTH + BASELINE_SECONDS if monitor.is_breached_at_end() else np.inf)
    return alarm_times


def healthy(requests: Array, failed: Array) -> Array:
    """Return the second of each run at which the service counts as healthy."""
    times = np.full(len(requests), np.inf)
    for run, cells in enumerate(np.dstack((requests, failed)).tolist()):
        monitor = ExpectationMonitor()
        times[run] = next(
            (second + 1 for second, cell in enumerate(cells) if monitor.observe(*cell) or monitor.is_healthy()), np.inf
        )
    return times


def other_alarm_times(requests: Array, failed: Array, start: int = 0) -> Iterator[Array]:
    """Yield the alarm times of each rule in `RULES`, ignoring alarms before `start`.

    The SPRT distinguishes the allowed share from twice that share, with both error rates at 1 %.
    """
    over = failed > ALLOWED_ERROR_SHARE * requests
    excess = np.cumsum(failed - ALLOWED_ERROR_SHARE * requests, axis=1)
    three, mean, sprt = (np.zeros_like(over) for _ in range(3))
    three[:, 2:] = over[:, 2:] & over[:, 1:-1] & over[:, :-2]
    mean[:, 30:] = excess[:, 30:] - excess[:, :-30] > 1e-9
    steps = failed * np.log(2) + (requests - failed) * np.log((1 - 2 * ALLOWED_ERROR_SHARE) / (1 - ALLOWED_ERROR_SHARE))
    ratio = np.zeros(len(over))
    threshold = np.log(99)
    for second in range(over.shape[1]):
        # The test restarts after each decision.
        ratio = np.where(np.abs(ratio) >= threshold, 0, ratio) + steps[:, second]
        sprt[:, second] = ratio >= threshold
    for hits in (over, three, mean, sprt):
        yield np.where(hits[:, start:].any(1), hits[:, start:].argmax(1) + start + 1.0, np.inf)


def share(alarm_times: Array) -> str:
    """Format the percentage of runs that were aborted."""
    return f"{100 * np.isfinite(alarm_times).mean():.2g}".replace("1e+02", "100")


def seconds(times: Array) -> str:
    """Format the 50th and the 95th percentile."""
    return " / ".join(f"{value:.0f}" for value in np.percentile(times, (50, 95), method="higher")).replace("inf", "–")


def false(runs: int) -> str:
    """Tabulate the percentage of healthy experiments that are called broken, at each of `RATES`."""
    rows = []
    for kind, factor in product(KINDS, (0.5, 1.0)):
        cells = [traffic(kind, rate, factor * ALLOWED_ERROR_SHARE, runs) for rate in RATES]
        columns = [[our_alarm_times(*cell, ExpectationMonitor), *other_alarm_times(*cell)] for cell in cells]
        rows.append([kind, factor, *(" / ".join(map(share, rule)) for rule in zip(*columns, strict=True))])
    return table(("broken, %", "share / promise", "ours", *RULES), rows)


def delays(runs: int) -> str:
    """Tabulate the seconds from the fault until the abort."""
    rows = []
    for rate, times in product(RATES, (2, 5, 10, 100)):
        cells = traffic("constant", rate, times * ALLOWED_ERROR_SHARE, runs // 10, BASELINE_SECONDS)
        alarm_times = [our_alarm_times(*cells, ExpectationMonitor, since) for since in (BASELINE_SECONDS, 0)]
        rows.append(
            [
                rate,
                times,
                *(
                    seconds(rule - BASELINE_SECONDS)
                    for rule in (*alarm_times, *other_alarm_times(*cells, BASELINE_SECONDS))
                ),
            ]
        )
    return table(("requests/s", "share / promise", "ours", "ours, not announced", *RULES), rows)


def hiccups(runs: int) -> str:
    """Tabulate the effect of `maxOutageSeconds` on false alarms and delays, at 50 requests a second."""
    rows = []
    for hiccup in (1, 2, 3, DEFAULT_MAX_OUTAGE_SECONDS, 10):
        make_monitor = partial(ExpectationMonitor, hiccup)
        healthy = [
            our_alarm_times(*traffic(kind, 50, ALLOWED_ERROR_SHARE / 2, runs), make_monitor)
            for kind in ("bursts", "outages")
        ]
        unhealthy = [
            our_alarm_times(*traffic("constant", 50, times * ALLOWED_ERROR_SHARE, runs // 10), make_monitor)
            for times in (2, 5, 10, 100)
        ]
        rows.append([hiccup, *map(share, healthy), *map(seconds, unhealthy)])
    return table(("hiccup, s", "bursts, %", "outages, %", "2x, s", "5x, s", "10x, s", "all fail, s"), rows)


def well(runs: int) -> str:
    """Tabulate the seconds until a service counts as healthy again."""
    factors = (0, 0.1, 0.5, 1)
    rows = []
    for rate in RATES:
        cells = [traffic("constant", rate, factor * ALLOWED_ERROR_SHARE, runs // 10) for factor in factors]
        rows.append([rate, *(seconds(healthy(*cell)) for cell in cells)])
    return table(("requests/s", *(f"{factor} of the promise" for factor in factors)), rows)


def main() -> None:
    """Print the selected tables."""
    tables = {function.__name__: function for function in (false, delays, hiccups, well)}
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--runs", type=int, default=2000)
    parser.add_argument("--only", choices=tables, help="one of the tables")
    options = parser.parse_args()
    for name in [options.only] if options.only else tables:
        print(f"{tables[name](options.runs)}\n", flush=True)
    show(machine(), "")


if __name__ == "__main__":
    main()
