"""Converts columns of numbers with either decimal mark, with separators of thousands, and with units.

The *digit mask* of a cell is its text with each digit but 0 replaced by 1. A column has few masks however long it
is, and all cells of one mask have the same notation, so each mask is analyzed only once.
"""

import functools
import math
import re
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
_USUAL_MARKS: Final[dict[str, DecimalMark]] = {",": ".", ";": ","}
"""The decimal mark that goes with a separator of columns. Spreadsheets use semicolons where the comma is taken."""
_MAX_NUMBER_CHARS: Final = 400
_TO_MASK: Final = bytes.maketrans(b"23456789", b"11111111")
"""Translating bytes is several times as fast as translating text."""
_CACHED_MASKS: Final = 4_096


class Numbers(NamedTuple):
    """The values of a column, with NaN for the missing ones, and their unit, which may be empty."""

    values: list[float]
    unit: str


class _Quantity(NamedTuple):
    """How to read the cells of one mask."""

    digits: slice
    """The position of the digits, with the marks between them."""
    exponent: slice
    punctuation: str
    """The decimal mark and the separators of thousands, in their order."""
    marks: tuple[DecimalMark, ...]
    """The decimal marks with which the digits are a valid number."""
    factor: float
    """The sign, multiplied by the count that a unit such as `K req/s` begins with."""
    unit: str


def is_missing(cell: str) -> bool:
    """Return whether a cell says that there is no value."""
    return _MISSING.fullmatch(cell) is not None


def is_number(cell: str) -> bool:
    """Return whether a cell is a number in any notation."""
    quantity = _quantity_of(cell)
    return quantity is not None and bool(quantity.marks)


def _quantity_of(cell: str) -> _Quantity | None:
    if len(cell) > _MAX_NUMBER_CHARS:
        return None
    return _analyze_mask(cell.encode(errors="replace").translate(_TO_MASK))


@functools.lru_cache(maxsize=_CACHED_MASKS)
def _analyze_mask(mask: bytes) -> _Quantity | None:
    match = _QUANTITY.fullmatch(mask.decode())
    if match is None:
        return None
    is_negative = match["sign"] not in ("", "+") or match["late_sign"] or match["final_sign"]
    unit = match["unit"] or ""
    count, unit = expand_count(unit.removesuffix(")") if match["sign"] == "(" else unit)
    return _Quantity(
        digits=slice(*match.span("digits")),
        exponent=slice(*match.span("exponent")),
        punctuation=re.sub("[01]", "", match["digits"]),
        marks=tuple(mark for mark, pattern in _DIGITS.items() if pattern.fullmatch(match["digits"])),
        factor=-count if is_negative else count,
        unit=unit,
    )


def proven_mark(column: Column) -> DecimalMark | None:
    """Return the decimal mark of the first number that allows only one, such as `0,5` but not `1,234`."""
    for cell in column.cells:
        if ("." in cell or "," in cell) and (quantity := _quantity_of(cell)) and len(quantity.marks) == 1:
            return quantity.marks[0]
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
        quantity = _quantity_of(cell)
        if quantity is not None and mark in quantity.marks:
            digits = cell[quantity.digits]
            for character in quantity.punctuation:
                digits = digits.replace(character, "." if character == mark else "")
            value = float(digits + cell[quantity.exponent])
            values.append(quantity.factor * value)
            units.append(quantity.unit)
            if value:  # Zero is the same in every unit.
                first_rows.setdefault(quantity.unit, row)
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
    doubtful_marks = [mark for mark in _DIGITS if mark != usual_mark or is_doubtful]
    for line, cell in zip(column.lines, column.cells, strict=True):
        for mark in doubtful_marks:
            if mark in cell and (quantity := _quantity_of(cell)) and mark in quantity.punctuation:
                expected = f"a number in which {mark!r} is clearly the decimal mark or the separator of thousands"
                raise CellError(line, cell, expected, "say which is the decimal mark: --decimal . or --decimal ,")
    return usual_mark
