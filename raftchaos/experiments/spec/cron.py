"""Computation of the times at which a schedule is due. A schedule follows a cron line, fires once, or fires at random.

Only one server of the cluster computes each due time, and shares it through the replicated log. If each server computed
its own, they could disagree, because time zone rules change and libraries treat daylight saving time differently.

As in Debian's cron, a daily job runs exactly once a day. If a clock change skips the job's hour, the job runs right
after the change. If the hour is repeated, the job runs only the first time. The library cronsim does so,
whereas croniter 8.0.0 runs such a job twice.

The syntax also covers that of a Kubernetes CronJob, whose parser is `ParseStandard` of robfig/cron. That parser gives
two rare forms another meaning than Debian's cron, which prevails here. If one field of days is a star with a step, a
day must match both fields, not either. And weekdays such as `1/2` run to 7, which is Sunday, not to 6.
"""

import functools
import hashlib
import math
import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Final
from zoneinfo import ZoneInfo

lazy from cronsim import CronSim, CronSimError

from raftchaos.experiments.schedules import ScheduleTiming

_CRON_MACROS: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
"""The macros that cron and Kubernetes accept, and the cron lines that they stand for."""

_EVERY: Final = "@every "
_SECONDS_BY_UNIT: Final = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "μs": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "h": 3600}
"""The units of a duration in Go, such as `1h30m`."""
_DURATION_TERM: Final = re.compile(rf"([0-9]+\.?[0-9]*|\.[0-9]+)({'|'.join(_SECONDS_BY_UNIT)})")
_MAX_INTERVAL_SECONDS: Final = 2**63 // 10**9  # The longest duration in Go, about 292 years.
_WEEKDAYS: Final = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_WINDOW: Final = re.compile(r"(?:(\w{3})(?:-(\w{3}))? )?(\d{1,2}):([0-5]\d)-(\d{1,2}):([0-5]\d)")
_WINDOW_LOOKAHEAD_DAYS: Final = 8  # Every window opens within this many days.
_CRON_RESOLUTION_MS: Final = 60_000
# A shorter gap between random due times could round to zero milliseconds, and the schedule would fire twice.
_SHORTEST_GAP_SECONDS: Final = 0.002


