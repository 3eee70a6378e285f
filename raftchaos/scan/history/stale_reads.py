"""The reads that were stale in a race: both copies made them before the first had committed its change to their rows.

The trace has the conditions of a read, but not its result. So it often shows only that a read has the right table.
"""

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from raftchaos.proxy.results.calls import Call, ValueKind, WriteOperation
from raftchaos.scan.history.effects import count_calls
from raftchaos.scan.history.essential_writes import essential_writes
from raftchaos.scan.history.serializability.comparison import CopyComparison
from raftchaos.scan.history.writes import resource_of, stored_writes
from raftchaos.scan.model.profiles import call_key
from raftchaos.scan.model.transactions import returns_data

_TOTAL_FUNCTION: Final = re.compile(r"\b(sum|count|avg|total) ?\(", re.IGNORECASE)


class StaleRead(NamedTuple):
    """A read of a normal send, and the later write of the same send that makes it stale for another copy."""

    read: Call
    write: Call

    @property
    def certainty(self) -> int:
        """A score for how surely the read concerns the written row.

        It is 2 if the read selects that row, 1 if it selects from the row's table, and 0 if it only joins the table.
        """
        return 2 if _selects_row(self.read, self.write) else int(resource_of(self.read) == resource_of(self.write))

    @property
    def has_existing_row(self) -> bool:
        """Whether the write updates or deletes a row, which is therefore known to exist, and can be locked."""
        change = self.write.change
        return change is not None and change.operation in (WriteOperation.UPDATE, WriteOperation.DELETE)


def reads_total(read: Call) -> bool:
    """Return whether an SQL query counts or adds up rows, so that it allows for more than one."""
    return _TOTAL_FUNCTION.search(read.statement) is not None


def total_behind(write: Call, reads: Sequence[Call]) -> Call | None:
    """Return the read from which an update has recounted a number of its row, or None if it is no recount.

    That is the last total of the rows that refer to the updated one, unless that row itself was loaded afterward.
    """
    sets_number = any(value.kind is ValueKind.NUMBER for change in write.changes for value in change.assignments)
    if not (sets_number and write.updated_columns):
        return None
    row_values = {test.digest for test in write.conditions if test.digest}
    for read in reversed(reads):
        if resource_of(read) == resource_of(write) and not reads_total(read) and may_select_row(read, write):
            return None
        if reads_total(read) and any(test.digest in row_values for test in read.conditions):
            return read
    return None


def find_stale_reads(comparison: CopyComparison) -> list[StaleRead]:
    """Return the stale reads of a race of two copies, in order."""
    history = comparison.history
    assert history.hold is not None, "the trial has taken effect"
    profile = comparison.baseline.profile
    held = history.affected_calls[0]
    first_calls = [call for call in history.trace if call.id < held.id]
    second_calls = [call for call in history.trace if call.id > held.id and call.started_at < history.hold.released_at]
    if history.is_simultaneous:  # Both copies have made the calls that occur twice before the write.
        first_of_each = _usual_calls(first_calls, profile.last_calls)
        second_calls = [call for call in first_calls if call not in first_of_each]
    calls_of_both = _usual_calls(_usual_calls(profile.last_calls, first_calls), second_calls)

    essential = {write.key for write in essential_writes(profile, comparison.baseline.classifier)}
    # A plain SET is never essential, but may be all that a request stores.
    writes = [write for write in stored_writes(profile.last_calls) if call_key(write) in essential or not essential]
    committed = _usual_calls(writes, stored_writes(first_calls))
    stale_reads = []
    for read in filter(returns_data, calls_of_both):
        if read.takes_lock and read.in_transaction:
            continue
        later_writes = (write for write in reversed(writes) if write.id > read.id and may_select_row(read, write))
        next_write_by_table = {resource_of(write): write for write in later_writes}
        stale_reads += [StaleRead(read, write) for write in next_write_by_table.values() if write not in committed]
    return stale_reads


def _usual_calls(usual_calls: Sequence[Call], calls: Sequence[Call]) -> list[Call]:
    """Return those calls of a normal send that correspond to the first calls of a copy."""
    remaining = count_calls(calls)
    made = []
    for call in usual_calls:
        remaining[call_key(call)] -= 1
        if remaining[call_key(call)] >= 0:
            made.append(call)
    return made


def statement_of(call: Call) -> tuple[str, str, str]:
    """Return what is equal for the calls that one place in the code makes, whatever their values."""
    return (call.proxy, call.name, call.statement)


def may_select_row(read: Call, write: Call) -> bool:
    """Return whether a read uses the table of a write, and does not plainly ask for other rows."""
    is_joined = read.proxy == write.proxy and not set(read.tables_read).isdisjoint(write.tables_written)
    return (is_joined or resource_of(read) == resource_of(write)) and _selects_row(read, write) is not False


def _selects_row(read: Call, write: Call) -> bool | None:
    """Return whether a read asks for the values that identify the row of a write, or None if it tests other columns."""
    row = {(test.table, test.column): test.digest for test in write.conditions}
    if write.change is not None and write.change.operation is WriteOperation.INSERT:
        row = {(write.change.table, value.column): value.digest for value in write.change.assignments}
    read_values = {((test.table, test.column), test.digest) for test in read.conditions if test.digest}
    columns = {column for column, _ in read_values if row.get(column)}
    return all((column, row[column]) in read_values for column in columns) if columns else None
