"""Tests of the sequential breach test, which detects outages in seconds and tolerates healthy traffic for hours."""

import math
import random
from collections.abc import Iterator

import pytest

from raftchaos.verdicts.evaluation.sequential_test import SequentialBreachTest, binomial_tail_bound
from tests.support.sweeps import sweep

ALLOWED_SHARE = 0.01


def traffic(seed: int, requests: int, share: float) -> Iterator[tuple[int, int]]:
    """Yield the requests and failures of each second. Each request fails with probability `share`."""
    rng = random.Random(seed)
    while True:
        bad = at = 0  # Drawing the geometric gaps between failures is faster than drawing for each request.
        while 0 < share < 1 and (at := at + 1 + int(math.log(1 - rng.random()) / math.log1p(-share))) <= requests:
            bad += 1
        yield requests, requests if share == 1 else bad


def seconds_until_breach(
    breach_test: SequentialBreachTest, buckets: Iterator[tuple[int, int]], max_seconds: int
) -> int | None:
    """Return the number of seconds until the test detects a breach, or None if it detects none."""
    return next((second for second in range(1, max_seconds + 1) if breach_test.observe(*next(buckets))), None)


@pytest.mark.parametrize("seed", sweep(range(50), quick=range(3)))
def test_healthy_traffic_is_never_a_breach(seed: int) -> None:
    assert seconds_until_breach(SequentialBreachTest(ALLOWED_SHARE), traffic(seed, 50, ALLOWED_SHARE / 2), 3600) is None


@pytest.mark.parametrize("rate", [50, 2000])
@pytest.mark.parametrize("allowed_share", [0.001, 0.01, 0.05])
def test_an_outage_is_found_in_six_seconds(rate: int, allowed_share: float) -> None:
    assert seconds_until_breach(SequentialBreachTest(allowed_share), traffic(1, rate, 1), 60) == 6


def test_ten_times_the_allowed_errors_are_detected_soon_and_more_slowly_after_healthy_traffic() -> None:
    detection_seconds = sorted(
        seconds_until_breach(SequentialBreachTest(ALLOWED_SHARE), traffic(seed, 50, 10 * ALLOWED_SHARE), 600) or 600
        for seed in range(40)
    )
    assert detection_seconds[20] <= 8
    assert detection_seconds[38] <= 10
    later = SequentialBreachTest(ALLOWED_SHARE)
    assert seconds_until_breach(later, traffic(1, 50, ALLOWED_SHARE / 2), 60) is None
    assert seconds_until_breach(later, traffic(1, 50, 10 * ALLOWED_SHARE), 60) in range(15, 30)


@pytest.mark.parametrize("burst_seconds", [1, 5])
@pytest.mark.parametrize("later", range(8))
def test_a_burst_of_the_allowed_length_is_tolerated(burst_seconds: int, later: int) -> None:
    burst = [(50, 0)] * later + [(50, 50)] * burst_seconds + [(50, 0)] * 600
    assert (
        seconds_until_breach(SequentialBreachTest(ALLOWED_SHARE, burst_seconds=burst_seconds), iter(burst), 600) is None
    )


def test_bursts_that_use_half_of_the_error_budget_are_tolerated() -> None:
    """A fifth of the requests fails for three seconds on average: at most 2 % of such experiments may be aborted."""
    aborted = 0
    for seed in range(100):
        rng = random.Random(seed)
        bursts: list[tuple[int, int]] = []
        while len(bursts) < 600:
            bursts += [(50, 0)] * int(rng.expovariate(1 / 117)) + [(50, 10)] * (1 + int(rng.expovariate(0.405)))
        aborted += seconds_until_breach(SequentialBreachTest(ALLOWED_SHARE), iter(bursts), 600) is not None
    assert aborted <= 4


def test_silence_proves_nothing() -> None:
    assert seconds_until_breach(SequentialBreachTest(ALLOWED_SHARE), iter([(0, 0)] * 600), 600) is None


def test_one_request_a_second_is_enough_for_an_outage_and_one_failure_proves_nothing() -> None:
    assert seconds_until_breach(SequentialBreachTest(ALLOWED_SHARE), iter([(1, 1)] * 60), 60) == 6
    assert (
        seconds_until_breach(SequentialBreachTest(ALLOWED_SHARE), iter([(1, 0), (1, 1), *[(1, 0)] * 600]), 600) is None
    )


@pytest.mark.parametrize("allowed_share", [1e-9, 0.999])
def test_the_allowed_share_may_be_close_to_zero_or_one(allowed_share: float) -> None:
    breach = SequentialBreachTest(allowed_share)
    assert seconds_until_breach(breach, iter([(50, 0)] * 600), 600) is None
    assert (seconds_until_breach(breach, iter([(2000, 2000)] * 5000), 5000) is not None) == (allowed_share < 0.5)


@pytest.mark.parametrize(("requests", "bad"), [(20, 20), (1000, 30)])
def test_many_failures_are_improbable_if_the_expectation_is_met(requests: int, bad: int) -> None:
    assert binomial_tail_bound(ALLOWED_SHARE, requests, bad) < 1e-5
    assert binomial_tail_bound(ALLOWED_SHARE, requests, ALLOWED_SHARE * requests) == 1
