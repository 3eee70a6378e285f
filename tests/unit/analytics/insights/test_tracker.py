"""Tests of the forecasts, warnings, anomalies and unknown states of the series of objectives."""

from collections.abc import Mapping
from typing import Any

import numpy as np
import pytest
from msgspec.structs import replace

from raftchaos.analytics.lifetimes import Lifetime
from raftchaos.analytics.objectives.messages import HISTORY_SECONDS
from raftchaos.analytics.objectives.queries import ObjectiveQueries
from raftchaos.analytics.objectives.readings import Readings
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.collection import LeftOutSeries
from raftchaos.analytics.results.objective_cascades import find_cascades
from raftchaos.analytics.results.objectives import SeriesAnalysis, select_series, series_name
from raftchaos.analytics.results.views import Insight, InsightStatus, NoInsightReason
from raftchaos.analytics.series import Floats
from raftchaos.analytics.spec.objective import ObjectiveKind
from raftchaos.common.errors import NotFound, RaftchaosError, UsageError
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


def tracking(shapes: Mapping[str, Shape], seconds: int = 4 * DAY, **fields: Any) -> SimulatedObjectives:
    tracker = SimulatedObjectives()
    tracker.set_objectives([objective("used", **fields)])
    for message in history("used", shapes, seconds, window_seconds=300):
        tracker.add_readings(message)
    return tracker


def results(tracker: SimulatedObjectives) -> tuple[SeriesAnalysis, ...]:
    return tracker.get("used").analysis().series


def states(tracker: SimulatedObjectives) -> list[InsightStatus | NoInsightReason | None]:
    return [series.insight.status if series.insight else series.missing for series in results(tracker)]


def advance(tracker: SimulatedObjectives, shapes: Mapping[str, Shape], until: int) -> None:
    tracker.add_readings(readings("used", shapes, 0, until))
    refresh(tracker, NOW + until)


@pytest.mark.parametrize(
    ("level", "per_day", "limits"), [(84, 2, {"below": 90}), (6, -2, {"above": 0}), (-16, 2, {"below": -10})]
)
def test_a_crossing_in_three_days_is_announced(level: float, per_day: float, limits: dict[str, float]) -> None:
    tracker = tracking({"flat": line(level), "moving": line(level, per_day)}, 14 * DAY, **limits)
    fit(tracker)
    assert states(tracker) == [InsightStatus.APPROACHING, InsightStatus.OK]
    moving = results(tracker)[0]
    assert moving.metric == 'used{host="moving"}'
    assert moving.insight.seconds_to_limit(NOW) == pytest.approx(3 * DAY, rel=0.1)
    assert not moving.insight.is_imminent
    assert moving.trend_per_hour == pytest.approx(per_day / 24, rel=0.1)
    assert moving.components.trend == pytest.approx(level, abs=0.5)
    assert moving.outlook[1].value == pytest.approx(level + per_day, abs=0.5)


@pytest.mark.simulation
@pytest.mark.parametrize(("sign", "limits"), [(1, {"below": 90}), (-1, {"above": 10})])
def test_a_resource_that_began_to_fill_today_is_announced_hours_ahead(sign: int, limits: dict[str, float]) -> None:
    def filling(times: Floats) -> Floats:
        return line(50)(times) + sign * np.maximum(0, times + 7200) * 40 / (6 * 3600)

    been_there_before = filling
    for day in (-2 * DAY, -DAY):
        been_there_before = raised(been_there_before, sign * 25, since=day, until=day + 7200)
    tracker = tracking({"disk": filling, "load": been_there_before}, **limits)
    fit(tracker)
    assert states(tracker) == [InsightStatus.APPROACHING, InsightStatus.OK]
    assert results(tracker)[0].insight.seconds_to_limit(NOW) == pytest.approx(4 * 3600, rel=0.1)


