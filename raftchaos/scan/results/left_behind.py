"""The changes that the requests from an OpenAPI document have made to the data, and that the scan has not undone."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from raftchaos.common.records.record import Count, Record, Text, Texts

_MAX_IDENTIFIERS: Final = 100
"""The number of IDs that are listed for one operation. A creation without a deletion leaves hundreds of records."""


class LeftRecords(Record, frozen=True, kw_only=True):
    """The records that one operation has created, and that the scan has not deleted."""

    operation: Text
    count: Count = 0
    possible_count: Count = 0
    """The number of further ones that may exist, as after a creation or a deletion without a response."""
    identifiers: Texts = ()
    """The IDs of the first of the `count` records, as far as the responses have shown them."""


class ChangedRecord(Record, frozen=True, kw_only=True):
    """A creation that has changed a record which existed before its run. The scan has sent it no more."""

    operation: Text
    table: Text | None = None
    """The table of that record, if the trace has shown the change."""
    identifier: Text | None = None
    """The ID of that record, if the response has shown the change."""


def add_up(entries: Iterable[LeftRecords]) -> tuple[LeftRecords, ...]:
    """Return one entry for each operation, those with the most records first."""
    totals: dict[str, LeftRecords] = {}
    for entry in entries:
        total = totals.get(entry.operation, LeftRecords(operation=entry.operation))
        totals[entry.operation] = LeftRecords(
            operation=entry.operation,
            count=total.count + entry.count,
            possible_count=total.possible_count + entry.possible_count,
            identifiers=(*total.identifiers, *entry.identifiers)[:_MAX_IDENTIFIERS],
        )
    return tuple(sorted(totals.values(), key=lambda total: (-total.count, -total.possible_count)))
