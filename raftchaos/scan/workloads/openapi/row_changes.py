"""Sums up the calls during one request: which rows it has inserted, and which it has overwritten."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from raftchaos.proxy.results.calls import Call, CallOutcome, Change, WriteOperation
from raftchaos.scan.inputs.openapi.nouns import Words, shared_ending, words_of
from raftchaos.scan.model.transactions import Transaction, split_transactions


class RowChange(NamedTuple):
    """A change that a call has made."""

    change: Change
    row_count: int | None
    """The number of rows that it has changed, or None if the reply does not show that."""
    call_id: int


def changes_of(call: Call) -> Iterator[RowChange]:
    """Yield the changes of a call, apart from those that have certainly met no row."""
    for change in call.changes:
        row_count = change.rows_changed if call.further_changes else call.rows_changed
        if row_count != 0 and call.outcome is not CallOutcome.ERROR:
            yield RowChange(change, row_count, call.id)


@dataclass
class RowChanges:
    """The effect of one request. Without a trace, it is empty and shows nothing."""

    used_tables: set[str] = field(default_factory=set)
    inserted: Counter[str] = field(default_factory=Counter)
    """The number of new rows in each table."""
    undecided_tables: set[str] = field(default_factory=set)
    """The tables with a write that may or may not have added a row, such as an upsert or one without a reply."""
    skipped_tables: set[str] = field(default_factory=set)
    """The tables with an INSERT that has added nothing."""
    has_unreadable_write: bool = False
    """Whether a call may have written any table, as a stored function may."""
    overwrites: list[RowChange] = field(default_factory=list)
    """The updates, upserts and deletions that were not rolled back."""

    @classmethod
    def of(cls, calls: Sequence[Call], *, other_runs: int) -> RowChanges:
        """Summarize the calls to databases during a request.

        Args:
            other_runs: The number of other runs that were writing at the same time. Each may have added a row.
        """
        rows = cls()
        for call in calls:
            rows.used_tables.update(call.tables_read, call.tables_written)
            inserts = (change for change in call.changes if change.operation is WriteOperation.INSERT)
            rows.skipped_tables.update(change.table for change in inserts)
        for transaction in split_transactions(calls):
            if not _is_rolled_back(transaction):
                rows._add(transaction)
        for table, count in list(rows.inserted.items()):
            if count <= other_runs:
                rows.undecided_tables.add(table)
                del rows.inserted[table]
        if other_runs:  # Each other run may have updated its own records.
            rows.overwrites.clear()
        rows.skipped_tables -= {*rows.inserted, *rows.undecided_tables}
        return rows

    def _add(self, transaction: Transaction) -> None:
        # Some frameworks commit after the response, so an open transaction counts.
        commit = transaction.commit
        is_certain = not transaction.has_unknown_fate and (commit is None or commit.outcome is CallOutcome.ANSWERED)
        for write in transaction.writes:
            if not write.changes:
                self.undecided_tables.update(write.tables_written)
                self.has_unreadable_write |= not write.tables_written
            for change, row_count, call_id in changes_of(write):
                if change.operation is not WriteOperation.INSERT:
                    self.overwrites.append(RowChange(change, row_count, call_id))
                if change.operation is WriteOperation.INSERT and row_count and is_certain:
                    self.inserted[change.table] += row_count
                elif change.operation in (WriteOperation.INSERT, WriteOperation.UPSERT):
                    self.undecided_tables.add(change.table)

    @property
    def has_added_nothing(self) -> bool:
        """Whether the request has used a database, and has certainly inserted no row into any table."""
        return bool(self.used_tables) and not (self.inserted or self.undecided_tables or self.has_unreadable_write)

    def tables_of(self, noun: Words) -> set[str]:
        """Return the tables in use that hold some kind of record: `photos` or `shop_photo` rather than `a_b_photos`."""
        lengths = {table: len(words_of(table)) for table in self.used_tables if shared_ending(noun, words_of(table))}
        shortest = min(lengths.values(), default=0)
        return {table for table, length in lengths.items() if length == shortest}

    def has_inserted(self, noun: Words) -> bool | None:
        """Return whether the request has inserted some kind of record, or None if the trace cannot show that.

        A row in another table proves nothing, since a service may log a request that returns an existing record.
        """
        tables = self.tables_of(noun)
        if not tables.isdisjoint(self.inserted):
            return True
        if not tables or self.has_unreadable_write or not tables.isdisjoint(self.undecided_tables):
            return None
        has_met_existing_row = not tables.isdisjoint(self.skipped_tables) or any(
            overwrite.change.table in tables for overwrite in self.overwrites
        )
        # The record may be in a table with another name.
        return None if (self.inserted or self.undecided_tables) and not has_met_existing_row else False


def _is_rolled_back(transaction: Transaction) -> bool:
    if transaction.has_unknown_fate:
        return False
    if transaction.commit is None:
        return transaction.is_aborted or not transaction.is_open
    return transaction.is_aborted or transaction.commit.outcome is CallOutcome.ERROR
