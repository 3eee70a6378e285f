"""Tests of how calls to a dependency are attributed to requests, on generated traffic whose causes are known."""

from collections import Counter
from collections.abc import Iterable, Sequence
from random import Random
from typing import NamedTuple

import pytest

from raftchaos.cluster.state.dependency_calls import DependencyUse
from raftchaos.measurements.call_log import RequestPeriod
from raftchaos.probes.spec.load_schedule import request_due_seconds
from raftchaos.verdicts.evaluation.baseline.call_attribution import (
    Attribution,
    CallSeries,
    Source,
    attribute_calls,
    joint_use,
)
from tests.support.sweeps import sweep

FIRST_REQUEST_MS = 100_000
QUIET_MS = 20_000
END_MS = FIRST_REQUEST_MS + 40_000
SEEDS = range(20)
USED = DependencyUse.USED
UNUSED = DependencyUse.UNUSED
UNKNOWN = DependencyUse.UNKNOWN


class Page(NamedTuple):
    """A page that is requested regularly. Times are in milliseconds."""

    duration_ms: int
    calls: int
    interval_ms: int = 1000
    offset_ms: int = 0
    miss_every: int = 1
    """Only one of this many requests makes its calls, as with a cache."""
    delay_ms: int = 0
    """The time by which the calls are late."""
    is_load: bool = False
    """Whether requests are sent without waiting for the previous one."""

    def requests(self, rng: Random) -> list[RequestPeriod]:
        """Return the requests, with the jitter of a real probe."""
        requests = []
        start_ms = FIRST_REQUEST_MS + self.offset_ms
        while start_ms < END_MS:
            requests.append(RequestPeriod(start_ms, start_ms + self.duration_ms))
            jittered_ms = max(round(self.interval_ms * rng.uniform(0.9, 1)), self.duration_ms)
            start_ms += self.interval_ms if self.is_load else jittered_ms
        return requests

    def call_times(self, requests: Sequence[RequestPeriod]) -> list[int]:
        """Return the times of the calls that the requests cause."""
        return [
            request.start_ms + self.delay_ms + self.duration_ms * (2 * number + 1) // (2 * self.calls)
            for request in requests[self.miss_every - 1 :: self.miss_every]
            for number in range(self.calls)
        ]


def poller(rng: Random, per_second: float, burst: int = 1) -> list[int]:
    """Return the calls of a worker that sleeps between its polls, and therefore drifts a little."""
    times_ms = []
    at_ms = FIRST_REQUEST_MS - QUIET_MS + rng.uniform(0, 1000 / per_second) if per_second else END_MS
    while at_ms < END_MS:
        times_ms += [int(at_ms) + number for number in range(burst)]
        at_ms += 1000 / per_second + rng.uniform(0, 0.3)
    return times_ms


def measure(
    rng: Random, pages: Sequence[Page], background: Iterable[int], *, quiet_ms: int = QUIET_MS, overlapping: int = 0
) -> list[Attribution]:
    """Return the attribution of each page, if the first fault begins after five requests and at least five seconds."""
    requests = [page.requests(rng) for page in pages]
    times_ms = [*background, *(at for page, own in zip(pages, requests, strict=True) for at in page.call_times(own))]
    observed_from_ms = FIRST_REQUEST_MS - quiet_ms
    slots = [(at_ms, 1, overlapping) for at_ms in times_ms if at_ms >= observed_from_ms]
    sources = {index: Source(requests[index], page.interval_ms) for index, page in enumerate(pages)}
    first_fault_ms = max(FIRST_REQUEST_MS + 5_200, *(own[4].end_ms + 200 for own in requests))
    attributions = attribute_calls(CallSeries(slots, [(observed_from_ms, END_MS)]), sources, (0, first_fault_ms), 1)
    return list(attributions.values())


def uses(page: Page, polls_per_second: float, burst: int = 1) -> Counter[DependencyUse]:
    """Return how often each result occurs among the seeds."""
    rngs = map(Random, SEEDS)
    return Counter(measure(rng, [page], poller(rng, polls_per_second, burst))[0].use for rng in rngs)


@pytest.mark.parametrize("duration_ms", sweep([2, 50, 400, 2000], quick=[50]))
@pytest.mark.parametrize("polls_per_second", [0, 0.3, 1, 100])
def test_a_poller_is_not_mistaken_for_the_page(duration_ms: int, polls_per_second: float) -> None:
    results = uses(Page(duration_ms, calls=0), polls_per_second)
    assert results[USED] == 0
    assert results[UNUSED] >= 0.8 * len(SEEDS)


@pytest.mark.parametrize("duration_ms", sweep([2, 50, 400, 2000], quick=[50]))
@pytest.mark.parametrize("polls_per_second", [0, 0.3, 1, 100])
def test_a_single_call_per_request_is_never_denied(duration_ms: int, polls_per_second: float) -> None:
    results = uses(Page(duration_ms, calls=1), polls_per_second)
    assert results[UNUSED] == 0
    if duration_ms < 2000 or not polls_per_second:
        assert results[USED] >= 0.9 * len(SEEDS)


def test_bursts_of_background_calls_are_not_attributed() -> None:
    assert uses(Page(200, calls=0), 0.4, burst=150) == {UNUSED: len(SEEDS)}
    assert uses(Page(200, calls=1), 0.4, burst=150) == {USED: len(SEEDS)}


def test_a_poller_that_falls_into_every_request_is_recognized_from_the_time_before() -> None:
    in_step = range(FIRST_REQUEST_MS - QUIET_MS + 100, END_MS, 1000)
    (without_calls,) = measure(Random(1), [Page(400, calls=0)], in_step)
    (with_calls,) = measure(Random(1), [Page(400, calls=2)], in_step)
    assert without_calls.use is UNUSED
    assert (with_calls.use, with_calls.calls_per_request) == (USED, pytest.approx(2, abs=0.5))


