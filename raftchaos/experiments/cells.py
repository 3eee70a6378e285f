"""The result matrix: how a service fared under each kind of fault at each of its dependencies.

Each cell is the result of one experiment, whose annotations say where it belongs. `raftchaos init --service` writes
such experiments, and `raftchaos.suites.judging` derives the cells from their reports.
"""

from collections.abc import Mapping
from enum import StrEnum
from typing import Final, Self

from raftchaos.common.errors import UsageError
from raftchaos.common.schema.api_body import ApiObject
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.probe_summaries import RequestCounts

SERVICE_ANNOTATION: Final = "raftchaos.io/service"
DEPENDENCY_ANNOTATION: Final = "raftchaos.io/dependency"
FAULT_ANNOTATION: Final = "raftchaos.io/fault"


class FaultKind(StrEnum):
    """A column of the result matrix: an event at a dependency, or at the service itself."""

    SLOW = "slow"
    ERRORS = "errors"
    SHORT_OUTAGE = "short-outage"
    DOWN = "down"
    """The long outage."""
    RESTART = "restart"
    FAILOVER = "failover"
    REPLICA_DOWN = "replica-loss"
    """One of several instances of the dependency is down or frozen, and the service must go on with the others."""
    NEW_ADDRESS = "new-address"
    DNS_FAILURE = "dns-failure"
    """All lookups of the service fail. It has one such cell, at the first dependency whose name it looks up."""
    START_DURING_OUTAGE = "start-during-outage"
    EVICTION = "eviction"
    """One of the service's own pods is evicted. Like the next, this cell has no dependency."""
    ROLLOUT = "rollout"


WORKLOAD_FAULTS: Final = (FaultKind.EVICTION, FaultKind.ROLLOUT)


class CellPosition(ApiObject, frozen=True):
    """The place of an experiment in the result matrix."""

    service: str
    dependency: str | None
    """The dependency that gets the fault, or null if an instance of the service itself does."""
    fault: FaultKind

    @property
    def is_cut_off(self) -> bool:
        """Whether the event cuts one instance of the service off from the network."""
        return self.dependency is None and self.fault not in WORKLOAD_FAULTS

    def to_annotations(self) -> dict[str, str]:
        """Return the annotations that give an experiment this position."""
        dependency = {} if self.dependency is None else {DEPENDENCY_ANNOTATION: self.dependency}
        return {SERVICE_ANNOTATION: self.service, **dependency, FAULT_ANNOTATION: self.fault.value}

    @classmethod
    def from_annotations(cls, annotations: Mapping[str, str]) -> Self | None:
        """Return the position that annotations state, if any. Raises `UsageError` for an unknown kind of fault."""
        if SERVICE_ANNOTATION not in annotations:
            return None
        fault = annotations.get(FAULT_ANNOTATION, "")
        if fault not in tuple(FaultKind):
            raise UsageError(
                f"found {fault!r} in the annotation {FAULT_ANNOTATION}, expected one of {', '.join(FaultKind)}",
                hint=f"correct it, or remove the annotation {SERVICE_ANNOTATION}",
            )
        return cls(annotations[SERVICE_ANNOTATION], annotations.get(DEPENDENCY_ANNOTATION), FaultKind(fault))


class CellOutcome(StrEnum):
    """What happened to the service. Whether that is acceptable is a matter of the experiment's verdict."""

    SURVIVED = "survived"
    """Requests met the fault, and neither they nor any check failed from the first fault on."""
    DEGRADED = "degradedAndRecovered"
    RESUMED = "resumed"
    """The service's work went on after the fault. That does not show whether it has lost jobs."""
    NOT_RECOVERED = "didNotRecover"
    UNKNOWN = "couldNotTell"
    """The experiment has run, but its evidence is incomplete."""
    NOT_APPLICABLE = "doesNotApply"
    """The experiment has run, but the service lacked what its event acts on."""
    NOT_TESTED = "notTested"
    """The experiment has not run."""


