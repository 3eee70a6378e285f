"""Tests of the history of a query's readings, for the events that the simulation in `tests/verdicts` does not have."""

import pytest
from msgspec.structs import replace

from raftchaos.experiments.reasons.observations import MetricsIncomplete, MetricsNotUpdated, ResultsMissing
from raftchaos.measurements.probe_failures import MetricOutOfRange
from raftchaos.probes.results.metric_timing import MetricReading, QueryTiming, SeriesCounts
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.metric_history import MetricHistory, Reading
from raftchaos.verdicts.evaluation.metric_resolution import max_abort_delay_ms
from raftchaos.verdicts.evaluation.samples import ProbeSample

PROBE = ResolvedProbe("errors", "prometheus", {}, {})
RATE = QueryTiming(interval_ms=15_000, window_ms=60_000, covered_ms=45_000, delay_ms=15_000)
GAUGE = QueryTiming(interval_ms=15_000, delay_ms=15_000)
COUNTS = SeriesCounts(targets=2, counters=4)
FAULT = [(1_010_000, 1_030_000)]
SERVER_CLOCK_OFFSET_MS = -500_000


def reading(
    now: int, oldest: int, newest: int = 0, timing: QueryTiming = RATE, counts: SeriesCounts = COUNTS, bad: bool = False
) -> Reading:
    """Return a reading. The times are in seconds on the clock of the log."""
    times = (now, min(oldest, now - timing.window_ms // 1000), oldest, newest or oldest)
    now_ms, begin_ms, oldest_ms, newest_ms = (1000 * seconds + SERVER_CLOCK_OFFSET_MS for seconds in times)
    original = MetricReading(timing, now_ms, begin_ms, oldest_ms, newest_ms, counts)
    failure = MetricOutOfRange(1, "below", 0.01) if bad else None
    return Reading.of(ProbeSample(1000 * now, ((1, int(bad)),), failure), original)


def history_of(*readings: Reading) -> MetricHistory:
    history = MetricHistory(PROBE, readings[0])
    for each_reading in readings:
        history.add(each_reading)
    return history


def test_a_repeated_sample_is_one_observation() -> None:
    readings = [reading(now, now - now % 15) for now in range(1006, 1051)]
    history = MetricHistory(PROBE, readings[0])
    assert list(filter(None, map(history.add, readings))) == [1_005_000, 1_020_000, 1_035_000, 1_050_000]


def test_targets_that_are_scraped_in_turn_give_one_observation_per_interval() -> None:
    readings = [reading(now, now - 14, now, GAUGE) for now in range(1000, 1045)]
    history = MetricHistory(PROBE, readings[0])
    assert list(filter(None, map(history.add, readings))) == [986_000, 1_000_000, 1_014_000, 1_028_000]


def test_a_window_that_moves_on_is_dated_by_the_time_for_which_the_server_evaluates() -> None:
    timing = replace(RATE, lag_ms=30_000)
    history = history_of(reading(1035, 1000, timing=timing))
    assert history.add(reading(1040, 1000, timing=timing, bad=True)) == 1_010_000


def test_one_bad_sample_of_one_of_many_targets_is_no_outage() -> None:
    history = history_of(*(reading(now, now - 14, now, GAUGE, bad=now >= 1020) for now in range(1000, 1035)))
    assert history.recovery_status(since_ms=1_000_000).holds is None
    for now in range(1035, 1050):
        history.add(reading(now, now - 14, now, GAUGE, bad=True))
    assert history.recovery_status(since_ms=1_000_000).holds is False


@pytest.mark.parametrize(
    ("counts", "cause"),
    [
        (COUNTS, None),
        (replace(COUNTS, targets=1, counters=2), "targetLost"),
        (replace(COUNTS, counters=5), "newCounter"),
        (replace(COUNTS, resets=2), "counterReset"),
    ],
)
def test_a_change_of_the_series_prevents_a_pass(counts: SeriesCounts, cause: str | None) -> None:
    history = history_of(reading(1006, 1005), reading(1021, 1020), reading(1036, 1035, counts=counts))
    reason = history.inconclusive_reason(FAULT, 20_000)
    assert (reason.cause if isinstance(reason, MetricsIncomplete) else reason) == cause


def test_a_failed_scrape_prevents_a_pass_even_if_the_next_one_covers_its_time() -> None:
    history = history_of(reading(1021, 1020))
    history.add_lost_targets(1_036_000)
    history.add(reading(1051, 1050))
    assert history.inconclusive_reason(FAULT, 20_000) == MetricsIncomplete("errors", "targetLost")


def test_a_series_that_is_no_longer_updated_prevents_a_pass() -> None:
    history = history_of(reading(1006, 1005), reading(1070, 1005, newest=1065))
    assert history.inconclusive_reason(FAULT, 20_000) == MetricsNotUpdated("errors", 64, 15_000)
    assert history.recovery_status(since_ms=990_000).holds is None


def test_a_window_covers_missed_checks_only_as_far_as_it_reaches() -> None:
    assert history_of(reading(1006, 1005), reading(1051, 1050)).find_gap(FAULT) is None
    assert history_of(reading(1006, 1005), reading(1066, 1065)).find_gap(FAULT) == ResultsMissing("errors", 10_000)


def test_the_delay_of_an_abort() -> None:
    assert max_abort_delay_ms(PROBE, RATE) == 16_000
    assert max_abort_delay_ms(PROBE, GAUGE) == 31_000
    assert max_abort_delay_ms(PROBE, QueryTiming(interval_ms=1000, delay_ms=1000)) == 8_000