@pytest.mark.parametrize("duration_ms", range(20, 40))
def test_a_regular_background_is_not_attributed_whatever_the_length_of_the_windows(duration_ms: int) -> None:
    (page,) = measure(Random(1), [Page(duration_ms, calls=0)], range(0, END_MS, 10), quiet_ms=0)
    assert page.use is not USED


def test_without_quiet_time_a_poller_is_not_taken_for_a_page_that_begins_in_step_with_it() -> None:
    in_step = range(FIRST_REQUEST_MS + 10, END_MS, 1000)
    results = Counter(measure(Random(seed), [Page(300, calls=0)], in_step, quiet_ms=0)[0].use for seed in SEEDS)
    assert results[USED] == 0


@pytest.mark.parametrize("seed", range(5))
def test_a_client_that_keeps_reconnecting_during_a_fault_is_not_taken_for_a_poller(seed: int) -> None:
    page = Page(20, calls=1)
    requests = page.requests(Random(seed))
    fault = range(FIRST_REQUEST_MS + 8_000, END_MS - 10_000)
    own_calls = [at_ms for at_ms in page.call_times(requests) if at_ms not in fault]
    series = CallSeries([(at_ms, 1, 0) for at_ms in (*own_calls, *fault[::30])], [(FIRST_REQUEST_MS - 10, END_MS)])
    (attribution,) = attribute_calls(series, {0: Source(requests, page.interval_ms)}, (0, fault.start), 1).values()
    assert attribution == Attribution(USED, calls_per_request=1.0, background_calls_per_second=0.0)


@pytest.mark.parametrize("polls_per_second", [1, 2, 10])
@pytest.mark.parametrize("calls", [0, 1])
def test_a_load_does_not_stay_in_step_with_a_poller(polls_per_second: int, calls: int) -> None:
    starts_ms = [round(1000 * request_due_seconds(number, 10)) for number in range(400)]
    requests = [RequestPeriod(start_ms, start_ms + 20) for start_ms in starts_ms]
    times_ms = [*range(10, 40_000, 1000 // polls_per_second), *Page(20, calls).call_times(requests)]
    series = CallSeries([(at_ms, 1, 0) for at_ms in times_ms], [(0, 40_000)])
    (load,) = attribute_calls(series, {0: Source(requests, 100)}, (0, 7_000), 1).values()
    assert load.use is (USED if calls else UNUSED)


def test_each_page_gets_its_own_figure() -> None:
    rng = Random(1)
    pages = [Page(90, calls=45), Page(20, calls=0, offset_ms=330), Page(20, calls=2, offset_ms=660)]
    issues, home, cart = measure(rng, pages, poller(rng, 20))
    assert issues == (USED, pytest.approx(45, abs=1), pytest.approx(20, abs=1), True)
    assert home[:2] == (UNUSED, 0)
    assert cart[:2] == (USED, pytest.approx(2, abs=0.5))


def test_calls_of_a_slow_page_are_not_attributed_to_a_page_that_is_requested_meanwhile() -> None:
    slow, fast = measure(Random(1), [Page(600, calls=200), Page(10, calls=0, offset_ms=300)], [])
    assert (slow.use, fast.use) == (USED, UNKNOWN)


def test_pages_that_are_always_requested_together_use_the_dependency_jointly() -> None:
    page = Page(20, calls=1)
    requests = page.requests(Random(1))
    series = CallSeries([(at_ms, 1, 0) for at_ms in page.call_times(requests)], [(0, END_MS)])
    sources = {0: Source(requests, 1000), 1: Source(requests, 1000)}
    assert [attribution.use for attribution in attribute_calls(series, sources, (0, END_MS), 1).values()] == [
        UNKNOWN
    ] * 2
    assert joint_use(series, sources.values(), (0, END_MS), 1).use is USED


def test_parallel_calls_are_not_sequential() -> None:
    assert measure(Random(1), [Page(50, calls=8)], [], overlapping=1)[0].is_sequential is False


@pytest.mark.parametrize(("miss_every", "polls_per_second"), [(4, 0.3), (10, 0.3), (30, 0)])
def test_a_page_behind_a_cache_uses_the_dependency(miss_every: int, polls_per_second: float) -> None:
    assert uses(Page(10, calls=1, miss_every=miss_every), polls_per_second) == {USED: len(SEEDS)}


def test_a_call_just_after_the_response_counts() -> None:
    assert uses(Page(5, calls=1, delay_ms=30), 0.3) == {USED: len(SEEDS)}


@pytest.mark.parametrize(("calls", "expected"), [(0, UNUSED), (3, USED)])
def test_a_load_without_idle_time_is_compared_with_the_time_before(calls: int, expected: DependencyUse) -> None:
    rng = Random(1)
    (load,) = measure(rng, [Page(50, calls, interval_ms=20, is_load=True)], poller(rng, 100))
    assert load[:2] == (expected, pytest.approx(calls, abs=0.1))


def test_without_any_idle_time_the_use_is_unknown() -> None:
    rng = Random(1)
    (load,) = measure(rng, [Page(50, calls=0, interval_ms=20, is_load=True)], poller(rng, 100), quiet_ms=0)
    assert load == Attribution(UNKNOWN)


def test_nothing_is_claimed_about_time_that_was_not_observed() -> None:
    source = Source(Page(10, calls=0).requests(Random(1)), 1000)
    assert attribute_calls(CallSeries([], []), {0: source}, (0, END_MS), 1) == {0: Attribution(UNKNOWN)}