class CellFinding(StrEnum):
    """What the user should know about a cell."""

    STAYED_BROKEN = "stayedBroken"
    STUCK_UNDER_FAULT = "stuckUnderFault"
    """The service did not get away from a fault such as a failover, but was healthy once that was reverted."""
    RECOVERED_LATE = "recoveredLate"
    RESTARTED = "restarted"
    """A process exited and was replaced, which the experiment has allowed."""
    DEPENDENCY_AVOIDED = "dependencyAvoided"
    """The service's responses are good, but it has stopped calling the dependency."""
    LOST_WRITES = "lostWrites"
    """The audit has found writes that were lost, duplicated or reordered."""
    REQUESTS_FAILED = "requestsFailed"
    """The service broke any other condition, such as one that applied during the fault."""
    ONLY_INSTANCE_DEGRADED = "onlyInstanceDegraded"
    """The instance with the fault failed checks, but the service as a whole did not."""
    SLOW_FAILOVER = "slowFailover"
    """The service failed checks while one of its instances was cut off."""
    UNHEALTHY_BEFORE = "unhealthyBefore"
    SLOW_BEFORE = "slowBefore"
    """No fault was injected, because the service responded correctly, but too slowly."""
    MAY_HAVE_STOPPED = "mayHaveStopped"
    """Some work or a process has not come back, which may or may not be due to the fault."""
    WORK_NOT_SEEN = "workNotSeen"
    """Some traffic has not come back, and nothing else is wrong. That is only a suspicion, which a restart can test."""
    DEPENDENCY_STAYED_DOWN = "dependencyStayedDown"
    """The dependency was restarted, and was not seen to come back."""
    NOT_OBSERVED = "notObserved"
    """All checks passed, but no `service` probe shows that any of them met the fault."""
    NO_OPEN_CONNECTION = "noOpenConnection"
    """A failover found no connection that it could leave behind."""
    INCONCLUSIVE = "inconclusive"


_FINDINGS_WITHOUT_RESULT: Final = frozenset(
    {
        CellFinding.INCONCLUSIVE,
        CellFinding.MAY_HAVE_STOPPED,
        CellFinding.WORK_NOT_SEEN,
        CellFinding.DEPENDENCY_STAYED_DOWN,
        CellFinding.UNHEALTHY_BEFORE,
        CellFinding.SLOW_BEFORE,
    }
)
"""With one of these, the verdict `failed` stems from a fault that was not reverted, and not from the service."""


class CellStatus(StrEnum):
    """How a cell counts in its run, which also decides its color. The most urgent status comes first."""

    FAILED = "failed"
    ACCEPTED = "accepted"
    """The cell has failed, and the experiment's file accepts that."""
    COULD_NOT_TELL = "couldNotTell"
    NOT_RUN = "notRun"
    OUTDATED = "outdated"
    """The cell's result is too old to count. A failure never is."""
    GONE = "gone"
    PASSED = "passed"
    DOES_NOT_APPLY = "doesNotApply"


class Harm(StrEnum):
    """The worst that happened in a cell that has failed. The greatest harm comes first."""

    STAYED_BROKEN = "stayedBroken"
    """The service is out of order until somebody repairs it."""
    LOST_WRITES = "lostWrites"
    STUCK_UNDER_FAULT = "stuckUnderFault"
    """The service was out of order until the fault was reverted, which a real failover never is."""
    CRASHED = "crashed"
    RECOVERED_LATE = "recoveredLate"
    OTHER_ROUTES = "otherRoutes"
    """Requests that do not need the dependency failed or were late."""
    HUNG = "hung"
    LEAKED = "leaked"
    """The service held more connections, threads or descriptors after each outage."""
    OTHER = "other"
    """The service broke any other condition, such as that an optional dependency causes no errors."""


_HARM_OF_FINDINGS: Final[Mapping[CellFinding | None, Harm]] = {
    CellFinding.STAYED_BROKEN: Harm.STAYED_BROKEN,
    CellFinding.LOST_WRITES: Harm.LOST_WRITES,
    CellFinding.STUCK_UNDER_FAULT: Harm.STUCK_UNDER_FAULT,
    CellFinding.RECOVERED_LATE: Harm.RECOVERED_LATE,
}


class RestartEffect(StrEnum):
    """What a suite run has achieved by restarting a service after a cell."""

    CURED = "cured"
    """The harm has ended, so this service was the broken one."""
    WORK_RETURNED = "workReturned"
    """The traffic that was only suspected to have stopped has come back, so the cell has failed."""
    WORK_NOT_BACK = "workNotBack"
    """The users are well, but the traffic that was missing has not come back."""
    STILL_HARMED = "stillHarmed"
    UNKNOWN = "unknown"
    """The restart was interrupted, or did not take place."""

    @property
    def are_users_well(self) -> bool:
        """Whether the system is fit for the next experiment."""
        return self not in (RestartEffect.STILL_HARMED, RestartEffect.UNKNOWN)


