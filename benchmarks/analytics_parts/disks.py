"""Measure the warnings about generated disks, as a peer gives them for an objective with the limit "full".

A disk is *due* if it will be full within five days, or never; an alert is then either needed or false. The time is
*announced* if the insight has an expected crossing, and *held* if the range of that crossing contains the true time.
Every second disk is given as its free bytes, with a lower limit.

The part `real_disks` replays real ones. With --follow, each disk is judged again every four hours. A warning that ends
although the disk is due is *withdrawn*.
"""

import argparse
import math
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import numpy as np
from scipy.signal import lfilter

from benchmarks.analytics_parts.operations import read_series
from benchmarks.report import machine, show, table
from raftchaos.analytics.objectives.messages import HISTORY_STEP, ObjectiveReadings
from raftchaos.analytics.results.views import Insight
from raftchaos.analytics.series import Floats
from raftchaos.analytics.spec.objective import Objective, ObjectiveKind, PrometheusSource
from raftchaos.probes.metrics.queries import PackedSeries
from tests.support.analytics.objectives import SimulatedObjectives, fit

DAY = 86_400 // HISTORY_STEP  # All lengths are in steps, and all levels in percent.
PRESENT = 14 * DAY
LENGTH = PRESENT + 35 * DAY
DUE_WITHIN = 5 * DAY
FOLLOW_INTERVAL = DAY // 6
FULL = 100.0
BYTES_PER_PERCENT = 1e10
READING_NOISE = 0.01
START = 1_800_000_000
COLUMNS = ("judged", "announced", "held", "due", "alerted", "disks", "disks alerted", "withdrawn")


