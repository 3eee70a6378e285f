"""Measure how often insights warn about healthy services, and how often they warn before a limit is crossed.

The generated services get 1 to 20 requests a second. Half of them have a season, half a scheduled fault that takes a
while to recover from, half an unmarked outage, and half have objectives instead of limits from their history.

A healthy recording lasts from ten minutes to six hours, and is assessed at `--checks` random times. In a degrading
one, latency, errors or traffic start to rise after 30 to 180 minutes, and reach the limit 20 to 90 minutes later. It is
assessed every five minutes, as by a peer. Only a warning in the half hour before the crossing counts.
"""

from __future__ import annotations

import argparse
import math
from dataclasses import replace
from statistics import median

import numpy as np

from benchmarks.report import show, table
from raftchaos import AdvancedAnalyticsEngine, ChaosAnalytics
from raftchaos.analytics.insights.assessment import Subject, assess
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.model.api.analytics import Insight
from raftchaos.model.recorded_metrics import TRAFFIC_METRICS
from tests.support.analytics.traffic import START, Traffic, record_traffic

UPDATE_MINUTES = 5
FAULT_INTERVAL_MINUTES = 7
FAULT_MINUTES = 0.25
RECOVERY_MINUTES = 0.25


class Service:
    """A generated service, and the engine that analyzes its recording."""

    def __init__(self, seed: int) -> None:
        generator = np.random.default_rng(seed)
        has_season, has_faults, has_outage, has_objectives = generator.random(4) < 0.5
        self.generator = generator
        self._seed = seed
        self._usual = Traffic(
            requests=60 * 20 ** generator.random(),
            latency_p95=20 * 50 ** generator.random(),
            error_ratio=generator.choice([0, 0.001, 0.005, 0.01]),
        )
        self._latency_sigma = generator.uniform(0.1, 0.6)
        self._amplitude = generator.uniform(0.1, 0.3) if has_season else 0.0
        self._period_minutes = generator.choice([5, 15, 60, 1440])
        self._phase = generator.random()
        self._outage_minute = generator.uniform(5, 120) if has_outage else math.inf
        self._has_faults = has_faults
        self._recorded_minutes = 0
        objectives = {
            "requests": 3 * self._usual.requests,
            "latency_p95": 3 * self._usual.latency_p95,
            "error_ratio": 0.05,
        }
        self.engine = AdvancedAnalyticsEngine(ChaosAnalytics(), objectives=objectives if has_objectives else None)
        if has_faults:
            starts = (START + 60 * FAULT_INTERVAL_MINUTES * number for number in range(1, 60))
            self.engine.register_faults(KnownFault(str(start), start, start + 60 * FAULT_MINUTES) for start in starts)

    def expected(self, minute: float) -> Traffic:
        """Return the traffic without faults and outages."""
        factor = 1 + self._amplitude * math.sin(2 * math.pi * (minute / self._period_minutes + self._phase))
        return Traffic(factor * self._usual.requests, factor * self._usual.latency_p95, self._usual.error_ratio)

    def subjects_at(self, minute: int) -> dict[str, Subject]:
        """Record the traffic until `minute`, and return what there is to assess."""
        record_traffic(
            self.engine.analytics,
            self._recorded_minutes,
            minute,
            self._actual,
            latency_sigma=self._latency_sigma,
            seed=self._seed,
        )
        self._recorded_minutes = minute
        subjects = self.engine.insight_tracker.subjects(self.engine.history())
        return {subject.metric: subject for subject in subjects if subject.metric in TRAFFIC_METRICS}

    def is_just_after_outage(self, minute: float) -> bool:
        """Return whether a warning would be right, because of the unmarked outage."""
        return 0 <= minute - self._outage_minute < 3

    def _actual(self, minute: float) -> Traffic:
        traffic = self.expected(minute)
        fault_number, minutes_since_fault = divmod(minute, FAULT_INTERVAL_MINUTES)
        is_affected = self._has_faults and fault_number and minutes_since_fault < FAULT_MINUTES + RECOVERY_MINUTES
        if is_affected or 0 <= minute - self._outage_minute < 1:
            return replace(traffic, latency_p95=5 * traffic.latency_p95, error_ratio=0.5)
        return traffic


class DegradingService(Service):
    """A service in which one metric rises linearly or quadratically past the limit that it had while healthy."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.metric = TRAFFIC_METRICS[seed % len(TRAFFIC_METRICS)]
        self.onset_minute = int(self.generator.integers(30, 180))
        self._rise_minutes = int(self.generator.integers(20, 90))
        self._exponent = self.generator.choice([1, 2])
        self._rise = 0.0
        limit = self.subjects_at(self.onset_minute)[self.metric].baseline.limits[0].value
        self._rise = limit - getattr(self._usual, self.metric)
        self.crossing_minute = self.onset_minute
        while getattr(self.expected(self.crossing_minute), self.metric) < limit:
            self.crossing_minute += 1

    def expected(self, minute: float) -> Traffic:
        """Return the traffic with the degradation, but without faults and outages."""
        traffic = super().expected(minute)
        progress = max(0.0, minute - self.onset_minute) / self._rise_minutes
        return replace(traffic, **{self.metric: getattr(traffic, self.metric) + self._rise * progress**self._exponent})


def healthy_insights(seed: int, checks: int) -> list[Insight]:
    """Return the insights of a healthy service at up to `checks` random times."""
    service = Service(seed)
    minutes = sorted({round(10 * 36**share) for share in service.generator.random(checks)})
    return [
        assess(subject).insight
        for minute in minutes
        if not service.is_just_after_outage(minute)
        for subject in service.subjects_at(minute).values()
    ]


def warning_minutes(service: DegradingService) -> int | None:
    """Return how long before the crossing the first warning came, or None if there was none."""
    for minute in range(max(service.onset_minute + 1, service.crossing_minute - 30), service.crossing_minute):
        is_assessed = minute % UPDATE_MINUTES == 0 and not service.is_just_after_outage(minute)
        if is_assessed and assess(service.subjects_at(minute)[service.metric]).insight.status.is_warning:
            return service.crossing_minute - minute
    return None


def main(arguments: list[str]) -> None:
    """Measure, and print a table and JSON."""
    parser = argparse.ArgumentParser(prog="analytics.py insights", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--recordings", type=int, default=200, help="of each kind")
    parser.add_argument("--checks", type=int, default=3, help="of each healthy recording")
    parser.add_argument("--first-seed", type=int, default=1000)
    options = parser.parse_args(arguments)
    seeds = range(options.first_seed, options.first_seed + options.recordings)
    false_warnings = [
        seed for seed in seeds if any(insight.status.is_warning for insight in healthy_insights(seed, options.checks))
    ]
    lead_minutes = {seed: warning_minutes(DegradingService(seed)) for seed in seeds}
    missed = [seed for seed, minutes in lead_minutes.items() if minutes is None]
    rows = [
        ("healthy recordings with a warning", f"{len(false_warnings)} of {len(seeds)}"),
        ("degrading recordings with a warning beforehand", f"{len(seeds) - len(missed)} of {len(seeds)}"),
        ("median minutes from the warning to the crossing", median(minutes or 0 for minutes in lead_minutes.values())),
    ]
    show({"falseWarningSeeds": false_warnings, "missedSeeds": missed}, table(("", "result"), rows))
