"""Measure the trends and warnings of services that degrade slowly, and the warnings of healthy ones.

The generated services get 1 to 20 requests a second. Half of them have a season, half a scheduled fault that takes a
while to recover from, half an unmarked outage of a minute, and half have objectives instead of limits from their
history. Every recording is assessed on the schedule of a peer.

In a degrading service, latency or errors start to rise after 15 to 180 minutes. 15 to 90 minutes later, they reach the
limit that they had while healthy. The rise is linear or exponential, or comes in four equal jumps (stairs), or in one
(step). Only a warning between the start of the rise and the crossing counts.

The trend of the last hour is asked for in the minute in which the value has doubled, or four minutes later if it did
so by a jump. It is then asked for every five minutes until the limit is reached, but at least twice more. It is right
if it says "increasing"; for a single step, if it has a change point there and does not say "decreasing". When a rare
error has doubled, there may have been too few errors for any test. The table therefore also has the checks that are
*measurable*: those at which the added errors amount to five standard deviations.
"""

import argparse
import itertools
import math
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from statistics import median
from typing import Final

import numpy as np

from benchmarks.report import show, table
from raftchaos import AdvancedAnalyticsEngine, ChaosAnalytics
from raftchaos.analytics.analyst.insight_updater import REFRESH_INTERVAL_SECONDS, is_fit_due
from raftchaos.analytics.insights.metric_model import Subject
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.recorded_metrics import TRAFFIC_METRICS
from raftchaos.analytics.results.views import Insight
from tests.support.analytics.recorded import fit_only
from tests.support.analytics.traffic import START, Traffic, record_traffic

METRICS: Final = ("latency_p95", "error_ratio")
SHAPES: Final = ("linear", "exponential", "stairs", "step")
GRADUAL_SHAPES: Final = SHAPES[:3]
FAULT_INTERVAL_MINUTES: Final = 7
FAULT_MINUTES: Final = 0.25
RECOVERY_MINUTES: Final = 0.25
STAIRS: Final = 4
TREND_INTERVAL_MINUTES: Final = 5
JUMP_DELAY_MINUTES: Final = 4  # Before that, the readings after a jump cannot be told from an outage.
MIN_TREND_CHECKS: Final = 3
CHANGE_POINT_TOLERANCE_MINUTES: Final = 3
MEASURABLE_DEVIATIONS: Final = 5.0


