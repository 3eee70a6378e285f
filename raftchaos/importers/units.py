"""Parsers for durations, schedules, percentages, sizes and rates in the notations of other tools."""

from __future__ import annotations

import math
import re
from typing import Final

from raftchaos.model.cron import CRON_MACROS

_SECONDS_PER_UNIT: Final = {
    "ns": 1e-9,
    "us": 1e-6,
    "µs": 1e-6,
    "ms": 1e-3,
    "s": 1.0,
    "m": 60.0,
    "h": 3600.0,
    "d": 86_400.0,
}
_DURATION_PATTERN: Final = re.compile(r"(\d+(?:\.\d+)?|\.\d+)(ns|us|µs|ms|s|m|h|d)")
_NUMBER_PATTERN: Final = re.compile(r"[-+]?(\d+(\.\d*)?|\.\d+)([eE][-+]?\d{1,2})?")
_SIZE_PATTERN: Final = re.compile(r"(\d+(?:\.\d+)?)\s*([kmgt]?)(i?)(b|bps)?", re.IGNORECASE)
_CRON_BY_INTERVAL_MINUTES: Final = {
    1: "* * * * *",
    **{minutes: f"*/{minutes} * * * *" for minutes in (2, 3, 4, 5, 6, 10, 12, 15, 20, 30)},
    60: CRON_MACROS["@hourly"],
    **{hours * 60: f"0 */{hours} * * *" for hours in (2, 3, 4, 6, 8, 12)},
    24 * 60: CRON_MACROS["@daily"],
    7 * 24 * 60: CRON_MACROS["@weekly"],
    30 * 24 * 60: CRON_MACROS["@monthly"],
}
"""The cron expression for each interval that cron can represent, keyed by minutes in ascending order."""

_PREFIX_EXPONENTS: Final = {"": 0, "k": 1, "m": 2, "g": 3, "t": 4}
_MAX_NUMBER_CHARACTERS: Final = 40
_MAX_MAGNITUDE: Final = 1e15
"""The limit on the absolute value of a parsed number.

It is the largest power of ten up to which a float represents every integer exactly.
"""


def parse_seconds(value: object) -> float | None:
    """Parse a number of seconds or a Go duration such as `1m30s`, `500ms` or `-10m`. Return None if invalid."""
    plain_number = parse_number(value)
    if plain_number is not None or not isinstance(value, str):
        return plain_number
    text = value.strip().removeprefix("@every").strip().lower()
    sign = -1 if text.startswith("-") else 1
    text = text.lstrip("+-").replace(" ", "")
    if not text or _DURATION_PATTERN.sub("", text):
        return None
    return tidy_number(
        sign * sum(float(count) * _SECONDS_PER_UNIT[unit] for count, unit in _DURATION_PATTERN.findall(text))
    )


def normalize_cron(line: str) -> tuple[str, bool]:
    """Convert a schedule such as `@every 10m` or `@daily` to a five-field cron expression.

    Return the expression and whether it matches the schedule exactly. If cron cannot express an interval, the next
    longer interval that cron can express is used. An interval of more than a month becomes one month.
    """
    line = line.strip()
    if not line.startswith("@every"):
        return CRON_MACROS.get(line, line), True
    # An unparsable interval is treated as infinite, so that it gives the rarest schedule rather than "every minute".
    requested_minutes = (parse_seconds(line) or math.inf) / 60
    minutes = next(
        (interval for interval in _CRON_BY_INTERVAL_MINUTES if interval >= requested_minutes),
        max(_CRON_BY_INTERVAL_MINUTES),
    )
    return _CRON_BY_INTERVAL_MINUTES[minutes], minutes == requested_minutes


def parse_number(value: object) -> float | None:
    """Parse a finite number, which may be given as a string. Return None for anything else."""
    if isinstance(value, str) and len(value) < _MAX_NUMBER_CHARACTERS and _NUMBER_PATTERN.fullmatch(value.strip()):
        value = float(value)
    if isinstance(value, bool) or not isinstance(value, int | float) or not abs(value) < _MAX_MAGNITUDE:
        return None
    return tidy_number(value)


def parse_percentage(value: object) -> float | None:
    """Parse a number that may end in a percent sign. Return None if invalid."""
    return parse_number(value.strip().removesuffix("%") if isinstance(value, str) else value)


def parse_size(value: object, *, binary: bool = False) -> int | None:
    """Parse a size such as `268435456`, `256MB`, `256MiB` or `1Gi` into bytes. Return None if invalid.

    Args:
        binary: Whether a prefix without `i`, such as `K`, also denotes a power of 1024.
    """
    plain_number = parse_number(value)
    if plain_number is not None:
        return int(plain_number)
    match = _SIZE_PATTERN.fullmatch(value.strip()) if isinstance(value, str) else None
    if match is None:
        return None
    base = 1024 if match[3] or binary else 1000
    return int(float(match[1]) * base ** _PREFIX_EXPONENTS[match[2].lower()])


def parse_tc_rate(rate: str) -> float:
    """Convert a tc(8) rate to kilobytes per second. In tc, `mbit` counts bits and `mbps` counts bytes."""
    units_per_byte = 1 if rate.lower().endswith("bps") else 8
    return tidy_number((parse_size(rate.lower().removesuffix("bit")) or 0) / (1000 * units_per_byte))


def tidy_number(value: float) -> float:
    """Remove floating-point noise, and return an int if possible: 9.000000000000002 becomes 9."""
    value = float(f"{value:.15g}")
    return int(value) if value.is_integer() else value
