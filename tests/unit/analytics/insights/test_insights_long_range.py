"""Tests of insights that look hours or days ahead, and of warnings from before a restart."""

import math
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
from msgspec.structs import replace

from raftchaos import AdvancedAnalyticsEngine, ChaosAnalytics
from raftchaos.analytics.analyst.saved_warnings import WARNINGS_FILE_NAME, load_warnings, save_warnings
from raftchaos.analytics.insights.assessment import assess
from raftchaos.analytics.insights.metric_model import MetricModel, Subject, fit_all
from raftchaos.analytics.insights.thresholds import baseline_with_limits
from raftchaos.analytics.insights.transitions import ShortWindow
from raftchaos.analytics.insights.wording import with_wording
from raftchaos.analytics.results.metric_descriptor import MetricDescriptor
from raftchaos.analytics.results.recorded_metrics import with_mountpoint
from raftchaos.analytics.results.views import Crossing, Insight, InsightStatus, Limit, NoInsightReason
from raftchaos.analytics.series import Series
from raftchaos.analytics.spec.objective import ObjectiveKind
from tests.support.analytics.traffic import START

HOUR = 3600
DAY = 86_400
MOUNTPOINT = "/var/lib/postgresql"


def disk_engine(
    days: float, percent_at: Callable[[float], float], objectives: dict[str, float] | None = None
) -> AdvancedAnalyticsEngine:
    """Return the engine of a recording of one disk, whose usage is a function of the day."""
    recording = ChaosAnalytics()
    random = np.random.default_rng(1)
    end = round(days * DAY)
    fine_since = max(0, end - 3 * HOUR)
    for second in [*range(0, fine_since, 300), *range(fine_since, end + 1, 60)]:
        recording.record_file_systems(START + second, {MOUNTPOINT: percent_at(second / DAY) + random.normal(0, 0.05)})
    return AdvancedAnalyticsEngine(recording, objectives=objectives)


def days_to_limit(insight: Insight) -> float:
    seconds = insight.seconds_to_limit(insight.made_at)
    assert seconds is not None
    return seconds / DAY


def continued(engine: AdvancedAnalyticsEngine, minutes: int, usage: dict[str, float | None]) -> list[Insight]:
    """Record more readings, and return the insights without a new fit."""
    for _ in range(minutes):
        engine.analytics.record_file_systems(engine.analytics.present + 60, usage)
    engine.insights.refresh()
    return engine.insights.current


@pytest.fixture(scope="module")
def warning() -> Insight:
    """The insight of a disk that will be full in three days."""
    (insight,) = disk_engine(14, lambda day: 32 + 4 * day).generate_insights()
    return insight


@pytest.mark.simulation
def test_a_disk_that_fills_in_days_alerts_but_is_not_imminent(warning: Insight) -> None:
    assert (warning.is_alerting, warning.is_imminent) == (True, False)
    assert days_to_limit(warning) == pytest.approx(3, abs=0.2)
    assert warning.long_range is not None
    assert warning.long_range.at - warning.made_at == pytest.approx(days_to_limit(warning) * DAY)
    assert warning.long_range.value == pytest.approx(100, abs=1)
    assert warning.lookahead_seconds == pytest.approx(30 * DAY, abs=HOUR)
    assert f"`du -xh -d1 {MOUNTPOINT}`" in warning.recommendation


@pytest.mark.parametrize(
    ("earliest", "expected", "latest", "text"),
    [
        (2.4 * DAY, 3.1 * DAY, 4.2 * DAY, "in 3 days (2 to 5)"),
        (20 * HOUR, 30 * HOUR, None, "in 30 hours (20 at the earliest)"),
        (HOUR, 3 * DAY, 4 * DAY, "in 3 days (4 at the latest)"),
        (3000, 3600, 4200, "in 60 min (50 to 70)"),
        (3000, 3600, 3 * DAY, "in 60 min (50 at the earliest)"),
        (3 * DAY, 3 * DAY, 3 * DAY, "in 3 days"),
        (-60, 30, 300, "at any moment"),
    ],
)
def test_the_wording_of_a_time(
    warning: Insight, earliest: float, expected: float, latest: float | None, text: str
) -> None:
    crossing = Crossing(earliest=earliest, expected=expected, latest=latest, is_exhaustion=True)
    insight = with_wording(replace(warning, made_at=0, crossing=crossing))
    assert insight.summary == f"Act soon: {MOUNTPOINT} will be full {text}."


@pytest.mark.simulation
def test_a_crossing_in_weeks_is_announced_without_an_alert() -> None:
    (insight,) = disk_engine(14, lambda day: 32 + 2 * day).generate_insights()
    assert not insight.is_alerting
    assert days_to_limit(insight) == pytest.approx(20, abs=1)


def test_an_objective_holds_for_each_file_system() -> None:
    engine = disk_engine(4, lambda day: 20 + 4 * day, {"disk_percent": 48, with_mountpoint("/typo"): 90})
    (insight,) = engine.generate_insights()
    assert "will exceed its objective of 48 % in 3 days" in insight.summary
    assert engine.insights.missing[with_mountpoint("/typo")] is NoInsightReason.UNKNOWN_FILE_SYSTEM


@pytest.mark.parametrize("objectives", [{}, {"disk_percent": 90}])
def test_the_first_reading_of_the_disks_blames_no_objective(objectives: dict[str, float]) -> None:
    engine = AdvancedAnalyticsEngine(ChaosAnalytics(), objectives=objectives)
    engine.analytics.record_file_systems(START, {MOUNTPOINT: 20})
    series = engine.insights.series["disk_percent"]
    series.refresh()
    assert series.missing is series.subject() is NoInsightReason.TOO_FEW_READINGS


