"""Tests of when a notice is sent again, and when it is abandoned."""

import pytest

from raftchaos.monitoring.notifiers.notifier import DeliveryError
from raftchaos.monitoring.notifiers.retries import MAX_AGE_SECONDS, MAX_PAUSE_SECONDS, RetrySchedule


def attempt_times(status: int | None, retry_after_seconds: float | None = None) -> list[float]:
    """Return the times of all attempts of a notice that always fails in the same way."""
    schedule = RetrySchedule()
    error = DeliveryError("failed", status, retry_after_seconds)
    times = [0.0]
    while schedule.record_failure("1-0", error, age_seconds=times[-1], now=times[-1]):
        times.append(schedule.due_at("1-0"))
    return times


@pytest.mark.parametrize("status", [301, 400, 401, 403, 404, 410])
def test_a_rejected_notice_gets_three_attempts(status: int) -> None:
    assert attempt_times(status) == [0, 60, 960]


@pytest.mark.parametrize("status", [None, 408, 429, 500, 503])
def test_another_failure_is_retried_with_backoff_for_a_day(status: int | None) -> None:
    times = attempt_times(status)
    assert times[:9] == [0, 1, 3, 7, 15, 31, 63, 123, 183]
    assert times[-2] < MAX_AGE_SECONDS <= times[-1]


@pytest.mark.parametrize(("asked_seconds", "obeyed_seconds"), [(0, 1), (300, 300), (1e9, MAX_PAUSE_SECONDS)])
def test_a_pause_is_bounded_on_both_sides(asked_seconds: float, obeyed_seconds: float) -> None:
    assert attempt_times(503, asked_seconds)[1] == obeyed_seconds


@pytest.mark.parametrize(
    ("status", "retry_after_seconds", "is_delayed"),
    [(503, 30, True), (429, None, True), (500, None, False), (404, None, False)],
)
def test_only_a_request_to_slow_down_delays_other_notices(
    status: int, retry_after_seconds: float | None, is_delayed: bool
) -> None:
    schedule = RetrySchedule()
    schedule.record_failure("1-0", DeliveryError("failed", status, retry_after_seconds), age_seconds=0, now=0)
    assert (schedule.due_at("2-0") > 0) == is_delayed
