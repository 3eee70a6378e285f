"""Compares rows and responses before and after a fault. Like rows, responses show only flags, states and amounts."""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from http import HTTPStatus
from typing import Final

from raftchaos.probes.http.response import HttpResponse
from raftchaos.proxy.results.calls import WriteOperation
from raftchaos.scan.databases.cells import Column, ColumnType, is_private, updated_cell
from raftchaos.scan.history.later_state import WHOLE, ValueChange
from raftchaos.scan.model.content import PAGE_WORD, values_in
from raftchaos.scan.model.rows import Cell, CellChange, CellKind, RowChanges

_DATA_KEY: Final = re.compile(r"\.(?![A-Za-z_$-]{1,32}(?:[.\[]|$))[^.\[]*")
"""A key in a JSON path that is no name of a field, but data such as an ID."""
_ADDRESS_KEY: Final = re.compile(r"\.[^\[]*@[^\[]*")
_ROW: Final = Cell(CellKind.OTHER)
_NOTHING: Final = Cell(CellKind.EMPTY)
_LOSS_STATUSES: Final = (HTTPStatus.NOT_FOUND, HTTPStatus.GONE, HTTPStatus.INTERNAL_SERVER_ERROR)
"""The statuses that suggest a lost record. Many handlers answer with 500, and not 404, if they find nothing."""


def row_changes(changes: RowChanges) -> Iterator[ValueChange]:
    """Yield a change for each row that is new or gone, and for each column that was updated."""
    for row in changes.rows:
        if row.operation is WriteOperation.INSERT:
            yield ValueChange(row.table, True, CellChange(WHOLE, _NOTHING, _ROW))
            states = (cell for cell in row.cells if cell.after.kind is CellKind.STATE)
            yield from (ValueChange(row.table, True, cell) for cell in states)
        elif row.operation is WriteOperation.DELETE:
            yield ValueChange(row.table, True, CellChange(WHOLE, _ROW, _NOTHING), is_loss=True)
        else:
            for cell in (cell for cell in row.cells if cell.is_changed):
                yield ValueChange(row.table, True, cell, is_loss=cell.after.kind is CellKind.EMPTY)


def response_changes(step: str, before: HttpResponse, after: HttpResponse) -> Iterator[ValueChange]:
    """Yield the changes between two responses to the same request. If the status differs, that is the only one."""
    if before.status != after.status:
        old, new = (Cell(CellKind.STATE, str(response.status), str(response.status)) for response in (before, after))
        is_loss = before.status < HTTPStatus.BAD_REQUEST and after.status in _LOSS_STATUSES
        yield ValueChange(step, False, CellChange(WHOLE, old, new), is_loss)
        return
    old_values = _values_by_path(before.text)
    new_values = _values_by_path(after.text)
    for path in sorted(old_values.keys() | new_values.keys()):
        if old_values.get(path) != new_values.get(path):
            yield _change(step, path, old_values.get(path, []), new_values.get(path, []))


def _values_by_path(body: str) -> dict[str, list[object]]:
    """Return the sorted values of a body by JSON path. A body that is not JSON is reduced to its words."""
    sorted_values: defaultdict[str, list[object]] = defaultdict(list)
    for path, values in values_in(body).items():
        public_path = _DATA_KEY.sub(".*", _ADDRESS_KEY.sub(".*", path))
        is_page = values == [body]
        sorted_values[public_path] += [" ".join(sorted(set(PAGE_WORD.findall(body))))] if is_page else values
    return {path: sorted(values, key=repr) for path, values in sorted_values.items()}


def _change(step: str, path: str, old: Sequence[object], new: Sequence[object]) -> ValueChange:
    name = path.rpartition(".")[2]
    if "*" in path and len(old) != len(new):
        old_text, new_text = (repr(values) if values else None for values in (old, new))
        cell = updated_cell(step, Column(name, ColumnType.OTHER), old_text, new_text)
        return ValueChange(
            source=step,
            is_row=False,
            cell=CellChange(path, cell.before, cell.after),
            is_loss=len(new) < len(old),
            counts=(len(old), len(new)),
        )
    common_values = set(old) & set(new)
    old_value = next((value for value in old if value not in common_values), next(iter(old), None))
    new_value = next((value for value in new if value not in common_values), next(iter(new), None))
    # The names of the enclosing objects tell as much about personal data as that of a table does.
    context = f"{step} {path}"
    cell = updated_cell(context, Column(name, _type_of(old_value, new_value)), old_value, new_value)
    difference = cell.difference if old_value and not is_private(context) else None  # From 0, it is the value itself.
    return ValueChange(step, False, CellChange(path, cell.before, cell.after, difference=difference), is_loss=not new)


def _type_of(*values: object) -> ColumnType:
    types = {type(value) for value in values if value is not None}
    if types == {bool}:
        return ColumnType.FLAG
    return ColumnType.NUMBER if types <= {int, float} else ColumnType.OTHER
