"""The registry also lists the proxies that have clients, so that the cluster knows the impact of a lost peer."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from raftchaos.core.stats.traffic_bucket import BucketArrivals

_WINDOW_SECONDS: Final = 60


class ProxyUsageTracker:
    """Tracks which proxies have had traffic recently.

    A proxy is added at once, but removed only after one to two idle minutes, so that the registry rarely changes.
    """

    def __init__(self, on_change: Callable[[], None]) -> None:
        """Create the tracker. `on_change` is called whenever `names` changes."""
        self._on_change = on_change
        self._current: frozenset[str] = frozenset()
        self._previous: frozenset[str] = frozenset()
        self._window = 0

    @property
    def names(self) -> list[str]:
        """The sorted names of the proxies that have had traffic recently."""
        return sorted(self._current | self._previous)

    def on_bucket(self, bucket: bytes) -> None:
        """Record one second of proxy traffic."""
        previous_names = self.names
        traffic = BucketArrivals.decode(bucket)
        if traffic.at // _WINDOW_SECONDS != self._window:
            self._window = traffic.at // _WINDOW_SECONDS
            self._previous = self._current
            self._current = frozenset()
        self._current |= {name for name, counts in traffic.arrivals.items() if any(counts)}
        if self.names != previous_names:
            self._on_change()
