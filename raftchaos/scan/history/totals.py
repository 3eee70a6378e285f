"""The *total effect* of one or more requests: what their permanent writes add up to.

This is what `serializability` compares. The trace has digests in place of values, which is enough to tell whether two
writes store the same.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Set
from enum import StrEnum
from functools import cached_property
from typing import Final, NamedTuple

from raftchaos.common.records.record import Record, Text
from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol, Change, ValueKind, WriteOperation
from raftchaos.scan.history.essential_writes import is_live_notification
from raftchaos.scan.history.writes import is_script
from raftchaos.scan.model.names import object_of
from raftchaos.scan.model.protocols import traits_of

_ROW_SIGNS: Final = {WriteOperation.INSERT: 1, WriteOperation.DELETE: -1}
_COUNTER_SIGNS: Final = {ValueKind.INCREMENT: 1, ValueKind.DECREMENT: -1}


class Measure(StrEnum):
    """The way in which writes add up."""

    ROWS = "rows"
    """The inserted rows of a table, less the deleted ones."""
    COUNTER = "counter"
    """The increments of a column, less its decrements."""
    CALLS = "calls"
    """The writing calls to another service. Those with the same idempotency key count once."""
    MESSAGES = "messages"
    """Mails, jobs and other messages."""
    VALUE = "value"
    """The values that a column is set to. They do not add up, since each replaces the one before."""


class Quantity(Record, frozen=True):
    """A part of a total effect."""

    measure: Measure
    dependency: Text
    name: Text
    """The table, or the name of the call."""
    column: Text | None = None

    @property
    def is_outside(self) -> bool:
        """Whether it leaves the service's databases, so that no rollback can undo it."""
        return self.measure in (Measure.CALLS, Measure.MESSAGES)

    @property
    def table(self) -> tuple[str, str]:
        """The dependency and the name, which all quantities of one table share."""
        return (self.dependency, self.name)


class WrittenValue(NamedTuple):
    """A value that a write has given to a column."""

    digest: str
    kind: ValueKind
    is_new_row: bool
    row_digest: str
    write: Call
    item_count: int | None = None


class TotalEffect:
    """The sum of some committed writes. Those that have found no row do not count."""

    def __init__(self, writes: Iterable[Call]) -> None:
        # The second write of a lost update sets the value that is already there.
        writes = (write for write in writes if write.rows_changed != 0 or write.has_matched_rows)
        # A write that waits for a lock takes effect only shortly before its reply.
        self.all_writes = sorted(writes, key=lambda write: write.ended_at or write.started_at)
        self.counts: Counter[Quantity] = Counter()
        self.writes: defaultdict[Quantity, list[Call]] = defaultdict(list)
        """The writes behind each quantity. Both are in the order in which they took effect."""
        self.uncountable: set[Quantity] = set()
        """The rows of the tables with a write whose reply does not say how many it has added, such as an upsert."""
        self.has_unreadable_write = False
        self._values: defaultdict[Quantity, list[WrittenValue]] = defaultdict(list)
        self._updated_columns: defaultdict[tuple[str, str], set[str]] = defaultdict(set)  # By table.
        self._idempotency_keys: set[tuple[Quantity, str]] = set()
        for write in self.all_writes:
            if write.kind is CallKind.BLOCKING or is_live_notification(write):
                continue
            if write.is_message:
                self._add_outside_write(write, Measure.MESSAGES)
            elif write.change is not None:
                for change in write.changes:
                    self._add_change(write, change)
            elif write.kind is CallKind.WRITE and traits_of(write.protocol).is_http:
                self._add_outside_write(write, Measure.CALLS)
            elif write.kind is CallKind.WRITE and traits_of(write.protocol).is_database:
                self.has_unreadable_write = True
                self.uncountable.add(Quantity(Measure.ROWS, write.proxy, object_of(write.name)))

    def values(self, column: Quantity) -> list[WrittenValue]:
        """Return the values that a column was set to, or the amounts by which a counter was changed, in order."""
        return self._values.get(column, [])

    def updates(self, column: Quantity) -> list[WrittenValue]:
        """Return the values that a column was set to in existing rows, where they may have replaced another value."""
        return [value for value in self.values(column) if not value.is_new_row]

    def updated_columns(self, table: tuple[str, str]) -> Set[str]:
        """Return the names of the columns of a `Quantity.table` that have `updates`."""
        return self._updated_columns.get(table, frozenset())

    @cached_property
    def tables_with_deletions(self) -> Set[tuple[str, str]]:
        """The tables with a deletion, or with a write that cannot be read and may be one."""
        tables = set()
        for write in self.all_writes:
            deleted = [change.table for change in write.changes if change.operation is WriteOperation.DELETE]
            tables |= {(write.proxy, table) for table in (deleted if write.changes else write.tables_written)}
        return tables

    def last_write(self, rows: Quantity, operation: WriteOperation) -> Call | None:
        """Return the last write that has inserted, or has deleted, some rows of a table."""
        for write in reversed(self.writes.get(rows, ())):
            if any(change.operation is operation for change in write.changes):
                return write
        return None

    def _add_outside_write(self, write: Call, measure: Measure) -> None:
        # A client sends a script by its hash, but on a new connection as a whole.
        quantity = Quantity(measure, write.proxy, "EVAL" if is_script(write) else write.name)
        is_harmless_repetition = write.is_idempotent and self.counts[quantity]
        self._count(quantity, write, 0 if is_harmless_repetition else 1)

    def _add_change(self, write: Call, change: Change) -> None:
        rows = Quantity(Measure.ROWS, write.proxy, change.table)
        row_count = change.rows_changed if write.further_changes else write.rows_changed
        if change.operation in _ROW_SIGNS and row_count is not None:
            self._count(rows, write, _ROW_SIGNS[change.operation] * row_count)
        elif change.operation is not WriteOperation.UPDATE and write.protocol is not CallProtocol.REDIS:
            self.uncountable.add(rows)
        is_new_row = change.operation is WriteOperation.INSERT
        for assignment in change.assignments:
            measure = Measure.COUNTER if assignment.kind in _COUNTER_SIGNS else Measure.VALUE
            column = Quantity(measure, write.proxy, change.table, assignment.column)
            if measure is Measure.COUNTER and row_count == 0:
                continue
            if measure is Measure.COUNTER:
                self._count(column, write, _COUNTER_SIGNS[assignment.kind])
            else:
                self.writes[column].append(write)
            digest = assignment.digest or f"unknown-{write.id}"  # A value that the server computes equals no other.
            value = WrittenValue(digest, assignment.kind, is_new_row, change.row_digest, write, assignment.item_count)
            self._values[column].append(value)
            if not is_new_row:
                self._updated_columns[column.table].add(assignment.column)

    def _count(self, quantity: Quantity, write: Call, amount: int) -> None:
        if write.idempotency_key_digest:
            if (quantity, write.idempotency_key_digest) in self._idempotency_keys:
                return
            self._idempotency_keys.add((quantity, write.idempotency_key_digest))
        self.counts[quantity] += amount
        self.writes[quantity].append(write)