def test_frequent_faults_do_not_hide_a_slow_rise() -> None:
    tracker = tracking({"filling": line(84, 2), "flat": line(84)}, below=90)
    tracker.set_faults([KnownFault(str(start), start, start + 600) for start in range(NOW - 4 * DAY, NOW, 1800)])
    fit(tracker)
    assert states(tracker) == [InsightStatus.APPROACHING, InsightStatus.OK]
    assert results(tracker)[0].insight.seconds_to_limit(NOW) == pytest.approx(3 * DAY, rel=0.15)
    forecast = ObjectiveQueries(tracker.get("used")).plan_forecast('used{host="filling"}', 1440, start=0, end=NOW)()
    assert forecast.points[-1].value == pytest.approx(86, abs=0.3)


def test_a_series_that_keeps_crossing_its_limit_briefly_is_not_ok() -> None:
    once = raised(line(5), 500, since=-540, until=-420)
    often = raised(raised(once, 500, since=-840, until=-720), 500, since=-1140, until=-1020)
    tracker = tracking({"once": once, "often": often}, kind=ObjectiveKind.ERRORS, below=10)
    fit(tracker)
    assert states(tracker) == [InsightStatus.UNCERTAIN, InsightStatus.OK]


@pytest.mark.parametrize(("history_seconds", "is_short"), [(900, True), (DAY, False)])
def test_a_good_result_says_if_it_covers_only_minutes(history_seconds: int, is_short: bool) -> None:
    tracker = tracking({"a": line(10)}, history_seconds, below=90)
    fit(tracker)
    assert states(tracker) == [InsightStatus.OK]
    assert ("too short to look more than" in results(tracker)[0].insight.summary) == is_short


def test_a_series_without_a_limit_is_forecast_and_never_warns() -> None:
    tracker = tracking({"a": raised(line(10), 500, since=-900)})
    fit(tracker)
    assert states(tracker) == [InsightStatus.OK]
    assert results(tracker)[0].insight.limit is None
    assert results(tracker)[0].anomaly_severity > 0.9


def test_a_breach_needs_no_model_but_a_good_result_does() -> None:
    shapes = {"fine": line(50), "spike": raised(line(50), 45, since=0), "full": line(95)}
    tracker = tracking(shapes, 300, below=90)
    assert fit(tracker) == []
    assert states(tracker) == [InsightStatus.BREACHED, *2 * [NoInsightReason.TOO_FEW_READINGS]]


def test_a_series_that_stays_at_its_limit_has_breached_it() -> None:
    tracker = tracking({"a": line(0, noise=0)}, above=0)
    fit(tracker)
    assert states(tracker) == [InsightStatus.BREACHED]


def test_a_breach_begins_and_ends_within_minutes_without_a_new_fit() -> None:
    shapes = {"a": raised(line(50), 45, since=60, until=660)}
    tracker = tracking(shapes, below=90)
    fit(tracker)
    warned_minutes = []
    for minute in range(1, 25):
        advance(tracker, shapes, 60 * minute)
        if results(tracker)[0].insight.is_alerting:
            warned_minutes.append(minute)
    assert warned_minutes == list(range(3, 13))


def test_labels_that_keep_changing_take_bounded_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.analytics.objectives.assigned._MAX_KEPT_SERIES", 2)
    tracker = tracking({"0": line(50)})
    for minute in (1, 2, 3):
        advance(tracker, {str(minute): line(50)}, 60 * minute)
    assert [series.metric for series in tracker.get("used").active_series] == ['used{host="2"}', 'used{host="3"}']


def test_a_stale_series_is_unknown_until_it_retires_and_keeps_its_history() -> None:
    shapes = {"live": line(50), "lost": raised(line(50), np.nan, since=60, until=4200)}
    tracker = tracking(shapes, below=90)
    fit(tracker)
    advance(tracker, shapes, 300)
    assert states(tracker) == [NoInsightReason.NO_RECENT_READINGS, InsightStatus.OK]
    with pytest.raises(UsageError, match="stale"):
        ObjectiveQueries(tracker.get("used")).plan_forecast('used{host="lost"}', 30, start=0, end=NOW + 300)
    advance(tracker, shapes, 3900)
    assert states(tracker) == [InsightStatus.OK]
    advance(tracker, shapes, 4500)
    assert states(tracker) == 2 * [InsightStatus.OK]


