"""The registry also lists the proxies that have clients, so that the cluster knows the impact of a lost peer."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from raftchaos.core.measures.cells import Arrived

_MINUTE: Final = 60


class CalledProxies:
    """Tracks which proxies have had traffic recently.

    A proxy is added at once, but removed only after one to two idle minutes, so that the registry rarely changes.
    """

    def __init__(self, on_change: Callable[[], None]) -> None:
        """Create the tracker. `on_change` is called whenever `names` changes."""
        self._on_change = on_change
        self._now: frozenset[str] = frozenset()
        self._before: frozenset[str] = frozenset()
        self._minute = 0

    @property
    def names(self) -> list[str]:
        """The sorted names of the proxies that have had traffic recently."""
        return sorted(self._now | self._before)

    def take(self, bucket: bytes) -> None:
        """Record one second of proxy traffic."""
        previous_names = self.names
        traffic = Arrived.of(bucket)
        if traffic.at // _MINUTE != self._minute:
            self._minute = traffic.at // _MINUTE
            self._before = self._now
            self._now = frozenset()
        self._now |= {name for name, counts in traffic.arrivals.items() if any(counts)}
        if self.names != previous_names:
            self._on_change()
