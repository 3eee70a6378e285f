"""The differences between a run and its baseline. They contain no private values, so a report may show them."""

from collections.abc import Callable, Iterable
from enum import StrEnum

from msgspec.structs import replace

from raftchaos.common.records.record import Finite, Integer, Record, Text
from raftchaos.proxy.results.calls import ValueKind
from raftchaos.scan.history.totals import Quantity
from raftchaos.scan.model.rows import Cell


class AnomalyKind(StrEnum):
    """The damage that a run has done. Fingerprints contain these names."""

    DUPLICATE = "duplicate"
    """Something was done more often than in any order."""
    MISSING = "missing"
    """Something was done less often than in any order, or a column has not got its usual value."""
    UNBALANCED = "unbalanced"
    """The quantity matches one order, but another quantity matches only the other."""
    LOST_UPDATE = "lost_update"
    """Both requests have updated a column, and it holds the result of only one."""
    REPEATED_NUMBER = "repeated_number"
    """Two new rows have the same number, which differs in sequence."""
    OVERWRITTEN = "overwritten"
    """A column had got its usual final value, and then got another one."""
    WRONG_VALUE = "wrong_value"
    """A column differs from all orders in any other way."""


class Aspect(StrEnum):
    """The property of a quantity in which a difference has shown, with the most telling first.

    Values often differ from run to run, as IDs do. Some of these properties are the same even then.
    """

    COUNT = "count"
    """The sum of rows, increments, calls or messages."""
    FINAL_VALUE = "final_value"
    """The value with which each updated row ends, and the increments that have followed it."""
    AMOUNT = "amount"
    """The amount by which a number has changed in each row. Only the rows show it."""
    ITEM_COUNT = "item_count"
    """The size of the document with which each updated row ends."""
    WRITERS = "writers"
    """The requests that have written the final value, or a document of the final size."""
    CHANGE_COUNT = "change_count"
    """How many different values, or sizes of a document, one row has got."""
    NEW_NUMBERS = "new_numbers"
    """The numbers in new rows."""
    DISTINCT_NUMBERS = "distinct_numbers"
    """How many different numbers the new or updated rows have got."""
    UPDATED_ROWS = "updated_rows"
    """How many rows have got a value. Each request may have relied on the row that the other one has changed."""
    NEW_VALUES = "new_values"
    """The values in new rows, other than numbers."""
    EMPTY_VALUES = "empty_values"
    """How many new rows have no value in a column."""


class CountDifference(Record, frozen=True, tag="count"):
    """A number of rows, or of their values, that differs from the serial runs."""

    quantity: Quantity
    aspect: Aspect
    expected: Integer
    actual: Integer


class ChangeDifference(Record, frozen=True, tag="change"):
    """The amounts by which a number has changed, with one for each row."""

    quantity: Quantity
    expected: tuple[Finite, ...]
    actual: tuple[Finite, ...]


class ValueDifference(Record, frozen=True, tag="value"):
    """The values of a column in the new or the updated rows. A cell without a text must not be shown."""

    quantity: Quantity
    aspect: Aspect
    expected: tuple[Cell, ...]
    actual: tuple[Cell, ...]
    unchanged: tuple[Cell, ...] = ()
    """The flags or states that have stayed as they were, in rows whose other columns have changed."""
    replaced: tuple[Cell, ...] = ()
    """The values that the expected ones replace in a serial run."""


RowDifference = CountDifference | ChangeDifference | ValueDifference
"""The rows that were expected in one quantity, and those that were found."""


class RowEvidence(Record, frozen=True):
    """The rows behind a weakness that concerns the data in a database."""

    is_read: bool
    differences: tuple[RowDifference, ...] = ()
    """The differences. There are none if the rows were not read, or if they vary too much from run to run."""


class Anomaly(Record, frozen=True, omit_defaults=True):
    """A difference in one quantity."""

    kind: AnomalyKind
    quantity: Quantity
    aspect: Aspect = Aspect.COUNT
    count: Integer | None = None
    """The sum, or the number of items or of rows, if the aspect is one of those."""
    expected_count: Integer | None = None
    """The value of `count` in the order that comes closest."""
    matched_order: Integer | None = None
    """The index of the order that an unbalanced quantity matches."""
    contradicts_statuses: bool = False
    """Whether an order does have the count, but only together with other statuses."""
    value_kind: ValueKind | None = None
    """The kind of the last value of a column, if the run has set it."""
    is_repeated_value: bool = False
    """Whether the last update of a row has stored the same value as the one before."""
    last_writer: Text | None = None
    """The request whose update has replaced that of a different request, if the trace shows that."""
    difference: RowDifference | None = None
    """The rows that show the anomaly, or None if they do not."""
    is_only_in_rows: bool = False
    """Whether the statements do not show the anomaly, as after a trigger."""
    is_doubtful: bool = False
    """Whether a premise of the invariant may not hold, as for a log of attempts. The anomaly then gives only a note."""


def certain(anomalies: Iterable[Anomaly]) -> list[Anomaly]:
    """Return the anomalies that are not doubtful."""
    return [anomaly for anomaly in anomalies if not anomaly.is_doubtful]


def doubted(anomalies: Iterable[Anomaly], is_doubtful: Callable[[Quantity], bool]) -> list[Anomaly]:
    """Return anomalies, of which those with the selected quantities have become doubtful."""
    return [replace(anomaly, is_doubtful=True) if is_doubtful(anomaly.quantity) else anomaly for anomaly in anomalies]


def row_evidence(anomalies: Iterable[Anomaly], *, is_read: bool) -> RowEvidence:
    """Return the rows that show some anomalies, in the same order."""
    differences = (anomaly.difference for anomaly in anomalies if anomaly.difference is not None)
    return RowEvidence(is_read, tuple(dict.fromkeys(differences)))
