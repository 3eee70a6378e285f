"""Renames the tables in the entries of a scan recording, as if the service's schema had other names."""

import dataclasses
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec
from msgspec import structs

from raftchaos.proxy.results.calls import Call
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.rows import ChangedRow, LimitedTable, RowChanges
from raftchaos.scan.planning.observations import NormalSends
from raftchaos.scan.recording.entries import Entry


def table_in(call: Call) -> str:
    """Return the table in the name of a statement, or "" if it has none."""
    return call.name.partition(" ")[2]


def tables_in(entries: Iterable[Entry]) -> list[str]:
    """Return the tables that are in the names of the statements of normal sends."""
    sends = (entry.value for entry in entries if isinstance(entry.value, NormalSends))
    calls = (call for each in sends for sample in each.samples for call in sample.calls)
    return sorted({table_in(call) for call in calls if traits_of(call.protocol).is_database} - {""})


class Renamer:
    """Gives tables new names in all calls and rows, and wherever a trial or a fault names a call."""

    def __init__(self, new_names: Mapping[str, str]) -> None:
        self._new_names = new_names
        alternatives = "|".join(map(re.escape, sorted(new_names, key=len, reverse=True)))
        # A table follows a verb, or is the last part of a pair's fingerprint.
        self._table_in_text = re.compile(rf"(?<=[A-Za-z] )({alternatives})(?![\w.])|(?<=:)({alternatives})$")
        self._renamed_by_id: dict[int, tuple[Any, Any]] = {}
        """Each value with its renamed copy, since most calls are part of several entries.

        The value is kept so that no other one gets its ID.
        """

    def entries(self, entries: Iterable[Entry]) -> list[Entry]:
        """Return new entries."""
        return [Entry(self._value(entry.value), entry.occasion) for entry in entries]

    def text(self, text: str) -> str:
        """Rename the tables in a text such as "INSERT orders", or a fingerprint."""
        return self._table_in_text.sub(lambda match: self._new_names[match[0]], text)

    def _value(self, value: Any) -> Any:
        if isinstance(value, str):
            return self.text(value) if " " in value else value
        if value is None or isinstance(value, int | float | Outcome):
            return value
        if id(value) not in self._renamed_by_id:
            renamed = self._call(value) if isinstance(value, Call) else self._container(value)
            self._renamed_by_id[id(value)] = (value, renamed)
        return self._renamed_by_id[id(value)][1]

    def _container(self, value: Any) -> Any:
        if isinstance(value, ChangedRow | LimitedTable):
            return structs.replace(value, table=self._table(value.table))
        if isinstance(value, RowChanges):
            value = structs.replace(value, tables=tuple((server, self._table(table)) for server, table in value.tables))
        if isinstance(value, msgspec.Struct):
            return structs.replace(value, **dict(self._fields(value, value.__struct_fields__)))
        if dataclasses.is_dataclass(value):
            return dataclasses.replace(value, **dict(self._fields(value, value.__dataclass_fields__)))
        if isinstance(value, dict):
            return {key: self._value(item) for key, item in value.items()}
        if hasattr(value, "_fields"):
            return type(value)(*map(self._value, value))
        return type(value)(map(self._value, value)) if isinstance(value, tuple | list | frozenset) else value

    def _fields(self, value: Any, names: Iterable[str]) -> Iterator[tuple[str, Any]]:
        return ((name, self._value(getattr(value, name))) for name in names)

    def _call(self, call: Call) -> Call:
        changes = [structs.replace(change, table=self._table(change.table)) for change in call.changes]
        return structs.replace(
            call,
            name=self._value(call.name),
            previous_name=self._value(call.previous_name),
            change=next(iter(changes), None),
            further_changes=tuple(changes[1:]),
            tables_read=tuple(map(self._table, call.tables_read)),
            tables_written=tuple(map(self._table, call.tables_written)),
            conditions=tuple(structs.replace(each, table=self._table(each.table)) for each in call.conditions),
        )

    def _table(self, name: str) -> str:
        return self._new_names.get(name, name)