class PastResult(ApiObject, frozen=True):
    """A result of a cell that the cluster has kept."""

    task: str
    ended_ms: int
    verdict: Verdict
    outcome: CellOutcome


class CellFigures(ApiObject, frozen=True, kw_only=True):
    """What a fault has cost the service's clients. A figure is null if it was not measured."""

    failed_share: float | None = None
    """The share of `requests` that failed, from 0 to 1."""
    failed_requests: int | None = None
    requests: int | None = None
    """The number of requests from the first fault until the end of the task."""
    counted_ms: int | None = None
    """The length of the period in which `requests` were counted."""
    longest_wait_ms: int | None = None
    """The longest time for which a client waited for a response."""
    recovery_ms: int | None = None
    """The time from the end of the faults until the service was healthy."""


class Figure(StrEnum):
    """A figure by which a cell can become weaker."""

    FAILED_REQUESTS = "failedRequests"
    LONGEST_WAIT = "longestWait"
    RECOVERY = "recovery"


class Weakening(ApiObject, frozen=True, kw_only=True):
    """The figures of a result that are clearly worse than those in its cell's history."""

    worse: tuple[Figure, ...]
    usual: CellFigures
    """The cell's typical figures before it became weaker."""
    is_confirmed: bool = False
    """Whether an earlier result was worse too. Until then this is a suspicion, for which a suite repeats the cell."""
    is_new: bool = False
    """Whether this is the result that has confirmed it. Only that result is reported as a change."""


_LASTING_HARM_SHARE: Final = 0.2
"""The share of bad requests, or of the jobs that finish, which tells a lasting harm from the tail of a fault."""
_MIN_STOPPED_JOBS: Final = 3
"""Fewer jobs than this may simply be under way."""


class Aftermath(ApiObject, frozen=True, kw_only=True):
    """What the users met while a service should have been well: after its last fault, or under one it must escape."""

    fault_seconds: int
    """The length of that fault."""
    seconds: int
    requests: RequestCounts
    accepted_jobs: int = 0
    """The jobs of the audits that the system accepted meanwhile."""
    finished_jobs: int = 0
    longest_pause_seconds: int = 0
    """The longest time between two bad requests."""

    @property
    def are_requests_harmed(self) -> bool:
        """Whether requests went on failing or being late."""
        return self.requests.bad > _LASTING_HARM_SHARE * self.requests.total

    @property
    def have_jobs_stopped(self) -> bool:
        """Whether jobs were accepted, and hardly any finished."""
        return self.accepted_jobs >= _MIN_STOPPED_JOBS and self.finished_jobs < _LASTING_HARM_SHARE * self.accepted_jobs

    @property
    def has_spared_users(self) -> bool:
        """Whether both requests and jobs were observed, and went well."""
        was_observed = bool(self.requests.total and self.accepted_jobs)
        return was_observed and not (self.are_requests_harmed or self.have_jobs_stopped)


class AuditCounts(ApiObject, frozen=True, kw_only=True):
    """The writes or jobs that the system has accepted, and what a failed audit has found among them."""

    accepted: int
    lost: int
    duplicated: int
    reordered: int

    @property
    def has_only_repeated(self) -> bool:
        """Whether some were duplicated, and none was lost."""
        return bool(self.duplicated and not self.lost)


class WeaknessCause(StrEnum):
    """Why a service fails, as far as the evidence shows. The failed cells with one cause need one fix."""

    WORK_NOT_RESUMED = "workNotResumed"
    """The service's background work does not go on after an error."""
    BROKEN_CONNECTIONS = "brokenConnections"
    """The service does not replace the connections that were closed."""
    SILENT_CONNECTIONS = "silentConnections"
    """The service keeps connections on which nothing arrives any more."""
    OLD_ADDRESS = "oldAddress"
    NO_TIMEOUT = "noTimeout"
    NO_BULKHEAD = "noBulkhead"
    """The calls to one dependency can occupy all of the service's threads."""
    LOST_WRITES = "lostWrites"
    LIVENESS_PROBE = "livenessProbe"
    """The kubelet has killed a container whose liveness probe failed under the fault."""
    SLOW_FAILOVER = "slowFailover"
    """The callers wait for an instance of the service that is cut off."""
    UNKNOWN_DELAY = "unknownDelay"
    """The service recovers late, and nothing shows why."""
    OTHER = "other"
    """Any other cause, which the cell's `advice` addresses."""


