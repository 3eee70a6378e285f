"""Measure the six anomaly types on generated traffic that takes the same path as live traffic.

`synthetic` feeds single detectors. Here, requests are counted by the proxies' aggregator, recorded, and analyzed by all
detectors together. The cases go through all combinations of:

- 0.5, 2, 6 or 20 requests a second for each of three to six endpoints, which differ by up to a factor of two;
- steady traffic, a daily cycle of ±40 %, or bursts, in which traffic, latency and errors also vary at random;
- no dependency, or a second proxy with five calls for each request.

Usually 0 to 2 % of the requests fail. An anomaly begins up to an hour after its detector has the history that it needs.
It is found if it is reported with its type while it lasts. A leak must be reported before the memory is 97 % full,
and a cascade must name only endpoints that failed, in the right order. Every other anomaly is a false warning, except
for the errors of a cascade.
"""

import argparse
import itertools
import math
import sys
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from statistics import median
from typing import Final, NamedTuple

import numpy as np

from benchmarks.analytics_parts.synthetic import autoregression
from benchmarks.report import show, table
from raftchaos.analytics.anomalies.exhaustion import EXHAUSTED_FRACTION
from raftchaos.analytics.incident_detector import CASCADE_STEP_SECONDS
from raftchaos.analytics.results.views import Anomaly, AnomalyType
from tests.support.analytics.proxied_service import Conditions, ProxiedService, endpoint_name
from tests.support.analytics.traffic import START

MINUTE: Final = 60
DAY: Final = 86_400
RATES: Final = (0.5, 2.0, 6.0, 20.0)
SHAPES: Final = ("steady", "daily cycle", "bursts")
FINE_HISTORY_SECONDS: Final = 1_200
"""To save time, traffic is recorded by the minute, which hides cascades, except from this long before errors begin."""


class Setting(NamedTuple):
    """The kind of service in a case."""

    rate: float
    shape: str
    has_dependency: bool


SETTINGS: Final = [Setting(*values) for values in itertools.product(RATES, SHAPES, (False, True))]


class HealthyService:
    """The conditions of a service without an anomaly, for up to two days."""

    def __init__(self, setting: Setting, generator: np.random.Generator) -> None:
        self.endpoint_count = int(generator.integers(3, 7))
        self._rates = setting.rate * 2 ** generator.uniform(-0.5, 0.5, self.endpoint_count)
        self._error_ratios = generator.choice([0, 0.001, 0.005, 0.02]) * generator.uniform(0.5, 1, self.endpoint_count)
        self._latencies = 10 * 20 ** generator.random(self.endpoint_count)
        minutes = 2 * DAY // MINUTE
        swing = 0.4 if setting.shape == "daily cycle" else 0.0
        cycle = swing * np.sin(2 * np.pi * (np.arange(minutes) * MINUTE / DAY + generator.random()))

        def variation(sigma: float) -> np.typing.NDArray[np.float64]:
            return np.exp(sigma * (setting.shape == "bursts") * autoregression(minutes, 0.6, generator))

        self._traffic_factors = (1 + cycle) * variation(0.15)
        self._latency_factors = (1 + cycle / 2) * variation(0.08)
        self._error_factors = variation(0.4)
        self._memory = generator.uniform(20, 60) + 5 * cycle + 0.5 * autoregression(minutes, 0.8, generator)

    def at(self, second: int) -> Conditions:
        """Return the conditions in a second."""
        minute = second // MINUTE
        return Conditions(
            requests_per_second=self._rates * self._traffic_factors[minute],
            error_ratio=self._error_ratios * self._error_factors[minute],
            median_latency_ms=self._latencies * self._latency_factors[minute],
            memory_percent=float(self._memory[minute]),
        )


@dataclass(frozen=True)
class Episode:
    """An anomaly of a service."""

    seconds: float
    apply: Callable[[Conditions, float], None]
    """Changes the healthy conditions, given the seconds since the start of the anomaly."""
    order: tuple[str, ...] = ()
    """The endpoints of a cascade."""


def traffic_change(factor: float, minutes: int, generator: np.random.Generator) -> Episode:
    """Multiply the requests. In half of the cases the dependency's calls stay as they were, as with a cache."""
    calls_follow = generator.random() < 0.5

    def apply(conditions: Conditions, elapsed: float) -> None:
        conditions.requests_per_second *= factor
        conditions.calling_share = 1.0 if calls_follow else 1 / factor

    return Episode(minutes * MINUTE, apply)


