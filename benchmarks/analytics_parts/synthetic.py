"""Test the six anomaly types on seeded series, with an anomaly at a known time or with none.

For each type it reports the precision of the opened incidents, the recall, the delay in minutes from the start of the
anomaly, the minutes of the anomaly that remained then, and the false alarms per metric and week of quiet per-minute
data.

The gradual cases rise linearly, in four steps or exponentially, over ten minutes to six hours, and are repaired an hour
later. They begin after 17 minutes, within the first day, or on the second day.
"""

import argparse
import math
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from benchmarks.report import machine, show, table
from raftchaos.analytics.anomalies.cascade import CascadeDetector, RequestCounts
from raftchaos.analytics.anomalies.counts import CountDetector
from raftchaos.analytics.anomalies.drift import DriftDetector, ErrorRatio, Latency
from raftchaos.analytics.anomalies.errors import ErrorRateDetector
from raftchaos.analytics.anomalies.exhaustion import ExhaustionDetector
from raftchaos.analytics.anomalies.incidents import CLOSE_AFTER_SECONDS, IncidentTracker
from raftchaos.analytics.anomalies.latency import WARMUP_MINUTES as LATENCY_WARMUP_MINUTES
from raftchaos.analytics.anomalies.latency import LatencyDetector
from raftchaos.analytics.anomalies.signal import Signal
from raftchaos.analytics.anomalies.warm_up import WarmUpDetector
from raftchaos.analytics.results.views import Anomaly, AnomalyType
from raftchaos.analytics.series import Floats

DAY = 1_440
WEEK = 7 * DAY
Generator = np.random.Generator
Counts = NDArray[np.int64]


@dataclass(frozen=True)
class Case:
    """The signals of one series, and the minutes at which its anomaly begins and ends (None if it has none)."""

    signals: Iterator[Signal | None]
    begin: float | None = None
    end: float | None = None
    truth: tuple[str, ...] = ()


@dataclass
class Tally:
    """The detection results for the cases of one kind."""

    cases: int = 0
    detected: int = 0
    open_clients: int = 0
    correct_incidents: int = 0
    delays: list[float] = field(default_factory=list)
    minutes_left: list[float] = field(default_factory=list)

    def add(self, case: Case) -> None:
        """Run a case. An incident is correct if it opens during the anomaly or shortly after it."""
        incidents = IncidentTracker()
        updates = [incidents.observe(signal)[-1] for signal in case.signals if signal is not None]
        first_updates = {anomaly.id: anomaly for anomaly in reversed(updates)}
        self.cases += 1
        self.open_clients += len(first_updates)
        correct = [anomaly for anomaly in first_updates.values() if _is_correct(anomaly, case)]
        self.correct_incidents += len(correct)
        if correct and case.begin is not None:
            self.detected += 1
            self.delays.append(min(anomaly.updated_at for anomaly in correct) / 60 - case.begin)
            self.minutes_left.append((case.end or case.begin) - case.begin - self.delays[-1])

    def result(self) -> dict[str, float]:
        """Return the precision, the recall and quantiles of the delay."""
        delays = np.array(self.delays or [math.nan])
        return {
            "series": self.cases,
            "precision": round(self.correct_incidents / max(self.open_clients, 1), 3),
            "recall": round(self.detected / self.cases, 3),
            "within2Minutes": round(float((delays <= 2.01).sum()) / self.cases, 3),
            "within5Minutes": round(float((delays <= 5.01).sum()) / self.cases, 3),
            "medianDelayMinutes": round(float(np.median(delays)), 2),
            "p95DelayMinutes": round(float(np.quantile(delays, 0.95)), 2),
            "medianMinutesLeft": round(float(np.median(self.minutes_left or [math.nan])), 2),
        }


def _is_correct(anomaly: Anomaly, case: Case) -> bool:
    if case.begin is None or case.end is None:
        return False
    in_time = case.begin < anomaly.updated_at / 60 <= case.end + CLOSE_AFTER_SECONDS / 60
    positions = [case.truth.index(name) for name in anomaly.affected if name in case.truth]
    return in_time and (not case.truth or (len(positions) == len(anomaly.affected) and positions == sorted(positions)))


def daily_cycle(minutes: int, swing: float, generator: Generator) -> Floats:
    """Return a daily cycle around 1 with a random phase."""
    return 1 + swing * np.sin(2 * np.pi * (np.arange(minutes) / DAY + generator.random()))


