"""Parses timestamps: ISO 8601, or a number since the epoch."""

import re
from collections.abc import Sequence
from datetime import UTC, datetime

_MONTH = re.compile(r"\d{4}-\d\d")
_NAIVE_EPOCH = datetime(1970, 1, 1)  # noqa: DTZ001 - subtracting it is much faster than adding a zone to each time
_MAX_EPOCH_SECONDS = 1e11
"""The threshold above which a number is read in the next smaller unit.

As seconds, this value is in the year 5138. As milliseconds, it is in 1973.
"""
_RECENT_TIMES = (datetime(1980, 1, 1, tzinfo=UTC).timestamp(), datetime(2100, 1, 1, tzinfo=UTC).timestamp())
_DATE_PARTS = {
    "Y": r"(?:19|20)\d\d",
    "y": r"\d\d",
    "m": r"(?:0[1-9]|1[0-2])",
    "d": r"(?:0[1-9]|[12]\d|3[01])",
}
_COMPACT_CLOCK = r"(?:(?:[01]\d|2[0-4])(?:[0-5]\d(?:[0-5]\d(?:\d{3}){0,2})?)?)?"
_COMPACT_DATES = tuple(
    re.compile("".join(_DATE_PARTS[part] for part in order) + _COMPACT_CLOCK)
    for order in ("Ymd", "dmY", "mdY", "ymd", "dmy", "mdy")
)
_MIN_DATE_DIGITS = 5
_LOST_ZEROS = ("", "0", "00", "000")
"""What a date may have lost as a number. January 2000 begins with 0001."""
_YEAR_FIRST = re.compile("{Y}(?:{m}(?:{d}{clock})?)?".format(**_DATE_PARTS, clock=_COMPACT_CLOCK))


def parse_timestamp(text: str) -> float:
    """Parse a timestamp into seconds since the epoch. The default time zone is UTC. Raises `ValueError`."""
    try:
        number = float(text)
    except ValueError:
        moment = datetime.fromisoformat(f"{text}-01" if _MONTH.fullmatch(text) else text)
        return moment.timestamp() if moment.tzinfo else (moment - _NAIVE_EPOCH).total_seconds()
    return epoch_seconds(number)


def epoch_seconds(number: float) -> float:
    """Convert seconds, milliseconds, microseconds or nanoseconds since the epoch into seconds. Raises `ValueError`."""
    for per_second in (1, 1e3, 1e6, 1e9):
        if abs(number / per_second) < _MAX_EPOCH_SECONDS:
            return number / per_second
    raise ValueError(number)


def is_recent(seconds: float) -> bool:
    """Return whether a time since the epoch is from 1980 to 2099. Any other number is more likely something else."""
    return _RECENT_TIMES[0] <= seconds < _RECENT_TIMES[1]


def spell_dates(numbers: Sequence[float]) -> bool:
    """Return whether the digits of all finite `numbers` are dates in one order, such as 2026013110 or 3101261000."""

    def spells_date(pattern: re.Pattern[str], number: float) -> bool:
        digits = str(int(number))
        if len(digits) < _MIN_DATE_DIGITS:
            return False
        return any(pattern.fullmatch(zeros + digits) for zeros in _LOST_ZEROS)

    return any(all(spells_date(pattern, number) for number in numbers) for pattern in _COMPACT_DATES)


def is_year_first(text: str) -> bool:
    """Return whether a text is a date without separators that begins with its year, such as 2026 or 20260131."""
    return _YEAR_FIRST.fullmatch(text) is not None
