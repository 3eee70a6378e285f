"""The `schedule` of an experiment, which makes the cluster run the experiment at certain times.

A firing normally starts a task.
"""

from datetime import datetime, tzinfo
from typing import Annotated, Any, Final
lazy from zoneinfo import ZoneInfo

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.schema.base import Constraint, SchemaOverride, Shorthand, SpecModel
from raftchaos.common.schema.violations import FieldConflict, InvalidValue, Violation
from raftchaos.experiments.schedules import ScheduleTiming
lazy from raftchaos.experiments.spec.cron import next_due_ms

_ARBITRARY_TIME_MS: Final = 1_800_000_000_000
"""The time that validation uses as "now" to compute a schedule's next due time.

Whether a schedule is valid does not depend on this value.
"""
_MAX_MEAN_INTERVAL_SECONDS: Final = 366 * 86_400.0


def _load_time_zone(name: str) -> tzinfo:
    return ZoneInfo(name)


def _is_time_zone(name: str) -> bool:
    try:
        _load_time_zone(name)
    except KeyError, OSError, ValueError:
        return False
    return True


def _is_iso_datetime(text: str) -> bool:
    try:
        datetime.fromisoformat(text)
    except ValueError:
        return False
    return True


class ScheduleSpec(SpecModel):
    """The times at which the experiment runs. Exactly one of `cron`, `at` and `meanSecondsBetween` is required."""

    cron: Annotated[
        Annotated[str, Meta(max_length=100)] | None,
        "A CronJob's schedule: minute, hour, day, month and weekday; @daily and the like; or @every 90m (from 1970).",
    ] = None
    at: Annotated[
        Annotated[str, Meta(max_length=40), Constraint(_is_iso_datetime, "a date and a time, such as 2027-01-31T14:30")]
        | None,
        "Runs the experiment once, at this date and time, such as 2027-01-31T14:30.",
    ] = None
    mean_seconds_between: Annotated[
        Annotated[float, Meta(ge=60, le=_MAX_MEAN_INTERVAL_SECONDS)] | None,
        "Runs the experiment at random times with this mean interval, in seconds, from a minute to a year.",
    ] = None
    window: Annotated[
        Annotated[str, Meta(max_length=40)] | None,
        "The hours to which random times are restricted, such as `Mon-Fri 10:00-16:00` or `22:00-6:00`; if omitted, "
        "any time.",
    ] = None
    time_zone: Annotated[
        str,
        Meta(max_length=60),
        Constraint(_is_time_zone, "a time zone such as Europe/Berlin"),
        "Time zone for cron, at and window, such as Europe/Berlin; default UTC.",
    ] = "UTC"
    starting_deadline_seconds: Annotated[
        float,
        Meta(gt=0, le=limits.MAX_STEP_DURATION),
        "How late a task may still start if the cluster had no majority when the task was due, in seconds, above 0, at "
        "most a day; default 300. If several starts were missed, only the last one takes place.",
    ] = limits.STARTING_DEADLINE
    suspend: Annotated[bool, "Whether the schedule is suspended; default false."] = False
    run_despite_warnings: Annotated[
        bool,
        'Whether a task starts although it could make an "Act now" warning worse, or although the warnings that '
        "concern it are unknown; default false.",
    ] = False
    history_limit: Annotated[
        int,
        Meta(ge=1, le=limits.MAX_SCHEDULE_FIRINGS),
        "Number of recent firings that `raftchaos schedule show` lists, 1 to 50; default 10.",
    ] = 10

    def validate(self) -> Violation | None:
        triggers = [name for name in ("cron", "at", "mean_seconds_between") if getattr(self, name) is not None]
        if len(triggers) != 1:
            return FieldConflict("exactly one of cron, at and meanSecondsBetween")
        if self.window is not None and self.mean_seconds_between is None:
            return FieldConflict("window only together with meanSecondsBetween")
        if self.window is not None and not self.window.strip():
            return InvalidValue("a window such as Mon-Fri 10:00-16:00, or none")
        try:
            # Computing a due time validates the cron expression and the window. The result is not needed.
            next_due_ms(self.to_timing(), _ARBITRARY_TIME_MS, "")
        except ValueError as error:
            return InvalidValue(f"a valid schedule ({error})")
        return super().validate()

    def to_timing(self) -> ScheduleTiming:
        """Return the timing in the form that the cluster stores."""
        at_ms = 0  # Zero means that `at` is not set.
        if self.at is not None:
            moment = datetime.fromisoformat(self.at)
            moment = moment if moment.tzinfo else moment.replace(tzinfo=_load_time_zone(self.time_zone))
            at_ms = max(1, int(moment.timestamp() * 1000))
        mean_seconds = self.mean_seconds_between or 0.0
        return ScheduleTiming(self.cron or "", at_ms, mean_seconds, self.window or "", self.time_zone)


def _expand_cron_shorthand(value: Any) -> Any:
    return {"cron": value} if isinstance(value, str) else value


ScheduleField = Annotated[
    ScheduleSpec | None,
    Shorthand(_expand_cron_shorthand),
    SchemaOverride({"anyOf": [{"type": "string"}, {"type": "object"}]}),
]
"""The type of `spec.schedule`. A plain string is short for `{cron: STRING}`."""