def autoregression(length: int, rho: float, generator: Generator) -> Floats:
    """Return an AR(1) series with variance 1."""
    noise = generator.normal(size=length) * math.sqrt(1 - rho * rho)
    values = np.zeros(length)
    for index in range(1, length):
        values[index] = rho * values[index - 1] + noise[index]
    return values


def counts(factor: float, duration: int, base: float, *alphas: float) -> Callable[[Generator, int], Case]:
    """Return a generator of counts with a daily cycle, which are `factor` times `base` for `duration` minutes.

    The counts are Poisson if α is 0, and otherwise negative binomial with variance M + α M².
    """

    def make(generator: Generator, quiet_minutes: int) -> Case:
        length = quiet_minutes or DAY + 60 + int(generator.integers(300)) + duration
        mean = base * daily_cycle(length, generator.uniform(0, 0.6), generator)
        begin = length - duration if not quiet_minutes else length
        if not quiet_minutes:
            mean *= base / mean[begin]
        mean[begin:] *= factor
        alpha = generator.choice(alphas)
        values = generator.poisson(mean * generator.gamma(1 / alpha, alpha, length) if alpha else mean)
        detector = CountDetector("events")
        signals = (detector.update(60.0 * minute, float(value)) for minute, value in enumerate(values))
        return Case(signals) if quiet_minutes else Case(signals, begin, length)

    return make


def latency_signals(values: Floats, requests: Counts) -> Iterator[Signal | None]:
    """Run all detectors of latency on one value per minute."""
    sudden = LatencyDetector("latency_p95")
    warm_up = WarmUpDetector(AnomalyType.LATENCY, "latency_p95", LATENCY_WARMUP_MINUTES)
    drift = DriftDetector("latency_p95", Latency())
    for minute, (value, total) in enumerate(zip(values.tolist(), requests.tolist(), strict=True)):
        yield sudden.update(60.0 * minute, value)
        yield warm_up.update(60.0 * minute, value, total)
        yield drift.update(60.0 * minute, value, total)


def error_signals(failed: Counts, requests: Counts) -> Iterator[Signal | None]:
    """Run all detectors of errors on the failed and total requests of each minute."""
    sudden = ErrorRateDetector("error_ratio")
    drift = DriftDetector("error_ratio", ErrorRatio())
    for minute, (failures, total) in enumerate(zip(failed.tolist(), requests.tolist(), strict=True)):
        yield sudden.update(60.0 * minute, failures, total)
        yield drift.update(60.0 * minute, failures / total, total)


def latency(generator: Generator, quiet_minutes: int) -> Case:
    """Generate autocorrelated log-normal latencies with a daily cycle, 1.5 to 4 times higher for 15 minutes."""
    length = quiet_minutes or DAY + 60 + int(generator.integers(300))
    noise = generator.uniform(0.03, 0.15) * autoregression(length, generator.uniform(0, 0.7), generator)
    values = 100 * daily_cycle(length, 0.3, generator) * np.exp(noise)
    begin = length - 15 if not quiet_minutes else length
    values[begin:] *= generator.uniform(1.5, 4)
    signals = latency_signals(values, np.full(length, 100))
    return Case(signals) if quiet_minutes else Case(signals, begin, length)


def errors(*, bursts: bool) -> Callable[[Generator, int], Case]:
    """Return a generator of beta-distributed error shares that rise by 5 to 30 % for 15 minutes.

    With `bursts`, the baseline also follows a log-normal AR(1) process, and about every two hours it is 3 to 10 times
    as high for 1 to 3 minutes.
    """

    def make(generator: Generator, quiet_minutes: int) -> Case:
        length = quiet_minutes or 60 + int(generator.integers(300))
        requests = generator.poisson(float(generator.choice([30, 100, 1000])) * daily_cycle(length, 0.5, generator)) + 1
        base = np.full(length, generator.choice([0.0005, 0.005, 0.02]))
        concentration = generator.choice([200.0, 1000.0, 5000.0])
        if bursts:
            base *= np.exp(0.4 * autoregression(length, 0.8, generator))
            for begin in np.flatnonzero(generator.random(length) < 1 / 120):
                base[begin : begin + int(generator.integers(1, 4))] *= generator.uniform(3, 10)
            base = np.minimum(base, 0.3)
        share = generator.beta(base * concentration, (1 - base) * concentration)
        begin = length - 15 if not quiet_minutes else length
        share[begin:] = np.minimum(share[begin:] + generator.uniform(0.05, 0.3), 1)
        failed = generator.binomial(requests, share)
        signals = error_signals(failed, requests)
        return Case(signals) if quiet_minutes else Case(signals, begin, length)

    return make


