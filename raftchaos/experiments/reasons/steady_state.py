"""Reasons that state how a service behaved during and after faults.

An *exposure* describes the faults that were active. A one-shot fault has no duration.
"""

from enum import StrEnum

from raftchaos.common.schema.reason import Abridged, BaseReason, NameSample
from raftchaos.experiments.reasons.observations import Observation
from raftchaos.experiments.reasons.service import AnyServiceFinding


class PulseWindow(StrEnum):
    """The periods that an observation covers in a step with pulsing faults."""

    BETWEEN_PULSES = "betweenPulses"
    WITHIN_PULSES = "withinPulses"


# ---- The faults to which the service was exposed. `duration_ms` is None if all of them were one-shot faults.


class ProxyFaultExposure(BaseReason, frozen=True):
    """A step with a single fault on proxies."""

    fault: str
    proxies: NameSample
    duration_ms: int | None


class PodFaultExposure(BaseReason, frozen=True):
    """A step whose faults acted on Kubernetes pods."""

    faults: NameSample
    pods: NameSample
    """The pods, as NAMESPACE/NAME."""
    duration_ms: int | None


class NodeFaultExposure(BaseReason, frozen=True):
    """Any other step. It is described by its faults and by the nodes that ran it."""

    faults: NameSample
    nodes: NameSample
    duration_ms: int | None


class MultiStepExposure(BaseReason, frozen=True):
    """Several steps. Only their count and duration are recorded."""

    steps: int
    duration_ms: int | None


Exposure = ProxyFaultExposure | PodFaultExposure | NodeFaultExposure | MultiStepExposure
"""Any description of the faults that were active."""


# ---- Confounders: events other than the intended faults that may have harmed the service


class NodeAbsent(BaseReason, frozen=True):
    """A node was lost, restarted, drained or removed."""

    node: str
    run_reason: str
    """The reason why the node's part in the experiment ended, such as `nodeFailed`."""
    after_ms: int | None
    """The time from the start of the fault to this event, or None if no fault had begun."""


class NodeUnhealthy(BaseReason, frozen=True):
    """A node reported a problem of its own."""

    node: str
    problem: str
    after_ms: int | None
    """The time from the start of the fault to this event, or None if no fault had begun."""


class KubeletProbesHit(BaseReason, frozen=True):
    """A fault also affected the kubelet's probes, which caused Kubernetes to take pods out of service."""

    not_ready_ms: int
    restarts: int


class OtherTasksActive(BaseReason, frozen=True):
    """Faults of other experiments were active at the same time or shortly before, and could reach the service."""

    tasks: NameSample
    """The experiments. Those of other Kubernetes namespaces are counted, but not named."""


class MachineOverloaded(BaseReason, frozen=True):
    """The machine of a node was so busy that this may explain slow responses. The faults did not cause that load."""

    node: str
    slowdown: float
    """The estimated factor by which programs took longer than on an idle machine."""
    loop_lag_ms: int
    """The average delay of the timers of raftchaos on that machine."""


class SlowBeforeFaults(BaseReason, frozen=True):
    """Too many requests were already slow before the first fault, and about as slow as afterwards."""

    probe: str
    total: int
    slow: int


class FailingBeforeFaults(BaseReason, frozen=True):
    """A probe that need not pass before the first fault was already failing then."""

    probe: str
    total: int
    failed: int


Confounder = (
    MachineOverloaded
    | SlowBeforeFaults
    | FailingBeforeFaults
    | NodeAbsent
    | NodeUnhealthy
    | KubeletProbesHit
    | OtherTasksActive
)
"""Any event that makes it impossible to attribute a failure to the intended faults."""


# ---- During the faults


class DuringFaults(BaseReason, frozen=True):
    """A breach or an inconclusive result that arose while faults were active."""

    exposures: tuple[Exposure, ...]
    observation: Observation | KubeletProbesHit
    window: PulseWindow | None = None


class StepNeverActive(BaseReason, frozen=True):
    """No fault of a step became active, so there is nothing to evaluate."""

    step: str
    run_reason: str
    """The reason why the step ended on its node, such as `nodeFailed`."""


class TargetLost(BaseReason, frozen=True):
    """A target of a step, such as a process or a pod, disappeared, and its fault ended with it."""

    step: str
    node: str
    cause: str
    """The node's description of the loss."""
    after_ms: int
    """The time for which the step had been active."""
    planned_ms: int
    """The duration of the step."""


class FaultsStillActive(BaseReason, frozen=True):
    """The health of the service is not assessed while faults are active."""


