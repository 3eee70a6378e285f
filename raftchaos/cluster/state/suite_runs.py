"""The replicated state of suite runs.

The state machine keeps what the leader has decided and observed, and interprets little of it. The rules are in
`raftchaos.suites.runs.order`.
"""

import hashlib
import re
from typing import Annotated, Final

from msgspec import Meta

from raftchaos.cluster.state.cells import CellAmendment, CellResult
from raftchaos.common import limits
from raftchaos.common.records.record import Count, Record
from raftchaos.common.schema.suite_names import SuiteName
from raftchaos.common.verdict import EXIT_CODES, Verdict
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.cells import RestartEffect
from raftchaos.experiments.suite_plan import ServiceName, SuitePlan
from raftchaos.experiments.suites import (
    MAX_SUITE_EXPERIMENTS,
    SUITE_LEASE_SECONDS,
    ResolvedSuite,
    StopReason,
    SuiteOutcome,
    SuiteRunStatus,
    SystemPart,
)

MAX_SUITES: Final = 50
MAX_UNFINISHED_SUITE_RUNS: Final = 16
"""Enough for ten suites that are due at once."""
MAX_UNFINISHED_SUITE_RUNS_BEFORE_0_6: Final = 8
MAX_FINISHED_SUITE_RUNS: Final = 200
MAX_KEPT_RUNS_OF_SUITE: Final = 26
"""The number of finished runs that are kept of one suite: half a year of weekly ones."""
MAX_FINISHED_SUITE_RUNS_BYTES: Final = 768 * 1024
"""The encoded size beyond which the oldest finished runs lose their entries. The latest keeps them at first."""
MAX_ATTEMPTS: Final = 2
"""An experiment is tried once in its turn, and at most once more at the end."""
MAX_RESTARTS_OF_ATTEMPT: Final = 5
"""The most services that are restarted after one attempt."""
MAX_RESULT_BYTES: Final = 4 * 1024
"""The maximum encoded size of an `EntryResult`."""
MAX_NEW_ENTRY_BYTES: Final = 8 * 1024
"""The maximum encoded size of a `SuiteEntry` before its first attempt."""
MAX_COMPARISON_BYTES: Final = 32 * 1024
"""The maximum encoded size of a `Comparison`."""
WINDOW_MARGIN_MS: Final = 10_000
"""A run stops this long before the end of its time window, so that its last faults are reverted within the window."""
CONCLUSIVE_EXIT_CODES: Final = (EXIT_CODES[Verdict.PASSED], EXIT_CODES[Verdict.FAILED])
_TASK_SUFFIX_LENGTH: Final = 8

_Name = Annotated[str, Meta(max_length=limits.MAX_NAME_LENGTH)]
_TaskId = Annotated[str, Meta(max_length=limits.MAX_TASK_ID_LENGTH)]


class Attempt(Record, frozen=True, array_like=True):
    """One try of an experiment of a suite run, or a restart of a service that this try may have left broken."""

    experiment: _Name
    number: Count
    """The position among the experiment's attempts, from 1. It is 0 for the result of a resumed run."""
    is_restart: bool = False
    service: ServiceName | None = None
    """The service that is restarted. None in a restart before 0.6.0, which was always that of the tested service."""

    def task_id(self, suite_run: str) -> str:
        """Return the ID of the attempt's task, which is the same whichever leader starts it."""
        identity = f"{suite_run}/{self.experiment}/{self.number}/{self.is_restart}"
        name = self.experiment
        if self.service is not None:
            identity += f"/{self.service}"
            # The state machine derives the ID, so this must not depend on a rule for names that may change.
            name = re.sub(r"[^a-z0-9]+", "-", f"restart-{self.service.lower()}")[: limits.MAX_NAME_LENGTH].strip("-")
        return f"{name}-{hashlib.sha256(identity.encode()).hexdigest()[:_TASK_SUFFIX_LENGTH]}"


class EntryResult(Record, frozen=True, omit_defaults=True):
    """The leader's judgment of the task of an attempt."""

    task: _TaskId
    ended_ms: Count
    exit_code: Count
    """The exit code of a command that has waited for only this task."""
    judged_cell: bytes | None = None
    """The task's entry in `ClusterState.judged_cells` without its grounds, or None if it has none."""
    failed_check: str | None = None
    """The check of the suite that has failed before the run's first fault, and the cause."""
    is_conclusive: bool = False
    should_repeat: bool = False
    """Whether another attempt may well give a better result."""
    broken_service: ServiceName | None = None
    """The service or dependency that may have been broken at the end."""
    may_restart: bool = False
    """Whether a release before 0.6.0 has found a restart of `broken_service` to be the remedy."""
    may_be_weaker: bool = False
    """Whether the figures are worse than usual, which a repetition must confirm."""
    restart_order: Annotated[tuple[ServiceName, ...], Meta(max_length=MAX_RESTARTS_OF_ATTEMPT)] = ()
    """The services that are yet to be restarted, one at a time, until that helps."""