def gradual_rise(generator: Generator, quiet_minutes: int, factor: float) -> tuple[Floats, int, int]:
    """Return the multiple of the healthy level in each minute, and the minutes of the rise's start and its repair."""
    if quiet_minutes:
        return np.ones(quiet_minutes), quiet_minutes, quiet_minutes
    begin = int(generator.choice([17, generator.integers(60, DAY), DAY + generator.integers(60, 600)]))
    duration = int(generator.choice([10, 30, 120, 360]))
    progress = np.minimum(np.arange(1, duration + 61) / duration, 1)
    shapes = (1 + (factor - 1) * progress, 1 + (factor - 1) * np.ceil(4 * progress) / 4, factor**progress)
    return np.concatenate([np.ones(begin), shapes[generator.integers(3)], np.ones(30)]), begin, begin + len(progress)


def seasons(length: int, generator: Generator) -> Floats:
    """Return a level around 1 that may have a daily cycle of ±30 %, and one of ±15 % that lasts 3 to 60 minutes."""
    phase = np.arange(length) / generator.choice([3, 15, 60]) + generator.random()
    short_cycle = 1 + generator.choice([0, 0.15]) * np.sin(2 * np.pi * phase)
    return daily_cycle(length, generator.choice([0, 0.3]), generator) * short_cycle


def gradual_latency(rate: int) -> Callable[[Generator, int], Case]:
    """Return a generator of latencies that triple gradually, at `rate` requests a minute."""

    def make(generator: Generator, quiet_minutes: int) -> Case:
        rise, begin, end = gradual_rise(generator, quiet_minutes, 3)
        length = len(rise)
        requests = generator.poisson(rate * daily_cycle(length, 0.5, generator)) + 1
        noise = generator.uniform(0.02, 0.1) * autoregression(length, generator.uniform(0, 0.9), generator)
        # The 95th percentile of n normal values has a standard error of about 2.1 σ / √n.
        noise += 2.1 * generator.uniform(0.1, 0.4) / np.sqrt(requests) * generator.normal(size=length)
        signals = latency_signals(100 * rise * seasons(length, generator) * np.exp(noise), requests)
        return Case(signals) if quiet_minutes else Case(signals, begin, end)

    return make


def gradual_errors(rate: int) -> Callable[[Generator, int], Case]:
    """Return a generator of overdispersed errors that rise gradually to 8 %, at `rate` requests a minute."""

    def make(generator: Generator, quiet_minutes: int) -> Case:
        usual = generator.choice([0.0005, 0.002, 0.01])
        rise, begin, end = gradual_rise(generator, quiet_minutes, 0.08 / usual)
        length = len(rise)
        requests = generator.poisson(rate * daily_cycle(length, 0.5, generator)) + 1
        noise = generator.uniform(0, 0.4) * autoregression(length, generator.uniform(0, 0.9), generator)
        share = usual * (seasons(length, generator) * np.exp(noise) + rise - 1)
        signals = error_signals(generator.binomial(requests, share), requests)
        return Case(signals) if quiet_minutes else Case(signals, begin, end)

    return make


def exhaustion(generator: Generator, quiet_minutes: int) -> Case:
    """Generate a noisy or sawtooth level that then rises to 100 within one to eight hours.

    An alarm is correct if it comes before the level reaches 100.
    """
    before = quiet_minutes or 60 + int(generator.integers(300))
    rise = 0 if quiet_minutes else int(generator.integers(60, 480))
    level = generator.uniform(20, 60)
    values = level + generator.uniform(0.2, 2) * autoregression(before + rise, generator.uniform(0, 0.95), generator)
    values += 5 * daily_cycle(before + rise, 1.0, generator)
    if generator.random() < 0.3:
        period = int(generator.integers(10, 90))
        values += generator.uniform(2, 20) * (np.arange(before + rise) % period) / period
    if not quiet_minutes:
        values[before:] += np.linspace(0, 100 - level - 5, rise)
    detector = ExhaustionDetector("memory_percent")
    signals = (detector.update(60.0 * minute, min(value, 100.0)) for minute, value in enumerate(values.tolist()))
    return Case(signals) if quiet_minutes else Case(signals, before, before + rise)


