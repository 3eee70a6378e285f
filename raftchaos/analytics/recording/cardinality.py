"""Limits on cardinality: how many distinct names are counted, and which endpoints get their own histograms.

`BusiestEndpoints` selects the top endpoints by exponentially decayed event counts. `NameTable` maps the names of one
dimension to a bounded range of integer IDs. Once all IDs are taken, further names are counted together as OTHER.
"""

from collections.abc import Callable, Iterable
from typing import Final

import numpy as np

from raftchaos.analytics.recording.histogram import Ints
from raftchaos.analytics.series import Floats
from raftchaos.common import limits
from raftchaos.measurements.traffic_bucket import OTHER

_HALF_LIFE_SECONDS: Final = 3600.0
_RESELECT_INTERVAL_SECONDS: Final = 60.0
_HYSTERESIS_FACTOR: Final = 1.5
"""An endpoint replaces a selected endpoint only if it is this many times as busy, so the two do not keep swapping.

Each swap would leave a gap in the series of both.
"""
NO_NAME = -1
"""The ID of the empty name, which means that an event has no value in this dimension."""


class BusiestEndpoints:
    """The endpoints that have had the most events recently. An event's weight halves every hour."""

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
        """The row of each endpoint ID in the table of latency histograms, or 0 if it has no histogram of its own."""
        self._decayed_at = 0.0

    def add(self, counts: Ints, at: float) -> None:
        """Add the events that occurred at time `at`, given as a count per endpoint ID. Older events get less weight."""
        present = self._present()
        has_free_row = len(self.selected) < limits.MAX_LATENCY_ENDPOINTS
        has_newcomer = np.count_nonzero(counts[self.rows == 0]) > 0
        keep_selection = not (has_free_row and has_newcomer)
        is_reselection_due = not 0 <= present - self._decayed_at < _RESELECT_INTERVAL_SECONDS
        if is_reselection_due:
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


class NameTable:
    """Assigns IDs, starting at 1, to at most `capacity` names. Further names are *rejected* and share OTHER's ID, 0.

    When a name has had no events for an hour, its ID can be reassigned to a rejected name. An ID alone is therefore
    ambiguous over time, so each name also gets a *serial number*. Serial numbers are never reused, and distinguish
    names that held the same ID at different times.
    """

    def __init__(self, capacity: int, last_event_times: Floats, on_evict: Callable[[int], None]) -> None:
        """Create a table that contains only OTHER.

        Args:
            capacity: The maximum number of names, not counting OTHER.
            last_event_times: The time of each ID's last event, with the shape (capacity + 1,). The caller updates it.
            on_evict: Called with an ID just before it is reassigned to another name.
        """
        self._capacity = capacity
        self._on_evict = on_evict
        self._ids: _IdLookup = _IdLookup(self._assign_id)
        self._next_serial = 1
        self._rejected: dict[str, None] = {}
        self.names = [OTHER]
        self.serials = [0]
        self.last_event_times = last_event_times

    def __len__(self) -> int:
        return len(self.names)

    def find(self, name: str) -> int | None:
        """Return the ID of a name, or None if it is not in the table."""
        return self._ids.get(name)

    def ids_for(self, names: Iterable[str], count: int) -> Ints:
        """Return the IDs of `names` as an array. `count` is the number of names. See `id_for`."""
        return np.fromiter(map(self._ids.__getitem__, names), dtype=np.int64, count=count)

    def id_for(self, name: str) -> int:
        """Return the ID of a name. A new name gets a free ID, or OTHER's ID if none is left."""
        return self._ids[name]

    def replace_idle_names(self, at: float) -> None:
        """Give each rejected name an idle ID, as long as there is one.

        An ID is idle if it has had no events in the hour before `at`. This call invalidates IDs that were looked up
        earlier.
        """
        rejected_names = self._rejected
        self._rejected = {}
        for name in rejected_names:
            longest_idle_id = 1 + int(self.last_event_times[1:].argmin())
            if at - self.last_event_times[longest_idle_id] < limits.EVENT_NAME_IDLE_TIMEOUT:
                return
            self._on_evict(longest_idle_id)
            del self._ids[self.names[longest_idle_id]]
            self.names[longest_idle_id] = name
            self.last_event_times[longest_idle_id] = at
            self.serials[longest_idle_id] = self._take_serial()
            self._ids[name] = longest_idle_id

    def snapshot(self) -> list[list[object]]:
        """Return the name, serial and last event time of each ID, starting with ID 1."""
        event_times = self.last_event_times[1 : len(self.names)].tolist()
        return [list(entry) for entry in zip(self.names[1:], self.serials[1:], event_times, strict=True)]

    def restore(self, entries: list[tuple[str, int, float]]) -> None:
        """Restore a snapshot. Raises ValueError if it is invalid."""
        if len(entries) > self._capacity or len({name for name, _, _ in entries}) != len(entries):
            raise ValueError(f"the snapshot's {len(entries)} names contain duplicates or exceed the capacity")
        for name in self.names[1:]:
            del self._ids[name]
        del self.names[1:], self.serials[1:]
        for name, serial, event_time in entries:
            self.names.append(str(name))
            self.serials.append(int(serial))
            self._ids[str(name)] = len(self.names) - 1
            self.last_event_times[len(self.names) - 1] = event_time
        self._next_serial = max(self.serials) + 1

    def _assign_id(self, name: str) -> int:
        if len(self.names) > self._capacity:
            if len(self._rejected) < self._capacity:
                self._rejected[name] = None
            return 0
        self.names.append(name)
        self.serials.append(self._take_serial())
        self._ids[name] = len(self.names) - 1
        return self._ids[name]

    def _take_serial(self) -> int:
        self._next_serial += 1
        return self._next_serial - 1


class _IdLookup(dict[str, int]):
    """A dict that assigns an ID to a missing name on lookup.

    Known names then need only a dict lookup, which is several times faster than a call to a Python method. These
    lookups are most of the cost of an event.
    """

    def __init__(self, assign_id: Callable[[str], int]) -> None:
        super().__init__({"": NO_NAME, OTHER: 0})
        self._assign_id = assign_id

    def __missing__(self, name: str) -> int:
        return self._assign_id(name)
