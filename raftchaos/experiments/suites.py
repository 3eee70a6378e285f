"""Suites in the form that the cluster stores, and the terms in which their runs are described."""

import hashlib
from enum import StrEnum
from typing import Annotated, Final

from msgspec import Meta
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.records.record import Count, Record, pack
from raftchaos.common.schema.api_body import ApiObject
from raftchaos.experiments.cell_definition import MAX_CELL_TEXT_LENGTH
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.schedules import SuiteSchedule
from raftchaos.experiments.secrets import without_secrets
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.probes.spec.resolved import BoundedName

MAX_SUITE_EXPERIMENTS: Final = 300
"""About as many as fit into one request, and into one entry of the log."""
MAX_KNOWN_PARTS: Final = 2_000
SUITE_LEASE_SECONDS: Final = 15.0
"""An attended suite run starts no task this long after its last renewal. It outlasts an election on a busy cluster."""
SUITE_RENEWAL_SECONDS: Final = SUITE_LEASE_SECONDS / 5
"""The interval at which a client should renew that lease."""

ServiceName = Annotated[str, Meta(max_length=MAX_CELL_TEXT_LENGTH)]


class SystemPart(ApiObject, frozen=True):
    """A service of the running system or, if `dependency` is set, its link to that dependency."""

    service: ServiceName
    dependency: ServiceName | None = None


class ResolvedSuite(Record, frozen=True, omit_defaults=True):
    """A complete, self-contained suite that is ready to be run."""

    name: BoundedName
    experiments: Annotated[tuple[ResolvedOrchestration, ...], Meta(min_length=1, max_length=MAX_SUITE_EXPERIMENTS)]
    """The experiments in the order of their files. Their names are unique."""
    description: str = ""
    known: Annotated[tuple[SystemPart, ...], Meta(max_length=MAX_KNOWN_PARTS)] | None = None
    """What `init --all` has decided on, or None if the suite is not meant to cover the whole system."""
    window_seconds: Annotated[float, Meta(gt=0, le=limits.MAX_DEADLINE)] | None = None
    may_restart_services: bool = False
    """Whether the suite has the consent `restartService`."""

    @property
    def secret_values(self) -> list[str]:
        """The values that must not be shown."""
        return [value for experiment in self.experiments for value in experiment.secret_values]

    @property
    def missing_secrets(self) -> list[str]:
        """The sorted names of the secrets that a backup has left out."""
        return sorted({name for experiment in self.experiments for name in experiment.missing_secrets})

    def without_secrets(self) -> ResolvedSuite:
        """Return the suite with a placeholder for each secret value. It can be shown, but not run."""
        return replace(self, experiments=tuple(map(without_secrets, self.experiments)))

    def may_restart_after(self, experiment: str) -> bool:
        """Return whether the suite or an experiment opts in to a restart of the service that it has left broken."""
        return self.may_restart_services or Consent.RESTART_SERVICE in self.experiment(experiment).consents

    def experiment(self, name: str) -> ResolvedOrchestration:
        """Return the experiment with a name that the suite is known to have."""
        return next(experiment for experiment in self.experiments if experiment.name == name)


class SavedSuite(Record, frozen=True):
    """A suite that the cluster keeps, so that a schedule or an operator can start it."""

    suite: ResolvedSuite
    schedule: SuiteSchedule | None = None
    saved_by: str = ""

    @property
    def name(self) -> str:
        """The name of the suite."""
        return self.suite.name

    @property
    def digest(self) -> str:
        """The hexadecimal SHA-256 of the suite's definition, excluding its history, owner and `suspended` flag."""
        schedule = None if self.schedule is None else self.schedule.definition
        return hashlib.sha256(pack((self.suite, schedule))).hexdigest()


class SuiteRunStatus(StrEnum):
    """The status of a suite run."""

    PENDING = "pending"
    """The run waits for an earlier one, or is being compared with the running system."""
    RUNNING = "running"
    STOPPING = "stopping"
    """The run starts no further task, and waits for its last one."""
    FINISHED = "finished"


class StopReason(StrEnum):
    """The reason why a suite run has ended before it was complete."""

    CANCELLED = "cancelled"
    HALTED = "halted"
    FROZEN = "frozen"
    """A freeze has begun."""
    OUT_OF_TIME = "outOfTime"
    """The time window has ended, or has no room for any of the remaining experiments."""
    ABANDONED = "abandoned"
    """The command that attended the run has stopped renewing its lease."""
    TOKEN_INVALID = "tokenInvalid"
    """The token of the run's owner was revoked or has expired."""
    RESTORED = "restored"
    """The cluster was restored from a backup in which the run was unfinished."""


def counts_in_trend(stop_reason: StopReason | None) -> bool:
    """Return whether the share of a run's cells that passed says more about the system than about an interruption."""
    return stop_reason in (None, StopReason.OUT_OF_TIME)


class SuiteCounts(ApiObject, frozen=True, kw_only=True):
    """The cells of a suite run by their result. The first seven fields add up to the number of cells."""

    passed: Count = 0
    failed: Count = 0
    """The failures that are not accepted."""
    accepted: Count = 0
    could_not_tell: Count = 0
    not_applicable: Count = 0
    not_run: Count = 0
    gone: Count = 0
    newly_failed: Count = 0
    """Those of `failed` that had passed before."""
    newly_passed: Count = 0
    """Those of `passed` that had failed before."""
    untested: Count = 0
    """The services and links that run, but that the suite does not know."""

    @property
    def applicable(self) -> int:
        """The number of cells whose event can happen to a service that runs, whether or not they have a result."""
        return self.passed + self.failed + self.accepted + self.could_not_tell + self.not_run

    @property
    def tested(self) -> int:
        """The number of applicable cells whose experiment has run."""
        return self.applicable - self.not_run

    @property
    def passed_share(self) -> float | None:
        """The share of the applicable cells that passed, or None if none of them was tested."""
        return self.passed / self.applicable if self.tested else None


class SuiteOutcome(ApiObject, frozen=True):
    """The result of a finished suite run."""

    counts: SuiteCounts
    exit_code: Count
    """The exit code of a command that has waited for the run."""