class FaultsSurvived(BaseReason, frozen=True):
    """The service survived the faults. The counts come from the probe that saw the most errors."""

    exposure: Exposure
    probe: str
    is_traffic: bool
    """Whether the probe counts the requests of real clients instead of running its own checks."""
    total: int
    wrong: int
    """The number of requests or checks that failed."""
    longest_outage_ms: int
    tolerated_outage_seconds: float


class NoProbeRanDuringFaults(BaseReason, frozen=True):
    """Probes should have checked the service during the faults, but none of them ran."""

    exposure: Exposure


class NotCheckedDuringFaults(BaseReason, frozen=True):
    """The experiment has no probe that applies while faults are active."""

    exposure: Exposure


FaultSummary = FaultsSurvived | NoProbeRanDuringFaults | NotCheckedDuringFaults
"""Any summary of the period during which faults were active."""


# ---- After the faults


class NotRecovered(BaseReason, frozen=True):
    """The service was still unhealthy at the end of the recovery time limit."""

    limit_seconds: float
    observation: Observation


class NotRecoveredUnderFault(BaseReason, frozen=True):
    """The service was still unhealthy when the time ran out that it got under a step with `until: recovered`."""

    step: str
    limit_seconds: float
    observation: Observation


class RecoveryUnknown(BaseReason, frozen=True):
    """The health of the service was still unknown at the end of the recovery time limit."""

    limit_seconds: float
    observation: Observation


class RecoveredLate(BaseReason, frozen=True):
    """The service recovered, but only after the recovery time limit."""

    after_ms: int
    """The time from the end of the last fault until the service recovered."""
    limit_seconds: float


class FirstSeenHealthyLate(BaseReason, frozen=True):
    """The service was first observed healthy after the recovery time limit, but may have recovered earlier."""

    after_ms: int
    """The time from the end of the last fault until the service was observed healthy."""
    limit_seconds: float


class AfterOneShotFault(BaseReason, frozen=True):
    """A breach or an inconclusive result that followed a one-shot fault, such as a killed process."""

    step: str
    observation: Observation
    overlaps_later_step: bool = False
    """Whether a step that ended later may be the cause instead."""


class TargetNotBack(BaseReason, frozen=True):
    """A step ended while the target of its one-shot fault was still unavailable, and the errors continued."""

    step: str
    observation: Observation


class PeriodicOutage(BaseReason, frozen=True):
    """The service has outages at regular intervals, with or without faults."""

    probe: str
    period_ms: int


class ErrorsOutsideFaults(BaseReason, frozen=True):
    """A probe also saw many errors, or a long outage, while no fault was active.

    The counts cover the whole period from the first fault to the end of the experiment.
    """

    probe: str
    total: int
    wrong: int
    """The number of requests or checks that failed."""
    longest_outage_ms: int


RecoveryFinding = (
    NotRecovered
    | NotRecoveredUnderFault
    | RecoveryUnknown
    | RecoveredLate
    | FirstSeenHealthyLate
    | AfterOneShotFault
    | TargetNotBack
    | PeriodicOutage
    | ErrorsOutsideFaults
)
"""Any finding about the time after the faults."""


# ---- What the clients of the proxies experienced


class ClientsUnanswered(BaseReason, frozen=True):
    """Clients mostly saw stalled requests: for `seconds` out of `total_seconds`, no waiting client got a response."""

    seconds: int
    total_seconds: int


class ClientsAllFailed(BaseReason, frozen=True):
    """Clients mostly saw errors: for `seconds` out of `total_seconds`, every request failed."""

    seconds: int
    total_seconds: int


class ClientRequestCount(BaseReason, frozen=True):
    """The number of client requests during the faults, and how many of them failed."""

    total: int
    failed: int


ClientSummary = ClientsUnanswered | ClientsAllFailed | ClientRequestCount
"""Any summary of the client traffic during the faults."""


class Confounded(BaseReason, frozen=True):
    """A result that may have been caused by a confounder rather than by the intended faults."""

    finding: DuringFaults | RecoveryFinding | ClientSummary | AnyServiceFinding
    interference: Confounder
    """The confounder."""


SteadyStateReason = (
    Observation
    | Confounder
    | DuringFaults
    | StepNeverActive
    | TargetLost
    | FaultsStillActive
    | FaultSummary
    | RecoveryFinding
    | ClientSummary
    | Confounded
    | Abridged
)
"""Any reason that results from evaluating the service's health (its *steady state*)."""