def test_prometheus_is_not_blamed_for_readings_that_have_not_reached_the_analyst() -> None:
    shapes = {"live": line(50), "lost": raised(line(50), np.nan, since=60)}
    tracker = tracking(shapes, below=90)
    fit(tracker)
    refresh(tracker, NOW + 600)
    assert states(tracker) == 2 * [NoInsightReason.READINGS_DELAYED]
    assert tracker.get("used").analysis().summary("node-1").is_unchecked
    advance(tracker, shapes, 600)
    assert states(tracker) == [NoInsightReason.NO_RECENT_READINGS, InsightStatus.OK]


@pytest.mark.parametrize("is_known", [True, False])
def test_a_daily_fault_does_not_become_a_season(is_known: bool) -> None:
    starts = [1800 - day * DAY for day in range(1, 8)]
    shape = line(50)
    for start in starts:
        shape = raised(shape, 45, start, start + 7200 + 301)  # The query's window prolongs the effect.
    tracker = tracking({"a": shape}, 7 * DAY, below=90)
    if is_known:
        tracker.set_faults([KnownFault(str(start), NOW + start, NOW + start + 7200) for start in starts])
    fit(tracker)
    assert results(tracker)[0].outlook[0].value == pytest.approx(50 if is_known else 95, abs=5)
    forecast = ObjectiveQueries(tracker.get("used")).plan_forecast("used", 240, start=0, end=NOW)()
    assert (max(point.value for point in forecast.points) < 51) == is_known


@pytest.mark.simulation
def test_a_long_fault_hides_neither_a_breach_nor_an_earlier_warning() -> None:
    shapes = {"hit": raised(line(50), 45, since=60), "filling": line(84, 2), "flat": line(50)}
    tracker = tracking(shapes, 14 * DAY, below=90)
    fit(tracker)
    tracker.set_faults([KnownFault("run", NOW + 30)])
    advance(tracker, shapes, 1800)
    assert states(tracker) == [InsightStatus.BREACHED, InsightStatus.APPROACHING, NoInsightReason.FAULT_ACTIVE]
    assert [anomaly.explained_by for anomaly in tracker.anomalies(NOW)] == [("run",)]


def test_a_new_objective_is_fitted_next_beginning_near_its_limit() -> None:
    tracker = tracking({str(number): line(50) for number in range(5)}, below=90)
    refresh(tracker)
    tracker.insight_tracker.finish_fit(tracker.insight_tracker.next_fit(), RaftchaosError("failed"))
    assert states(tracker) == [NoInsightReason.MODEL_FAILED, *4 * [NoInsightReason.MODEL_PENDING]]
    tracker.set_objectives([objective("used", below=90), objective("new", below=90)])
    for message in history("new", {"flat": line(85), "filling": line(84, 2)}):
        tracker.add_readings(message)
    refresh(tracker)
    assert tracker.insight_tracker.next_fit().subject.metric == 'new{host="filling"}'


@pytest.mark.simulation
def test_a_model_is_renewed_within_an_hour_and_sooner_if_the_readings_leave_it() -> None:
    shapes = {"steady": line(50), "moved": raised(line(50), 10, since=60)}
    tracker = tracking(shapes, below=90)
    fit(tracker)
    advance(tracker, shapes, 600)
    tracker.queue_refits(NOW + 600)
    assert fit(tracker, NOW + 600) == ['used{host="moved"}']
    advance(tracker, shapes, 3000)
    tracker.queue_refits(NOW + 3000)
    assert 'used{host="steady"}' in fit(tracker, NOW + 3000)


def test_a_new_limit_keeps_the_readings_and_a_new_query_does_not() -> None:
    tracker = tracking({"a": line(50)}, below=90)
    tracker.set_objectives([objective("used", below=40)])
    refresh(tracker)
    assert states(tracker) == [InsightStatus.BREACHED]
    tracker.set_objectives([replace(objective("other"), name="used")])
    assert states(tracker) == []
    tracker.set_objectives([])
    with pytest.raises(NotFound):
        advance(tracker, {"a": line(50)}, 60)