class CellJudgment(ApiObject, frozen=True, kw_only=True):
    """The result of one experiment, in codes and figures."""

    position: CellPosition
    experiment: str
    outcome: CellOutcome
    finding: CellFinding | None = None
    task: str | None = None
    verdict: Verdict | None = None
    """The experiment's verdict, except that an inconclusive cell has never passed."""
    nodes: tuple[str, ...] = ()
    """The nodes on which the service was tested, as far as they are known."""
    has_redirect_errors: bool = False
    """Whether the verdict has left out checks that failed at the start or the end of an interception."""
    restarts: int = 0
    """How often a process of the service exited and was replaced."""
    requests: RequestCounts | None = None
    """The requests since the first fault, as near to the users as they could be read."""
    are_own_requests: bool = False
    """Whether `requests` are those of the experiment."""
    counted_at: str | None = None
    """The service that got the `requests` of real clients: the tested one, or its outermost caller."""
    observed_harm: Harm | None = None
    """The harm that the `service` probe saw under the faults, if that has failed the experiment."""
    has_unchecked_work: bool = False
    """Whether the service uses the dependency outside of requests, and no audit has looked for lost jobs."""
    outage_seconds: float | None = None
    """For a long outage, the time for which the dependency has refused connections."""
    figures: CellFigures | None = None
    weakening: Weakening | None = None
    blamed_instead: str | None = None
    """The caller or the dependency that was broken or suspected at the end, if that was not the tested service."""
    restart_effect: RestartEffect | None = None
    """The effect of the last restart that has followed the experiment, if any has."""
    aftermath: Aftermath | None = None
    """What the users met, if the service did not recover or may not have."""

    @property
    def blamed_service(self) -> str:
        """The service that a finding about the end of the experiment concerns."""
        return self.blamed_instead or self.position.service

    @property
    def blames_dependency(self) -> bool:
        """Whether the fault has broken the other end of its link."""
        return self.blamed_instead is not None and self.blamed_instead == self.position.dependency

    @property
    def is_weaker(self) -> bool:
        """Whether the cell's figures are worse than they used to be, and a repetition has confirmed that."""
        return self.weakening is not None and self.weakening.is_confirmed

    @property
    def may_be_weaker(self) -> bool:
        """Whether the cell's figures are worse for the first time, so that it should be repeated."""
        return self.weakening is not None and not self.weakening.is_confirmed

    @property
    def is_service_broken(self) -> bool:
        """Whether a service was or may have been left broken, so that no other experiment should follow."""
        if self.restart_effect is not None and self.restart_effect.are_users_well:
            return False
        return self.finding in (CellFinding.STAYED_BROKEN, CellFinding.MAY_HAVE_STOPPED, CellFinding.UNHEALTHY_BEFORE)

    @property
    def broken_service(self) -> str | None:
        """The service or the dependency that may have been broken at the end, if any."""
        if self.finding is CellFinding.DEPENDENCY_STAYED_DOWN:
            return self.position.dependency or self.position.service
        return self.blamed_service if self.is_service_broken else None

    @property
    def is_applicable(self) -> bool:
        """Whether the event can happen to the service, as far as is known. If not, the cell needs no verdict."""
        return self.outcome is not CellOutcome.NOT_APPLICABLE

    @property
    def is_conclusive(self) -> bool:
        """Whether the experiment has shown that the cell passes, or that it fails."""
        return self.verdict in (Verdict.PASSED, Verdict.FAILED) and self.finding not in _FINDINGS_WITHOUT_RESULT


