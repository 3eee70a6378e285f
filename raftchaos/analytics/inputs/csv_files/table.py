"""Finds the tables in a CSV file: the separator, the header below any titles, and the rows of data.

A row of data is one with a time. A file has a table for each different header, as when exports were concatenated.
"""

import csv
import io
import itertools
import json
import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from raftchaos.analytics.inputs.csv_files import sadf
from raftchaos.analytics.inputs.csv_files.cells import CellError, Row, Table
from raftchaos.analytics.inputs.csv_files.numbers import is_number
from raftchaos.analytics.inputs.csv_files.times import is_date, is_time_of_day

MAX_CELLS: Final = 10_000_000
_SEPARATORS: Final = "\t;|,"
"""In the order of preference. A comma may also be part of a number or a time."""
_SEPARATOR_LINE: Final = re.compile(r'"?sep=(.)"?[,;\t]*(?=[\r\n])', re.IGNORECASE)
_SAMPLE_ROWS: Final = 100
"""The number of rows, not counting empty ones, that decide on the separator."""
_MAX_FOOTER_ROWS: Final = 10
_TIME_NAME: Final = re.compile(
    r"[#@_ ]*(?:time ?stamp|(?:date|unix)[ _/]?time|time|date|ts|ds|epoch)(?:_(?:m?s|utc)| ?[(\[].*)?", re.IGNORECASE
)
_EPOCH: Final = re.compile(r"1\d{9}(?:\d{3}){0,3}(?:[.,]\d+)?")
"""A time from 2001 to 2033, in seconds or a thousandth, millionth or billionth of them."""


class Tables(NamedTuple):
    """The content of a file. All tables have their times in the column `time_index`."""

    tables: list[Table]
    time_index: int
    separator: str
    footer: list[Row]
    """The rows after the data that have no time, such as a sum."""


def read_tables(data: bytes) -> Tables:
    """Split a file in UTF-8, UTF-16 or Windows-1252. Raises `CellError`."""
    if data.startswith((b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"\x1f\x8b")):
        raise CellError(1, "a workbook or an archive", "text", "save or unpack it as CSV")
    text = _decode(data)
    declared = _SEPARATOR_LINE.match(text)
    separator = declared[1] if declared else _find_separator(text)
    if text.count(separator) + max(text.count("\n"), text.count("\r")) > MAX_CELLS:
        raise CellError(1, "a large table", f"at most {MAX_CELLS:,} cells", "export a shorter time range")
    rows = [row for row in _rows(text, separator) if row.line > 1 or not declared]
    if sadf_tables := sadf.read_tables(rows):
        return Tables(sadf_tables, sadf.TIME_INDEX, separator, footer=[])
    start = next((index for index, row in enumerate(rows) if _has_time_and_number(row.cells)), None)
    if start is None:
        raise _no_data_error(rows, separator)
    header = _find_header(rows[:start])
    if header is None:
        names = [""] * max(len(row.cells) for row in rows[start:])
        body = [row for row in rows[:start] if any(map(is_date, row.cells[:1]))] + rows[start:]
    else:
        names = header.cells
        # Between the header and the first number, a row without digits holds units or a line of dashes.
        early_rows = (row for row in rows[:start] if row.line > header.line and re.search(r"\d", "".join(row.cells)))
        body = [*early_rows, *rows[start:]]
    time_index = _find_time_column(names, rows[start])
    body = [row for row in body if not row.cells[0].startswith("#") or _is_header(row, names, time_index)]
    footer: list[Row] = []
    while len(footer) < _MAX_FOOTER_ROWS and len(body) > 1 and not _may_have_time(body[-1], time_index):
        footer.insert(0, body.pop())
    return Tables(_split_at_headers(names, body, time_index, separator), time_index, separator, footer)


def _decode(data: bytes) -> str:
    """Return the text of a file. Excel's plain "CSV" is in Windows-1252, also its spaces in numbers and its units."""
    encoding = json.detect_encoding(data)
    try:
        return data.decode(encoding)
    except UnicodeDecodeError:
        return data.decode("cp1252" if encoding == "utf-8" else encoding, errors="replace")


def _rows(text: str, separator: str) -> Iterator[Row]:
    """Yield the rows that are not empty."""
    reader = csv.reader(io.StringIO(text, newline=""), delimiter=separator, skipinitialspace=True, strict=True)
    line = 1
    try:
        for raw_cells in reader:
            cells = [cell.strip(" \t\r\n\xa0\ufeff\x1a") for cell in raw_cells]
            while cells and not cells[-1]:
                cells.pop()
            if cells:
                yield Row(line, cells)
            line = reader.line_num + 1
    except csv.Error as error:
        content = next(itertools.islice(io.StringIO(text, newline=""), line - 1, None), "").strip()
        raise CellError(line, content, f"a row of CSV in which every quote is closed ({error})") from None