def test_a_cascade_within_one_step_of_the_history_has_its_order() -> None:
    onsets = {"web": -960, "database": -1140, "api": -1080}
    tracker = SimulatedObjectives()
    tracker.set_objectives(objective(name, ObjectiveKind.LATENCY) for name in onsets)
    for name, onset in onsets.items():
        for message in history(name, {"a": raised(line(5), 50, since=onset)}):
            tracker.add_readings(message)
    fit(tracker)
    assert [cascade.evidence["path"] for cascade in find_cascades(tracker.anomalies(0))] == ["database → api → web"]


def test_readings_come_in_any_order_and_expire() -> None:
    stored = Readings()
    stored.add(NOW, 60, np.array([3.0, 4.0, np.inf]))
    stored.add(NOW - 600, 300, np.array([1.0, 2.0, np.nan]))
    assert stored.history().values.tolist() == [1, 2, 3]
    assert stored.since(NOW).values.tolist() == [3, 4]
    stored.add(NOW + HISTORY_SECONDS - 300, 60, np.array([5.0]))
    assert stored.history().readings.tolist() == [3, 5]
    assert stored.recent().values.tolist() == [5]


def test_a_young_series_keeps_its_short_step_and_has_a_trend() -> None:
    tracker = tracking({"a": line(50, 240)}, 2400, below=90)
    fit(tracker)
    assert results(tracker)[0].insight.step_seconds == 60
    assert results(tracker)[0].trend_per_hour == pytest.approx(10, rel=0.2)


def test_the_names_of_series_are_printable_bounded_and_distinct() -> None:
    names = [series_name("used", {"path": value, "host": "a"}) for value in ('"\n', "x" * 999, "x" * 1000)]
    assert names[0] == r'used{host="a",path="\"\n"}'
    assert len(set(names)) == 3
    assert max(map(len, names)) < 100
    assert select_series('used{ host = "a" }', names) == names
    assert select_series(r'used{path="\"\n"}', names) == names[:1]
    with pytest.raises(NotFound):
        select_series('used{host="b"}', names)
    with pytest.raises(UsageError):
        select_series('used{host!="a"}', names)


def disk_insight(used: Shape, seconds: int, *, as_free_space: bool = False) -> Insight:
    """Return the insight of a disk that is full at 100."""
    if as_free_space:
        tracker = tracking({"a": lambda times: 100 - used(times)}, seconds, above=0)
    else:
        tracker = tracking({"a": used}, seconds, below=100)
    fit(tracker)
    return results(tracker)[0].insight


def ramp(by: float, seconds: float) -> Shape:
    """Return a level of 50 that has risen during the last `seconds`."""
    flat = line(50, noise=0.02)
    return lambda times: flat(times) + by * np.clip(1 + times / seconds, 0, 1)


@pytest.mark.parametrize("as_free_space", [False, True])
def test_a_clean_up_of_a_full_disk_does_not_delay_the_next_warning(as_free_space: bool) -> None:
    def used(times: Floats) -> Floats:
        return np.minimum(99.99, 90 + 5 * times / DAY + 52 * (times < -8 * DAY))

    assert disk_insight(used, 14 * DAY, as_free_space=as_free_space).is_alerting


@pytest.mark.simulation
@pytest.mark.parametrize(("used", "is_alerting"), [(ramp(3, 3600), False), (line(80, 30), True)])
def test_a_short_history_alerts_only_after_much_of_the_way_to_the_limit(used: Shape, is_alerting: bool) -> None:
    assert disk_insight(used, 30 * 3600).is_alerting is is_alerting


@pytest.mark.parametrize("interval_days", [2, 3])
def test_growth_in_batches_every_few_days_is_continued(interval_days: int) -> None:
    def used(times: Floats) -> Floats:
        return line(88)(times) + 3 * interval_days * np.floor(times / DAY / interval_days + 0.4)

    assert disk_insight(used, 14 * DAY).seconds_to_limit(NOW) == pytest.approx(4 * DAY, abs=DAY)


