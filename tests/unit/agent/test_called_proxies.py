"""Which proxies clients call."""

from __future__ import annotations

from raftchaos.agent.proxy_manager import ProxyUsageTracker
from raftchaos.core.stats.traffic_bucket import TrafficBucket


def test_a_proxy_counts_at_once_and_for_at_least_a_minute() -> None:
    told: list[list[str]] = []
    called = ProxyUsageTracker(lambda: told.append(called.names))
    for second in range(600):
        calls = {"shop": (1, 1)} if second < 90 else {"orders": (1, 1)} if second == 100 else {}
        called.on_bucket(TrafficBucket(second, arrivals={"quiet": (0, 0), **calls}).encode())
        if second == 149:
            assert called.names == ["orders", "shop"]
    assert told == [["shop"], ["orders", "shop"], []]