class Service:
    """A generated service, and the engine that analyzes its recording."""

    def __init__(self, seed: int, error_ratios: Sequence[float] = (0, 0.001, 0.005, 0.01)) -> None:
        generator = np.random.default_rng(seed)
        self.has_season, self.has_faults, has_outage, has_objectives = (generator.random(4) < 0.5).tolist()
        self.generator = generator
        self.seed = seed
        self.usual = Traffic(
            requests=60 * 20 ** generator.random(),
            latency_p95=20 * 50 ** generator.random(),
            error_ratio=generator.choice(error_ratios),
        )
        self._latency_sigma = generator.uniform(0.1, 0.6)
        self._amplitude = generator.uniform(0.1, 0.3) if self.has_season else 0.0
        self._period_minutes = generator.choice([3, 5, 15, 60, 1440])
        self._phase = generator.random()
        self._outage_minute = generator.uniform(5, 120) if has_outage else math.inf
        self._recorded_minutes = 0.0
        self._fitted_at_minute = -math.inf
        objectives = {
            "requests": 3 * self.usual.requests,
            "latency_p95": 3 * self.usual.latency_p95,
            "error_ratio": 0.05,
        }
        self.engine = AdvancedAnalyticsEngine(ChaosAnalytics(), objectives=objectives if has_objectives else None)

    def expected(self, minute: float) -> Traffic:
        """Return the traffic without faults and outages."""
        factor = 1 + self._amplitude * math.sin(2 * math.pi * (minute / self._period_minutes + self._phase))
        return Traffic(factor * self.usual.requests, factor * self.usual.latency_p95, self.usual.error_ratio)

    def record_until(self, minute: float) -> None:
        """Record the traffic and the faults until `minute`."""
        first_fault = int(self._recorded_minutes // FAULT_INTERVAL_MINUTES) + 1
        for number in range(first_fault, int(minute // FAULT_INTERVAL_MINUTES) + 1) if self.has_faults else ():
            start = START + 60 * FAULT_INTERVAL_MINUTES * number
            self.engine.register_faults([KnownFault(str(start), start, start + 60 * FAULT_MINUTES)])
        record_traffic(
            self.engine.analytics,
            self._recorded_minutes,
            minute,
            self._actual,
            latency_sigma=self._latency_sigma,
            seed=self.seed,
        )
        self._recorded_minutes = minute

    def warnings_until(self, last_minute: float, metrics: Sequence[str]) -> Iterator[tuple[float, list[Insight]]]:
        """Record until just before `last_minute`, and yield the warnings about `metrics` at each assessment."""
        recorded = self.engine.insights
        interval_minutes = REFRESH_INTERVAL_SECONDS / 60
        for minute in np.arange(self._recorded_minutes + interval_minutes, last_minute, interval_minutes).tolist():
            self.record_until(minute)
            recorded.refresh()
            # The other metrics are not fitted, to save time, and so must not make the models count as outdated.
            is_outdated = any(recorded.series[metric].is_outdated for metric in metrics)
            is_due = is_fit_due(60 * (minute - self._fitted_at_minute), is_outdated=is_outdated)
            if is_due and fit_only(self.engine, lambda metric: metric in metrics):
                self._fitted_at_minute = minute
            # A warning just after the unmarked outage is neither false nor about the degradation.
            if not 0 <= minute - self._outage_minute < 3:
                yield minute, [insight for insight in recorded.current if insight.status.is_warning]

    def _actual(self, minute: float) -> Traffic:
        traffic = self.expected(minute)
        fault_number, minutes_since_fault = divmod(minute, FAULT_INTERVAL_MINUTES)
        is_affected = self.has_faults and fault_number and minutes_since_fault < FAULT_MINUTES + RECOVERY_MINUTES
        if is_affected or 0 <= minute - self._outage_minute < 1:
            return replace(traffic, latency_p95=5 * traffic.latency_p95, error_ratio=0.5)
        return traffic


class DegradingService(Service):
    """A service in which one metric rises past the limit that it had while healthy."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed, error_ratios=(0.002, 0.005, 0.01))
        self.metric = METRICS[seed % len(METRICS)]
        self.shape = SHAPES[seed // len(METRICS) % len(SHAPES)]
        self.onset_minute = int(self.generator.integers(15, 180))
        self._rise_minutes = int(self.generator.integers(15, 90))
        self._limit_factor = 1.0
        self.record_until(self.onset_minute)
        subject = self.engine.insights.series[self.metric].subject()
        if not isinstance(subject, Subject):
            raise RuntimeError(f"a healthy service cannot be fitted: {subject}")
        limit = subject.baseline.limits[0].value
        self._limit_factor = max(2.0, limit / getattr(self.usual, self.metric))
        later_minutes = range(self.onset_minute, self.onset_minute + 10 * self._rise_minutes)
        self.crossing_minute = next(
            minute for minute in later_minutes if getattr(self.expected(minute), self.metric) >= limit
        )
        self.doubling_minute = next(minute for minute in later_minutes if self.factor(minute) >= 2)

    def factor(self, minute: float) -> float:
        """Return how many times its usual value the metric is, apart from the season."""
        progress = max(0.0, minute - self.onset_minute) / self._rise_minutes
        if self.shape == "exponential":
            return float(self._limit_factor**progress)
        if self.shape == "stairs":
            progress = math.floor(STAIRS * progress) / STAIRS
        elif self.shape == "step":
            progress = 1.1 * (progress > 0)
        return 1 + (self._limit_factor - 1) * progress

    def expected(self, minute: float) -> Traffic:
        """Return the traffic with the degradation, but without faults and outages."""
        traffic = super().expected(minute)
        rise = getattr(self.usual, self.metric) * (self.factor(minute) - 1)
        return replace(traffic, **{self.metric: getattr(traffic, self.metric) + rise})

    def is_measurable(self, minute: int) -> bool:
        """Return whether the added errors so far stand out from the usual ones. Latency always does."""
        usual_errors = self.usual.requests * self.usual.error_ratio
        added = [usual_errors * (self.factor(earlier) - 1) for earlier in range(self.onset_minute, minute)]
        deviation = math.sqrt(len(added) * usual_errors + sum(added))
        return self.metric != "error_ratio" or sum(added) >= MEASURABLE_DEVIATIONS * deviation > 0


@dataclass(frozen=True, kw_only=True)
class TrendCheck:
    """One question for the trend of a degrading service."""

    service: DegradingService
    is_first: bool
    is_measurable: bool
    is_right: bool


def trend_checks(seed: int) -> Iterator[TrendCheck]:
    """Ask for the trend of a degrading service from the minute in which its value has doubled."""
    service = DegradingService(seed)
    first_minute = service.doubling_minute + (JUMP_DELAY_MINUTES if service.shape in ("stairs", "step") else 0)
    last_minute = max(service.crossing_minute, first_minute + (MIN_TREND_CHECKS - 1) * TREND_INTERVAL_MINUTES)
    for minute in range(first_minute, last_minute + 1, TREND_INTERVAL_MINUTES):
        service.record_until(minute)
        trend = service.engine.analyze_trend(service.metric, START + 60 * (minute - 60), START + 60 * minute)
        is_right = trend.direction == "increasing"
        if service.shape == "step":
            is_right = trend.direction != "decreasing" and any(
                change.after > change.before
                and abs((change.at - START) / 60 - service.onset_minute) <= CHANGE_POINT_TOLERANCE_MINUTES
                for change in trend.change_points
            )
        yield TrendCheck(
            service=service,
            is_first=minute == first_minute,
            is_measurable=service.is_measurable(minute),
            is_right=is_right,
        )


def lead_minutes(service: DegradingService) -> float | None:
    """Return how long before the crossing the first warning came, or None if there was none."""
    for minute, warnings in service.warnings_until(service.crossing_minute, [service.metric]):
        if warnings:
            return service.crossing_minute - minute
    return None


def false_warning_count(seed: int, hours: float) -> int:
    """Return how often a warning about a healthy service begins."""
    assessments = Service(seed).warnings_until(60 * hours, TRAFFIC_METRICS)
    warned_metrics = [set(), *({insight.metric for insight in warnings} for _, warnings in assessments)]
    return sum(len(later - earlier) for earlier, later in itertools.pairwise(warned_metrics))


def _share(outcomes: Sequence[bool]) -> str:
    return f"{sum(outcomes)} of {len(outcomes)} ({np.mean(outcomes):.0%})" if outcomes else ""


def _groups(service: DegradingService) -> set[str]:
    season = "with a season" if service.has_season else "without a season"
    return {"all", service.metric, service.shape, season, "with faults" if service.has_faults else "without faults"}


def main(arguments: list[str]) -> None:
    """Measure, and print the tables and JSON."""
    parser = argparse.ArgumentParser(prog="analytics.py degradation", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--trends", type=int, default=200, help="degrading recordings whose trend is checked")
    parser.add_argument("--warnings", type=int, default=120, help="degrading recordings, of which 3 in 4 are gradual")
    parser.add_argument("--healthy", type=int, default=16, help="healthy recordings")
    parser.add_argument("--hours", type=float, default=3.0, help="of each healthy recording")
    parser.add_argument("--first-seed", type=int, default=200_000, help="seeds below 200,000 were used in development")
    options = parser.parse_args(arguments)

    def seeds(count: int) -> Iterator[int]:
        for seed in range(options.first_seed, options.first_seed + count):
            print(seed, end=" ", file=sys.stderr, flush=True)
            yield seed

    checks = [check for seed in seeds(options.trends) for check in trend_checks(seed)]
    services = [DegradingService(seed) for seed in seeds(options.warnings)]
    leads = {service: lead_minutes(service) for service in services if service.shape in GRADUAL_SHAPES}
    false_warnings = {seed: false_warning_count(seed, options.hours) for seed in seeds(options.healthy)}

    rows = []
    for group in ("all", *METRICS, *SHAPES, "with a season", "without a season", "with faults", "without faults"):
        group_checks = [check for check in checks if group in _groups(check.service)]
        group_leads = [lead for service, lead in leads.items() if group in _groups(service)]
        rows.append(
            (
                group,
                _share([check.is_right for check in group_checks]),
                _share([check.is_right for check in group_checks if check.is_first]),
                _share([check.is_right for check in group_checks if check.is_measurable]),
                _share([lead is not None for lead in group_leads]),
                median(lead or 0 for lead in group_leads) if group_leads else "",
            )
        )
    head = ("", "trend right", "at the doubling", "if measurable", "warned before the limit", "median minutes before")
    days = options.healthy * options.hours / 24
    result = {
        "wrongTrendSeeds": sorted({check.service.seed for check in checks if not check.is_right}),
        "missedSeeds": [service.seed for service, lead in leads.items() if lead is None],
        "falseWarnings": {seed: count for seed, count in false_warnings.items() if count},
    }
    show(
        result, f"\n{table(head, rows)}\n\nhealthy recordings: {sum(false_warnings.values())} warnings in {days:g} days"
    )