@pytest.mark.parametrize(("readings_after_gap", "is_breached"), [(1, False), (3, True)])
def test_one_reading_after_a_gap_is_no_breach(readings_after_gap: int, is_breached: bool) -> None:
    resumed_at = -60 * (readings_after_gap - 1)
    tracker = tracking({"a": raised(raised(line(50), np.nan, -900, resumed_at), 45, resumed_at)}, below=90)
    fit(tracker)
    assert results(tracker)[0].insight.is_alerting is is_breached


@pytest.mark.simulation
def test_the_warning_ends_soon_after_the_rise() -> None:
    shapes = {"a": ramp(20, 4 * 3600)}
    tracker = tracking(shapes, below=100)
    fit(tracker)
    assert results(tracker)[0].insight.is_alerting
    for seconds in (600, 1200, 1800):
        advance(tracker, shapes, seconds)
        tracker.queue_refits(NOW + seconds)
        fit(tracker, NOW + seconds)
    assert not results(tracker)[0].insight.is_alerting


@pytest.mark.parametrize("hours", [3, 6, 9])
def test_the_daily_rise_of_a_load_is_not_continued(hours: int) -> None:
    def load(times: Floats) -> Floats:
        return line(55, noise=1)(times) - 35 * np.cos(2 * np.pi * (times + 3600 * hours) / DAY)

    assert disk_insight(load, 4 * DAY).status is InsightStatus.OK


@pytest.mark.parametrize(("every_days", "days_left"), [(2.3, 0.25), (0.37, 0.08)])
def test_a_leak_that_ends_in_a_kill_is_announced(every_days: float, days_left: float) -> None:
    def used(times: Floats) -> Floats:
        return line(30, noise=0.2)(times) + 68 * ((times / DAY - days_left) / every_days % 1)

    insight = disk_insight(used, 14 * DAY)
    assert insight.is_alerting
    assert insight.crossing.earliest < NOW + days_left * DAY < insight.crossing.latest


@pytest.mark.parametrize("is_enlarged", [False, True])
def test_a_volume_that_was_enlarged_or_rescued_once_is_announced(is_enlarged: bool) -> None:
    def used(times: Floats) -> Floats:
        size = line(88, 4, noise=0.02)(times)
        return np.where(times < -7 * DAY, size / 0.62 if is_enlarged else size + 37, size)

    insight = disk_insight(used, 14 * DAY)
    assert insight.is_alerting
    assert insight.seconds_to_limit(NOW) == pytest.approx(3 * DAY, rel=0.1)


@pytest.mark.parametrize(
    ("level", "new_count", "idle_hosts", "stale_count"),
    [(50, 2, "", 0), (50, 1, "", 1), (50, 0, "", 2), (50, 0, "a", 1), (95, 2, "", 2), (95, 0, "ab", 2)],
)
def test_an_ended_series_is_unknown_unless_it_was_fine_and_is_replaced_or_idle(
    level: float, new_count: int, idle_hosts: str, stale_count: int
) -> None:
    tracker = tracking({"live": line(50), "a": line(level), "b": line(level)}, kind=ObjectiveKind.LATENCY, below=90)
    refresh(tracker)
    shapes = dict.fromkeys(["live", *map(str, range(new_count))], line(50))
    tracker.add_readings(readings("used", shapes, 60, 600, idle_series=tuple({"host": host} for host in idle_hosts)))
    refresh(tracker, NOW + 600)
    assert states(tracker).count(NoInsightReason.NO_RECENT_READINGS) == stale_count
    summary = tracker.get("used").analysis().summary("node-1")
    assert summary.is_unchecked == bool(stale_count)
    assert (summary.last_warning is not None) == (level > 90)


@pytest.mark.parametrize(
    ("level", "is_failing", "at_first", "later"),
    [
        (95, True, [InsightStatus.BREACHED], [InsightStatus.BREACHED]),
        (95, False, [InsightStatus.BREACHED], []),
        (50, True, [NoInsightReason.NO_RECENT_READINGS], []),
    ],
)
def test_a_resource_that_ended_at_its_limit_stays_a_breach_while_its_target_fails(
    level: float, is_failing: bool, at_first: list[object], later: list[object]
) -> None:
    tracker = tracking({"live": line(50), "a": line(level)}, 3600, below=90)
    idle_series = ({"host": "a"},) if is_failing else ()
    for until, expected in ((600, at_first), (7200, later)):
        tracker.clock.now = NOW + until
        tracker.add_readings(readings("used", {"live": line(50)}, 60, until, idle_series=idle_series))
        refresh(tracker, NOW + until)
        assert [state for state in states(tracker) if state is not NoInsightReason.MODEL_PENDING] == expected