class DiskGenerator:
    """Generates the usage of disks from the start of their history until long after the present."""

    def __init__(self, random: np.random.Generator) -> None:
        self._random = random

    def kinds(self) -> dict[str, Callable[[], Floats]]:
        """Return a generator function for each kind of disk."""
        return {
            "steady growth": lambda: self._filling(self._written(0.5, 4)),
            "growth and a nightly job": lambda: self._filling(self._written(1, 3) + self._sawtooth()),
            "growth for 1 to 4 days": lambda: self._filling(self._recent_growth()),
            "clean-ups have ended": lambda: self._cleaned(until=PRESENT),
            "never full: flat": lambda: self._never_full(self._flat()),
            "never full: nightly job": lambda: self._never_full(self._sawtooth()),
            "never full: one step": lambda: self._never_full(self._flat() + self._step()),
            "never full: irregular clean-ups": lambda: self._cleaned(until=LENGTH),
        }

    def kinds_with_drops(self) -> dict[str, Callable[[], Floats]]:
        """Return a generator function for each kind of resource whose drops are kills, rescues or rotations."""
        return {
            "killed at 100 % every 9 hours": lambda: self._leaking(9, killed_at=FULL),
            "killed at 100 % every 55 hours": lambda: self._leaking(55, killed_at=FULL),
            "killed at 98 % every 9 hours": lambda: self._leaking(9, killed_at=98),
            "killed at 98 % every 55 hours": lambda: self._leaking(55, killed_at=98),
            "enlarged once at 97 %": lambda: self._rescued(is_enlarged=True),
            "rescued once at 97 %": lambda: self._rescued(is_enlarged=False),
            "never full: rotation at 80 %": lambda: self._cycling(self._random.uniform(5, 60), top=80),
        }

    def from_traffic(self, traffic: Floats) -> Floats:
        """Return a disk that grows with real traffic of eleven days or more, of which three are in the future."""
        written = np.cumsum(traffic) / traffic.mean() * self._random.uniform(1, 4) / DAY
        history = min(PRESENT, len(traffic) - 3 * DAY - int(self._random.integers(DAY)))
        return self._filling(np.append(np.full(PRESENT - history, np.nan), written), max_days=3)

    def _written(self, min_per_day: float, max_per_day: float) -> Floats:
        """Return the running total of writes that vary with the time of day, from day to day, and often by weekday."""
        days = np.arange(LENGTH) / DAY + self._random.uniform(0, 7)
        day_factors = np.exp(self._wandering(math.ceil(days[-1]), deviation=0.2, memory=0.5))
        if self._random.random() < 0.5:
            day_factors[np.arange(len(day_factors)) % 7 < 2] *= 0.4
        rates = self._random.uniform(min_per_day, max_per_day) / DAY * day_factors[days.astype(int)]
        rates *= 1 + self._random.uniform(0, 0.8) * np.cos(2 * np.pi * days)
        return np.cumsum(self._random.gamma(2, rates / 2))

    def _wandering(self, count: int, deviation: float, memory: float) -> Floats:
        return np.asarray(lfilter([1], [1, -memory], self._random.normal(0, deviation, count)))

    def _recent_growth(self) -> Floats:
        written = self._written(3, 8)
        return np.asarray(
            self._flat() + np.maximum(0, written - written[PRESENT - self._random.integers(DAY, 4 * DAY)])
        )

    def _sawtooth(self) -> Floats:
        used = self._written(5, 20)
        for scheduled in range(int(self._random.integers(DAY)), LENGTH - 4, DAY):
            started = scheduled + self._random.integers(4)
            used[started:] -= used[started]
        return used

    def _cleaned(self, until: int) -> Floats:
        used = self._random.uniform(45, 85) + self._written(3, 8)
        cleaned_at = 0
        while len(too_full := np.flatnonzero(used[cleaned_at:until] > self._random.uniform(86, 97))):
            cleaned_at += int(too_full[0])
            used[cleaned_at:] += self._random.uniform(45, 70) - used[cleaned_at]
        return used

    def _cycling(self, hours: float, top: float) -> Floats:
        cycles = (np.arange(LENGTH) - PRESENT) / (hours * DAY / 24) + self._random.uniform(0.05, 0.95)
        return np.asarray(30 + (top - 30) * (cycles % 1) + self._random.normal(0, 0.2, LENGTH))

    def _leaking(self, hours: float, killed_at: float) -> Floats:
        """Return a leak whose last moments are too brief to be read. It counts as full at its next kill."""
        used = self._cycling(hours, killed_at)
        used[PRESENT + np.argmax(np.diff(used[PRESENT:]) < -killed_at / 2)] = FULL
        return used

    def _rescued(self, *, is_enlarged: bool) -> Floats:
        full_at = PRESENT + self._random.integers(DAY, DUE_WITHIN)
        rescued_at = PRESENT - self._random.integers(3 * DAY, 10 * DAY)
        used = FULL + self._random.uniform(2, 5) * (np.arange(LENGTH) - full_at) / DAY
        if is_enlarged:
            used[:rescued_at] *= 97 / used[rescued_at]
        else:
            used[:rescued_at] += 97 - used[rescued_at]
        return np.asarray(used)

    def _flat(self) -> Floats:
        """Return a level that wanders a little, with a temporary file in one hour of ten."""
        hours = 24 * LENGTH // DAY
        files = self._random.exponential(self._random.random(), hours) * self._random.binomial(1, 0.1, hours)
        return np.repeat(files, DAY // 24) + self._wandering(LENGTH, self._random.uniform(0.005, 0.1), memory=0.99)

    def _step(self) -> Floats:
        return np.where(np.arange(LENGTH) < PRESENT - self._random.integers(3 * DAY), 0, self._random.uniform(5, 25))

    def _filling(self, used: Floats, max_days: int = 10) -> Floats:
        peak = float(used[PRESENT : PRESENT + self._random.integers(DAY, max_days * DAY)].max())
        return used - peak + FULL

    def _never_full(self, used: Floats) -> Floats:
        return used - float(used.max()) + self._random.uniform(80, 98)


def main(arguments: Sequence[str]) -> None:
    """Judge the disks, and print one row for each kind."""
    parser = argparse.ArgumentParser(prog="benchmarks/analytics.py disks", description=__doc__)
    parser.add_argument("--data", type=Path, help="the folder of `operations`; adds disks that grow with its series")
    parser.add_argument("--count", type=int, default=40, help="disks of each kind (default 40)")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--days", type=int, default=14, choices=range(1, 15), help="of history (default 14)")
    parser.add_argument("--follow", type=int, default=0, metavar="DAYS", help="go on judging each disk")
    options = parser.parse_args(arguments)
    random = np.random.default_rng(options.seed)
    generator = DiskGenerator(random)
    kinds = generator.kinds() | generator.kinds_with_drops()
    disks = {kind: [generate() for _ in range(options.count)] for kind, generate in kinds.items()}
    if options.data:
        traffic = [values for values in read_series(options.data, HISTORY_STEP) if np.median(values) > 0]
        disks["growth with real traffic"] = [generator.from_traffic(values) for values in 3 * traffic]
    counts: dict[str, Counter[str]] = {kind: Counter() for kind in disks}
    for kind, usages in disks.items():
        for number, used in enumerate(usages):
            readings = used + random.normal(0, READING_NOISE, len(used))
            readings[: PRESENT - options.days * DAY] = np.nan
            counts[kind] += _score(used, readings, options.follow, as_free_bytes=number % 2 == 1)
    rows = [(kind, *(count[column] for column in COLUMNS)) for kind, count in counts.items()]
    show({"machine": machine(), "disks": counts}, table(("", *COLUMNS), rows))


def _score(used: Floats, readings: Floats, follow_days: int, *, as_free_bytes: bool) -> Counter[str]:
    full_steps = np.flatnonzero(used[PRESENT:] >= FULL)
    full_at = PRESENT + int(full_steps[0]) if len(full_steps) else math.inf
    ends = range(PRESENT, int(min(full_at, PRESENT + follow_days * DAY)) + 1, FOLLOW_INTERVAL)
    counts = Counter(disks=1, judged=len(ends))
    was_alerting = False
    for end, insight in zip(ends, _insights(readings, ends, as_free_bytes=as_free_bytes), strict=True):
        crossing = insight.crossing
        if crossing is not None and crossing.expected is not None:
            counts["announced"] += 1
            counts["held"] += crossing.earliest <= START + HISTORY_STEP * full_at < (crossing.latest or math.inf)
        is_full_soon = full_at - end <= DUE_WITHIN
        if is_full_soon or full_at == math.inf:
            counts["due"] += 1
            counts["alerted"] += insight.is_alerting
        counts["withdrawn"] += is_full_soon and was_alerting and not insight.is_alerting
        was_alerting = insight.is_alerting
    counts["disks alerted"] = int(counts["alerted"] > 0)
    return counts


def _insights(readings: Floats, ends: Sequence[int], *, as_free_bytes: bool) -> Iterator[Insight]:
    """Give the readings up to each of `ends` to the analyst's tracker of objectives, and yield its insight."""
    objective = Objective(
        name="disk",
        kind=ObjectiveKind.SATURATION,
        source=PrometheusSource(url="http://prometheus:9090", query="disk"),
        below=None if as_free_bytes else FULL,
        above=0.0 if as_free_bytes else None,
    )
    values = BYTES_PER_PERCENT * (FULL - readings) if as_free_bytes else readings
    tracker = SimulatedObjectives()
    tracker.set_objectives([objective])
    for begin, end in zip([0, *ends], ends, strict=False):
        now = START + HISTORY_STEP * end
        tracker.add_readings(
            ObjectiveReadings(
                objective=objective.name,
                start=START + HISTORY_STEP * begin,
                step=HISTORY_STEP,
                series=(PackedSeries(labels={}, values=values[begin:end].tobytes()),),
                completes_history=True,
            )
        )
        tracker.queue_refits(now)
        fit(tracker, now)
        (analysis,) = tracker.get(objective.name).analysis().series
        if analysis.insight is None:
            raise RuntimeError(f"a disk got no insight: {analysis.missing}")
        yield analysis.insight
