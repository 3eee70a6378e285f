"""The wording of the rows behind a finding: what was expected, and what was found."""

from collections.abc import Sequence
from typing import Final

from raftchaos.common.text import format_names
from raftchaos.reports.text import count_of
from raftchaos.scan.history.serializability.anomalies import (
    Aspect,
    ChangeDifference,
    CountDifference,
    RowDifference,
    RowEvidence,
    ValueDifference,
)
from raftchaos.scan.model.rows import Cell, CellKind

_MAX_DESCRIBED: Final = 4


def describe_rows(evidence: RowEvidence | None) -> str:
    """Return a sentence such as "Rows: talks.state is submitted, expected accepted.", or "" if rows do not matter."""
    if evidence is None:
        return ""
    if not evidence.differences:
        if evidence.is_read:
            return "This follows from the statements. The rows could neither confirm nor refute it."
        return "This follows from the statements. The rows were not read."
    telling = [difference for difference in evidence.differences if not _lacks_values(difference)]
    described = (telling or evidence.differences)[:_MAX_DESCRIBED]
    clauses = [_clause(difference) for difference in described]
    others = (difference for difference in evidence.differences if difference not in described)
    if further := list(dict.fromkeys(map(_subject, others))):
        clauses.append(f"further differences in {format_names(further)}")
    return f"Rows: {'; '.join(clauses)}."


def _lacks_values(difference: RowDifference) -> bool:
    """Return whether a difference can only be named, and so says less than one with counts, numbers or states."""
    if isinstance(difference, ValueDifference):
        return not any(map(_word_for, (*difference.expected, *difference.actual)))
    return isinstance(difference, CountDifference) and difference.aspect is Aspect.UPDATED_ROWS


def _subject(difference: RowDifference) -> str:
    quantity = difference.quantity
    return quantity.name if quantity.column is None else f"{quantity.name}.{quantity.column}"


def _clause(difference: RowDifference) -> str:
    subject = _subject(difference)
    match difference:
        case CountDifference():
            return _count_clause(difference)
        case ChangeDifference(expected=expected, actual=actual):
            change = f"changed by {_amounts(actual)}" if actual else "did not change"
            return f"{subject} {change}, expected {_amounts(expected) or 'no change'}"
        case ValueDifference():
            return _value_clause(difference)


def _amounts(changes: Sequence[float]) -> str:
    return format_names([f"{change:+.15g}" for change in changes]) if changes else ""


def _count_clause(difference: CountDifference) -> str:
    subject = _subject(difference)
    actual = difference.actual
    expected = difference.expected
    match difference.aspect:
        case Aspect.UPDATED_ROWS:
            return f"{subject} changed in {count_of(actual, 'row')}, expected {expected}"
        case Aspect.EMPTY_VALUES:
            return f"{subject} is empty in {count_of(actual, 'new row')}, expected {expected}"
        case Aspect.DISTINCT_NUMBERS:
            return f"the new rows have {count_of(actual, 'different value')} of {subject}, expected {expected}"
    if actual * expected < 0:
        return f"{subject} changed by {actual:+} rows, expected {expected:+}"
    verb = "lost" if (actual or expected) < 0 else "got"
    return f"{subject} {verb} {count_of(abs(actual), 'row')}, expected {abs(expected)}"


def _value_clause(difference: ValueDifference) -> str:
    subject = _subject(difference)
    expected = _values(difference.expected)
    actual = _values(difference.actual)
    if difference.aspect is Aspect.NEW_VALUES:
        subject = f"in the new {'row' if len(difference.actual) == 1 else 'rows'}, {subject}"
    elif not difference.actual:
        if (unchanged := _values(difference.unchanged)) is not None:
            return f"{subject} is {unchanged}, expected {expected or 'a new value'}"
        if expected is not None and (replaced := _values(difference.replaced)) is not None:
            return f"{subject} did not change, expected {replaced} to become {expected}"
        return f"{subject} did not change, expected {expected or 'a new value'}"
    elif not difference.expected:
        return f"{subject} {'changed' if actual is None else f'became {actual}'}, expected no change"
    if actual is None or actual == expected:
        return f"{subject} has another value than {expected if expected and actual is None else 'usual'}"
    return f"{subject} is {actual}, expected {expected or 'another value'}"


def _values(cells: Sequence[Cell]) -> str | None:
    """Return a phrase such as "accepted", or None if there is no value or one must not be shown."""
    words = [_word_for(cell) for cell in cells]
    return format_names(words) if words and all(words) else None


def _word_for(cell: Cell) -> str:
    if cell.kind is CellKind.EMPTY:
        return "empty"
    return "a time" if cell.kind is CellKind.TIME else cell.text