@pytest.mark.parametrize(("level", "is_unchecked"), [(50, False), (95, True)])
def test_a_transient_series_is_missed_only_if_it_had_a_warning(level: float, is_unchecked: bool) -> None:
    tracker = tracking({"service": line(50), "job": line(level)}, below=90, is_transient=True)
    refresh(tracker)
    tracker.add_readings(readings("used", {"service": line(50)}, 60, 600))
    refresh(tracker, NOW + 600)
    assert tracker.get("used").analysis().summary("node-1").is_unchecked == is_unchecked


@pytest.mark.parametrize(("level", "stale_count"), [(50, 0), (95, 1)])
def test_a_series_that_becomes_infinite_is_left_out_unless_it_had_a_warning(level: float, stale_count: int) -> None:
    tracker = tracking({"live": line(50), "a": line(level)}, kind=ObjectiveKind.LATENCY, below=90)
    fit(tracker)
    tracker.add_readings(readings("used", {"live": line(50)}, 60, 600, infinite_series=({"host": "a"},)))
    refresh(tracker, NOW + 600)
    assert states(tracker) == [*stale_count * [NoInsightReason.NO_RECENT_READINGS], InsightStatus.OK]
    assert tracker.get("used").analysis().summary("node-1").left_out == LeftOutSeries(1, ('used{host="a"}',))


def since(shape: Shape, start: float) -> Shape:
    return raised(shape, np.nan, -np.inf, start)


@pytest.mark.simulation
@pytest.mark.parametrize("is_predecessor_sent", [False, True])
@pytest.mark.parametrize(
    ("moved_at", "expected"), [(-3 * 3600, NoInsightReason.HISTORY_CUT), (-4 * DAY, InsightStatus.OK)]
)
def test_a_changed_label_leaves_a_series_unknown_for_days(
    moved_at: int, expected: InsightStatus | NoInsightReason, is_predecessor_sent: bool
) -> None:
    shapes = {"stayed": line(50), "moved": since(line(50), moved_at), "full": since(line(95), moved_at)}
    if is_predecessor_sent:
        shapes["old"] = raised(line(50), np.nan, moved_at)
    ended = () if is_predecessor_sent else (Lifetime(NOW - 14 * DAY, NOW + moved_at),)
    tracker = SimulatedObjectives()
    tracker.set_objectives([objective("used", below=90)])
    for message in history("used", shapes, 14 * DAY, ended_series=ended):
        tracker.add_readings(message)
    fit(tracker)
    assert states(tracker) == [InsightStatus.BREACHED, expected, InsightStatus.OK]


