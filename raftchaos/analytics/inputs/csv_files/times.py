"""Converts a column of times: ISO 8601, dates in a local order or with English months, or numbers since 1970.

A time without a zone is taken as UTC. The time of day is split off first, so that each date is parsed only once.
"""

import functools
import math
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final, NamedTuple

lazy from dateutil import parser

from raftchaos.analytics.inputs.csv_files.cells import CellError, Column, DateOrder, Notation
from raftchaos.analytics.inputs.csv_files.numbers import is_number, parse_numbers, proven_mark
from raftchaos.analytics.inputs.timestamps import epoch_seconds, is_recent, parse_timestamp, spell_dates

_MAX_TIME_CHARS: Final = 100
_CLOCK: Final = re.compile(
    r"(?<![\d:+-])(?P<hour>\d{1,2})(?::|(?<=\d{4} \d)\.|(?<=\d{4} \d\d)\.)(?P<minute>\d\d)"
    r"(?:[:.](?P<second>\d\d(?:[.,]\d+)?))?(?:\s?(?P<half>[ap])\.?\s?m\b\.?)?",
    re.IGNORECASE,
)
_ZONE: Final = re.compile(
    r"\s*(?:Z|UTC|GMT)?\s*(?:(?P<sign>[-+])(?P<hours>[01]?\d)(?::?(?P<minutes>[0-5]\d))?(?: [A-Z]{3,5}| \(.*\))?)?"
)
_WEEKDAY: Final = r"(?:[^\W\d]{2,10}\.?,? )?"
_NUMERIC_DATE: Final = re.compile(
    _WEEKDAY + r"(\d{4}|\d\d?)(?P<separator>[-./年]) ?(\d\d?)[-./月] ?(\d{4}|\d\d?)[.日]?(?:,|T|_| -)?\s*"
)
_MONTH: Final = (
    r"(?i:(?:jan|feb)(?:r?uary)?|mar(?:ch)?|apr(?:il)?|may|june?|july?|aug(?:ust)?|(?:sept?|oct|nov|dec)(?:[eo]m?ber)?)"
)
_LIKE_DATE: Final = re.compile(
    rf"(?:{_NUMERIC_DATE.pattern}|\d{{4}}-\d\d|\d{{4}}-W\d\d|\d{{8}}T\d+|\d\d?/\d{{4}}"
    rf"|{_WEEKDAY}(?:\d\d?(?:\.|st|nd|rd|th)?[ /-][^\W\d]{{3,10}}\.?,?[ /-]\d{{2,4}}"
    rf"|{_MONTH}\.?[ /-]{{1,2}}\d\w*))(?![.\d])[^;|\t]*"
)
_NAMES_SECONDS: Final = re.compile(r"(?<![^\W_])(?:s|secs?|seconds?|epoch|unix ?(?:time\w*)?)(?![^\W_])", re.IGNORECASE)
_NAMES_ELAPSED_TIME: Final = re.compile(r"[#@_ ]*(?:|t|ts|time ?(?:stamp)?|elapsed(?:[ _]time)?)", re.IGNORECASE)
"""The names under which a count from 0 is taken for seconds. Under `day` or `time_ms`, it is something else."""
_MAX_FIRST_COUNT: Final = 999  # More could be a year.
_SPREADSHEET_DAYS: Final = (32_874, 54_789)
"""The years 1990 to 2050, as the days that a spreadsheet shows for a date without a format."""
_ROUNDED_NUMBER: Final = re.compile(r"\d(?:[.,]\d{1,5})?E\+\d\d")
_PLAIN_NUMBER: Final = re.compile(r"[-+]?\d+(?:\.\d*)?(?:[eE][-+]?\d+)?")
_ORDERS: Final[tuple[DateOrder, ...]] = ("dmy", "mdy", "ymd")
_EXPECTED_TIME: Final = "a date and a time such as 2026-01-31 10:00:00, or seconds since 1970"


class _SplitTime(NamedTuple):
    date: str
    seconds: float
    """The time of day minus the offset of the zone."""


def is_date(cell: str) -> bool:
    """Return whether a cell looks like a date, with or without a time of day."""
    return len(cell) <= _MAX_TIME_CHARS and _LIKE_DATE.fullmatch(cell) is not None


