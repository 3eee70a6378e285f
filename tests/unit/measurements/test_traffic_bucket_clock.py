"""Tests of the clock that assigns a start time to each traffic bucket despite clock skew."""

import pytest

from raftchaos.measurements.traffic_bucket import PROXY_BUCKET_LAG_MS, BucketClock

NOON = 1_800_000_000


@pytest.mark.parametrize("late_ms", [1_010, 1_900, 2_990])
def test_start_times_are_exact_when_the_clocks_agree(late_ms: int) -> None:
    clock = BucketClock(PROXY_BUCKET_LAG_MS)
    assert clock.start_ms(1000 * NOON + late_ms, NOON) == 1000 * NOON
    assert clock.start_ms(1000 * NOON + 5_900, NOON + 1) == 1000 * (NOON + 1), "however late it comes"


def test_buckets_from_a_skewed_clock_stay_one_second_apart() -> None:
    clock = BucketClock(PROXY_BUCKET_LAG_MS)
    assert clock.start_ms(3_600_000 + 2_100, 0) == 3_600_100
    assert clock.start_ms(3_600_000 + 3_900, 1) == 3_601_100
    assert clock.start_ms(1000 * NOON + 2_000, NOON) == 1000 * NOON, "it was set right"


def test_the_backlog_of_a_restart_does_not_shift_later_buckets() -> None:
    clock = BucketClock(PROXY_BUCKET_LAG_MS)
    for age_seconds in (3, 2, 1):
        clock.start_ms(1000 * NOON + 1_900, NOON - age_seconds)
    assert clock.start_ms(1000 * NOON + 1_900, NOON) == 1000 * NOON
