"""Tests of the series that analyses start from: faults and their recovery are left out, and the step adapts."""

from unittest import mock

import numpy as np
import pytest

from raftchaos import AdvancedAnalyticsEngine, ChaosAnalytics
from raftchaos.analytics.history import History
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.recording.recovery import AffectedPeriods
from tests.support.analytics.traffic import START, Traffic, record_traffic
from tests.support.sweeps import sweep

SLOW = Traffic(latency_p95=900)


def test_only_the_seconds_of_a_fault_are_left_out_and_counts_are_scaled_up() -> None:
    recording = ChaosAnalytics()
    seconds = np.arange(200)
    recording.record_events(START + seconds, "request", latency_ms=np.where((seconds >= 70) & (seconds < 85), 900, 50))
    history = History(recording, [(START + 70, START + 85)])
    latency = history.read("latency_p95", START, START + 180, 60)
    assert latency.values == pytest.approx([50, 50, 50], rel=0.01)
    assert history.raw("latency_p95", latency).values == pytest.approx([50, 900, 50], rel=0.01)
    assert history.read("requests", START, START + 180, 60).values == pytest.approx([60, 60, 60])
    assert history.read("requests", START + 60, START + 90, 10).optional_values() == (60, None, 60)


@pytest.mark.simulation
def test_an_affected_minute_whose_seconds_are_not_stored_is_missing() -> None:
    expired = record_traffic(ChaosAnalytics(), 0, 70)
    merged = ChaosAnalytics()
    for bucket in expired.traffic_buckets(START, START + 600):
        merged.record_bucket(bucket)
    for recording in (expired, merged):
        series = History(recording, [(START + 70, START + 85)]).read("requests", START, START + 180, 60)
        assert np.isnan(series.values).tolist() == [False, True, False]


@pytest.mark.parametrize("recovery_minutes", sweep([0, 0.5, 3], quick=[3]))
@pytest.mark.parametrize("effect", [SLOW, Traffic(error_ratio=0.5), Traffic(requests=1500), Traffic(requests=0)])
def test_the_recovery_from_a_fault_is_measured(effect: Traffic, recovery_minutes: float) -> None:
    recording = record_traffic(
        ChaosAnalytics(), 0, 20, lambda minute: effect if 10 <= minute < 11 + recovery_minutes else Traffic()
    )
    engine = AdvancedAnalyticsEngine(recording)
    engine.register_faults([KnownFault("a", START + 600, START + 640), KnownFault("b", START + 620, START + 660)])
    ((start, end),) = engine.history().excluded
    assert (start - START, end - START) == pytest.approx((600, 660 + 60 * recovery_minutes), abs=5)


def test_a_recovery_that_the_next_fault_cuts_short_is_measured_until_its_readings_are_complete() -> None:
    recording = record_traffic(ChaosAnalytics(), 0, 10)
    recording.faults.update([KnownFault("a", START + 600, START + 605), KnownFault("b", START + 616)])
    periods = AffectedPeriods(recording)
    for second in range(600, 640):
        recording.record_events([START + second] * 4, "request", latency_ms=900)
        assert periods.measure() == AffectedPeriods(recording).measure()
    assert periods.measure()[0] == (START + 599, START + 615)
    with mock.patch.object(recording, "series", wraps=recording.series) as series:
        periods.measure()
    series.assert_not_called()


def test_damage_that_outlasts_a_fault_is_not_left_out() -> None:
    recording = record_traffic(ChaosAnalytics(), 0, 20, lambda minute: SLOW if minute >= 10 else Traffic())
    engine = AdvancedAnalyticsEngine(recording)
    engine.register_faults([KnownFault("a", START + 600, START + 660)])
    ((_, end),) = engine.history().excluded
    assert end == START + 660


@pytest.mark.parametrize(("minutes", "step"), [(2, 1), (10, 10), (30, 30), (90, 60)])
def test_the_step_grows_with_the_recording(minutes: int, step: int) -> None:
    history = History(record_traffic(ChaosAnalytics(), 0, minutes))
    series = history.prepare("requests", START, START + 60 * minutes)
    assert series.step == step
    assert series.readings.mean() == pytest.approx(240, rel=0.15)


@pytest.mark.simulation
def test_a_long_pause_does_not_prevent_a_forecast_of_new_traffic() -> None:
    recording = record_traffic(ChaosAnalytics(), 0, 50, lambda minute: SLOW)
    recording.mark_gap()
    record_traffic(recording, 900, 908)
    forecast = AdvancedAnalyticsEngine(recording).forecast("latency_p95", 5)
    assert forecast.step_seconds == 10
    assert forecast.points[-1].value == pytest.approx(100, rel=0.15)


def test_scheduled_faults_change_neither_trend_nor_season_and_stay_visible() -> None:
    def traffic_at(minute: float) -> Traffic:
        if 3 <= minute % 7 < 3.25:
            return SLOW
        return Traffic(latency_p95=100 + 1.5 * minute + 30 * np.sin(2 * np.pi * minute / 5))

    engine = AdvancedAnalyticsEngine(record_traffic(ChaosAnalytics(), 0, 30, traffic_at))
    starts = range(START + 180, START + 1800, 420)
    engine.register_faults(KnownFault(str(start), start, start + 15) for start in starts)
    trend = engine.analyze_trend("latency_p95", START, START + 1800)
    assert (trend.direction, trend.rate_per_hour) == ("increasing", pytest.approx(90, rel=0.15))
    result = engine.decompose("latency_p95", START, START + 1800)
    assert [season.period_seconds for season in result.seasons] == [300]
    assert max(result.trend) < 160
    assert len(result.fault_periods) == len(starts)
    assert sum(value is not None and value > 500 for value in result.observed) == len(starts)
    assert sum(value is not None and value > 400 for value in result.remainder) == len(starts)


def test_a_fault_is_left_out_only_of_the_resources_that_it_can_move() -> None:
    recording = ChaosAnalytics()
    for second in range(0, 1200, 10):
        recording.record_reading(START + second, cpu_percent=10, memory_percent=20, disk_percent=30)
    engine = AdvancedAnalyticsEngine(recording)
    engine.register_faults(
        [
            KnownFault("network", START + 1, START + 300, moved_storage=frozenset()),
            KnownFault("kill", START + 601, START + 720, moved_storage=frozenset({"memory"})),
        ]
    )
    restored = AdvancedAnalyticsEngine(ChaosAnalytics.from_snapshot(recording.snapshot()))
    for history in (engine.history(), restored.history()):
        metrics = ("cpu_percent", "memory_percent", "disk_percent")
        assert [history.read(metric, START, START + 900, 60).reading_count for metric in metrics] == [8, 13, 15]


def test_a_resource_is_not_read_in_shorter_steps_than_it_was_recorded() -> None:
    recording = ChaosAnalytics()
    for second in range(0, 400, 10):
        recording.record_reading(START + second, disk_percent=30)
    series = History(recording).prepare("disk_percent", START, START + 400)
    assert series.reading_count == len(series)