@functools.lru_cache(maxsize=1024)  # Each listing asks again for the next few times of every schedule.
def next_due_ms(timing: ScheduleTiming, after_ms: int, name: str) -> int:
    """Return the first due time after `after_ms`, in milliseconds since the epoch, or 0 if there is none.

    For a random schedule, the gaps between due times are exponentially distributed. A random time outside the
    schedule's window (its allowed hours) is moved to a random point in the next window. The randomness is seeded with
    the schedule's `name` and `after_ms`, so the same arguments always give the same result.

    Raises:
        ValueError: The cron line or the window is invalid, or `timing` has no cron line, fixed time or mean interval.
    """
    if timing.at_ms:
        return timing.at_ms if timing.at_ms > after_ms else 0
    if timing.cron.startswith(_EVERY):
        # Counted from the epoch, the times stay the same when a schedule is saved again or the leader changes.
        interval_ms = 1000 * _interval_seconds(timing.cron)
        return (after_ms // interval_ms + 1) * interval_ms
    zone = ZoneInfo(timing.time_zone)
    if timing.cron:
        times_ms = map(_to_epoch_ms, _cron_times(timing.cron, datetime.fromtimestamp(after_ms / 1000, zone)))
        # When a clock change repeats an hour, cron times refer to its first occurrence and can precede `after_ms`.
        due_ms = next((time_ms for time_ms in times_ms if time_ms > after_ms), 0)
        if not due_ms:
            raise ValueError(f"the cron line {timing.cron!r} is never due")
        return due_ms
    if not timing.mean_seconds:
        # With a mean interval of zero, the schedule would be due all the time.
        raise ValueError("the schedule has no cron line, time or mean interval")
    gap_random, window_random = _uniform_pair(f"{name}/{after_ms}")
    gap_seconds = max(-math.log(1 - gap_random) * timing.mean_seconds, _SHORTEST_GAP_SECONDS)
    candidate = datetime.fromtimestamp(after_ms / 1000 + gap_seconds, zone)
    if not timing.window:
        return _to_epoch_ms(candidate)
    window_start, window_end = next(
        (start, end) for start, end in _window_intervals(timing.window, candidate) if end > candidate
    )
    if candidate >= window_start:
        return _to_epoch_ms(candidate)
    return _to_epoch_ms(window_start + window_random * (window_end - window_start))


def latest_due_ms(timing: ScheduleTiming, due_ms: int, now_ms: int) -> int:
    """Return the latest due time between `due_ms` and `now_ms`. Earlier missed times are skipped.

    Only a cron schedule can miss more than one due time. For any other schedule, the next due time is not computed
    until the cluster has handled the one at `due_ms`.
    """
    if not timing.cron:
        return due_ms
    latest_ms = due_ms
    lookback_ms = _CRON_RESOLUTION_MS
    # Search backward in doubling steps, since the cluster may have been down for weeks.
    while now_ms - lookback_ms > due_ms:
        if (first_ms := next_due_ms(timing, now_ms - lookback_ms, "")) <= now_ms:
            latest_ms = first_ms
            break
        lookback_ms *= 2
    while (next_ms := next_due_ms(timing, latest_ms, "")) <= now_ms:
        latest_ms = next_ms
    return latest_ms


def _interval_seconds(line: str) -> int:
    """Return the interval of a line such as `@every 1h30m`, in whole seconds and at least one, as in a CronJob."""
    duration = line.removeprefix(_EVERY)
    seconds = sum(float(number) * _SECONDS_BY_UNIT[unit] for number, unit in _DURATION_TERM.findall(duration))
    if not duration or _DURATION_TERM.sub("", duration) or seconds > _MAX_INTERVAL_SECONDS:
        raise ValueError(f"found the cron line {line!r}, expected a duration in h, m and s, such as @every 1h30m")
    return max(1, int(seconds))


def _cron_times(line: str, after: datetime) -> Iterator[datetime]:
    if line.lstrip().startswith(("TZ=", "CRON_TZ=")):
        raise ValueError(f"found a time zone in the cron line {line!r}, expected it in `timeZone`, as in a CronJob")
    fields = _CRON_MACROS.get(line.strip(), line).split()
    if len(fields) != 5:  # The library would also accept a sixth field for seconds.
        raise ValueError(f"found the cron line {line!r}, expected five fields, or a word such as @daily")
    try:
        return CronSim(" ".join(map(_to_debian_syntax, fields)), after)
    except CronSimError as error:
        raise ValueError(f"the cron line {line!r} is invalid: {error}") from None


def _to_debian_syntax(field: str) -> str:
    """Rewrite the forms of a field that cronsim lacks: `?` for `*`, surplus commas, and a range that ends on Sunday."""
    terms = [term.replace("?", "*") for term in field.upper().split(",") if term]
    return ",".join(term if term.startswith(("SUN-", "0-")) else term.replace("-SUN", "-7") for term in terms) or field


def _window_intervals(window: str, around: datetime) -> Iterator[tuple[datetime, datetime]]:
    """Yield the opening and closing time of each occurrence of a window such as `Mon-Fri 10:00-16:00`.

    The search for occurrences starts on the day before `around`.
    """
    match = _WINDOW.fullmatch(window.strip().lower())
    if match is None or any(day and day not in _WEEKDAYS for day in match.group(1, 2)):
        raise ValueError(f"found the window {window!r}, expected one such as Mon-Fri 10:00-16:00")
    if match[1]:
        first_day = _WEEKDAYS.index(match[1])
        last_day = _WEEKDAYS.index(match[2] or match[1])
    else:
        first_day = 0
        last_day = len(_WEEKDAYS) - 1
    weekdays = {(first_day + step) % 7 for step in range((last_day - first_day) % 7 + 1)}
    start_offset = timedelta(hours=int(match[3]), minutes=int(match[4]))
    end_offset = timedelta(hours=int(match[5]), minutes=int(match[6]))
    one_day = timedelta(days=1)
    if start_offset >= one_day or end_offset > one_day or start_offset == end_offset:
        raise ValueError(f"found the window {window!r}, expected two different times from 0:00 to 24:00")
    if end_offset < start_offset:  # The window spans midnight, and belongs to the day on which it opens.
        end_offset += one_day
    midnight = around.replace(hour=0, minute=0, second=0, microsecond=0, fold=0)
    for day_offset in range(-1, _WINDOW_LOOKAHEAD_DAYS):  # Yesterday's window may still be open.
        day_start = midnight + day_offset * one_day
        if day_start.weekday() in weekdays:
            yield day_start + start_offset, day_start + end_offset


def _uniform_pair(seed: str) -> tuple[float, float]:
    """Derive two pseudorandom numbers in [0, 1) from a seed."""
    digest = hashlib.sha256(seed.encode()).digest()
    return int.from_bytes(digest[:6]) / 2**48, int.from_bytes(digest[6:12]) / 2**48


def _to_epoch_ms(moment: datetime) -> int:
    return int(moment.astimezone(UTC).timestamp() * 1000)