def cascade(generator: Generator, quiet_minutes: int) -> Case:
    """Generate eight services in steps of ten seconds, of which three to five fail in turn, 10 to 60 s apart.

    Each gets 100 requests in a step, of which about 1 % fail, or 10 to 40 % during a failure. In quiet data, one or two
    services fail independently every hour.
    """
    length = quiet_minutes * 6 or 200
    names = [f"s{number}" for number in range(8)]
    values = np.array([autoregression(length, 0.5, generator) for _ in names])
    shape = np.concatenate([np.linspace(0.4, 1, 4), np.ones(20)]) * (1 + 0.3 * generator.normal(size=24))
    failing = generator.permutation(8)[: int(generator.integers(3, 6))]
    start = 120
    if quiet_minutes:
        for hour in range(1, length // 360):
            for service in generator.permutation(8)[: int(generator.integers(1, 3))]:
                at = hour * 360 + int(generator.integers(0, 300))
                values[service, at : at + 24] += 20 * (1 + 0.3 * generator.normal(size=24))
    else:
        at = start
        for service in failing:
            values[service, at : at + 24] += generator.uniform(10, 40) * shape[: length - at]
            at += int(generator.integers(1, 7))
    detector = CascadeDetector("error_ratio")
    failed = generator.binomial(100, np.clip((1 + values) / 100, 0, 1)).T.tolist()
    signals = (
        detector.update(
            10.0 * step, {name: RequestCounts(errors, 100) for name, errors in zip(names, row, strict=True)}
        )
        for step, row in enumerate(failed)
    )
    return (
        Case(signals)
        if quiet_minutes
        else Case(signals, start / 6, length / 6, tuple(names[service] for service in failing))
    )


KINDS: dict[str, Callable[[Generator, int], Case]] = {
    "event_spike, 5 a minute": counts(3, 10, 5.0, 0.0),
    "event_spike, 5 a minute, clustered": counts(3, 10, 5.0, 0.02, 0.1),
    "event_spike, 50 a minute": counts(3, 10, 50.0, 0.0),
    "event_spike, 50 a minute, clustered": counts(3, 10, 50.0, 0.02, 0.1),
    "unexpected_quiet, 5 a minute": counts(0.1, 60, 5.0, 0.0, 0.02, 0.1),
    "unexpected_quiet, 50 a minute": counts(0.1, 60, 50.0, 0.0, 0.02, 0.1),
    "latency_anomaly": latency,
    "high_error_rate": errors(bursts=False),
    "resource_exhaustion": exhaustion,
    "cascading_failure": cascade,
    "high_error_rate, in bursts": errors(bursts=True),
    "gradual latency, low traffic": gradual_latency(20),
    "gradual latency, high traffic": gradual_latency(1000),
    "gradual errors, low traffic": gradual_errors(20),
    "gradual errors, high traffic": gradual_errors(1000),
}


def main(arguments: list[str]) -> None:
    """Measure, and print a table and JSON."""
    parser = argparse.ArgumentParser(prog="analytics.py synthetic", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--series", type=int, default=1000, help="with an anomaly, of each type")
    parser.add_argument("--weeks", type=int, default=20, help="of quiet minutes, of each type")
    parser.add_argument("--seed", type=int, default=0, help="of the first series; others give series never seen before")
    parser.add_argument("--only", default="", help="types whose name begins so")
    options = parser.parse_args(arguments)
    result = {}
    for number, (name, make) in enumerate(KINDS.items()):
        if not name.startswith(options.only):
            continue
        tally = Tally()
        quiet = Tally()
        for seed in range(options.seed, options.seed + options.series // (2 if "minute" in name else 1)):
            tally.add(make(np.random.default_rng([number, seed]), 0))
        weeks = max(1, options.weeks // (1 if make is not cascade else 5))  # eight services at six steps a minute each
        for seed in range(options.seed, options.seed + weeks):
            quiet.add(make(np.random.default_rng([number, seed, 1]), WEEK))
        result[name] = {**tally.result(), "falseAlarmsAWeek": round(quiet.open_clients / weeks, 2), "weeks": weeks}
        print(name, result[name], file=sys.stderr)
    rows = [[name, *values.values()] for name, values in result.items()]
    head = (
        "type",
        "series",
        "precision",
        "recall",
        "≤ 2 min",
        "≤ 5 min",
        "delay p50",
        "p95",
        "left p50",
        "false alarms a week",
        "weeks",
    )
    show({"types": result, "machine": machine()}, table(head, rows))
