"""The API's requests and responses for schedules and freezes."""

from typing import Annotated

from msgspec import Meta, field

from raftchaos.common.records.record import MAX_INT64
from raftchaos.common.schema.api_body import ApiObject, ApiRequestBody, ApiResponse, Reason, ShortText
from raftchaos.experiments.cells import CellPosition
from raftchaos.experiments.statuses import ConcurrencyPolicy
from raftchaos.verdicts.results.tasks import TaskId

TimestampMs = Annotated[int, Meta(ge=0, le=MAX_INT64, description="milliseconds since 1970-01-01 UTC")]


class FiringView(ApiObject, frozen=True, omit_defaults=True):
    """An occasion on which a schedule was due."""

    at_ms: int
    task: str = ""
    reason: str = ""
    """The reason why no task was started, or empty if a task was started."""
    outcome: str = ""
    """The task's verdict, or its status while it is unfinished; empty if the cluster no longer stores the task."""


class ScheduledStep(ApiObject, frozen=True, kw_only=True):
    """A step of a schedule's experiment, in brief."""

    name: str
    fault_types: tuple[str, ...]
    duration_seconds: float


class ScheduleView(ApiResponse, frozen=True, kw_only=True):
    """A schedule that starts an experiment at set times."""

    name: str
    description: str
    when: str
    """A cron expression, `once`, or the average interval between firings."""
    time_zone: str
    policy: ConcurrencyPolicy
    suspended: bool
    upcoming_ms: tuple[int, ...]
    """The next firing times that no freeze covers. There are none if the schedule is suspended or finished."""
    firings: tuple[FiringView, ...]
    """The most recent firings, oldest first."""
    digest: str
    """The hexadecimal digest of the schedule's document."""
    saved_by: str
    """The caller that last saved or resumed the schedule.

    If that caller used an API token, revoking that token suspends the schedule.
    """
    missing_secrets: tuple[str, ...] = ()
    """The secret values that a backup has left out. The schedule stays suspended until it is saved with them again."""
    steps: tuple[ScheduledStep, ...] = ()
    cell: CellPosition | None = None
    """The place of the experiment in the result matrix, if it has one."""
    acceptance: str | None = None
    """The reason for which a failure of that cell is accepted."""


class Schedules(ApiResponse, frozen=True, kw_only=True):
    """All schedules, sorted by name."""

    schedules: tuple[ScheduleView, ...]
    latest_tasks: dict[str, FiringView] = field(default_factory=dict)
    """By the name of a schedule, the latest kept task of that name, whether the schedule or a user has started it."""


class TriggerBody(ApiRequestBody, frozen=True):
    """A request to run the experiment of a schedule now."""

    id: TaskId = ""
    """The ID of the new task. The caller may choose it, so that the request can be retried safely."""


class FreezeBody(ApiRequestBody, frozen=True, kw_only=True):
    """A request for a freeze: a period during which the cluster accepts no tasks."""

    from_ms: TimestampMs
    to_ms: TimestampMs
    reason: Reason = ""
    id: ShortText = ""
    """An ID that the caller may choose, so that the request can be retried safely."""


class FreezeView(ApiObject, frozen=True):
    """A period during which the cluster accepts no tasks."""

    id: str
    from_ms: int
    to_ms: int
    reason: str


class Freezes(ApiResponse, frozen=True, kw_only=True):
    """The current and future freezes, sorted by start time."""

    freezes: tuple[FreezeView, ...]
