"""Checks the readings of a host against its forecasts while no analyst runs. This module does not import numpy.

A *cached insight* is an insight together with its forecast and its latest readings. While new readings agree with it,
`carried_forward` keeps the insight current. Even a lasting breach thus needs no analyst. Once `needs_assessment` is
true, only the analyst can say what they mean. This module never raises or ends a warning. It asks for an assessment
early enough for the analyst to do so.

A forecast's interval alone would not be enough for that. The interval of a calm disk has no width, and a rise that
follows its forecast still reaches the limit. The check therefore tolerates a share of the headroom, and also looks for
a crossing and for a rise. A change that is too slow for it is noticed at the next fit.
"""

from collections import defaultdict
from collections.abc import Sequence
from statistics import fmean, median
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.analytics.insights.wording import with_wording
from raftchaos.analytics.results.analyst_report import LatestComponents
from raftchaos.analytics.results.recorded_metrics import FULL_PERCENT, value_bounds
from raftchaos.analytics.results.views import IMMINENT_SECONDS, Insight, InsightStatus
from raftchaos.common.records.record import Record

MEMORY_SECONDS: Final = 5400
"""A cached insight keeps its readings for this long, which is how far back an assessment looks for a rise."""
LATEST_SECONDS: Final = 600
"""A resource counts as still filling if it has risen within this many seconds."""
_MINUTE: Final = 60
_LEVEL_MINUTES: Final = 5  # As in an assessment, the level is the median of this many minutes.
_TOLERATED_HEADROOM: Final = 0.1
"""The share of the headroom by which a level may leave its interval, which has no width for an idle disk."""
_MIN_TOLERANCE_PERCENT: Final = 0.5
_FILLED_HEADROOM: Final = 0.2
"""A rise by this share of the headroom needs an assessment, which can warn of a rise from a share of 0.25 on.

That is because an assessment continues a rise for at most three times as far as it has come.
"""
_STILL_FILLING_HEADROOM: Final = 0.01  # A rise that can cause a warning is at least twice as fast.
_CPU_BREACH_SECONDS: Final = 100  # An assessment announces a breach of the CPU's limit after two minutes.
_RECOVERY_SECONDS: Final = 30


class Reading(NamedTuple):
    """A value of a metric at a time in seconds since the epoch."""

    at: float
    value: float


class ExpectedValue(NamedTuple):
    """The forecast from the time `at` on, with its 95 % prediction interval and the part that is due to seasons."""

    at: float
    value: float
    low: float
    high: float
    seasonal: float


class CachedInsight(Record, frozen=True, kw_only=True):
    """The latest insight of a metric, with what is needed to check new readings against it."""

    insight: Insight
    forecast: tuple[ExpectedValue, ...]
    """The steps of the forecast from the time of the assessment on. There is at least one."""
    readings: tuple[Reading, ...]
    """The readings of the last `MEMORY_SECONDS`, oldest first. Only the metrics of the host have any."""
    trend: float
    """The trend component of the model."""
    is_reported: bool = True
    """Whether users see the insight. One that is hidden for its short history still has its readings checked."""

    def with_reading(self, reading: Reading) -> CachedInsight:
        """Return a copy with a new reading, and without those that have become too old."""
        recent = [earlier for earlier in self.readings if 0 < reading.at - earlier.at <= MEMORY_SECONDS]
        return replace(self, readings=(*recent, reading))


def needs_assessment(cached: CachedInsight, now: float) -> bool:
    """Return whether the readings up to `now`, in seconds since the epoch, may change an insight's status."""
    insight = cached.insight
    if insight.resource is None or insight.limit is None:
        return False
    if not _values_since(cached.readings, now - _MINUTE) or now < insight.made_at:
        return True  # The resource does not answer, or the clock has been set.
    return _has_crossed_limit(cached, now) or is_filling(cached, now) or has_left_forecast(cached, cached.forecast, now)


def has_left_forecast(cached: CachedInsight, forecast: Sequence[ExpectedValue], now: float) -> bool:
    """Return whether each of the last five minutes was clearly above a forecast's interval, or each clearly below."""
    means = _minute_means(cached.readings, now)
    limit = cached.insight.limit
    if not means or limit is None:
        return False
    expected = _expected_at(forecast, now)
    tolerance = max(_MIN_TOLERANCE_PERCENT, _TOLERATED_HEADROOM * abs(limit.excess(expected.value)))
    return min(means) > expected.high + tolerance or max(means) < expected.low - tolerance


