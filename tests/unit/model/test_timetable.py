"""When schedules are due, above all where clocks change."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, date, datetime, timedelta
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest
from msgspec.structs import replace

from raftchaos.model.cron import latest_due_ms, next_due_ms
from raftchaos.model.spec.schedule import ScheduleSpec
from raftchaos.model.state.schedules import ScheduleTiming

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


def _changes(zone: str) -> list[date]:
    """The days of 2027 on which the clocks of a zone change; one other day if they never do."""
    days = [datetime(2027, 1, 1, tzinfo=ZoneInfo(zone)) + timedelta(days=day) for day in range(366)]
    found = [day.date() for day, after in pairwise(days) if day.utcoffset() != after.utcoffset()]
    return found or [date(2027, 6, 1)]


@pytest.mark.parametrize("zone", ZONES)
def test_a_daily_job_runs_once_a_day(zone: str) -> None:
    for change in _changes(zone):
        for minutes in range(0, 240, 30):
            when = ScheduleTiming(cron=f"{minutes % 60} {minutes // 60} * * *", time_zone=zone)
            first = change - timedelta(days=2)
            due = _ms(first.year, first.month, first.day, zone=zone) - 1
            seen = Counter[date]()
            for _ in range(5):
                due = next_due_ms(when, due, "")
                seen[datetime.fromtimestamp(due / 1000, ZoneInfo(zone)).date()] += 1
            assert seen == {first + timedelta(days=day): 1 for day in range(5)}, (change, minutes)


@pytest.mark.parametrize("when", [ScheduleTiming(cron="30 2 * * *"), ScheduleTiming(mean_seconds=60)])
def test_nothing_is_due_in_the_past_while_an_hour_comes_for_the_second_time(when: ScheduleTiming) -> None:
    when = replace(when, time_zone="Europe/Berlin")
    for minute in range(60):
        now = _ms(2027, 10, 31, 1, minute)
        assert next_due_ms(when, now, "") > now
    assert next_due_ms(ScheduleTiming(cron="30 2 * * *", time_zone="Europe/Berlin"), now, "") == _ms(2027, 11, 1, 1, 30)


def test_words_for_cron_lines() -> None:
    assert next_due_ms(ScheduleTiming(cron="@hourly"), _ms(2027, 1, 1, 10, 5), "") == _ms(2027, 1, 1, 11)
    with pytest.raises(ValueError, match="'@every 2m', expected five fields, or a word such as @daily"):
        next_due_ms(ScheduleTiming(cron="@every 2m"), 0, "")


def test_once() -> None:
    when = ScheduleTiming(at_ms=1000)
    assert (next_due_ms(when, 999, ""), next_due_ms(when, 1000, "")) == (1000, 0)


def test_a_schedule_without_any_time_is_not_due_at_every_moment() -> None:
    with pytest.raises(ValueError, match="no cron line, time or mean interval"):
        next_due_ms(ScheduleTiming(), 1000, "")


def test_a_moment_before_1970_is_over() -> None:
    when = ScheduleSpec(at="1969-07-20T20:17").to_timing()
    assert next_due_ms(when, 1000, "") == 0


def test_random_moments_lie_in_their_window_and_are_the_same_for_all() -> None:
    when = ScheduleTiming(mean_seconds=86_400, window="Mon-Fri 10:00-16:00", time_zone="Europe/Berlin")
    due = _ms(2027, 1, 1)
    gaps = []
    for _ in range(300):
        before = due
        due = next_due_ms(when, due, "surprise")
        assert due == next_due_ms(when, before, "surprise") > before
        moment = datetime.fromtimestamp(due / 1000, ZoneInfo("Europe/Berlin"))
        assert moment.weekday() < 5
        assert 10 <= moment.hour < 16
        gaps.append(due - before)
    assert 86_400_000 < sum(gaps) / len(gaps) < 3 * 86_400_000


def test_a_random_moment_is_later_even_if_the_drawn_gap_is_tiny() -> None:
    start_ms = _ms(2027, 1, 1)
    for after_ms in range(start_ms, start_ms + 200):
        assert next_due_ms(ScheduleTiming(mean_seconds=0.001), after_ms, "often") > after_ms


def test_what_was_missed_does_not_pile_up() -> None:
    when = ScheduleTiming(cron="*/5 * * * *")
    due = _ms(2027, 1, 1)
    now = _ms(2027, 1, 20, 12, 3)
    assert latest_due_ms(when, due, now) == _ms(2027, 1, 20, 12, 0)
    assert latest_due_ms(ScheduleTiming(cron="* 2 * * *"), due, now) == _ms(2027, 1, 20, 2, 59)
    assert latest_due_ms(ScheduleTiming(cron="0 2 1 * *"), due, now) == _ms(2027, 1, 1, 2)
    assert latest_due_ms(ScheduleTiming(mean_seconds=60), due, now) == due


def test_a_window_over_midnight_is_one_of_the_days_on_which_it_opens() -> None:
    when = ScheduleTiming(mean_seconds=3600, window="Fri 22:00-2:00")
    friday = _ms(2027, 1, 1, 22)
    saturday = _ms(2027, 1, 2, 2)
    due = _ms(2026, 12, 31)
    found = []
    while (due := next_due_ms(when, due, "night")) < _ms(2027, 1, 4):
        found.append(due)
    assert all(friday <= one < saturday for one in found)
    assert found[-1] > _ms(2027, 1, 2)  # asked after midnight, it is still open


@pytest.mark.parametrize(
    "wrong", ["61 * * * *", "every day", "* * * * * *", "0 0 */15 * MON#2", "*/90 * * * *", "0 */36 * * *"]
)
def test_what_is_no_cron_line_is_refused(wrong: str) -> None:
    with pytest.raises(ValueError, match="cron line"):
        next_due_ms(ScheduleTiming(cron=wrong), 0, "")


@pytest.mark.parametrize("wrong", ["Mon 16:00-16:00", "Foo 10:00-16:00", "10-16", "10:00-15:60"])
def test_what_is_no_window_is_refused(wrong: str) -> None:
    with pytest.raises(ValueError, match="window"):
        next_due_ms(ScheduleTiming(mean_seconds=60, window=wrong), int(datetime.now(UTC).timestamp() * 1000), "")