class ServiceRestart(Record, frozen=True, omit_defaults=True):
    """A restart of a service that one of an entry's tasks may have left broken."""

    after_task: _TaskId
    task: _TaskId | None = None
    """The task that has restarted the service, or None if the restart was refused."""
    has_succeeded: bool = False
    """Whether the users were well afterwards."""
    refusal: str | None = None
    service: ServiceName | None = None
    """None in a restart before 0.6.0, which was always that of the tested service."""
    effect: RestartEffect | None = None
    """None if the restart was refused, or took place before 0.6.0."""


class RestartOutcome(Record, frozen=True):
    """The effect of a restart, and what that changes in the result of the task that it has followed."""

    effect: RestartEffect
    result: EntryResult
    cell: CellAmendment | None
    """None if the cell stays as it is."""


class EntryHistory(Record, frozen=True, omit_defaults=True):
    """What the cluster knew of an experiment before a suite run attempted it."""

    expected_ms: Count = 0
    """The time that its task will probably take."""
    is_changed: bool = False
    """Whether it was edited since it last ran, or its service has had a new release."""
    last_run_ms: Count | None = None
    """The time at which it last ran to its end, if that is known."""
    earlier: CellResult | None = None
    """Its latest conclusive result."""


class SuiteEntry(Record, frozen=True, omit_defaults=True):
    """An experiment of a suite run, and what has become of it."""

    experiment: _Name
    environment: _Name = ""
    namespace: _Name = ""
    cell: CellDefinition | None = None
    history: EntryHistory = EntryHistory()
    attempts: Count = 0
    """The number of attempts that this run has started, or that were refused."""
    result: EntryResult | None = None
    """The result of the latest task."""
    refusal: str | None = None
    """The reason why the latest attempt was refused, if it was."""
    restarts: tuple[ServiceRestart, ...] = ()
    may_restart_service: bool = False
    """Whether there is a consent to restart the service if the experiment leaves it broken."""
    release: ServiceName | None = None
    """The release of the cell's service, if it is known."""
    is_excluded: bool = False
    """Whether the suite excludes the experiment, or no longer has it."""
    watched_callers: tuple[ServiceName, ...] = ()
    """The callers of the cell's service that the experiment watches. Only an entry that has yet to run keeps them."""

    @property
    def restart(self) -> ServiceRestart | None:
        """The last restart that has followed the latest task, if any."""
        latest_task = None if self.result is None else self.result.task
        return next((restart for restart in reversed(self.restarts) if restart.after_task == latest_task), None)

    @property
    def due_restarts(self) -> tuple[str, ...]:
        """The services that may be restarted next, in order. None follows a restart whose effect is not known."""
        if self.result is None or (self.restart is not None and self.restart.effect in (None, RestartEffect.UNKNOWN)):
            return ()
        if self.result.may_restart and self.result.broken_service is not None:
            return (self.result.broken_service,)
        tried = {restart.service for restart in self.restarts if restart.after_task == self.result.task}
        return tuple(service for service in self.result.restart_order if service not in tried)

    @property
    def broken_service(self) -> str | None:
        """The service that the latest task has left broken, unless a restart has cured it."""
        if self.result is None or (self.restart is not None and self.restart.has_succeeded):
            return None
        return self.result.broken_service

    @property
    def has_new_conclusion(self) -> bool:
        """Whether the run has itself got a conclusive result. A resumed run keeps results without an attempt."""
        if self.result is None or not self.attempts:
            return False
        return self.result.is_conclusive or (self.cell is None and self.result.exit_code in CONCLUSIVE_EXIT_CODES)


class KeptResult(Record, frozen=True, array_like=True):
    """The decision to take over the result of an experiment from the run that is resumed."""

    experiment: _Name
    should_repeat: bool
    is_still_broken: bool


class Comparison(Record, frozen=True, omit_defaults=True):
    """The differences between a suite and the running system."""

    untested: tuple[SystemPart, ...] = ()
    """The first of the untested services and links."""
    untested_count: Count = 0
    gone: tuple[SystemPart, ...] = ()


