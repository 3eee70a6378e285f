"""Parsing of the options that hold a time or a span of time."""

import math
import re
import time
from typing import Final

import click

from raftchaos.analytics.inputs.timestamps import is_year_first, parse_timestamp
from raftchaos.analytics.results.views import MONTH_SECONDS
from raftchaos.cli.options import duration_seconds
from raftchaos.common.errors import UsageError

_CALENDAR_UNITS: Final = {"y": 12 * MONTH_SECONDS, "mo": MONTH_SECONDS, "w": 7 * 86_400}


def parse_time_option(text: str | None, option: str) -> float | None:
    """Parse a timestamp, or a span before now such as `7d`, or return None if there is none. Raises `UsageError`."""
    if text is None:
        return None
    if is_year_first(text):
        raise UsageError(
            f"found {option} {text!r}, which could be a date or seconds since 1970",
            hint=f"write a date as 2026-01-31 or 2026-01-31T10:00:00Z, and seconds as {text}.0",
        )
    try:
        if re.fullmatch(r"([\d.]{1,9}[a-z]+)+", text):
            return time.time() - span_seconds(text)
        return parse_timestamp(text)
    except ValueError, click.BadParameter:
        raise UsageError(
            f"found {option} {text!r}, expected a span before now (7d), ISO 8601 (2026-01-31T10:00:00Z) "
            "or seconds since the epoch"
        ) from None


def span_seconds(text: str) -> float:
    """Parse a length of time as `duration_seconds` does, or in weeks, months or years: 2w, 12mo, 11y."""
    match = re.fullmatch(r"(\d{1,4})(y|mo|w)", text)
    return int(match[1]) * _CALENDAR_UNITS[match[2]] if match else duration_seconds(text)


def format_span(seconds: float) -> str:
    """Format a length of time in the notation of `span_seconds`."""
    for unit, size in (("y", 12 * MONTH_SECONDS), ("mo", MONTH_SECONDS), ("d", 86_400), ("h", 3_600), ("m", 60)):
        count = seconds / size
        if count >= 1 and math.isclose(count, round(count)):
            return f"{count:.0f}{unit}"
    return f"{seconds:.10g}s"
