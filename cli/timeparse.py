"""Parsing of timestamps: ISO 8601, or seconds or milliseconds since the epoch."""

from __future__ import annotations

import re
from datetime import UTC, datetime

from raftchaos.common.errors import UsageError

_MAX_EPOCH_SECONDS = 1e11
"""The threshold above which a number is read as milliseconds instead of seconds.

As seconds, this value is in the year 5138. As milliseconds, it is in 1973.
"""


def parse_timestamp(text: str) -> float:
    """Parse a timestamp into seconds since the epoch. The default time zone is UTC. Raises `ValueError`."""
    try:
        number = float(text)
    except ValueError:
        moment = datetime.fromisoformat(f"{text}-01" if re.fullmatch(r"\d{4}-\d\d", text) else text)
        return (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp()
    seconds = number if abs(number) < _MAX_EPOCH_SECONDS else number / 1000
    if not abs(seconds) < _MAX_EPOCH_SECONDS:
        raise ValueError(text)
    return seconds


def parse_time_option(text: str | None, option: str) -> float | None:
    """Parse the timestamp given for `option`, or return None if there is none. Raises `UsageError` if it is invalid."""
    try:
        return None if text is None else parse_timestamp(text)
    except ValueError:
        raise UsageError(
            f"found {option} {text!r}, expected ISO 8601 (2026-01-31T10:00:00Z) or seconds since the epoch"
        ) from None