@pytest.mark.simulation
def test_a_long_gap_leaves_a_resource_unknown_but_a_new_one_is_not() -> None:
    shapes = {"gap": raised(line(50), np.nan, -9 * DAY, -DAY // 2), "new": since(line(50), -DAY // 2)}
    tracker = tracking(shapes, 14 * DAY, below=90)
    fit(tracker)
    assert [(series.metric, series.missing) for series in results(tracker)] == [
        ('used{host="gap"}', NoInsightReason.HISTORY_CUT),
        ('used{host="new"}', None),
    ]


def test_a_rise_that_a_gap_and_a_fault_interrupt_is_not_ok() -> None:
    shapes = {"a": raised(lambda times: line(50)(times) + 40 * np.maximum(0, times) / 1500, np.nan, 120, 300)}
    tracker = tracking(shapes, below=90)
    fit(tracker)
    tracker.set_faults([KnownFault("run", NOW + 330, NOW + 420)])
    for minute in range(7, 19):
        advance(tracker, shapes, 60 * minute)
        assert states(tracker) != [InsightStatus.OK]
    assert states(tracker) == [InsightStatus.APPROACHING]


@pytest.mark.simulation
def test_a_warning_lasts_while_its_resource_arrives_at_the_limit() -> None:
    shapes = {"a": lambda times: np.minimum(90, 89 + times / 300) - 0.2 * (times // 60 % 3 == 1)}
    tracker = tracking(shapes, 3 * 3600, below=90)
    fit(tracker)
    for minute in range(1, 40):
        advance(tracker, shapes, 60 * minute)
        assert results(tracker)[0].insight.is_alerting, minute


def test_no_forecast_exceeds_the_maximum() -> None:
    tracker = tracking({"a": line(0.95, 4, noise=0.001)}, 3 * 3600, below=0.9, maximum=1)
    fit(tracker)
    (series,) = results(tracker)
    assert (series.insight.status, series.insight.high, series.outlook[0].high) == (InsightStatus.BREACHED, 1, 1)


def test_a_brief_dip_does_not_end_a_long_range_warning() -> None:
    shapes = {"a": raised(line(84, 2), -30, since=60, until=360)}
    tracker = tracking(shapes, below=90)
    fit(tracker)
    for minute in range(1, 17):
        advance(tracker, shapes, 60 * minute)
        if minute % 5 == 0:
            tracker.queue_refits(NOW + 60 * minute)
            fit(tracker, NOW + 60 * minute)
        assert states(tracker) == [InsightStatus.APPROACHING]


def test_the_worst_good_series_is_the_one_that_fills_and_has_its_newest_value() -> None:
    shapes = {"flat": line(70), "filling": line(20, 1)}
    tracker = tracking(shapes, below=90)
    fit(tracker)
    advance(tracker, shapes, 180)
    assert states(tracker) == 2 * [InsightStatus.OK]
    worst = results(tracker)[0]
    assert (worst.metric, worst.insight.current) == ('used{host="filling"}', worst.current)


def test_minutes_without_a_change_are_not_continued_for_hours() -> None:
    tracker = tracking({"a": line(0, noise=0)}, 900)
    forecast = ObjectiveQueries(tracker.get("used")).plan_forecast("used", 240, start=0, end=NOW + 1)()
    assert len(forecast.points) == 16
    assert "covers only 16 min" in forecast.notes[-1]


def test_a_filling_resource_neither_begins_a_cascade_nor_keeps_it_open() -> None:
    tracker = SimulatedObjectives()
    onsets = {"traffic": -1740, "latency": -1620, "errors": -1500}
    shapes = {name: raised(line(5), 50, since, -900 if name != "errors" else np.inf) for name, since in onsets.items()}
    shapes["gauge"] = lambda times: line(5)(times) + np.maximum(0, times + 2400) / 40
    kinds = [objective(name, ObjectiveKind(name)) for name in onsets]
    tracker.set_objectives([*kinds, objective("gauge", below=90)])
    for name, shape in shapes.items():
        for message in history(name, {"a": shape}):
            tracker.add_readings(message)
    fit(tracker)
    anomalies = tracker.anomalies(0)
    assert "gauge" in {anomaly.service for anomaly in anomalies if anomaly.closed_at is None}
    (cascade,) = find_cascades(anomalies)
    assert cascade.evidence["path"] == "traffic → latency → errors"
    assert cascade.closed_at == NOW - 900


def test_the_history_of_a_stale_series_can_still_be_decomposed() -> None:
    tracker = tracking({"a": line(50)}, 7200, below=90)
    queries = ObjectiveQueries(tracker.get("used"))
    assert queries.plan_decomposition("used", 0, NOW + 900)().trend[-1] == pytest.approx(50, abs=1)
    with pytest.raises(UsageError, match="stale"):
        queries.plan_forecast("used", 30, start=0, end=NOW + 900)


def test_a_countdown_has_no_season() -> None:
    tracker = tracking({"a": lambda times: 20 - times // 2700 * 2700 / DAY}, above=7, is_countdown=True)
    decomposition = ObjectiveQueries(tracker.get("used")).plan_decomposition("used", 0, NOW)()
    assert (decomposition.seasons, decomposition.unit) == ((), "days")