def test_an_unmounted_file_system_blames_no_objective() -> None:
    engine = disk_engine(0.01, lambda _: 20)
    engine.analytics.record_file_systems(engine.analytics.present + 60, {"/": 20})
    series = engine.insights.series[with_mountpoint(MOUNTPOINT)]
    series.refresh()
    assert series.missing is series.subject() is NoInsightReason.NO_RECENT_READINGS


@pytest.mark.simulation
@pytest.mark.parametrize(("days", "is_alerting"), [(12, False), (14, True)])
def test_a_cleaned_disk_alerts_only_above_the_level_of_its_clean_ups(days: int, is_alerting: bool) -> None:
    def percent_at(day: float) -> float:
        return 40 + 9 * (day - max(cleanup for cleanup in (0, 2.3, 6.1, 9.2) if cleanup <= day))

    engine = disk_engine(days, percent_at)
    (insight,) = engine.generate_insights()
    assert insight.status is (InsightStatus.APPROACHING if is_alerting else InsightStatus.OK)
    highest = max(point.value for point in engine.forecast(insight.metric, 30 * 1440).points)
    assert highest == 100 if is_alerting else highest < 90


@pytest.mark.simulation
def test_a_clean_up_ends_the_warning_before_the_next_fit() -> None:
    engine = disk_engine(4, lambda day: 72 + 4 * day)
    assert engine.generate_insights()[0].is_alerting
    # The newest reading is not complete yet.
    assert continued(engine, 6, {MOUNTPOINT: 30})[0].is_alerting, "five complete minutes may be a dip"
    assert not continued(engine, 1, {MOUNTPOINT: 30})[0].is_alerting


@pytest.mark.simulation
@pytest.mark.parametrize("hours", [1, 6])
def test_a_rise_of_the_last_hours_is_continued(hours: int) -> None:
    (insight,) = disk_engine(4, lambda day: 40 + 20 * max(0, 24 * (day - 4) / hours + 1)).generate_insights()
    assert (insight.is_alerting, insight.is_imminent) == (True, False)
    assert 24 * days_to_limit(insight) == pytest.approx(2 * hours, rel=0.1)


def status_after_a_week(
    kind: ObjectiveKind, value_at: Callable[[float], float], limit: Limit, previous: InsightStatus = InsightStatus.OK
) -> InsightStatus:
    random = np.random.default_rng(1)
    values = [value_at(second / DAY) + random.normal(0, 0.2) for second in range(0, 7 * DAY, 300)]
    series = Series.regular(START, 300, values)
    descriptor = MetricDescriptor(name="a", label="a", kind=kind, unit="", bounds=(-math.inf, math.inf), objective="a")
    baseline = baseline_with_limits(descriptor, series, (limit,))
    model = fit_all([Subject(descriptor=descriptor, series=series, baseline=baseline, now=series.end)])["a"]
    assert isinstance(model, MetricModel)

    def latest(seconds: int) -> Series:
        return series.between(series.end - seconds, series.end)

    return assess(model, latest(6 * HOUR), ShortWindow(descriptor, latest, 300), series.end, previous).insight.status


@pytest.mark.parametrize("kind", [ObjectiveKind.SATURATION, ObjectiveKind.TRAFFIC])
@pytest.mark.parametrize(
    ("days", "has_warning", "expected"), [(3, False, True), (8.5, False, False), (8.5, True, True), (12, True, False)]
)
def test_a_fall_alerts_within_a_week_with_hysteresis(
    kind: ObjectiveKind, days: float, has_warning: bool, expected: bool
) -> None:
    previous = InsightStatus.APPROACHING if has_warning else InsightStatus.OK
    status = status_after_a_week(kind, lambda day: 5 * (7 + days - day), Limit(0, "lower", "objective"), previous)
    assert status.is_warning is expected


@pytest.mark.parametrize("kind", [ObjectiveKind.SATURATION, ObjectiveKind.LATENCY])
@pytest.mark.parametrize(("growth", "expected"), [(0, InsightStatus.UNCERTAIN), (2, InsightStatus.APPROACHING)])
def test_daily_peaks_beyond_the_limit_alert_in_advance_only_if_they_grow(
    kind: ObjectiveKind, growth: int, expected: InsightStatus
) -> None:
    def value_at(day: float) -> float:
        return 50 - 20 * math.cos(math.tau * day) + growth * (day - 11)

    assert status_after_a_week(kind, value_at, Limit(68, "upper", "objective")) is expected


def test_a_saved_warning_expires_after_the_time_that_it_is_about(warning: Insight, tmp_path: Path) -> None:
    breach = replace(warning, status=InsightStatus.BREACHED)
    save_warnings(tmp_path, [breach, warning])
    assert load_warnings(tmp_path, warning.made_at + 60) == (breach, warning)
    assert load_warnings(tmp_path, warning.made_at + DAY) == (warning,)
    assert load_warnings(tmp_path, warning.made_at + 4 * DAY) == ()


def test_a_damaged_file_of_warnings_is_logged(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    (tmp_path / WARNINGS_FILE_NAME).write_bytes(b"damaged")
    assert load_warnings(tmp_path, START) == ()
    assert "unknown" in caplog.text


def restarted_engine(warning: Insight) -> AdvancedAnalyticsEngine:
    engine = disk_engine(1 / 24, lambda day: 30)
    engine.insights.restore([warning], engine.analytics.present)
    assert continued(engine, 1, {MOUNTPOINT: 30}) == [warning]
    return engine


def test_a_restored_warning_lasts_until_its_metric_is_assessed(warning: Insight) -> None:
    assert [insight.status for insight in restarted_engine(warning).generate_insights()] == [InsightStatus.OK]


def test_a_restored_warning_ends_with_its_file_system(warning: Insight) -> None:
    assert continued(restarted_engine(warning), 1, {"/": 30}) == []
