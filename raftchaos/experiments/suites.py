"""Suites in the form that the cluster stores, and the terms in which their runs are described."""

import hashlib
from enum import StrEnum
from typing import Annotated, Final

from msgspec import Meta
from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.identity.impersonation import Impersonation, restricting
from raftchaos.common.records.record import Count, Record, pack
from raftchaos.common.schema.api_body import ApiObject
from raftchaos.common.schema.suite_names import SuiteName
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.schedules import SuiteSchedule
from raftchaos.experiments.secrets import without_secrets
from raftchaos.experiments.suite_plan import ServiceName, SuitePlan
from raftchaos.faults.spec.traffic_access import Consent

MAX_SUITE_EXPERIMENTS: Final = 300
"""The handwritten experiments of a suite: about as many as fit into one request, and into one entry of the log."""
MAX_KNOWN_PARTS: Final = 2_000
SUITE_LEASE_SECONDS: Final = 15.0
"""An attended suite run starts no task this long after its last renewal. It outlasts an election on a busy cluster."""
SUITE_RENEWAL_SECONDS: Final = SUITE_LEASE_SECONDS / 5
"""The interval at which a client should renew that lease."""


class SystemPart(ApiObject, frozen=True):
    """A service of the running system or, if `dependency` is set, its link to that dependency."""

    service: ServiceName
    dependency: ServiceName | None = None


class ResolvedSuite(Record, frozen=True, omit_defaults=True):
    """A complete, self-contained suite that is ready to be run."""

    name: SuiteName
    experiments: Annotated[tuple[ResolvedOrchestration, ...], Meta(max_length=MAX_SUITE_EXPERIMENTS)]
    """The handwritten experiments in the order of their files. Their names are unique."""
    description: str = ""
    known: Annotated[tuple[SystemPart, ...], Meta(max_length=MAX_KNOWN_PARTS)] | None = None
    """What needs no experiment, if a suite without planned cells is meant to cover the whole system."""
    window_seconds: Annotated[float, Meta(gt=0, le=limits.MAX_DEADLINE)] | None = None
    may_restart_services: bool = False
    """Whether the suite has the consent `restartService`."""
    plan: SuitePlan = SuitePlan()
    impersonation: Impersonation | None = None
    """The Kubernetes user on whose behalf the planned cells run. Each handwritten experiment has its own."""

    @property
    def covers_system(self) -> bool:
        """Whether the suite is meant to cover the whole system, so that anything untested is a gap."""
        return self.known is not None or self.plan.services is not None

    @property
    def has_impersonation(self) -> bool:
        """Whether the suite runs within the bounds of a Kubernetes resource or namespace."""
        return any(map(restricting, (self.impersonation, *(each.impersonation for each in self.experiments))))

    def without_saving_user(self) -> ResolvedSuite:
        """Return the suite without a user who has saved it with rights in all namespaces."""
        experiments = tuple(replace(each, impersonation=restricting(each.impersonation)) for each in self.experiments)
        return replace(self, experiments=experiments, impersonation=restricting(self.impersonation))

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

    def speaks_for(self, service: str) -> bool:
        """Return whether the suite's exclusions of a service count beyond the suite, as in alerts and other suites.

        Those of a Kubernetes user do so only in the namespace of the suite.
        """
        return not self.has_impersonation or service.startswith(f"{self.plan.namespace}/")

    def may_restart_after(self, experiment: str) -> bool:
        """Return whether there is a consent to restart a service that an experiment has left broken.

        Only the planner knows the service of a planned cell, so for one of those, the consent of any service counts.
        """
        if (handwritten := self.experiment(experiment)) is not None:
            return self.may_restart_services or Consent.RESTART_SERVICE in handwritten.consents
        services = self.plan.services or ()
        return self.may_restart_services or any(Consent.RESTART_SERVICE in service.allow for service in services)

    def experiment(self, name: str) -> ResolvedOrchestration | None:
        """Return the handwritten experiment of a name, if there is one."""
        return next((experiment for experiment in self.experiments if experiment.name == name), None)


class SavedSuite(Record, frozen=True):
    """A suite that the cluster keeps, so that a schedule or an operator can start it."""

    suite: ResolvedSuite
    schedule: SuiteSchedule | None = None
    saved_by: str = ""
    revision: Count = 0
    """How often the suite has been replaced."""

    @property
    def name(self) -> str:
        """The name of the suite."""
        return self.suite.name

    def renamed(self, name: str) -> SavedSuite:
        """Return the suite and its schedule under another name."""
        schedule = None if self.schedule is None else replace(self.schedule, name=name)
        return replace(self, suite=replace(self.suite, name=name), schedule=schedule)

    @property
    def digest(self) -> str:
        """The hexadecimal SHA-256 of the suite's definition, excluding its history, owner and `suspended` flag."""
        schedule = None if self.schedule is None else self.schedule.definition
        return hashlib.sha256(pack((self.suite.without_saving_user(), schedule))).hexdigest()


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
    STATE_FULL = "stateFull"
    """The replicated state has no space for a further result."""
    CHECK_FAILED = "checkFailed"
    """A check of the suite has failed before the first fault."""


def counts_in_trend(stop_reason: StopReason | None) -> bool:
    """Return whether the share of a run's cells that passed says more about the system than about an interruption."""
    return stop_reason in (None, StopReason.OUT_OF_TIME)


class SuiteCounts(ApiObject, frozen=True, kw_only=True):
    """The cells of a suite by their standing result. `outdated` and the first seven fields add up to all cells."""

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
    outdated: Count = 0
    """The cells whose result is no failure, and too old to count."""
    weaker: Count = 0
    """The cells that a repetition has confirmed to be weaker: in this run or, for a standing matrix, in any."""
    refreshed: Count | None = None
    """The cells that this run has tested. It is null for a run before 0.6.0, whose counts have only its own results."""

    @property
    def applicable(self) -> int:
        """The number of cells that have a current result, and whose event can happen to their service."""
        return self.passed + self.failed + self.accepted + self.could_not_tell

    @property
    def tested(self) -> int:
        """The number of cells that this run has tested."""
        return self.applicable if self.refreshed is None else self.refreshed

    @property
    def passed_share(self) -> float | None:
        """The share of the applicable cells that passed, or None if there are none."""
        return self.passed / self.applicable if self.applicable else None


class SuiteOutcome(ApiObject, frozen=True):
    """The result of a finished suite run."""

    counts: SuiteCounts
    exit_code: Count
    """The exit code of a command that has waited for the run."""