def spike(service: HealthyService, generator: np.random.Generator) -> Episode:
    """Three to six times the requests, for five minutes."""
    return traffic_change(generator.uniform(3, 6), 5, generator)


def quiet(service: HealthyService, generator: np.random.Generator) -> Episode:
    """2 to 20 % of the requests, for a quarter of an hour."""
    return traffic_change(generator.uniform(0.02, 0.2), 15, generator)


def one_or_all(service: HealthyService, generator: np.random.Generator) -> slice:
    """Select the first endpoint, or all."""
    return slice(1 if generator.random() < 0.5 else service.endpoint_count)


def slowdown(service: HealthyService, generator: np.random.Generator) -> Episode:
    """1.5 to 4 times the latency, at one endpoint or at all, for ten minutes."""
    endpoints = one_or_all(service, generator)
    factor = generator.uniform(1.5, 4)

    def apply(conditions: Conditions, elapsed: float) -> None:
        conditions.median_latency_ms[endpoints] *= factor

    return Episode(10 * MINUTE, apply)


def errors(service: HealthyService, generator: np.random.Generator) -> Episode:
    """5 to 30 % more failed requests, at one endpoint or at all, for ten minutes."""
    endpoints = one_or_all(service, generator)
    share = 0.05 * 6 ** generator.random()

    def apply(conditions: Conditions, elapsed: float) -> None:
        conditions.error_ratio[endpoints] += share

    return Episode(10 * MINUTE, apply)


def outage(service: HealthyService, generator: np.random.Generator) -> Episode:
    """All endpoints fail together, each with 10 to 80 %, at once or over up to four minutes. That is no cascade."""
    shares = generator.uniform(0.1, 0.8, service.endpoint_count)
    ramp_seconds = generator.choice([1, 60, 240])

    def apply(conditions: Conditions, elapsed: float) -> None:
        conditions.error_ratio += shares * min(1, elapsed / ramp_seconds)

    return Episode(6 * MINUTE, apply)


def leak(service: HealthyService, generator: np.random.Generator) -> Episode:
    """The memory fills within 15 minutes to two hours, at a constant or a growing rate."""
    seconds = 15 * MINUTE * 8 ** generator.random()
    exponent = generator.choice([1, 1.5])

    def apply(conditions: Conditions, elapsed: float) -> None:
        headroom = 100 * EXHAUSTED_FRACTION - conditions.memory_percent
        conditions.memory_percent += headroom * (elapsed / seconds) ** exponent

    return Episode(seconds, apply)


def cascade(service: HealthyService, generator: np.random.Generator) -> Episode:
    """Three or more endpoints fail 20 to 60 s apart, each with 20 to 90 %, until three minutes after the last."""
    failing = generator.permutation(service.endpoint_count)[: generator.integers(3, service.endpoint_count + 1)]
    onsets = np.cumsum([0, *generator.uniform(20, 60, len(failing) - 1)])
    shares = generator.uniform(0.2, 0.9, len(failing))

    def apply(conditions: Conditions, elapsed: float) -> None:
        conditions.error_ratio[failing] += shares * (elapsed >= onsets)

    return Episode(onsets[-1] + 3 * MINUTE, apply, tuple(map(endpoint_name, failing)))


class Kind(NamedTuple):
    """A kind of case: the type to be found, the documented minutes of history for it, and its generator."""

    type: AnomalyType
    history_minutes: int
    make: Callable[[HealthyService, np.random.Generator], Episode]


