"""Words what the requests from an OpenAPI document have changed, and what they have left behind."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftchaos.common.text import format_names
from raftchaos.experiments.report.text import count_of, format_count
from raftchaos.scan.results.left_behind import ChangedRecord, LeftRecords

_MAX_SHOWN_IDENTIFIERS: Final = 3
"""The JSON report has more."""


def describe_left_behind(changed: Sequence[ChangedRecord], left: Sequence[LeftRecords]) -> tuple[str, ...]:
    """Return a line for each operation that has changed an existing record, and for each that has left new ones."""
    return (*map(_describe_change, changed), *map(_describe_records, left))


def summarize_changes(changed: Sequence[ChangedRecord]) -> str:
    """Return the sentence for the summary of a scan, or an empty string if no change was noticed."""
    if not changed:
        return ""
    return f"Check your data: {format_names([change.operation for change in changed])} wrote to existing records."


def _describe_change(change: ChangedRecord) -> str:
    if change.table is not None:
        subject = f"a row of the table {change.table}"
    else:
        subject = "a record" if change.identifier is None else f"the record with the ID {change.identifier}"
    return (
        f"{change.operation} wrote to {subject} that existed before its run, and was sent no more. "
        "Restore that record if you need it, and --exclude the operation."
    )


def _describe_records(records: LeftRecords) -> str:
    if not records.count:
        return f"{records.operation}: possibly {count_of(records.possible_count, 'record')}."
    text = f"{records.operation}: {count_of(records.count, 'record')}"
    if shown := records.identifiers[:_MAX_SHOWN_IDENTIFIERS]:
        rest = ", …" if len(shown) < records.count else ""
        text += f" ({'ID' if records.count == 1 else 'IDs'} {', '.join(shown)}{rest})"
    if records.possible_count:
        text += f", and possibly {format_count(records.possible_count)} more"
    return f"{text}."