def is_date_with_dots(cell: str) -> bool:
    """Return whether a cell begins with a date such as 31.01.2026."""
    date = _NUMERIC_DATE.match(cell)
    return date is not None and date["separator"] == "." and is_date(cell)


def is_time_of_day(cell: str) -> bool:
    """Return whether a cell is a time of day without a date."""
    clock = _CLOCK.match(cell)
    return clock is not None and _ZONE.fullmatch(cell, clock.end()) is not None


def has_time_of_day(cell: str) -> bool:
    """Return whether a date also has a time of day."""
    return _CLOCK.search(cell) is not None


def parse_times(column: Column, notation: Notation, separator: str) -> list[float]:
    """Return the times of a column in seconds since the epoch. Raises `CellError`."""
    if all(map(is_number, column.cells)) and not is_date(column.cells[0]):
        return _parse_epochs(column, notation, separator)
    times = [0.0] * len(column.cells)
    local_times: dict[int, _SplitTime] = {}
    for row, cell in enumerate(column.cells):
        try:
            times[row] = parse_timestamp(cell)
        except ValueError, OverflowError:
            local_times[row] = _split(cell, column.lines[row])
    # A spreadsheet shows a number for each date that has lost its format, also among others.
    if numeric_rows := [row for row, cell in enumerate(column.cells) if _PLAIN_NUMBER.fullmatch(cell)]:
        numbers = Column(
            column.name, [column.cells[row] for row in numeric_rows], [column.lines[row] for row in numeric_rows]
        )
        _parse_epochs(numbers, notation, separator)
    first_rows: dict[str, int] = {}
    for row, local_time in local_times.items():
        first_rows.setdefault(local_time.date, row)
    midnights = _parse_dates(first_rows, column, notation.date_order)
    for row, local_time in local_times.items():
        times[row] = midnights[local_time.date] + local_time.seconds
    return times


def _parse_epochs(column: Column, notation: Notation, separator: str) -> list[float]:
    numbers = parse_numbers(column, notation.decimal_mark or proven_mark(column), separator)

    def refuse(expected: str, hint: str) -> CellError:
        return CellError(column.lines[0], column.cells[0], expected, hint)

    if numbers.unit:
        raise refuse(_EXPECTED_TIME, 'name the column of the times "time"')
    if all(map(_ROUNDED_NUMBER.fullmatch, column.cells)):
        expected = "a time with all of its digits, which a spreadsheet has rounded away"
        raise refuse(expected, "use the original export, or format the column as a number without decimals")
    times = []
    for line, cell, number in zip(column.lines, column.cells, numbers.values, strict=True):
        try:
            times.append(epoch_seconds(number))
        except ValueError:
            raise CellError(line, cell, _EXPECTED_TIME) from None
    if not _NAMES_SECONDS.search(column.name):
        _check_for_dates(column, numbers.values, times)
    return times


def _check_for_dates(column: Column, numbers: Sequence[float], times: Sequence[float]) -> None:
    """Raise `CellError` unless numbers can only be seconds: recent times since 1970, or a count from about 0.

    Dates are written as numbers in too many ways to list: years, weeks, Julian days, and the days of a spreadsheet.
    """
    first = min(numbers)
    last = max(numbers)
    is_count = _NAMES_ELAPSED_TIME.fullmatch(column.name) and first <= max(_MAX_FIRST_COUNT, last - first)
    odd_row = None if is_count else next((row for row, time in enumerate(times) if not is_recent(time)), None)
    if odd_row is None and not spell_dates(numbers):
        return
    if _SPREADSHEET_DAYS[0] <= first and last < _SPREADSHEET_DAYS[1]:
        expected = "an unambiguous time: these could be a spreadsheet's days since 1900, or seconds"
        remedy = "format the column as a date with a time"
    else:
        expected = "an unambiguous time: these could be dates or seconds"
        remedy = "write times as 2026-01-31 10:00"
    row = odd_row or 0
    hint = f'{remedy}, or name the column "time (s)" if it has seconds'
    raise CellError(column.lines[row], column.cells[row], expected, hint)