KINDS: Final = {
    "spike": Kind(AnomalyType.EVENT_SPIKE, 60, spike),
    "quiet": Kind(AnomalyType.UNEXPECTED_QUIET, DAY // MINUTE, quiet),
    "slowdown": Kind(AnomalyType.LATENCY, 160, slowdown),
    "errors": Kind(AnomalyType.HIGH_ERROR_RATE, 30, errors),
    "outage": Kind(AnomalyType.HIGH_ERROR_RATE, 5, outage),
    "leak": Kind(AnomalyType.RESOURCE_EXHAUSTION, 20, leak),
    "cascade": Kind(AnomalyType.CASCADING_FAILURE, 5, cascade),
}


class Outcome(NamedTuple):
    """The result of one case."""

    setting: Setting
    delay_seconds: float | None
    """The time from the start of the anomaly to its report, or None if it was not found."""
    false_warnings: list[AnomalyType]
    recorded_seconds: float


def run_case(kind: Kind, setting: Setting, generator: np.random.Generator) -> Outcome:
    """Generate and analyze one service with one anomaly."""
    healthy = HealthyService(setting, generator)
    episode = kind.make(healthy, generator)
    begin = (kind.history_minutes + generator.uniform(1, 60)) * MINUTE

    def conditions_at(second: int) -> Conditions:
        conditions = healthy.at(second)
        if second >= begin:
            episode.apply(conditions, second - begin)
            conditions.error_ratio = np.minimum(conditions.error_ratio, 1)
        return conditions

    service = ProxiedService(conditions_at, has_dependency=setting.has_dependency, seed=int(generator.integers(2**32)))
    has_errors = kind.type in (AnomalyType.HIGH_ERROR_RATE, AnomalyType.CASCADING_FAILURE)
    bucket_seconds = CASCADE_STEP_SECONDS if has_errors else MINUTE
    history = service.run_until(begin - FINE_HISTORY_SECONDS, MINUTE)
    history += service.run_until(begin - bucket_seconds, bucket_seconds)
    false_warnings = {anomaly.id: anomaly.type for anomaly in history}
    delays = []
    for second in range(math.ceil(begin / MINUTE) * MINUTE, int(begin + episode.seconds), MINUTE):
        for anomaly in service.run_until(second, bucket_seconds):
            if _is_correct(anomaly, kind, episode) and anomaly.updated_at > START + begin:
                delays.append(anomaly.updated_at - START - begin)
            elif not (episode.order and anomaly.type is AnomalyType.HIGH_ERROR_RATE):
                false_warnings[anomaly.id] = anomaly.type
    return Outcome(setting, min(delays, default=None), list(false_warnings.values()), float(begin + episode.seconds))


def _is_correct(anomaly: Anomaly, kind: Kind, episode: Episode) -> bool:
    in_true_order = tuple(name for name in episode.order if name in anomaly.affected)
    return anomaly.type is kind.type and (not episode.order or anomaly.affected == in_true_order)


def _found(outcomes: list[Outcome]) -> str:
    return f"{sum(outcome.delay_seconds is not None for outcome in outcomes)}/{len(outcomes)}"


def summarize(outcomes: list[Outcome]) -> dict[str, object]:
    """Return the figures of one kind of case, by the heading of their column."""
    delays = [outcome.delay_seconds for outcome in outcomes if outcome.delay_seconds is not None]
    false_warnings = Counter(str(name) for outcome in outcomes for name in outcome.false_warnings)
    return {
        "found": _found(outcomes),
        **{f"{rate:g}/s": _found([case for case in outcomes if case.setting.rate == rate]) for rate in RATES},
        "with dependency": _found([case for case in outcomes if case.setting.has_dependency]),
        "delay p50, s": round(median(delays)) if delays else None,
        "days": round(sum(outcome.recorded_seconds for outcome in outcomes) / DAY, 1),
        "false warnings": ", ".join(f"{count} {name}" for name, count in sorted(false_warnings.items())) or "0",
    }


def main(arguments: list[str]) -> None:
    """Measure, and print a table and JSON."""
    parser = argparse.ArgumentParser(prog="analytics.py anomalies", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--rounds", type=int, default=1, help=f"of {len(SETTINGS)} cases of each kind")
    parser.add_argument("--seed", type=int, default=0, help="another one gives traffic never seen before")
    parser.add_argument("--only", nargs="+", choices=KINDS, default=list(KINDS), help="the kinds of cases")
    options = parser.parse_args(arguments)
    result = {}
    for name in options.only:
        outcomes = [
            run_case(KINDS[name], setting, np.random.default_rng([options.seed, list(KINDS).index(name), number]))
            for number, setting in enumerate(options.rounds * SETTINGS)
        ]
        result[name] = summarize(outcomes)
        print(name, result[name], file=sys.stderr)
    head = ("anomaly", *result[options.only[0]])
    show(result, table(head, [(name, *figures.values()) for name, figures in result.items()]))
