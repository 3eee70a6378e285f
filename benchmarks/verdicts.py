"""How often `core/evaluation/slo.py` calls a healthy service broken, how soon a sick one, beside other tools' rules.

    python benchmarks/verdicts.py [--runs 2000] [--only false|delays|hiccups|well]

On simulated traffic; the promise is that at most 1 % of requests fail.
"""

from __future__ import annotations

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
from raftchaos.core.evaluation.sequential_test import ALPHA, DEFAULT_HICCUP_SECONDS
from raftchaos.core.evaluation.slo import objectives_for
from raftchaos.core.evaluation.window_stats import Measurement
from raftchaos.model.state.resolved import ResolvedProbe

Array = NDArray[np.float64]
PROMISE = 0.01
RATES = (2, 50, 2000)
CALM = 300  # seconds at half the promise before a fault
LENGTH = 600  # seconds of an experiment
KINDS = ("constant", "overdispersed", "drift", "rhythm", "bursts", "outages")
RULES = ("one reading", "three in a row", "30 s mean", "SPRT")
RNG = np.random.default_rng(7)


class Broken:
    """What the leader asks about a step with a share of requests (`core/evaluation/slo.py`)."""

    def __init__(self, hiccup: int = DEFAULT_HICCUP_SECONDS) -> None:
        probe = ResolvedProbe("shop", "traffic", {}, {"errorShareBelow": PROMISE}, hiccup_seconds=hiccup)
        (self._promise,) = objectives_for(probe, None, ALPHA)
        self._ms = 0

    def see(self, requests: float, bad: float) -> bool:
        """Whether it is certain after one more second."""
        self._promise.observe(Measurement(self._ms, self._ms + 1000, requests, bad))
        self._ms += 1000
        return bool(self._promise.breach(self._ms, has_ended=False))

    def well(self) -> bool:
        """Whether the service counts as healthy."""
        return bool(self._promise.status(self._ms).holds)

    def ends(self) -> bool:
        """Whether the step has broken the service, now that it is over."""
        return bool(self._promise.breach(self._ms, has_ended=True))


def traffic(kind: str, rate: float, share: float, runs: int, calm: int = 0) -> tuple[Array, Array]:
    """Requests and failed ones of runs x seconds; `share` is the mean, in drift and rhythm the highest."""
    length = LENGTH + calm
    ramp = np.linspace(0, 1, length)
    wave = 0.5 - 0.5 * np.cos(np.linspace(0, 2 * np.pi, length))
    rates = np.full(length, float(rate))
    shares = np.full((runs, length), share)
    if kind == "drift":
        rates = rate * (0.5 + ramp)
        shares = shares * (0.2 + 0.8 * ramp)
    elif kind == "rhythm":  # a day in ten minutes: nine times the traffic at noon, five times the share
        rates = rate * (0.2 + 1.6 * wave)
        shares = shares * (0.2 + 0.8 * wave)
    elif kind == "overdispersed":  # the share of each second is drawn anew, and varies as much as its mean
        shares = RNG.beta(1, 1 / share - 1, shares.shape)
    elif kind in ("bursts", "outages"):  # 20 % fail for 3 s on average, or all for 2 s; nothing in between
        level, mean = (0.2, 3) if kind == "bursts" else (1.0, 2)
        part = share / level
        bad = RNG.random(runs) < part
        for second in range(length):
            shares[:, second] = level * bad
            dice = RNG.random(runs)
            bad = np.where(bad, dice > 1 / mean, dice < part / (1 - part) / mean)
    shares[:, :calm] = PROMISE / 2
    requests = RNG.poisson(rates, shares.shape)
    return requests.astype(float), RNG.binomial(requests, shares).astype(float)


def ours(requests: Array, failed: Array, make: Callable[[], Broken], since: int = 0) -> Array:
    """After how many seconds this is sure, if it looks from `since` on; infinite if never."""
    found = np.full(len(requests), np.inf)
    for run, cells in enumerate(np.dstack((requests, failed)).tolist()):
        watch = make()
        sure = (second + 1 for second, cell in enumerate(cells) if second >= since and watch.see(*cell))
        found[run] = next(sure, LENGTH + CALM if watch.ends() else np.inf)
    return found


def healthy(requests: Array, failed: Array) -> Array:
    """After how many seconds a service counts as healthy."""
    found = np.full(len(requests), np.inf)
    for run, cells in enumerate(np.dstack((requests, failed)).tolist()):
        watch = Broken()
        found[run] = next((second + 1 for second, cell in enumerate(cells) if watch.see(*cell) or watch.well()), np.inf)
    return found


