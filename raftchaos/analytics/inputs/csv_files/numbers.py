"""Converts columns of numbers with either decimal mark, with separators of thousands, and with units."""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from raftchaos.analytics.inputs.csv_files.cells import CellError, Column, DecimalMark
from raftchaos.analytics.inputs.csv_files.units import common_scale, expand_count

_MISSING: Final = re.compile(
    r"|[-\N{EN DASH}\N{EM DASH}?]+|[-+]?(?:nan|inf|infinity|∞)|n\.?/?a\.?|null|nil|none|undefined|no ?data|\\N"
    r"|#[^\W\d][\w/ ]{1,12}[!?]?|(?:Err|Fehler)\s?:\d+",  # The errors of formulas, such as #N/A and #DIV/0!
    re.IGNORECASE,
)
_GROUPING: Final = " '\N{RIGHT SINGLE QUOTATION MARK}\N{NO-BREAK SPACE}\N{NARROW NO-BREAK SPACE}\N{THIN SPACE}"
_QUANTITY: Final = re.compile(
    r"(?P<sign>[-+\N{MINUS SIGN}(]?)(?:[A-Z]{0,2}[$€£¥₹]\s?(?P<late_sign>-?))?"
    rf"(?P<digits>[.,]?[0-9]++(?:[.,{_GROUPING}][0-9]++)*+\.?)(?P<exponent>[eE][-+]?[0-9]{{1,3}})?(?P<final_sign>-$)?"
    r"\s*+(?P<unit>(?:[^\W\d_]|[%‰°$€£¥₹/])[^\d;,|\t]{0,19})?\)?"
)
_DIGITS: Final[dict[DecimalMark, re.Pattern[str]]] = {
    # Groups of two digits are those of India.
    ".": re.compile(
        rf"(?:[0-9]*|[1-9][0-9]{{0,2}}(?:[,{_GROUPING}][0-9]{{2,3}})*[,{_GROUPING}][0-9]{{3}})(?:\.[0-9]*)?"
    ),
    ",": re.compile(rf"(?:[0-9]*|[1-9][0-9]{{0,2}}(?:[.{_GROUPING}][0-9]{{3}})+)(?:,[0-9]*)?"),
}
_TO_PLAIN_DIGITS: Final = {
    ".": str.maketrans("", "", f",{_GROUPING}"),
    ",": str.maketrans(",", ".", f".{_GROUPING}"),
}
_USUAL_MARKS: Final[dict[str, DecimalMark]] = {",": ".", ";": ","}
"""The decimal mark that goes with a separator of columns. Spreadsheets use semicolons where the comma is taken."""
_MAX_NUMBER_CHARS: Final = 400


class Numbers(NamedTuple):
    """The values of a column, with NaN for the missing ones, and their unit, which may be empty."""

    values: list[float]
    unit: str


def is_missing(cell: str) -> bool:
    """Return whether a cell says that there is no value."""
    return _MISSING.fullmatch(cell) is not None


def is_number(cell: str) -> bool:
    """Return whether a cell is a number in any notation."""
    match = _match_quantity(cell)
    return match is not None and any(pattern.fullmatch(match["digits"]) for pattern in _DIGITS.values())


def _match_quantity(cell: str) -> re.Match[str] | None:
    return _QUANTITY.fullmatch(cell) if len(cell) <= _MAX_NUMBER_CHARS else None


def proven_mark(columns: Sequence[Column]) -> DecimalMark | None:
    """Return the decimal mark of the first number that allows only one, such as `0,5` but not `1,234`."""
    for column in columns:
        for cell in column.cells:
            if ("." in cell or "," in cell) and (match := _match_quantity(cell)):
                marks = [mark for mark, pattern in _DIGITS.items() if pattern.fullmatch(match["digits"])]
                if len(marks) == 1:
                    return marks[0]
    return None


def parse_numbers(
    column: Column, mark: DecimalMark | None, separator: str, *, has_dots_in_dates: bool = False
) -> Numbers:
    """Convert a column. Raises `CellError`.

    Args:
        mark: The decimal mark, or None if no number in the file proves one.
        separator: The separator of the file's columns.
        has_dots_in_dates: Whether the file has dates such as 31.01.2026, beside which a dot often groups thousands.
    """
    mark = mark or _unproven_mark(column, separator, has_dots_in_dates=has_dots_in_dates)
    values = []
    units = []
    first_rows: dict[str, int] = {}
    for row, cell in enumerate(column.cells):
        match = _match_quantity(cell)
        if match is not None and _DIGITS[mark].fullmatch(match["digits"]):
            value = float(match["digits"].translate(_TO_PLAIN_DIGITS[mark]) + (match["exponent"] or ""))
            is_negative = match["sign"] not in ("", "+") or match["late_sign"] or match["final_sign"]
            unit = match["unit"] or ""
            factor, unit = expand_count(unit.removesuffix(")") if match["sign"] == "(" else unit)
            values.append(factor * (-value if is_negative else value))
            units.append(unit)
            if value:  # Zero is the same in every unit.
                first_rows.setdefault(unit, row)
        elif is_missing(cell):
            values.append(math.nan)
            units.append("")
        else:
            expected = f"a number with the decimal mark {mark!r}" if is_number(cell) else "a number, or nothing"
            hint = "save the file as UTF-8" if "\N{REPLACEMENT CHARACTER}" in cell else None
            raise CellError(column.lines[row], cell, f"{expected} in the column {column.name!r:.60}", hint)
    scale = common_scale(first_rows)
    if scale is None:
        first_unit, *other_units = first_rows
        odd_unit = next((unit for unit in other_units if not common_scale([first_unit, unit])), other_units[-1])
        row = first_rows[odd_unit]
        expected = f"a unit that converts to that of {column.cells[first_rows[first_unit]]!r:.40}"
        raise CellError(column.lines[row], column.cells[row], expected, 'in Grafana, turn off "Formatted data"')
    common_unit, factors = scale
    return Numbers([value * factors.get(unit, 1.0) for value, unit in zip(values, units, strict=True)], common_unit)


def _unproven_mark(column: Column, separator: str, *, has_dots_in_dates: bool) -> DecimalMark:
    """Return the mark for a column in which every dot or comma is followed by three digits, and might group them."""
    usual_mark = _USUAL_MARKS.get(separator, ".")
    # Numbers of two sizes, such as 999 and 1,001, are a sign of grouping, whichever mark is usual.
    has_integers = separator != "," and any(cell.isdigit() and int(cell[:9]) for cell in column.cells if cell.isascii())
    is_doubtful = has_integers or (has_dots_in_dates and usual_mark == ".")
    for line, cell in zip(column.lines, column.cells, strict=True):
        match = _match_quantity(cell)
        for mark in _DIGITS:
            if match is not None and mark in match["digits"] and (mark != usual_mark or is_doubtful):
                expected = f"a number in which {mark!r} is clearly the decimal mark or the separator of thousands"
                raise CellError(line, cell, expected, "say which is the decimal mark: --decimal . or --decimal ,")
    return usual_mark
