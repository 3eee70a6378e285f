"""Problems: the ways in which scheduled work stops, or a service stays down, without anybody having asked for it.

`raftchaos.suites.problems` finds them in the state. Each has a `key`, which stays the same for as long as it lasts.
"""

from enum import StrEnum
from typing import Annotated, Final

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.records.record import Count, Record

MAX_BROKEN_SERVICES: Final = 200
MAX_SERVICES_OF_TASK: Final = 32
MAX_ANNOUNCED_PROBLEMS: Final = 1_200
"""More than can be open at once, given the limits on suites, runs, schedules, objectives and broken services."""
MAX_PROBLEMS_OF_NOTICE: Final = 5

_Text = Annotated[str, Meta(max_length=limits.MAX_REASON_LENGTH)]
ProblemKey = _Text
ServiceKey = tuple[str, str]


class WorkKind(StrEnum):
    """The kinds of work that a user saves, and that the cluster then does by itself."""

    SUITE = "suite"
    SCHEDULE = "schedule"
    OBJECTIVE = "objective"


class OverdueCause(StrEnum):
    """The reason why a suite is overdue."""

    SKIPPED = "skipped"
    """The leader has skipped its run."""
    NOT_STARTED = "notStarted"
    """No leader has started or skipped its run."""
    STUCK = "stuck"
    """Its run makes no progress, or waits for one that makes none."""


class SuspensionCause(StrEnum):
    """The reason why the cluster has suspended something."""

    REVOKED = "revoked"
    """The owner's token no longer exists."""
    RESTORED = "restored"
    """The cluster was restored from a backup."""


class _Problem(Record, frozen=True, kw_only=True, tag_field="kind"):
    """The fields that all problems have."""

    name: _Text
    """The name of the suite, the schedule, the objective or the service."""
    since_ms: Count | None
    """The time at which the problem began, if that is known."""


class OverdueSuite(_Problem, frozen=True, kw_only=True, tag="overdueSuite"):
    """A suite whose run was due, and has not taken place."""

    cause: OverdueCause
    skip_reason: _Text | None = None
    stuck_run: _Text | None = None

    @property
    def key(self) -> str:
        """The identity of the problem. Further skipped runs continue it."""
        return f"overdue/{self.name}"


class NothingTested(_Problem, frozen=True, kw_only=True, tag="nothingTested"):
    """A suite whose latest run has ended without a conclusive result."""

    run: _Text

    @property
    def key(self) -> str:
        """The identity of the problem. Further such runs continue it."""
        return f"untested/{self.name}"


class Suspension(_Problem, frozen=True, kw_only=True, tag="suspension"):
    """A suite, a schedule or an objective that the cluster has suspended."""

    work: WorkKind
    cause: SuspensionCause
    owner: _Text
    """The name of the caller who had saved or resumed it."""

    @property
    def key(self) -> str:
        """The identity of the problem."""
        return suspension_key(self.work, self.name)


class BrokenService(_Problem, frozen=True, kw_only=True, tag="brokenService"):
    """A service that a task has left broken. If the experiment names no service, `name` is that of the experiment."""

    environment: _Text
    task: _Text | None = None
    """None if a release before 0.6.0 has found the damage. So is `experiment`."""
    experiment: _Text | None = None

    @property
    def key(self) -> str:
        """The identity of the problem. A later task has found the service well, so its damage is a new problem."""
        return f"broken/{self.task or ''}/{self.environment}/{self.name}"

    @property
    def service_key(self) -> ServiceKey:
        """The environment and the name."""
        return self.environment, self.name


Problem = OverdueSuite | NothingTested | Suspension | BrokenService

_ServiceNames = Annotated[tuple[_Text, ...], Meta(max_length=MAX_SERVICES_OF_TASK)]


class ServiceHealth(Record, frozen=True, omit_defaults=True):
    """The health of services after a finished task. The names are those of `damage.short_name`."""

    broken: _ServiceNames = ()
    seen_well: _ServiceNames = ()
    """The services whose probes have passed. They may have other instances, which the task has not watched."""
    restarted: _ServiceNames = ()
    """The services that the task has restarted, and that have come back."""


class Announcement(Record, frozen=True):
    """The content of one notice: a problem, or the first of several suspensions that have one cause."""

    problems: Annotated[tuple[Problem, ...], Meta(min_length=1, max_length=MAX_PROBLEMS_OF_NOTICE)]
    omitted_count: Count = 0


def suspension_key(work: WorkKind, name: str) -> str:
    """Return the key of the suspension of a suite, a schedule or an objective."""
    return f"suspended/{work}/{name}"
