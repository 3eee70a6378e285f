"""Limits on cardinality: how many distinct names are counted, and which endpoints get their own histograms.

`BusiestEndpoints` selects the top endpoints by exponentially decayed event counts.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import numpy as np

from raftchaos import limits
from raftchaos.analytics.recording.histogram import Ints

_HALVED: Final = 3600.0
_LOOK: Final = 60.0
_STAYS: Final = 1.5
"""An endpoint must be this many times as busy as the one it displaces. Otherwise the two would keep swapping."""


class Busiest:
    """The endpoints with the most recent events. An event's weight halves every hour."""

    def __init__(self, endpoint_count: int, on_change: Callable[[], None], present: Callable[[], float]) -> None:
        """Start with no endpoints selected.

        Args:
            endpoint_count: The number of endpoint IDs.
            on_change: Called when the selection changes.
            present: Returns the current time in seconds, which may jump.
        """
        self._changed = on_change
        self._present = present
        self.weights = np.zeros(endpoint_count)
        self.chosen: list[int] = []
        """The IDs of the busiest endpoints, in the order of their histogram rows."""
        self.rows = np.zeros(endpoint_count, dtype=np.int64)
        """The histogram row of each endpoint ID, or 0 if it has none."""
        self._looked = 0.0

    def add(self, counts: Ints, at: float) -> None:
        """Add the events of time `at`, given as a count per endpoint ID. Late events are decayed by their age."""
        present = self._present()
        keep_selection = len(self.chosen) >= limits.EVENT_BUSIEST
        if not 0 <= present - self._looked < _LOOK:
            self.weights *= _aged(present - self._looked)
            self._looked = present
            keep_selection = False
        self.weights += counts * _aged(present - at)
        if not keep_selection:
            self._choose()

    def forget(self, endpoint_id: int) -> None:
        """Reset the weight of an ID that is being reassigned to another endpoint."""
        self.weights[endpoint_id] = 0.0
        self._choose()

    def restore(self, weights: list[float], at: float) -> None:
        """Restore the weights that were saved at time `at`. Raises ValueError if they are invalid."""
        self.weights[:] = np.array(weights, dtype=np.float64)
        self._looked = at
        self._choose()

    def _choose(self) -> None:
        scores = self.weights.copy()
        scores[self.chosen] *= _STAYS
        scores[0] = 0.0  # ID 0 is OTHER, which is not a real endpoint.
        order = np.argsort(-scores, kind="stable")[: limits.EVENT_BUSIEST]
        top_ids = [int(endpoint_id) for endpoint_id in order if scores[endpoint_id] > 0]
        if set(top_ids) == set(self.chosen):
            return
        self.chosen = [endpoint_id for endpoint_id in self.chosen if endpoint_id in top_ids]
        self.chosen += [endpoint_id for endpoint_id in top_ids if endpoint_id not in self.chosen]
        self.rows[:] = 0
        self.rows[self.chosen] = np.arange(1, len(self.chosen) + 1)
        self._changed()


def _aged(seconds: float) -> float:
    """Return the weight of an event of this age."""
    return float(0.5 ** (max(0.0, seconds) / _HALVED))
