"""Times, shares and sizes as other tools write them."""

from __future__ import annotations

import math
import re
from typing import Final

from raftchaos.model.timetable import SHORT

_TIMES: Final = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0, "d": 86_400.0}
_TIME: Final = re.compile(r"(\d+(?:\.\d+)?|\.\d+)(ns|us|µs|ms|s|m|h|d)")
_NUMBER: Final = re.compile(r"[-+]?(\d+(\.\d*)?|\.\d+)([eE][-+]?\d{1,2})?")
_SIZE: Final = re.compile(r"(\d+(?:\.\d+)?)\s*([kmgt]?)(i?)(b|bps)?", re.IGNORECASE)
_EVERY: Final = {
    1: "* * * * *",
    **{minutes: f"*/{minutes} * * * *" for minutes in (2, 3, 4, 5, 6, 10, 12, 15, 20, 30)},
    60: SHORT["@hourly"],
    **{hours * 60: f"0 */{hours} * * *" for hours in (2, 3, 4, 6, 8, 12)},
    24 * 60: SHORT["@daily"],
    7 * 24 * 60: SHORT["@weekly"],
    30 * 24 * 60: SHORT["@monthly"],
}
"""Cron lines by their interval in minutes."""

_POWERS: Final = {"": 0, "k": 1, "m": 2, "g": 3, "t": 4}


def seconds(value: object) -> float | None:
    """A time as a number of seconds, or as Go writes it: 1m30s, 500ms, -10m. None if it is neither."""
    found = number(value)
    if found is not None or not isinstance(value, str):
        return found
    text = value.strip().removeprefix("@every").strip().lower()
    sign = -1 if text.startswith("-") else 1
    text = text.lstrip("+-").replace(" ", "")
    if not text or _TIME.sub("", text):
        return None
    return whole(sign * sum(float(count) * _TIMES[unit] for count, unit in _TIME.findall(text)))


def cron(line: str) -> tuple[str, bool]:
    """A cron line of five fields from one that may be short, as `@every 10m` or `@daily`, and whether it means the
    same: for intervals that no cron line says, it has the next longer one."""
    line = line.strip()
    if not line.startswith("@every"):
        return SHORT.get(line, line), True
    wanted = (seconds(line) or math.inf) / 60  # what cannot be read must not mean every minute
    minutes = next((known for known in _EVERY if known >= wanted), max(_EVERY))
    return _EVERY[minutes], minutes == wanted


def number(value: object) -> float | None:
    """A finite number, also as text; None for anything else."""
    if isinstance(value, str) and len(value) < 40 and _NUMBER.fullmatch(value.strip()):
        value = float(value)
    if isinstance(value, bool) or not isinstance(value, int | float) or not abs(value) < 1e15:
        return None
    return whole(value)


def percentage(value: object) -> float | None:
    """A number that may have a percent sign."""
    return number(value.strip().removesuffix("%") if isinstance(value, str) else value)


def size(value: object, *, binary: bool = False) -> int | None:
    """Bytes from 268435456, 256MB, 256MiB or 1Gi; `binary`: a plain K is 1024, too."""
    found = number(value)
    if found is not None:
        return int(found)
    match = _SIZE.fullmatch(value.strip()) if isinstance(value, str) else None
    if match is None:
        return None
    base = 1024 if match[3] or binary else 1000
    return int(float(match[1]) * base ** _POWERS[match[2].lower()])


def bandwidth(rate: str) -> float:
    """Kilobytes a second from a rate of tc: `mbit` are bits, `mbps` bytes."""
    bits = 1 if rate.lower().endswith("bps") else 8
    return whole((size(rate.lower().removesuffix("bit")) or 0) / (1000 * bits))


def whole(value: float) -> float:
    """The same number, without a fraction that is zero or only comes from rounding: 9, not 9.000000000000002."""
    value = float(f"{value:.15g}")
    return int(value) if value.is_integer() else value
