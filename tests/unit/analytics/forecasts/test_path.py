"""Tests that the sentence, the crossing and the forecast of a series all come from one path."""

import numpy as np
import pytest

from raftchaos.analytics.external import ExternalSeries
from raftchaos.analytics.forecasts.path import ForecastPath
from raftchaos.analytics.objectives.queries import ObjectiveQueries
from raftchaos.analytics.results.views import Forecast, ForecastMethod, Insight, InsightStatus, Limit
from raftchaos.analytics.series import Floats
from raftchaos.analytics.spec.objective import ObjectiveKind
from tests.support.analytics.objectives import (
    DAY,
    NOW,
    Shape,
    SimulatedObjectives,
    fit,
    history,
    line,
    objective,
    raised,
    readings,
    refresh,
)

MONTH_MINUTES = 30 * 1440
LIMIT = Limit(100, "upper", "objective")


def tracked(
    shape: Shape, seconds: int = 14 * DAY, kind: ObjectiveKind = ObjectiveKind.SATURATION, limit: Limit = LIMIT
) -> SimulatedObjectives:
    tracker = SimulatedObjectives()
    tracker.set_objectives([objective("used", kind, **{"below" if limit.side == "upper" else "above": limit.value})])
    for message in history("used", {"a": shape}, seconds):
        tracker.add_readings(message)
    fit(tracker)
    return tracker


def forecast_of(tracker: SimulatedObjectives, minutes: int = MONTH_MINUTES) -> tuple[Insight, Forecast]:
    """Return the insight that alerts follow, and the forecast that users get."""
    (insight,) = tracker.get("used").analysis().insights
    forecast = ObjectiveQueries(tracker.get("used")).current_forecast("used", minutes)
    assert forecast is not None
    assert forecast.insight is not None
    assert (forecast.insight.status, forecast.insight.crossing) == (insight.status, insight.crossing)
    for point in forecast.points:
        assert point.low95 <= point.low80 <= point.value <= point.high80 <= point.high95
    return insight, forecast


def killed_leak(times: Floats) -> Floats:
    return np.asarray(30 + 68 * ((times / DAY / 2.3 + 0.5) % 1) + line(0)(times))


def growing_with_a_daily_cycle(times: Floats) -> Floats:
    return np.asarray(line(75, per_day=3)(times) - 10 * np.cos(2 * np.pi * times / DAY))


@pytest.mark.simulation
@pytest.mark.parametrize("kind", [ObjectiveKind.SATURATION, ObjectiveKind.TRAFFIC])
@pytest.mark.parametrize("direction", [1, -1])
@pytest.mark.parametrize("shape", [line(85, per_day=5), growing_with_a_daily_cycle])
def test_the_path_reaches_the_limit_at_the_times_of_the_insight(
    shape: Shape, direction: int, kind: ObjectiveKind
) -> None:
    limit = Limit(100 * direction, "upper" if direction > 0 else "lower", "objective")
    insight, forecast = forecast_of(tracked(lambda times: direction * shape(times), kind=kind, limit=limit))
    drawn = ForecastPath.of(forecast.points).crossing(limit)
    assert insight.status is InsightStatus.APPROACHING
    assert insight.crossing is not None
    assert drawn is not None
    for name in ("earliest", "expected", "latest"):
        assert getattr(drawn, name) == pytest.approx(getattr(insight.crossing, name), abs=forecast.step_seconds)


def test_the_path_of_a_resource_keeps_its_seasons() -> None:
    insight, forecast = forecast_of(tracked(growing_with_a_daily_cycle), 1440)
    assert insight.method is ForecastMethod.PEAKS
    path = ForecastPath.of(forecast.points)
    assert path.median == pytest.approx(growing_with_a_daily_cycle(path.times - NOW), abs=1)
    assert insight.trend_per_hour == pytest.approx(3 / 24, rel=0.1)


@pytest.mark.parametrize(
    ("peak", "growth", "phase", "direction"), [(91, 2, 0.3, 1), (91, 2, 0.8, -1), (98.5, 3, 0.75, 1), (87.9, 1, 0.6, 1)]
)
def test_a_growing_nightly_peak_reaches_the_limit_at_night_and_leaves_the_days_alone(
    peak: float, growth: float, phase: float, direction: int
) -> None:
    def usage(times: Floats) -> Floats:
        days = times / DAY
        return np.asarray(line(50)(times) + np.where((days - phase) % 1 < 1 / 12, peak - 50 + growth * days, 0))

    limit = Limit(100 * direction, "upper" if direction > 0 else "lower", "objective")
    insight, forecast = forecast_of(tracked(lambda times: direction * usage(times), limit=limit), 14 * 1440)
    past = np.arange(-14 * DAY, 1.0, 300)
    file = ExternalSeries("used", list(zip(NOW + past, direction * usage(past), strict=True)), None, ())
    assert insight.crossing is not None
    for points in (forecast.points, file.forecast(14 * DAY, [limit]).points):
        path = ForecastPath.of(points)
        truth = usage(path.times - NOW)
        drawn = path.crossing(limit)
        assert drawn is not None
        assert drawn.earliest == pytest.approx(insight.crossing.earliest, abs=600)
        assert drawn.expected == pytest.approx(insight.crossing.expected, abs=600)
        assert drawn.expected == pytest.approx(path.times[np.argmax(truth >= 100)], abs=2 * 3600)
        is_day = ((path.times - NOW) / DAY - phase + 1 / 24) % 1 > 1 / 6
        assert direction * path.median[is_day] == pytest.approx(truth[is_day], abs=5)


