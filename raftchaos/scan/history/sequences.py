"""Recognizes the *sequences* of a request: the counters from which it takes a number, as for a ticket or an invoice.

Like those of a database, they may have gaps, so a further step is no damage. The evidence is that the request then
stores a number in another table. The trace has no results, so that number is matched in one of two ways:

- The counter grows by one, and is read back. The number differs in each send if all share the counter, and is the same
  in each if every send has a counter of its own.
- All sends share the counter, and set it to the very number that they then store.

A sequence is a *counter of IDs* if requests select rows by the column that gets its number. Other requests take their
IDs from it too, even if their own trace cannot show that, as when they reserve several for one INSERT.

A running balance that is copied to a ledger has the second form too. So unless such a counter hands out IDs, the rows
must tell which of the two it is (`CounterKind`).
"""

import itertools
from collections import defaultdict
from collections.abc import Iterable, Sequence
from enum import Enum, auto

from raftchaos.proxy.results.calls import Call, Change, ConditionKind, ValueKind, WriteOperation
from raftchaos.scan.model.profiles import ColumnKey, RequestProfile, call_key
from raftchaos.scan.model.rows import CellKind, RowChanges
from raftchaos.scan.model.transactions import returns_data


class CounterKind(Enum):
    """The purpose of a column that has the form of a sequence."""

    SEQUENCE = auto()
    """A further step only leaves a gap."""
    BALANCE = auto()
    """The number falls with each request, so a further step takes something away, as from an account or a stock."""
    UNDECIDED = auto()
    """The evidence fits both, so a further step is a suspicion."""


def sequences_in(calls_per_send: Sequence[Sequence[Call]]) -> frozenset[ColumnKey]:
    """Return the columns that have the form of a sequence in all of some normal sends."""
    # The key is a counter, a column that is written later, and whether that column copies the counter. The value has
    # the counter's row and the number for each send.
    uses: defaultdict[tuple[ColumnKey, ColumnKey, bool], dict[int, tuple[str, str]]] = defaultdict(dict)
    for send, calls in enumerate(calls_per_send):
        changes = [(call, change) for call in calls for change in call.changes]
        for (write, change), (later_write, later) in itertools.combinations(changes, 2):
            if change.operation is WriteOperation.INSERT or later.table == change.table:
                continue
            numbers = [number for number in later.assignments if number.kind is ValueKind.NUMBER]
            for step, number in itertools.product(change.assignments, numbers):
                is_copied = (step.kind, step.digest) == (number.kind, number.digest)
                if is_copied or (step.is_step_of_one and _is_read_back(write, change, calls, later_write)):
                    counter = (write.proxy, change.table, step.column)
                    column = (later_write.proxy, later.table, number.column)
                    uses[counter, column, is_copied][send] = (change.row_digest, number.digest)
    sequences = set()
    for (counter, _, is_copied), by_send in uses.items():
        rows, digests = map(set, zip(*by_send.values(), strict=True))
        is_number = len(digests) == len(by_send) if len(rows) == 1 else len(digests) == 1 and not is_copied
        if is_number and len(by_send) == len(calls_per_send):
            sequences.add(counter)
    return frozenset(sequences)


def kind_of_counter(counter: ColumnKey, profile: RequestProfile) -> CounterKind:
    """Return what the statements and the rows of a request show about one of its `sequences`."""
    if not any(counter in numbers_in(call) for call in profile.last_calls):
        return CounterKind.SEQUENCE  # The request does not set the number, so its statement adds one.
    kinds = {_kind_in_rows(counter, changes) for changes in profile.row_changes}
    return kinds.pop() if len(kinds) == 1 else CounterKind.UNDECIDED


def _kind_in_rows(counter: ColumnKey, changes: RowChanges) -> CounterKind:
    """Return what the rows of one normal send show about a counter that the request sets.

    A deposit of 1 makes a balance grow by one too. The rows have only digests, so any other new amount may be that 1.
    """
    dependency, table, column = counter
    table_names = (table.lower(), table.lower().rpartition(".")[2])  # A statement may add a needless schema.
    updates = []
    for row in changes.rows:
        if row.operation is WriteOperation.UPDATE and row.dependency == dependency and row.table in table_names:
            updates += [cell for cell in row.cells if cell.column.lower() == column.lower()]
    steps = [update.difference for update in updates]
    if any(step is not None and step < 0 for step in steps):
        return CounterKind.BALANCE
    if steps != [1]:
        return CounterKind.UNDECIDED
    new_cells = (cell.after for row in changes.rows if row.operation is WriteOperation.INSERT for cell in row.cells)
    has_amount = any(cell.kind is CellKind.NUMBER and cell != updates[0].after for cell in new_cells)
    return CounterKind.UNDECIDED if has_amount else CounterKind.SEQUENCE


def id_counters_of(profiles: Sequence[RequestProfile]) -> frozenset[ColumnKey]:
    """Return the sequences whose number a request stores in a column by which any request selects rows.

    A balance may equal such a key by chance. So the key must differ between the sends, and the number must not fall.
    """
    keys: set[ColumnKey] = set()
    for profile in profiles:
        for call in profile.last_calls:
            equalities = (test for test in call.conditions if test.kind is ConditionKind.EQUAL)
            keys.update((call.proxy, test.table, test.column) for test in equalities)
    counters = set()
    for profile in profiles:
        for update, insert in updates_before_inserts(profile.last_calls):
            new_keys = {digest for column, digest in _varying_numbers_in(insert, profile).items() if column in keys}
            for counter, digest in numbers_in(update).items():
                is_stored_as_key = counter in profile.sequences and digest in new_keys
                if is_stored_as_key and kind_of_counter(counter, profile) is not CounterKind.BALANCE:
                    counters.add(counter)
    return frozenset(counters)


def _varying_numbers_in(write: Call, profile: RequestProfile) -> dict[ColumnKey, str]:
    """Return the `numbers_in` a write, without those that it stores in every normal send."""
    usual_writes = (usual for usual in profile.effect if usual.key == call_key(write))
    fixed = {(value.column, value.digest) for usual in usual_writes for value in usual.fixed_values}
    return {column: digest for column, digest in numbers_in(write).items() if (column[2], digest) not in fixed}


def updates_before_inserts(calls: Iterable[Call]) -> list[tuple[Call, Call]]:
    """Return each update whose next write adds rows, together with that write."""
    writes = (call for call in calls if call.changes)
    return [
        (write, next_write)
        for write, next_write in itertools.pairwise(writes)
        if write.updated_columns and next_write.changes[0].operation is WriteOperation.INSERT
    ]


def numbers_in(write: Call) -> dict[ColumnKey, str]:
    """Return the digest of each number that a write stores, by its column."""
    numbers = {}
    for change in write.changes:
        for assignment in change.assignments:
            if assignment.kind is ValueKind.NUMBER:
                numbers[write.proxy, change.table, assignment.column] = assignment.digest
    return numbers


def _is_read_back(write: Call, change: Change, calls: Sequence[Call], later_write: Call) -> bool:
    reads = (call for call in calls if write.id < call.id < later_write.id and returns_data(call))
    return change.returns_result or any(change.table in read.tables_read for read in reads)
