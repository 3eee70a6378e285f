"""Limits on cardinality: how many distinct names are counted, and which endpoints get their own histograms.

`BusiestEndpoints` selects the top endpoints by exponentially decayed event counts.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import numpy as np

from raftchaos import limits
from raftchaos.analytics.recording.histogram import Ints

_HALF_LIFE_SECONDS: Final = 3600.0
_RESELECT_INTERVAL_SECONDS: Final = 60.0
_HYSTERESIS_FACTOR: Final = 1.5
"""An endpoint must be this many times as busy as the one it displaces. Otherwise the two would keep swapping."""


class BusiestEndpoints:
    """The endpoints with the most recent events. An event's weight halves every hour."""

    def __init__(self, endpoint_count: int, on_change: Callable[[], None], present: Callable[[], float]) -> None:
        """Start with no endpoints selected.

        Args:
            endpoint_count: The number of endpoint IDs.
            on_change: Called when the selection changes.
            present: Returns the current time in seconds, which may jump.
        """
        self._on_change = on_change
        self._present = present
        self.weights = np.zeros(endpoint_count)
        self.selected: list[int] = []
        """The IDs of the busiest endpoints, in the order of their histogram rows."""
        self.rows = np.zeros(endpoint_count, dtype=np.int64)
        """The histogram row of each endpoint ID, or 0 if it has none."""
        self._decayed_at = 0.0

    def add(self, counts: Ints, at: float) -> None:
        """Add the events of time `at`, given as a count per endpoint ID. Late events are decayed by their age."""
        present = self._present()
        keep_selection = len(self.selected) >= limits.MAX_LATENCY_ENDPOINTS
        if not 0 <= present - self._decayed_at < _RESELECT_INTERVAL_SECONDS:
            self.weights *= _decay_factor(present - self._decayed_at)
            self._decayed_at = present
            keep_selection = False
        self.weights += counts * _decay_factor(present - at)
        if not keep_selection:
            self._reselect()

    def forget(self, endpoint_id: int) -> None:
        """Reset the weight of an ID that is being reassigned to another endpoint."""
        self.weights[endpoint_id] = 0.0
        self._reselect()

    def restore(self, weights: list[float], at: float) -> None:
        """Restore the weights that were saved at time `at`. Raises ValueError if they are invalid."""
        self.weights[:] = np.array(weights, dtype=np.float64)
        self._decayed_at = at
        self._reselect()

    def _reselect(self) -> None:
        scores = self.weights.copy()
        scores[self.selected] *= _HYSTERESIS_FACTOR
        scores[0] = 0.0  # ID 0 is OTHER, which is not a real endpoint.
        order = np.argsort(-scores, kind="stable")[: limits.MAX_LATENCY_ENDPOINTS]
        top_ids = [int(endpoint_id) for endpoint_id in order if scores[endpoint_id] > 0]
        if set(top_ids) == set(self.selected):
            return
        self.selected = [endpoint_id for endpoint_id in self.selected if endpoint_id in top_ids]
        self.selected += [endpoint_id for endpoint_id in top_ids if endpoint_id not in self.selected]
        self.rows[:] = 0
        self.rows[self.selected] = np.arange(1, len(self.selected) + 1)
        self._on_change()


def _decay_factor(seconds: float) -> float:
    """Return the weight of an event of this age."""
    return float(0.5 ** (max(0.0, seconds) / _HALF_LIFE_SECONDS))
