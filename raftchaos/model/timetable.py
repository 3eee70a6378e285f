"""When a schedule is due next. Asked by one peer, whose answer goes into the log: time zones change, and libraries
disagree where clocks do.

A daily job runs once on each day, also when its hour does not exist (then just after it) or exists twice (then the
first time), as Debian's cron does it.
"""

from __future__ import annotations

import hashlib
import math
import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Final
from zoneinfo import ZoneInfo

from raftchaos.model.schedules import When

SHORT: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
"""Cron lines by the words that cron, and Kubernetes, take for them."""

_FIELDS: Final = {"minute": 60, "hour": 24, "day": 31, "month": 12, "weekday": 7}
"""The fields of a cron line and how many values each has: a longer step would be due once in each round of them."""
_DAYS: Final = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_WINDOW: Final = re.compile(r"(?:(\w{3})(?:-(\w{3}))? )?(\d{1,2}):([0-5]\d)-(\d{1,2}):([0-5]\d)")
_AHEAD: Final = 8  # days: within them every window opens
_SPAN_MS: Final = 60_000  # a cron line has no two moments within a minute
_SHORTEST_GAP_SECONDS: Final = 0.002  # a shorter random gap could round to the same millisecond, which would fire twice


def following(when: When, after_ms: int, name: str) -> int:
    """The first moment after this one, in milliseconds since 1970; 0 if there is none.

    Random moments follow from `name` and `after_ms`: a second call gives the same. Raises ValueError for a cron
    line or a window that cannot be read.
    """
    if when.at_ms:
        return when.at_ms if when.at_ms > after_ms else 0
    zone = ZoneInfo(when.time_zone)
    if when.cron:
        moments = map(_ms, _cron(when.cron, datetime.fromtimestamp(after_ms / 1000, zone)))
        found = next((moment for moment in moments if moment > after_ms), 0)  # an hour that comes twice: the first one
        if not found:
            raise ValueError(f"found the cron line {when.cron!r}, which is never due")
        return found
    if not when.mean_seconds:
        raise ValueError("found no time")  # else it would be due at every moment
    first, second = _chances(f"{name}/{after_ms}")
    gap_seconds = max(-math.log(1 - first) * when.mean_seconds, _SHORTEST_GAP_SECONDS)
    drawn = datetime.fromtimestamp(after_ms / 1000 + gap_seconds, zone)
    if not when.window:
        return _ms(drawn)
    opens, closes = next(span for span in _spans(when.window, drawn) if span[1] > drawn)
    return _ms(drawn if drawn >= opens else opens + second * (closes - opens))


def latest(when: When, due_ms: int, now_ms: int) -> int:
    """Of all moments of a cron line from `due_ms` to now the last one, since nothing piles up; of others there is no
    second before the first is over."""
    if not when.cron:
        return due_ms
    found = due_ms
    span = _SPAN_MS
    while now_ms - span > due_ms:  # back from now in growing steps: an outage may have lasted for weeks
        if (first := following(when, now_ms - span, "")) <= now_ms:
            found = first
            break
        span *= 2
    while (more := following(when, found, "")) <= now_ms:
        found = more
    return found


def _cron(line: str, after: datetime) -> Iterator[datetime]:
    from cronsim import CronSim, CronSimError

    fields = SHORT.get(line.strip(), line)
    if len(fields.split()) != 5:  # the library also takes one for seconds
        raise ValueError(f"found the cron line {line!r}, expected five fields, or a word such as @daily")
    for field, (unit, size) in zip(fields.split(), _FIELDS.items(), strict=True):
        if any(step.isdigit() and int(step) > size for step in re.findall(r"/(\w+)", field)):
            raise ValueError(
                f"found {field} for the {unit} of the cron line {line!r}, expected a step of at most {size}: no line "
                "says more; `meanSecondsBetween` does"
            )
    try:
        return CronSim(fields, after)
    except CronSimError as error:
        raise ValueError(f"found the cron line {line!r}: {error}") from None


def _spans(window: str, around: datetime) -> Iterator[tuple[datetime, datetime]]:
    """When the window opens and closes, from the day of `around` on."""
    found = _WINDOW.fullmatch(window.strip().lower())
    if found is None or any(day and day not in _DAYS for day in found.group(1, 2)):
        raise ValueError(f"found the window {window!r}, expected one such as Mon-Fri 10:00-16:00")
    first = _DAYS.index(found[1]) if found[1] else 0
    last = _DAYS.index(found[2]) if found[2] else first if found[1] else 6
    days = {(first + step) % 7 for step in range((last - first) % 7 + 1)}
    opens = timedelta(hours=int(found[3]), minutes=int(found[4]))
    closes = timedelta(hours=int(found[5]), minutes=int(found[6]))
    day = timedelta(days=1)
    if opens >= day or closes > day or opens == closes:
        raise ValueError(f"found the window {window!r}, expected two different times from 0:00 to 24:00")
    if closes < opens:  # over midnight, from the night of each of its days
        closes += day
    midnight = around.replace(hour=0, minute=0, second=0, microsecond=0, fold=0)
    for ahead in range(-1, _AHEAD):  # that of yesterday may still be open
        begins = midnight + ahead * day
        if begins.weekday() in days:
            yield begins + opens, begins + closes


def _chances(text: str) -> tuple[float, float]:
    """Two numbers from 0 to below 1 that follow from a text."""
    digest = hashlib.sha256(text.encode()).digest()
    return int.from_bytes(digest[:6]) / 2**48, int.from_bytes(digest[6:12]) / 2**48


def _ms(moment: datetime) -> int:
    return int(moment.astimezone(UTC).timestamp() * 1000)