def is_filling(cached: CachedInsight, now: float) -> bool:
    """Return whether a disk or the memory has recently used much of its headroom, and is still rising."""
    insight = cached.insight
    latest_values = _values_since(cached.readings, now - LATEST_SECONDS)
    if insight.resource not in ("disk", "memory") or insight.limit is None or not latest_values:
        return False
    newest = latest_values[-1]
    lowest = min(reading.value for reading in cached.readings)
    ceiling = insight.limit.value if lowest < insight.limit.value else FULL_PERCENT
    headroom = ceiling - lowest
    has_come_far = newest - lowest > _FILLED_HEADROOM * headroom
    return has_come_far and newest - min(latest_values) > _STILL_FILLING_HEADROOM * headroom


def seconds_valid(insight: Insight, now: float) -> float | None:
    """Return the seconds until an insight needs a new assessment even if its forecast comes true.

    The result is None if the passing of time alone does not change the insight.
    """
    if insight.is_sudden or (insight.status is InsightStatus.APPROACHING and insight.is_imminent):
        return 0.0
    if insight.crossing is None or insight.crossing.expected is None:
        return None
    notice = IMMINENT_SECONDS if insight.status is InsightStatus.APPROACHING else 0.0
    return max(0.0, insight.crossing.expected - notice - now)


def carried_forward(cached: CachedInsight, now: float) -> Insight:
    """Return the insight as of `now`, with the present level, and a prediction that keeps its horizon."""
    insight = cached.insight
    elapsed = now - insight.made_at
    means = _minute_means(cached.readings, now)
    current = median(means) if means else insight.current
    expected = _expected_at(cached.forecast, now)
    # A load returns to its forecast, but a disk or the memory continues from its present level.
    is_noise = insight.resource == "cpu" and expected.low <= current <= expected.high
    offset = 0.0 if is_noise else current - expected.value
    due = _expected_at(cached.forecast, insight.due_at + elapsed)
    lowest, highest = value_bounds(insight.metric)
    change = due.value + offset - insight.predicted
    predicted, low, high = (
        min(highest, max(lowest, value + change)) for value in (insight.predicted, insight.low, insight.high)
    )
    lookahead_seconds = insight.lookahead_seconds
    if lookahead_seconds > insight.horizon_seconds:  # The end of a long-range forecast does not move.
        lookahead_seconds = max(insight.horizon_seconds, lookahead_seconds - elapsed)
    long_range = insight.long_range
    if long_range is not None and long_range.at <= insight.due_at + elapsed:
        long_range = None
    return with_wording(
        replace(
            insight,
            made_at=now,
            due_at=insight.due_at + elapsed,
            current=current,
            predicted=predicted,
            low=low,
            high=high,
            lookahead_seconds=lookahead_seconds,
            long_range=long_range,
        )
    )


def latest_components(cached: CachedInsight, now: float) -> LatestComponents:
    """Split the newest reading into trend, seasons and remainder."""
    observed = cached.readings[-1].value if cached.readings else cached.insight.current
    seasonal = _expected_at(cached.forecast, now).seasonal
    return LatestComponents(observed, cached.trend, seasonal, observed - cached.trend - seasonal)


def _has_crossed_limit(cached: CachedInsight, now: float) -> bool:
    """Return whether the newest readings, or their level, are on the other side of the limit than the insight says."""
    insight = cached.insight
    readings = cached.readings
    if insight.is_beyond_limit(median(_minute_means(readings, now))) != insight.is_beyond_limit(insight.current):
        return True
    if insight.status is InsightStatus.BREACHED:
        return not any(map(insight.is_beyond_limit, _values_since(readings, readings[-1].at - _RECOVERY_SECONDS)))
    if insight.resource == "cpu":
        return all(map(insight.is_beyond_limit, _values_since(readings, now - _CPU_BREACH_SECONDS)))
    return insight.is_beyond_limit(readings[-1].value)


def _values_since(readings: Sequence[Reading], start: float) -> list[float]:
    return [reading.value for reading in readings if reading.at > start]


def _minute_means(readings: Sequence[Reading], now: float) -> list[float]:
    """Return the mean of each of the last five minutes that has a reading."""
    values_by_age: defaultdict[float, list[float]] = defaultdict(list)
    for reading in readings:
        if reading.at > now - _LEVEL_MINUTES * _MINUTE:
            values_by_age[max(0.0, now - reading.at) // _MINUTE].append(reading.value)
    return [fmean(values) for values in values_by_age.values()]


def _expected_at(forecast: Sequence[ExpectedValue], time: float) -> ExpectedValue:
    """Return the step that contains a time, or else the nearest one."""
    return next((expected for expected in reversed(forecast) if expected.at <= time), forecast[0])
