"""The replicated state of schedules and freezes.

Each execution of a schedule is a task.
"""

import hashlib
from collections.abc import Iterable
from typing import Annotated, Final, Self

from msgspec import Meta
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.identity.impersonation import restricting
from raftchaos.common.records.record import Count, Finite, Record, pack
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import ConcurrencyPolicy

MAX_SCHEDULES: Final = 100

EpochMs = Annotated[int, Meta(ge=0, le=253_402_300_799_000)]
"""Milliseconds since 1970-01-01 UTC, up to the year 9999."""


class ScheduleTiming(Record, frozen=True, omit_defaults=True):
    """The times at which a schedule is due: by a cron expression, once, or at random with a given mean interval."""

    cron: str = ""
    at_ms: EpochMs = 0
    mean_seconds: Finite = 0.0
    window: str = ""
    """The hours to which random times are confined, such as `Mon-Fri 10:00-16:00`, or "" for no restriction."""
    time_zone: str = "UTC"


class Firing(Record, frozen=True, omit_defaults=True):
    """The record of one occasion on which a schedule was due."""

    at_ms: EpochMs
    task: str = ""
    """The ID of the task that was started, or "" if none was."""
    reason: str = ""
    """The reason why no task was started."""
    was_frozen: bool = False
    """Whether it was skipped during a freeze, which may have been removed since. Releases before 0.6.0 left it out."""


class _ScheduleBase(Record, frozen=True, kw_only=True):
    """The settings, the owner and the history that the schedules of experiments and of suites both have."""

    starting_deadline_seconds: Finite = limits.STARTING_DEADLINE
    """The maximum time by which a task may start late, if the cluster had no quorum or leader at the due time."""
    history_limit: Annotated[int, Meta(ge=1, le=limits.MAX_SCHEDULE_FIRINGS)] = 10
    """The maximum number of entries in `firings`."""
    suspended: bool = False
    next_due_ms: EpochMs = 0
    """The next due time, or 0 if there is none."""
    planned_ms: EpochMs = 0
    """The time at which `next_due_ms` was computed, by the clock of the replicated log."""
    firings: Annotated[tuple[Firing, ...], Meta(max_length=limits.MAX_SCHEDULE_FIRINGS)] = ()
    """The most recent firings, oldest first."""
    saved_by: str = ""
    """The name of the caller who last saved or resumed the schedule, and who counts as the submitter of its tasks."""
    saved_with_token: bool = False
    """Whether `saved_by` used an API token. If so, the schedule starts tasks until that token is revoked."""
    token_id: str = ""
    """The ID of the API token that `saved_by` used."""
    run_despite_warnings: bool = False
    """Whether a task starts although a metric of a target node is, or may be, beyond its limit."""

    @property
    def definition(self) -> Self:
        """The schedule without its history, owner and `suspended` flag."""
        return replace(
            self,
            suspended=False,
            next_due_ms=0,
            planned_ms=0,
            firings=(),
            saved_by="",
            saved_with_token=False,
            token_id="",
        )


class Schedule(_ScheduleBase, frozen=True):
    """An experiment that the cluster starts at scheduled times."""

    name: str
    """The name of the experiment."""
    orchestration: ResolvedOrchestration
    timing: ScheduleTiming
    policy: ConcurrencyPolicy = ConcurrencyPolicy.FORBID

    @property
    def without_repairs(self) -> Schedule:
        """The schedule as it is stored: `repaired_services` counts when it is saved, and not at each firing."""
        return replace(self, orchestration=replace(self.orchestration, repaired_services=()))

    @property
    def digest(self) -> str:
        """The hexadecimal SHA-256 of the schedule's definition, excluding its history, owner and `suspended` flag."""
        definition = self.without_repairs.definition
        experiment = replace(definition.orchestration, impersonation=restricting(self.orchestration.impersonation))
        return hashlib.sha256(pack(replace(definition, orchestration=experiment))).hexdigest()


class SuiteSchedule(_ScheduleBase, frozen=True):
    """The times at which the cluster starts a saved suite. Its firings name suite runs in place of tasks."""

    name: str
    """The name of the suite."""
    timing: ScheduleTiming


AnySchedule = Schedule | SuiteSchedule


class Freeze(Record, frozen=True):
    """A period in which the cluster accepts no tasks."""

    id: str
    from_ms: Count
    to_ms: Count
    reason: str


def is_frozen_at(freezes: Iterable[Freeze], at_ms: int) -> bool:
    """Return whether one of these freezes covers a time."""
    return any(freeze.from_ms <= at_ms < freeze.to_ms for freeze in freezes)


def was_skipped_by_freeze(firing: Firing, freezes: Iterable[Freeze]) -> bool:
    """Return whether a firing has started nothing because a user had asked for that."""
    return not firing.task and (firing.was_frozen or is_frozen_at(freezes, firing.at_ms))
