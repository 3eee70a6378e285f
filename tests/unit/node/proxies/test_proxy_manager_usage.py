"""Tests of `ProxyUsageTracker`, which tracks the proxies that clients have recently called."""

from raftchaos.measurements.traffic_bucket import TrafficBucket
from raftchaos.node.proxies.proxy_manager import ProxyUsageTracker


def test_a_proxy_counts_as_used_immediately_and_for_at_least_a_minute() -> None:
    notifications: list[list[str]] = []
    tracker = ProxyUsageTracker(lambda: notifications.append(tracker.names))
    for second in range(600):
        calls = {"shop": (1, 1)} if second < 90 else {"orders": (1, 1)} if second == 100 else {}
        tracker.on_bucket(TrafficBucket(second, arrivals={"quiet": (0, 0), **calls}).encode())
        if second == 149:
            assert tracker.names == ["orders", "shop"]
    assert notifications == [["shop"], ["orders", "shop"], []]
