"""The dependency matrix: how a service fared under each kind of fault at each of its dependencies.

Each *cell* is the result of one experiment, whose annotations say where it belongs. `raftchaos init --service` writes
such experiments, and `raftchaos.experiments.report.matrix` derives the cells from their reports.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Final, Self

from raftchaos.common.errors import UsageError
from raftchaos.common.schema.api_body import ApiObject
from raftchaos.common.verdict import Verdict

_SERVICE_ANNOTATION: Final = "raftchaos.io/service"
_DEPENDENCY_ANNOTATION: Final = "raftchaos.io/dependency"
_FAULT_ANNOTATION: Final = "raftchaos.io/fault"


class FaultKind(StrEnum):
    """A column of the matrix: an event at a dependency."""

    SLOW = "slow"
    ERRORS = "errors"
    SHORT_OUTAGE = "short-outage"
    DOWN = "down"
    """The long outage."""
    RESTART = "restart"
    FAILOVER = "failover"
    NEW_ADDRESS = "new-address"


class CellPosition(ApiObject, frozen=True):
    """The place of an experiment in the matrix."""

    service: str
    dependency: str | None
    """The dependency that gets the fault, or null if an instance of the service itself does."""
    fault: FaultKind

    def to_annotations(self) -> dict[str, str]:
        """Return the annotations that give an experiment this position."""
        dependency = {} if self.dependency is None else {_DEPENDENCY_ANNOTATION: self.dependency}
        return {_SERVICE_ANNOTATION: self.service, **dependency, _FAULT_ANNOTATION: self.fault.value}

    @classmethod
    def from_annotations(cls, annotations: Mapping[str, str]) -> Self | None:
        """Return the position that annotations state, if any. Raises `UsageError` for an unknown kind of fault."""
        if _SERVICE_ANNOTATION not in annotations:
            return None
        fault = annotations.get(_FAULT_ANNOTATION, "")
        if fault not in tuple(FaultKind):
            raise UsageError(
                f"found {fault!r} in the annotation {_FAULT_ANNOTATION}, expected one of {', '.join(FaultKind)}",
                hint=f"correct it, or remove the annotation {_SERVICE_ANNOTATION}",
            )
        return cls(annotations[_SERVICE_ANNOTATION], annotations.get(_DEPENDENCY_ANNOTATION), FaultKind(fault))


class CellOutcome(StrEnum):
    """What happened to the service. Whether that is acceptable is a matter of the experiment's verdict."""

    SURVIVED = "survived"
    """No check failed from the first fault on."""
    DEGRADED = "degradedAndRecovered"
    NOT_RECOVERED = "didNotRecover"
    NOT_TESTED = "notTested"
    """The experiment has not run, or its evidence is incomplete."""


class CellFinding(StrEnum):
    """What the user should know about a cell."""

    STAYED_BROKEN = "stayedBroken"
    RECOVERED_LATE = "recoveredLate"
    WAITED_TOO_LONG = "waitedTooLong"
    """Requests exceeded a time limit that applied during the fault."""
    STOPPED_LISTENING = "stoppedListening"
    REQUESTS_FAILED = "requestsFailed"
    """The service broke any other condition that applied during the fault."""
    ONLY_INSTANCE_DEGRADED = "onlyInstanceDegraded"
    """The instance with the fault failed checks, but the service as a whole did not."""
    SLOW_FAILOVER = "slowFailover"
    """The service failed checks while one of its instances was cut off."""
    UNHEALTHY_BEFORE = "unhealthyBefore"
    INCONCLUSIVE = "inconclusive"


class MatrixCell(ApiObject, frozen=True, kw_only=True):
    """The result of one experiment. `task` and `verdict` are null if the experiment has no report."""

    position: CellPosition
    experiment: str
    outcome: CellOutcome
    finding: CellFinding | None = None
    task: str | None = None
    verdict: Verdict | None = None
    nodes: tuple[str, ...] = ()
    """The nodes that the experiment targeted."""
    explanation: str | None = None
    """The reasons for the verdict in words."""
    has_redirect_errors: bool = False
    """Whether the verdict has left out checks that failed at the start or the end of a redirect."""

    @property
    def is_service_broken(self) -> bool:
        """Whether the service was unhealthy when the experiment ended, so that no other should follow."""
        return self.finding in (CellFinding.STAYED_BROKEN, CellFinding.UNHEALTHY_BEFORE)
