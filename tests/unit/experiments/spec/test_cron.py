"""Tests of when schedules are due, especially around daylight saving time changes."""

from collections import Counter
from datetime import UTC, date, datetime, timedelta
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace

from raftchaos.experiments.schedules import ScheduleTiming
from raftchaos.experiments.spec.cron import latest_due_ms, next_due_ms
from raftchaos.experiments.spec.schedule import ScheduleSpec

ZONES = [
    "Africa/Cairo",
    "Africa/Casablanca",
    "America/Havana",
    "America/New_York",
    "America/Santiago",
    "America/Sao_Paulo",
    "America/St_Johns",
    "Antarctica/Troll",
    "Asia/Beirut",
    "Asia/Kathmandu",
    "Asia/Tehran",
    "Atlantic/Azores",
    "Australia/Adelaide",
    "Australia/Lord_Howe",
    "Europe/Berlin",
    "Europe/Dublin",
    "Pacific/Auckland",
    "Pacific/Chatham",
    "Pacific/Easter",
    "UTC",
]


def _ms(*moment: int, zone: str = "UTC") -> int:
    return int(datetime(*moment, tzinfo=ZoneInfo(zone)).timestamp() * 1000)  # type: ignore[misc,arg-type]


def _clock_change_days(zone: str) -> list[date]:
    """Return the days of 2027 on which a zone's clocks change, or an arbitrary day if they never do."""
    days = [datetime(2027, 1, 1, tzinfo=ZoneInfo(zone)) + timedelta(days=day) for day in range(366)]
    change_days = [day.date() for day, next_day in pairwise(days) if day.utcoffset() != next_day.utcoffset()]
    return change_days or [date(2027, 6, 1)]


@pytest.mark.parametrize("zone", ZONES)
def test_a_daily_job_runs_once_a_day(zone: str) -> None:
    for change in _clock_change_days(zone):
        for minutes in range(0, 240, 30):
            timing = ScheduleTiming(cron=f"{minutes % 60} {minutes // 60} * * *", time_zone=zone)
            first_day = change - timedelta(days=2)
            due = _ms(first_day.year, first_day.month, first_day.day, zone=zone) - 1
            runs_per_day = Counter[date]()
            for _ in range(5):
                due = next_due_ms(timing, due, "")
                runs_per_day[datetime.fromtimestamp(due / 1000, ZoneInfo(zone)).date()] += 1
            assert runs_per_day == {first_day + timedelta(days=day): 1 for day in range(5)}, (change, minutes)


@pytest.mark.parametrize("timing", [ScheduleTiming(cron="30 2 * * *"), ScheduleTiming(mean_seconds=60)])
def test_nothing_is_due_in_the_past_during_a_repeated_hour(timing: ScheduleTiming) -> None:
    timing = replace(timing, time_zone="Europe/Berlin")
    for minute in range(60):
        now = _ms(2027, 10, 31, 1, minute)
        assert next_due_ms(timing, now, "") > now
    assert next_due_ms(ScheduleTiming(cron="30 2 * * *", time_zone="Europe/Berlin"), now, "") == _ms(2027, 11, 1, 1, 30)


def test_cron_macros_are_accepted() -> None:
    assert next_due_ms(ScheduleTiming(cron="@hourly"), _ms(2027, 1, 1, 10, 5), "") == _ms(2027, 1, 1, 11)
    with pytest.raises(ValueError, match="'@reboot', expected five fields, or a word such as @daily"):
        next_due_ms(ScheduleTiming(cron="@reboot"), 0, "")


def test_a_single_start_time_is_due_once() -> None:
    timing = ScheduleTiming(at_ms=1000)
    assert (next_due_ms(timing, 999, ""), next_due_ms(timing, 1000, "")) == (1000, 0)


def test_a_schedule_without_any_time_is_not_due_at_every_moment() -> None:
    with pytest.raises(ValueError, match="no cron line, time or mean interval"):
        next_due_ms(ScheduleTiming(), 1000, "")


def test_a_start_time_before_1970_is_in_the_past() -> None:
    timing = ScheduleSpec(at="1969-07-20T20:17").to_timing()
    assert next_due_ms(timing, 1000, "") == 0


def test_random_start_times_are_in_their_window_and_deterministic() -> None:
    timing = ScheduleTiming(mean_seconds=86_400, window="Mon-Fri 10:00-16:00", time_zone="Europe/Berlin")
    due = _ms(2027, 1, 1)
    gaps = []
    for _ in range(300):
        before = due
        due = next_due_ms(timing, due, "surprise")
        assert due == next_due_ms(timing, before, "surprise") > before
        moment = datetime.fromtimestamp(due / 1000, ZoneInfo("Europe/Berlin"))
        assert moment.weekday() < 5
        assert 10 <= moment.hour < 16
        gaps.append(due - before)
    assert 86_400_000 < sum(gaps) / len(gaps) < 3 * 86_400_000