class MatrixCell(CellJudgment, frozen=True, kw_only=True):
    """The result of one experiment. `task` and `verdict` are null if the experiment has no report."""

    explanation: str | None = None
    """The reasons for the verdict in words."""
    advice: str | None = None
    """What the experiment's own report advises for the cause of a failure, a restart, or a lack of evidence."""
    alternatives: tuple[str, ...] = ()
    """For a failure, what to try if the `advice` does not help."""
    cause: WeaknessCause | None = None
    """The cause of a failure, if the experiment's own evidence shows it."""
    audit: AuditCounts | None = None
    """The counts behind the finding `lostWrites`, while the cluster has them."""
    protocol: str | None = None
    """The protocol in which the service calls the dependency, if discovery has recognized it."""
    program: str | None = None
    """The program that serves the service's ports, such as nginx, if discovery has seen exactly one."""
    inapplicable_step: str | None = None
    """Why a step does not apply to the service, as a clause. The outcome rests on the other steps, if there are any."""
    ended_ms: int | None = None
    acceptance: str | None = None
    """The reason for which the experiment's file accepts a failure."""
    earlier: PastResult | None = None
    """The latest earlier result that showed the cell to pass or to fail."""
    blocked_by: str | None = None
    """The broken service because of which the experiment did not run."""
    error: str | None = None
    """Why the cluster refused the experiment, or had no report of it."""
    is_gone: bool = False
    """Whether the experiment did not run, because its service or its dependency no longer runs anywhere."""
    attempts: int = 0
    """How often a suite run has tried the experiment. The cell shows the last attempt."""
    is_carried_over: bool = False
    """Whether the result is the cell's standing one from before this run."""
    age_ms: int | None = None
    """How old the result was at the time for which the matrix is shown."""
    is_outdated: bool = False
    """Whether the result is too old to count, unless it is a failure."""
    is_of_earlier_release: bool = False
    """Whether the service has had a new release since the result."""
    past_figures: tuple[CellFigures, ...] = ()
    """The figures of the cell's last few conclusive results, oldest first."""

    @property
    def is_accepted_failure(self) -> bool:
        """Whether the service has failed, and the experiment's file accepts that."""
        return self.acceptance is not None and self.verdict is Verdict.FAILED and self.is_conclusive

    @property
    def status(self) -> CellStatus:
        """How the cell counts in its run."""
        if self.outcome is CellOutcome.NOT_TESTED:
            return CellStatus.GONE if self.is_gone else CellStatus.NOT_RUN
        if self.is_outdated and not (self.is_conclusive and self.verdict is Verdict.FAILED):
            return CellStatus.OUTDATED
        if not self.is_applicable:
            return CellStatus.DOES_NOT_APPLY
        if not self.is_conclusive:
            return CellStatus.COULD_NOT_TELL
        if self.verdict is Verdict.PASSED:
            return CellStatus.PASSED
        return CellStatus.ACCEPTED if self.is_accepted_failure else CellStatus.FAILED

    @property
    def harm(self) -> Harm | None:
        """The worst that happened, or None unless the service has failed."""
        if self.status not in (CellStatus.FAILED, CellStatus.ACCEPTED):
            return None
        harms = (_HARM_OF_FINDINGS.get(self.finding), self.observed_harm, Harm.OTHER)
        return next(harm for harm in Harm if harm in harms)

    @property
    def has_work_stopped(self) -> bool:
        """Whether the service's jobs or its other background work are known to have stopped."""
        if self.restart_effect is RestartEffect.WORK_RETURNED or self.cause is WeaknessCause.WORK_NOT_RESUMED:
            return True
        return (
            self.aftermath is not None and self.aftermath.have_jobs_stopped and not self.aftermath.are_requests_harmed
        )

    @property
    def has_changed(self) -> bool:
        """Whether the experiment has just run, and its verdict or its outcome differs from the earlier one."""
        if self.earlier is None or self.verdict is None or self.is_carried_over:
            return False
        if self.is_conclusive and self.verdict is self.earlier.verdict is Verdict.FAILED:
            # Two failures differ only if the service is known to have recovered from just one of them.
            outcomes = {self.outcome, self.earlier.outcome}
            return len(outcomes) > 1 and CellOutcome.NOT_RECOVERED in outcomes and CellOutcome.UNKNOWN not in outcomes
        return (self.verdict, self.outcome) != (self.earlier.verdict, self.earlier.outcome)

    @property
    def is_newly_weaker(self) -> bool:
        """Whether the experiment has just run, and has confirmed that the cell is weaker."""
        return self.weakening is not None and self.weakening.is_new and not self.is_carried_over
