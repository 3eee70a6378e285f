"""The test of a promise: it finds what is broken in seconds, and bears healthy traffic for hours."""

from __future__ import annotations

import math
import random
from collections.abc import Iterator

import pytest

from raftchaos.core.evaluation.sequential_test import SequentialBreachTest, binomial_tail_bound

PROMISE = 0.01


def traffic(seed: int, requests: int, share: float) -> Iterator[tuple[int, int]]:
    """Seconds of so many requests, of which this share fails by lot."""
    dice = random.Random(seed)
    while True:
        bad = at = 0  # from one failure to the next, which is quicker than a lot for each request
        while 0 < share < 1 and (at := at + 1 + int(math.log(1 - dice.random()) / math.log1p(-share))) <= requests:
            bad += 1
        yield requests, requests if share == 1 else bad


def until(watch: SequentialBreachTest, cells: Iterator[tuple[int, int]], most: int) -> int | None:
    """After how many seconds the promise is broken."""
    return next((second for second in range(1, most + 1) if watch.observe(*next(cells))), None)


@pytest.mark.parametrize("seed", range(50))
def test_healthy_traffic_is_never_called_broken(seed: int) -> None:
    assert until(SequentialBreachTest(PROMISE), traffic(seed, 50, PROMISE / 2), 3600) is None


@pytest.mark.parametrize("rate", [50, 2000])
@pytest.mark.parametrize("promise", [0.001, 0.01, 0.05])
def test_an_outage_is_found_in_six_seconds(rate: int, promise: float) -> None:
    assert until(SequentialBreachTest(promise), traffic(1, rate, 1), 60) == 6


def test_ten_times_the_promise_is_found_soon_and_a_little_later_if_it_begins_later() -> None:
    found = sorted(
        until(SequentialBreachTest(PROMISE), traffic(seed, 50, 10 * PROMISE), 600) or 600 for seed in range(40)
    )
    assert (found[20], found[38]) <= (8, 10)
    later = SequentialBreachTest(PROMISE)
    assert until(later, traffic(1, 50, PROMISE / 2), 60) is None
    assert until(later, traffic(1, 50, 10 * PROMISE), 60) in range(15, 30)


@pytest.mark.parametrize("hiccup", [1, 5])
@pytest.mark.parametrize("later", range(8))
def test_a_burst_of_the_length_that_the_service_may_have_is_borne(hiccup: int, later: int) -> None:
    burst = [(50, 0)] * later + [(50, 50)] * hiccup + [(50, 0)] * 600
    assert until(SequentialBreachTest(PROMISE, burst_seconds=hiccup), iter(burst), 600) is None


def test_bursts_at_half_of_the_promise_are_borne() -> None:
    """A fifth of the requests fails for three seconds on average: at most 2 % of such experiments may be aborted."""
    aborted = 0
    for seed in range(100):
        dice = random.Random(seed)
        bursts: list[tuple[int, int]] = []
        while len(bursts) < 600:
            bursts += [(50, 0)] * int(dice.expovariate(1 / 117)) + [(50, 10)] * (1 + int(dice.expovariate(0.405)))
        aborted += until(SequentialBreachTest(PROMISE), iter(bursts), 600) is not None
    assert aborted <= 4


def test_silence_proves_nothing() -> None:
    assert until(SequentialBreachTest(PROMISE), iter([(0, 0)] * 600), 600) is None


def test_one_request_a_second_is_enough_for_an_outage_and_one_failure_proves_nothing() -> None:
    assert until(SequentialBreachTest(PROMISE), iter([(1, 1)] * 60), 60) == 6
    assert until(SequentialBreachTest(PROMISE), iter([(1, 0), (1, 1), *[(1, 0)] * 600]), 600) is None


@pytest.mark.parametrize("promise", [1e-9, 0.999])
def test_a_promise_may_be_nearly_nothing_or_nearly_all(promise: float) -> None:
    breach = SequentialBreachTest(promise)
    assert until(breach, iter([(50, 0)] * 600), 600) is None
    assert (until(breach, iter([(2000, 2000)] * 5000), 5000) is not None) == (promise < 0.5)


@pytest.mark.parametrize(("requests", "bad"), [(20, 20), (1000, 30)])
def test_the_chance_of_many_failures_is_small_if_the_promise_is_kept(requests: int, bad: int) -> None:
    assert binomial_tail_bound(PROMISE, requests, bad) < 1e-5
    assert binomial_tail_bound(PROMISE, requests, PROMISE * requests) == 1
