"""The layout of the counters that are kept for each interval of time. A column is identified by its index.

Each name of a dimension has two columns: one for its events and one for its errors. A dimension holds a limited number
of names. Any further names are counted together under the catch-all name OTHER, which has the dimension's first two
columns.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

import numpy as np

from raftchaos.analytics.recording.cardinality import NO_NAME, NameTable
from raftchaos.analytics.recording.histogram import Ints
from raftchaos.measurements.traffic_bucket import DIMENSIONS, RATE_LIMITED, REQUEST, SHAPED, TrafficBucket

EVENTS = 0
"""The column that counts all events."""
ERRORS = 1
"""The column that counts all errors.

The same constant also serves as an offset: adding it to any event column gives the matching error column.
"""
_FIRST_DIMENSION_COLUMN = 2


@dataclass(frozen=True, slots=True)
class Dimension:
    """The names of one dimension, and the position of their columns.

    Attributes:
        name: The dimension's own identifier, such as `endpoint`.
        names: The dimension's values, such as the individual endpoints, each with an integer ID.
        first_column: The event column of OTHER, whose ID is 0.
    """

    name: str
    names: NameTable
    first_column: int

    def column(self, name_id: int) -> int:
        """Return the event column of a name. Its error column is the next one."""
        return self.first_column + 2 * name_id


class Columns:
    """The columns of all dimensions."""

    def __init__(self, on_move: Callable[[int, int], None]) -> None:
        """Lay out the columns.

        `on_move(column, into)` is called just before a column is reassigned to another name. The callback must move the
        column's counts to the column `into`, which belongs to OTHER.
        """
        self._on_move = on_move
        self.dimensions: dict[str, Dimension] = {}
        self.count = _FIRST_DIMENSION_COLUMN + 2 * sum(capacity + 1 for capacity in DIMENSIONS.values())
        self._last_event_times = np.zeros(self.count)
        first_column = _FIRST_DIMENSION_COLUMN
        for name, capacity in DIMENSIONS.items():
            end_column = first_column + 2 * (capacity + 1)
            self.dimensions[name] = Dimension(
                name,
                NameTable(
                    capacity, self._last_event_times[first_column:end_column:2], self._eviction_callback(first_column)
                ),
                first_column,
            )
            first_column = end_column
        types = self.dimensions["type"].names
        # An infinite last event time keeps these types from being evicted as idle, so queries for them always succeed.
        for event_type in (REQUEST, RATE_LIMITED, SHAPED):
            types.last_event_times[types.id_for(event_type)] = np.inf

    def increments_for(self, traffic: TrafficBucket) -> tuple[Ints, Ints]:
        """Return the columns to increment for the aggregated counts in `traffic`, and the amount for each column."""
        errors = sum(errors for _, errors in traffic.counts.get("type", {}).values())
        amounts = {EVENTS: traffic.events, ERRORS: errors}
        counts_by_proxy = {name: (totals.requests, totals.errors) for name, totals in traffic.proxies.items()}
        for dimension_key, counts in (traffic.counts | {"proxy": counts_by_proxy}).items():
            dimension = self.dimensions[dimension_key]
            for name, (events, name_errors) in counts.items():
                name_id = dimension.names.id_for(name)
                if name_id != NO_NAME:
                    column = dimension.column(name_id)
                    amounts[column] = amounts.get(column, 0) + events
                    amounts[column + 1] = amounts.get(column + 1, 0) + name_errors
        return np.fromiter(amounts, np.int64, len(amounts)), np.fromiter(amounts.values(), np.int64, len(amounts))

    def mark_used(self, columns: Ints, at: float) -> None:
        """Record that these columns counted events at time `at`."""
        self._last_event_times[columns] = np.maximum(self._last_event_times[columns], at)

    def replace_idle_names(self, at: float) -> None:
        """In every dimension, evict the names that are idle at time `at` and give their columns to new names.

        See `NameTable.replace_idle_names`.
        """
        for dimension in self.dimensions.values():
            dimension.names.replace_idle_names(at)

    @property
    def used_count(self) -> int:
        """The number of columns in use."""
        return _FIRST_DIMENSION_COLUMN + 2 * sum(len(dimension.names) for dimension in self.dimensions.values())

    def named_columns(self) -> Iterator[tuple[str, str, int]]:
        """Yield the dimension, name and event column of every name."""
        for dimension_key, dimension in self.dimensions.items():
            for name_id, name in enumerate(dimension.names.names):
                yield dimension_key, name, dimension.column(name_id)

    def _eviction_callback(self, first_column: int) -> Callable[[int], None]:
        """Return a callback that moves the counts of an evicted name to its dimension's OTHER columns."""

        def move_to_other(name_id: int) -> None:
            self._on_move(first_column + 2 * name_id, first_column)
            self._on_move(first_column + 2 * name_id + 1, first_column + 1)

        return move_to_other