class SuiteRunOptions(Record, frozen=True, omit_defaults=True):
    """The choices of whoever starts a suite run."""

    is_attended: bool = False
    """Whether tasks start only while a client renews the run's lease."""
    resume: bool = False
    repaired: Annotated[tuple[ServiceName, ...], Meta(max_length=MAX_SUITE_EXPERIMENTS)] = ()
    """The services that work as intended, by the word of the user, whatever earlier tasks have left broken."""


class SuiteRun(Record, frozen=True, omit_defaults=True):
    """One execution of a suite. All times are wall-clock milliseconds, as stamped by a leader."""

    id: _TaskId
    name: SuiteName
    """The name of the suite."""
    submitted_ms: Count
    suite: ResolvedSuite | None
    """The suite as it was submitted or last saved. It is None once the run has finished, which discards its secrets."""
    entries: tuple[SuiteEntry, ...]
    """The handwritten experiments, and the planned cells that were attempted. An old finished run has lost them."""
    options: SuiteRunOptions = SuiteRunOptions()
    covers_system: bool = False
    """Whether the suite is meant to cover the system, so that anything untested is a gap."""
    is_scheduled: bool = False
    heeds_warnings: bool = False
    """Whether an experiment is held back by a warning about its targets, as those of schedules are."""
    owner: str = ""
    """The caller who counts as the submitter of the tasks."""
    token_id: str = ""
    """The ID of the API token that `owner` used, if any. Tasks start only while it is valid."""
    reserved_bytes: Count = 0
    """The maximum size of this record in a snapshot until the result of its next attempt has been stored."""
    window_ends_ms: Count | None = None
    renewed_ms: Count = 0
    """The time of the latest renewal of an attended run's lease."""
    began_ms: Count | None = None
    """The time at which the comparison and the entries' histories were recorded. No task starts before."""
    comparison: Comparison | None = None
    """None before the run has begun, or if the comparison has failed."""
    resumed_run: _TaskId | None = None
    current: Attempt | None = None
    """The attempt whose task has been submitted, and whose result has not been recorded."""
    idle_since_ms: Count = 0
    """The time at which the run began, got the result of its latest task, or last stopped waiting for another run."""
    stop_reason: StopReason | None = None
    ended_ms: Count | None = None
    outcome: SuiteOutcome | None = None
    waited_ms: Count = 0
    """How long the run has waited for earlier ones. Its time window has moved by that much."""
    revision: Count = 0
    """How often a save has replaced `suite`. A command that was planned from an earlier revision is refused."""
    plan: SuitePlan | None = None
    """The plan of the suite once the run has finished, until a later run of the suite has."""
    has_tested: bool | None = None
    """Whether any entry had a new conclusion. None while the run is unfinished, or if it finished before 0.6.0."""

    @property
    def untested_count(self) -> int:
        """The number of services and links that the comparison has found untested."""
        return 0 if self.comparison is None else self.comparison.untested_count

    @property
    def status(self) -> SuiteRunStatus:
        """The status that follows from the other fields."""
        if self.outcome is not None:
            return SuiteRunStatus.FINISHED
        if self.stop_reason is not None:
            return SuiteRunStatus.STOPPING
        return SuiteRunStatus.PENDING if self.began_ms is None else SuiteRunStatus.RUNNING

    @property
    def current_task(self) -> str | None:
        """The ID of the task of `current`."""
        return None if self.current is None else self.current.task_id(self.id)

    @property
    def waits_since_ms(self) -> int:
        """The time since which a run without a task has done nothing, and for which its window has not moved."""
        return self.submitted_ms + self.waited_ms if self.began_ms is None else self.idle_since_ms

    @property
    def stops_ms(self) -> int | None:
        """The time from which the time window allows no task, or None without a window."""
        return None if self.window_ends_ms is None else self.window_ends_ms - WINDOW_MARGIN_MS

    @property
    def lease_ends_ms(self) -> int | None:
        """The time from which the lease allows no further task, or None if the run is not attended."""
        return self.renewed_ms + int(1000 * SUITE_LEASE_SECONDS) if self.options.is_attended else None

    def is_out_of_time(self, now_ms: int) -> bool:
        """Return whether the time window is over."""
        return self.stops_ms is not None and now_ms >= self.stops_ms

    def lacks_lease(self, now_ms: int) -> bool:
        """Return whether the run is attended, and its lease has expired."""
        return self.lease_ends_ms is not None and now_ms >= self.lease_ends_ms

    def entry(self, experiment: str) -> SuiteEntry | None:
        """Return the entry of an experiment, or None if the run has none."""
        return next((entry for entry in self.entries if entry.experiment == experiment), None)