def _find_separator(text: str) -> str:
    """Return the separator that gives most rows of data. A space is the last resort, since times and units have one."""
    counts = {separator: _count_rows_of_data(text, separator) for separator in _SEPARATORS}
    if any(counts.values()):
        return max(counts, key=counts.__getitem__)
    most_frequent = max(reversed(_SEPARATORS), key=text.count)
    return most_frequent if most_frequent in text else " "


def _count_rows_of_data(text: str, separator: str) -> int:
    """Return how many of the first rows have a time and a number if they are split at `separator`."""
    sample = text[: _SAMPLE_ROWS * 10_000]
    reader = csv.reader(io.StringIO(sample, newline=""), delimiter=separator, skipinitialspace=True)
    count = 0
    try:
        for cells in itertools.islice(filter(any, reader), _SAMPLE_ROWS):
            count += _has_time_and_number([cell.strip() for cell in cells])
    except csv.Error:
        return count
    return count


def _has_time_and_number(cells: Sequence[str]) -> bool:
    number_count = sum(is_number(cell) and not is_date(cell) for cell in cells)
    if any(map(is_date, cells)):
        return number_count > 0
    first_cell = next(filter(None, cells), "")
    is_named = any(map(_TIME_NAME.fullmatch, cells))  # Grafana may name its series 200 and 500.
    return number_count > 1 and not is_named and (is_number(first_cell) or any(map(_EPOCH.fullmatch, cells)))


def _no_data_error(rows: Sequence[Row], separator: str) -> CellError:
    row = rows[min(1, len(rows) - 1)] if rows else Row(1, [])
    expected = "rows with a time and a number, such as 2026-01-31 10:00:00,42"
    hint = "add the date" if any(map(is_time_of_day, row.cells)) else None
    return CellError(row.line, separator.join(row.cells), expected, hint)


def _find_header(preamble: Sequence[Row]) -> Row | None:
    """Return the row that names the columns, which is the last of those that look most like it."""
    candidates = [
        row
        for row in preamble
        if len(row.cells) > 1 and not is_number(row.cells[0]) and not any(map(is_date, row.cells))
    ]

    def likeness(row: Row) -> tuple[bool, int, int]:
        names_time = any(map(_TIME_NAME.fullmatch, row.cells))
        return names_time, sum(map(bool, row.cells)), -sum(map(is_number, row.cells))

    return max(reversed(candidates), key=likeness, default=None)


def _find_time_column(names: Sequence[str], first_row: Row) -> int:
    cells = first_row.cells
    named = [index for index, name in enumerate(names[: len(cells)]) if _TIME_NAME.fullmatch(name)]
    dates = [index for index, cell in enumerate(cells) if is_date(cell)]
    epochs = [index for index, cell in enumerate(cells) if _EPOCH.fullmatch(cell)]
    named_dates = [index for index in named if index in dates]
    with_clock = [index for index in named_dates if ":" in cells[index]]
    named_epochs = [index for index in named if index in epochs]
    if len(dates) > 1 and not named_dates and not named_epochs:
        expected = "one column of times, but there are several"
        raise CellError(first_row.line, cells[dates[1]], expected, 'name the one to use "time"')
    first_filled = next(index for index, cell in enumerate(cells) if cell)
    return (with_clock or named_epochs or named_dates or dates or named or epochs or [first_filled])[0]


def _may_have_time(row: Row, time_index: int) -> bool:
    cell = row.cells[time_index] if time_index < len(row.cells) else ""
    return is_date(cell) or (cell[:1].isdigit() and not re.fullmatch(r"\d+ [^\W\d][^\d]*", cell))


def _is_header(row: Row, first_names: Sequence[str], time_index: int) -> bool:
    """Return whether a row names the times as the first header does."""
    time_name = list(first_names[time_index : time_index + 1])
    return any(time_name) and row.cells[time_index : time_index + 1] == time_name


def _split_at_headers(names: list[str], body: Sequence[Row], time_index: int, separator: str) -> list[Table]:
    table = Table(names)
    tables = {tuple(names): table}
    for row in body:
        if _is_header(row, names, time_index):
            table = tables.setdefault(tuple(row.cells), Table(row.cells))
            continue
        width = len(table.names)
        if len(row.cells) > width:
            hint = (
                "put numbers with a comma in quotes, or separate the columns by semicolons"
                if separator == ","
                else None
            )
            raise CellError(row.line, separator.join(row.cells), f"at most {width} columns, as in the header", hint)
        while len(row.cells) < width:
            row.cells.append("")
        table.rows.append(row)
    return [table for table in tables.values() if table.rows]
