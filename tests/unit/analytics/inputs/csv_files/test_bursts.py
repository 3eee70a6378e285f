"""Tests of rows that are moments apart, and have no labels."""

import random

import pytest

from raftchaos.analytics.inputs.csv_files.series import Reading, check_single_series, merge_bursts
from raftchaos.common.errors import UsageError


def hourly_bursts(seed: int, difference: float) -> list[Reading]:
    """Return bursts of two to five rows. The level of each row is `difference` above that of the one before."""
    rng = random.Random(seed)
    positions = range(rng.randint(2, 5))
    pairs = [(3_600 * hour + row, rng.gauss(difference * row, 1)) for hour in range(48) for row in positions]
    return [Reading(at, value, line, "", "") for line, (at, value) in enumerate(pairs, 2)]


@pytest.mark.parametrize("seed", range(20))
def test_repeated_measurements_count_as_one_reading(seed: int) -> None:
    readings = hourly_bursts(seed, difference=0)
    assert check_single_series("a", readings, "") is None
    assert merge_bursts(readings) == [(reading.time // 3_600 * 3_600, reading.value) for reading in readings]


@pytest.mark.parametrize("seed", range(20))
def test_several_disks_without_labels_are_refused(seed: int) -> None:
    with pytest.raises(UsageError, match=r"several series: lines \d+ and \d+ .* almost the same time"):
        check_single_series("a", hourly_bursts(seed, difference=20), "")


@pytest.mark.parametrize(
    "times",
    [[day for day in range(200) if day % 7 < 5], [hour * 3_600 + second for hour in range(20) for second in range(60)]],
    ids=["weekdays", "a minute of each hour"],
)
def test_a_series_with_regular_gaps_keeps_its_times(times: list[int]) -> None:
    assert merge_bursts([Reading(at, 1, 1, "", "") for at in times]) == [(at, 1) for at in times]
