"""The layout of a time bucket's counters: each name of each dimension has an event column and an error column."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

import numpy as np

from raftchaos.analytics.recording.histogram import Ints
from raftchaos.analytics.recording.names import NOTHING, Names
from raftchaos.core.measures.cells import DIMENSIONS, RATE_LIMITED, REQUEST, SHAPED, Cell

EVENTS = 0
"""The column that counts all events."""
ERRORS = 1
"""The column that counts all errors. In every pair of columns, the errors follow the events at this offset."""
_FIRST = 2


@dataclass(frozen=True, slots=True)
class Dimension:
    """A dimension's table of names, and the first of its columns."""

    name: str
    names: Names
    first: int

    def column(self, name_id: int) -> int:
        """Return the event column of a name. Its error column is the next one."""
        return self.first + 2 * name_id


class Columns:
    """The columns of all dimensions."""

    def __init__(self, on_move: Callable[[int, int], None]) -> None:
        """Lay out the columns.

        `on_move(column, into)` is called just before a column is reassigned to another name. The callback must move the
        column's counts to the column `into`, which belongs to OTHER.
        """
        self._moved = on_move
        self.dimensions: dict[str, Dimension] = {}
        self.count = _FIRST + 2 * sum(capacity + 1 for capacity in DIMENSIONS.values())
        self._last = np.zeros(self.count)
        first = _FIRST
        for name, capacity in DIMENSIONS.items():
            end = first + 2 * (capacity + 1)
            self.dimensions[name] = Dimension(name, Names(capacity, self._last[first:end:2], self._mover(first)), first)
            first = end
        types = self.dimensions["type"].names
        # These types are never evicted, so that queries for them always succeed.
        for event_type in (REQUEST, RATE_LIMITED, SHAPED):
            types.last[types.number(event_type)] = np.inf

    def of_cell(self, traffic: Cell) -> tuple[Ints, Ints]:
        """Return the columns that a traffic bucket adds to, and the amount for each."""
        errors = sum(errors for _, errors in traffic.counts.get("type", {}).values())
        amounts = {EVENTS: traffic.events, ERRORS: errors}
        for dimension, counts in traffic.counts.items():
            table = self.dimensions[dimension]
            for name, (events, failed) in counts.items():
                name_id = table.names.number(name)
                if name_id != NOTHING:
                    column = table.column(name_id)
                    amounts[column] = amounts.get(column, 0) + events
                    amounts[column + 1] = amounts.get(column + 1, 0) + failed
        return np.fromiter(amounts, np.int64, len(amounts)), np.fromiter(amounts.values(), np.int64, len(amounts))

    def seen(self, columns: Ints, at: float) -> None:
        """Record that these columns counted events at time `at`."""
        self._last[columns] = np.maximum(self._last[columns], at)

    def admit(self, at: float) -> None:
        """Replace idle names in every dimension. See `NameTable.replace_idle_names`."""
        for table in self.dimensions.values():
            table.names.admit(at)

    @property
    def used(self) -> int:
        """The number of columns in use."""
        return _FIRST + 2 * sum(len(table.names) for table in self.dimensions.values())

    def named(self) -> Iterator[tuple[str, str, int]]:
        """Yield the dimension, name and event column of every name."""
        for dimension, table in self.dimensions.items():
            for name_id, name in enumerate(table.names.names):
                yield dimension, name, table.column(name_id)

    def _mover(self, first_column: int) -> Callable[[int], None]:
        """Return a callback that moves the counts of an evicted name to its dimension's OTHER columns."""

        def move_to_other(name_id: int) -> None:
            self._moved(first_column + 2 * name_id, first_column)
            self._moved(first_column + 2 * name_id + 1, first_column + 1)

        return move_to_other
