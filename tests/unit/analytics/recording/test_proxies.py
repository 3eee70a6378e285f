"""Tests of how the buckets of the data plane are recorded: by proxy, and only as far as they have been read."""

import numpy as np
import pytest

from raftchaos.analytics.history import History
from raftchaos.analytics.recording.store import ChaosAnalytics
from raftchaos.common import limits
from raftchaos.measurements.traffic_bucket import OTHER, TrafficBucket
from raftchaos.proxy.runtime.aggregator import TrafficAggregator
from tests.support.analytics.traffic import START
from tests.support.fakes.fake_clock import FakeClock


class Node:
    """A recording that is fed by the data plane's aggregator, with a slow proxy `web` and a fast proxy `redis`."""

    def __init__(self) -> None:
        self.clock = FakeClock(START)
        self.recording = ChaosAnalytics(self.clock)
        self.aggregator = TrafficAggregator()
        self.calls = {"web": (2, 0.2), "redis": (50, 0.001)}
        """The number of calls per second and their latency in seconds. The first call of each second fails."""

    def measure(self, seconds: int) -> list[TrafficBucket]:
        """Let time pass, in which the host is sampled, and return the buckets without recording them."""
        buckets = []
        for _ in range(seconds):
            for proxy, (count, latency) in self.calls.items():
                counters = self.aggregator.counters_for(proxy)
                for number in range(count):
                    counters.record_opaque_exchange("tcp", latency, failed=number == 0)
            buckets.append(TrafficBucket.decode(self.aggregator.close_second(int(self.clock.now), {}).encode()))
            self.recording.record_reading(self.clock.now, cpu_percent=20)
            self.clock.now += 1
        return buckets

    def record(self, buckets: list[TrafficBucket]) -> None:
        for bucket in buckets:
            self.recording.record_bucket(bucket)

    def readings(self, metric: str = "requests") -> list[float]:
        return list(History(self.recording).read(metric, START, self.clock.now, 10).readings)


def test_each_proxy_has_its_own_series_which_survive_a_restart_and_an_export() -> None:
    node = Node()
    node.record(node.measure(60))
    merged = ChaosAnalytics(node.clock)
    for bucket in node.recording.traffic_buckets(START, START + 60):
        merged.record_bucket(TrafficBucket.decode(bucket.encode()))
    expected = {
        'requests{proxy="web"}': 120,
        'error_ratio{proxy="web"}': 0.5,
        'error_ratio{proxy="redis"}': 0.02,
        'latency_p95{proxy="web"}': 200,
        'latency_p95{proxy="redis"}': 1,
    }
    assert node.recording.proxy_of("TCP redis") == "redis"
    for recording in (node.recording, merged, ChaosAnalytics.from_snapshot(node.recording.snapshot(), node.clock)):
        assert recording.proxies() == ["redis", "web"]
        assert set(expected) <= set(recording.metrics())
        values = {metric: recording.series(metric, START, START + 60).values[0] for metric in expected}
        assert values == pytest.approx(expected, rel=0.02)


def test_an_idle_proxy_is_listed_and_a_removed_one_is_not() -> None:
    node = Node()
    node.record(node.measure(1))
    node.calls.clear()
    node.aggregator.remove_proxy("web")
    node.record(node.measure(10))
    assert node.recording.proxies() == ["redis"]


def test_the_proxies_beyond_the_limit_are_recorded_as_one() -> None:
    node = Node()
    node.calls = {f"p{number}": (2, 0.1) for number in range(limits.MAX_EVENT_PROXIES + 3)}
    node.record(node.measure(20))
    assert len(node.recording.proxies()) == limits.MAX_EVENT_PROXIES + 1
    assert OTHER in node.recording.proxies()
    assert node.readings('requests{proxy="other"}') == [3 * 2 * 60]
    assert node.readings('latency_p95{proxy="other"}') == pytest.approx([100], rel=0.02)


@pytest.mark.parametrize("unread_seconds", [40, 200])
def test_traffic_that_has_not_been_read_yet_is_unknown_instead_of_zero(unread_seconds: int) -> None:
    node = Node()
    node.record(node.measure(60))
    backlog = node.measure(unread_seconds)
    assert node.readings() == [52 * 60] * 6
    assert np.isnan(node.recording.series("requests", START + 60, node.clock.now, 1).values).all()
    restarted = ChaosAnalytics.from_snapshot(node.recording.snapshot(), node.clock)
    assert History(restarted).read("requests", START, node.clock.now, 10).readings.all()
    node.record(backlog)
    assert node.readings() == [52 * 60] * (5 + unread_seconds // 10)


def test_analyses_wait_for_overdue_traffic_but_not_forever() -> None:
    node = Node()
    node.record(node.measure(60))
    node.measure(60)
    assert node.recording.complete_until(10) == START + 60
    node.measure(180)
    assert len(node.readings("cpu_percent")) == 29


def test_dropped_buckets_are_a_gap_and_empty_ones_are_zero() -> None:
    node = Node()
    node.record(node.measure(20))
    node.measure(30)
    node.record(node.measure(20))
    node.calls.clear()
    node.record(node.measure(20))
    assert node.readings() == [52 * 60] * 4 + [0]