def _split(cell: str, line: int) -> _SplitTime:
    if not is_date(cell):
        raise CellError(line, cell, _EXPECTED_TIME)
    clock = _CLOCK.search(cell)
    if clock is None:
        return _SplitTime(cell, 0.0)
    hour = int(clock["hour"])
    minute = int(clock["minute"])
    second = float((clock["second"] or "0").replace(",", "."))
    if hour > (12 if clock["half"] else 24) or minute > 59 or second >= 61:
        raise CellError(line, cell, "a valid time of day")
    if clock["half"]:
        hour = hour % 12 + (12 if clock["half"].lower() == "p" else 0)
    # The format of `date` has the year at the end.
    zone_text, year = re.subn(r" \d{4}$", "", cell[clock.end() :])
    zone = _ZONE.fullmatch(zone_text)
    if zone is None:
        raise CellError(
            line, cell, "UTC or an offset such as +01:00 after the time, since names of zones are ambiguous"
        )
    offset = 3_600 * int(zone["hours"] or 0) + 60 * int(zone["minutes"] or 0)
    seconds = 3_600 * hour + 60 * minute + second + (offset if zone["sign"] == "-" else -offset)
    return _SplitTime(cell[: clock.start()] + (cell[-4:] if year else ""), seconds)


def _parse_dates(first_rows: dict[str, int], column: Column, given_order: DateOrder | None) -> dict[str, float]:
    """Return the start of each date, in the only order of day, month and year that all dates allow."""
    candidates: dict[DateOrder, dict[str, float]] = {order: {} for order in ([given_order] if given_order else _ORDERS)}
    for date, row in first_rows.items():
        for order in list(candidates):
            try:
                candidates[order][date] = _midnight(date, order, is_given=given_order is not None)
            except ValueError, OverflowError:
                del candidates[order]
        if not candidates:
            expected = "a valid date with a year, in the same order as the others, and in digits or English"
            raise CellError(column.lines[row], column.cells[row], expected)

    def span(order: DateOrder) -> float:
        return max(candidates[order].values(), default=0.0) - min(candidates[order].values(), default=0.0)

    # Almost any 15/03/26 could begin with a year. That is considered only if the first part changes most slowly.
    shortest_other_span = min((span(order) for order in candidates if order != "ymd"), default=math.inf)
    if "ymd" in candidates and span("ymd") >= shortest_other_span:
        del candidates["ymd"]
    midnights, *alternatives = candidates.values()
    for date, row in first_rows.items():
        if any(alternative[date] != midnights[date] for alternative in alternatives):
            hint = "add " + " or ".join(f"--date-order {order}" for order in candidates)
            expected = "an unambiguous date: no row shows which part is the day and which the month"
            raise CellError(column.lines[row], column.cells[row], expected, hint)
    return midnights


def _midnight(date: str, order: DateOrder, *, is_given: bool) -> float:
    """Return the start of a date. `order` applies unless the date shows its own. Raises `ValueError`."""
    if month_and_year := re.fullmatch(r"(\d\d?)/(\d{4})", date):
        return datetime(int(month_and_year[2]), int(month_and_year[1]), 1, tzinfo=UTC).timestamp()
    numeric = _NUMERIC_DATE.fullmatch(date)
    if numeric is None:
        return _midnight_with_month_name(date)
    parts = numeric.group(1, 3, 4)
    if len(parts[0]) == 4:
        order = "ymd"
    elif numeric["separator"] == "." and not is_given:  # Wherever dates have dots, the day comes before the month.
        order = "dmy"
    year_directive = "%Y" if len(parts[order.index("y")]) == 4 else "%y"
    directives = {"d": "%d", "m": "%m", "y": year_directive}
    date_format = " ".join(directives[part] for part in order)
    return datetime.strptime(" ".join(parts), date_format).replace(tzinfo=UTC).timestamp()


@functools.lru_cache(maxsize=1)
def _midnight_with_month_name(date: str) -> float:
    # The parser takes a missing part from the default, so two defaults reveal a missing year. Both are leap years.
    results = {parser.parse(date, default=datetime(year, 1, 1, tzinfo=UTC), ignoretz=True) for year in (2000, 2004)}
    if len(results) > 1 or not re.search(_MONTH, date):
        raise ValueError(date)
    return float(results.pop().replace(tzinfo=UTC).timestamp())
