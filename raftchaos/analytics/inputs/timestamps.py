"""Parses timestamps: ISO 8601, or a number since the epoch."""

import re
from datetime import datetime

_MONTH = re.compile(r"\d{4}-\d\d")
_NAIVE_EPOCH = datetime(1970, 1, 1)  # noqa: DTZ001 - subtracting it is much faster than adding a zone to each time
_MAX_EPOCH_SECONDS = 1e11
"""The threshold above which a number is read in the next smaller unit.

As seconds, this value is in the year 5138. As milliseconds, it is in 1973.
"""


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