def others(requests: Array, failed: Array, start: int = 0) -> Iterator[Array]:
    """The same of `RULES`; the last tells the promise from twice its share, with a risk of 1 % each. Alarms before
    `start` do not count."""
    over = failed > PROMISE * requests
    excess = np.cumsum(failed - PROMISE * requests, axis=1)
    three, mean, sure = (np.zeros_like(over) for _ in range(3))
    three[:, 2:] = over[:, 2:] & over[:, 1:-1] & over[:, :-2]
    mean[:, 30:] = excess[:, 30:] - excess[:, :-30] > 1e-9
    steps = failed * np.log(2) + (requests - failed) * np.log((1 - 2 * PROMISE) / (1 - PROMISE))
    ratio = np.zeros(len(over))
    enough = np.log(99)
    for second in range(over.shape[1]):
        ratio = np.where(np.abs(ratio) >= enough, 0, ratio) + steps[:, second]  # decided: it begins anew
        sure[:, second] = ratio >= enough
    for hits in (over, three, mean, sure):
        yield np.where(hits[:, start:].any(1), hits[:, start:].argmax(1) + start + 1.0, np.inf)


def share(found: Array) -> str:
    """How many runs were aborted, %."""
    return f"{100 * np.isfinite(found).mean():.2g}".replace("1e+02", "100")


def seconds(found: Array) -> str:
    """The 50th and the 95th percentile."""
    return " / ".join(f"{value:.0f}" for value in np.percentile(found, (50, 95), method="higher")).replace("inf", "–")


def false(runs: int) -> str:
    """Percent of healthy experiments that are called broken, at each of `RATES`."""
    rows = []
    for kind, part in product(KINDS, (0.5, 1.0)):
        cells = [traffic(kind, rate, part * PROMISE, runs) for rate in RATES]
        columns = [[ours(*cell, Broken), *others(*cell)] for cell in cells]
        rows.append([kind, part, *(" / ".join(map(share, rule)) for rule in zip(*columns, strict=True))])
    return table(("broken, %", "share / promise", "ours", *RULES), rows)


def delays(runs: int) -> str:
    """Seconds from the fault until the abort."""
    rows = []
    for rate, times in product(RATES, (2, 5, 10, 100)):
        cells = traffic("constant", rate, times * PROMISE, runs // 10, CALM)
        found = [ours(*cells, Broken, since) for since in (CALM, 0)]
        rows.append([rate, times, *(seconds(rule - CALM) for rule in (*found, *others(*cells, CALM)))])
    return table(("requests/s", "share / promise", "ours", "ours, not announced", *RULES), rows)


def hiccups(runs: int) -> str:
    """What `hiccupSeconds` costs and brings, at 50 requests a second."""
    rows = []
    for hiccup in (1, 2, 3, DEFAULT_HICCUP_SECONDS, 10):
        made = partial(Broken, hiccup)
        healthy = [ours(*traffic(kind, 50, PROMISE / 2, runs), made) for kind in ("bursts", "outages")]
        sick = [ours(*traffic("constant", 50, times * PROMISE, runs // 10), made) for times in (2, 5, 10, 100)]
        rows.append([hiccup, *map(share, healthy), *map(seconds, sick)])
    return table(("hiccup, s", "bursts, %", "outages, %", "2x, s", "5x, s", "10x, s", "all fail, s"), rows)


def well(runs: int) -> str:
    """Seconds until a service is called well again."""
    parts = (0, 0.1, 0.5, 1)
    rows = []
    for rate in RATES:
        cells = [traffic("constant", rate, part * PROMISE, runs // 10) for part in parts]
        rows.append([rate, *(seconds(healthy(*cell)) for cell in cells)])
    return table(("requests/s", *(f"{part} of the promise" for part in parts)), rows)


def main() -> None:
    """Print the tables that are asked for."""
    tables = {made.__name__: made for made in (false, delays, hiccups, well)}
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--runs", type=int, default=2000)
    parser.add_argument("--only", choices=tables, help="one of the tables")
    options = parser.parse_args()
    for name in [options.only] if options.only else tables:
        print(f"{tables[name](options.runs)}\n", flush=True)
    show(machine(), "")


if __name__ == "__main__":
    main()