def test_a_leak_does_not_wait_for_the_peak_of_a_season() -> None:
    def usage(times: Floats) -> Floats:
        leak = 15 * np.maximum(0, times / 3600 + 3)
        return np.asarray(line(40)(times) - 10 * np.cos(2 * np.pi * times / DAY) + leak)

    insight, _ = forecast_of(tracked(usage))
    assert insight.seconds_to_limit(NOW) == pytest.approx(1.6 * 3600, rel=0.3)


def test_a_file_gets_the_time_of_the_alert() -> None:
    insight, _ = forecast_of(tracked(killed_leak))
    times = np.arange(-14 * DAY, 1.0, 300)
    file = ExternalSeries("used", list(zip(NOW + times, killed_leak(times), strict=True)), None, ())
    drawn = ForecastPath.of(file.forecast(7 * DAY, [LIMIT]).points).crossing(LIMIT)
    assert insight.crossing is not None
    assert drawn is not None
    assert drawn.expected == pytest.approx(insight.crossing.expected, abs=600)


@pytest.mark.parametrize("direction", [1, -1])
def test_a_file_whose_logs_rotate_weekly_is_not_expected_to_run_out(direction: int) -> None:
    times = np.arange(0.0, 27 * DAY, 3600)
    used = 92 + 5 * (times / (7 * DAY) % 1) + np.random.default_rng(1).normal(0, 0.03, len(times))
    limit = LIMIT if direction > 0 else Limit(0, "lower", "objective")
    file = ExternalSeries("disk", list(zip(NOW + times, used if direction > 0 else 100 - used, strict=True)), None, ())
    forecast = file.forecast(7 * DAY, [limit])
    assert ForecastPath.of(forecast.points).crossing(limit) is None
    assert forecast.points[-1].at - file.last_reading_at == pytest.approx(3 * DAY, rel=0.1)
    assert forecast.notes[-1].startswith("The readings support no forecast further ahead than")


@pytest.mark.parametrize("kind", [ObjectiveKind.SATURATION, ObjectiveKind.TRAFFIC])
@pytest.mark.parametrize("level", [10, 65])
def test_after_a_change_of_level_the_sentence_and_the_path_have_the_same_value(level: int, kind: ObjectiveKind) -> None:
    tracker = tracked(line(30), 4 * DAY, kind)
    tracker.add_readings(readings("used", {"a": raised(line(30), level - 30, 0)}, 60, 900))
    refresh(tracker, NOW + 900)
    insight, forecast = forecast_of(tracker, 30)
    assert insight.predicted == pytest.approx(level, abs=1)
    assert (forecast.points[-1].at, forecast.points[-1].value) == (insight.due_at, insight.predicted)


def test_a_young_rise_is_named_and_its_path_ends_before_the_limit() -> None:
    insight, forecast = forecast_of(tracked(line(50, per_day=240), 3600))
    assert insight.summary.startswith('No action needed: used{host="a"} is ')
    assert "and rising, but is not expected to exceed its objective of 100 in the next 6" in insight.summary
    assert 55 < forecast.points[-1].value < 65
    assert forecast.notes[-1].startswith("The readings support no forecast further ahead than")


def test_a_young_rise_of_a_load_whose_path_crosses_the_limit_is_to_be_watched() -> None:
    insight, _ = forecast_of(tracked(line(80, per_day=240), 3 * 3600, ObjectiveKind.LATENCY))
    assert insight.status is InsightStatus.UNCERTAIN
    assert insight.seconds_to_limit(NOW) == pytest.approx(7200, rel=0.1)


@pytest.mark.simulation
@pytest.mark.parametrize("seed", range(12))
def test_small_regular_falls_raise_no_alert_at_any_level(seed: int) -> None:
    random = np.random.default_rng(seed)
    top = 100 - 10 ** random.uniform(-1, 1.7)
    fall = 10 ** random.uniform(-1, 1)
    period = DAY * random.choice([1 / 24, 1 / 3, 1, 7])
    phase = random.random()
    growth = random.uniform(0, 0.05)

    def shape(times: Floats) -> Floats:
        return np.asarray(line(top - 30 * growth, growth, 0.005)(times) + fall * ((times / period + phase) % 1 - 1))

    insight, _ = forecast_of(tracked(shape), 30)
    assert not insight.is_alerting