def test_a_random_moment_is_later_even_if_the_drawn_gap_is_tiny() -> None:
    start_ms = _ms(2027, 1, 1)
    for after_ms in range(start_ms, start_ms + 200):
        assert next_due_ms(ScheduleTiming(mean_seconds=0.001), after_ms, "often") > after_ms


def test_missed_start_times_do_not_pile_up() -> None:
    timing = ScheduleTiming(cron="*/5 * * * *")
    due = _ms(2027, 1, 1)
    now = _ms(2027, 1, 20, 12, 3)
    assert latest_due_ms(timing, due, now) == _ms(2027, 1, 20, 12, 0)
    assert latest_due_ms(ScheduleTiming(cron="* 2 * * *"), due, now) == _ms(2027, 1, 20, 2, 59)
    assert latest_due_ms(ScheduleTiming(cron="0 2 1 * *"), due, now) == _ms(2027, 1, 1, 2)
    assert latest_due_ms(ScheduleTiming(mean_seconds=60), due, now) == due


def test_a_window_over_midnight_belongs_to_the_day_on_which_it_opens() -> None:
    timing = ScheduleTiming(mean_seconds=3600, window="Fri 22:00-2:00")
    friday = _ms(2027, 1, 1, 22)
    saturday = _ms(2027, 1, 2, 2)
    due = _ms(2026, 12, 31)
    due_times = []
    while (due := next_due_ms(timing, due, "night")) < _ms(2027, 1, 4):
        due_times.append(due)
    assert all(friday <= due_ms < saturday for due_ms in due_times)
    assert due_times[-1] > _ms(2027, 1, 2)  # The window is still open after midnight.


def _due_times(cron: str) -> list[int]:
    times = [_ms(2027, 1, 1)]
    for _ in range(20):
        times.append(next_due_ms(ScheduleTiming(cron=cron), times[-1], ""))
    return times


@pytest.mark.parametrize(
    ("cron", "equivalent"),
    [
        ("0 3 ? * mon", "0 3 * * 1"),
        ("0 3 15 * ?", "0 3 15 * *"),
        ("?/20 ? ? ? ?", "0,20,40 * * * *"),
        ("0 3,,15, * * *", "0 3,15 * * *"),
        ("0 3 * * SAT-SUN", "0 3 * * 0,6"),
        ("0 3 * * sun-sun", "0 3 * * 0"),
        ("*/90 * * * *", "0 * * * *"),
        ("0 */36 * * *", "0 0 * * *"),
        ("@every 6h", "0 */6 * * *"),
        ("@every .25h4m60s999ms", "*/20 * * * *"),
    ],
)
def test_the_schedule_of_a_cron_job_is_accepted(cron: str, equivalent: str) -> None:
    assert _due_times(cron) == _due_times(equivalent)


def test_an_interval_need_not_divide_a_day_and_skips_what_was_missed() -> None:
    times = _due_times("@every 7h30s")
    assert {later - earlier for earlier, later in pairwise(times[1:])} == {(7 * 3600 + 30) * 1000}
    assert latest_due_ms(ScheduleTiming(cron="@every 7h30s"), times[1], times[-1] + 1) == times[-1]


@pytest.mark.parametrize("cron", ["CRON_TZ=Europe/Berlin 0 3 * * *", "TZ=UTC @daily"])
def test_a_time_zone_in_a_cron_line_is_refused_as_kubernetes_does(cron: str) -> None:
    with pytest.raises(ValueError, match="`timeZone`"):
        next_due_ms(ScheduleTiming(cron=cron), 0, "")


@pytest.mark.parametrize(
    "cron",
    [
        "61 * * * *",
        "every day",
        "* * * * * *",
        "0 0 */15 * MON#2",
        ", * * * *",
        "@every ",
        "@every 1d",
        "@every -1h",
        "@every 99999999h",
    ],
)
def test_an_invalid_cron_line_is_refused(cron: str) -> None:
    with pytest.raises(ValueError, match="cron line"):
        next_due_ms(ScheduleTiming(cron=cron), 0, "")


@pytest.mark.parametrize("window", ["Mon 16:00-16:00", "Foo 10:00-16:00", "10-16", "10:00-15:60"])
def test_an_invalid_window_is_refused(window: str) -> None:
    with pytest.raises(ValueError, match="window"):
        next_due_ms(ScheduleTiming(mean_seconds=60, window=window), int(datetime.now(UTC).timestamp() * 1000), "")
