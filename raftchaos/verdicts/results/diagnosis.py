"""Diagnoses: why a request failed under a fault, as far as the evidence shows.

`raftchaos.verdicts.report.diagnosis` derives them from a report, and `raftchaos.verdicts.report.diagnosis_text` words
them. A dependency is identified by the name of its proxy.
"""

from raftchaos.common.schema.api_body import ApiObject
from raftchaos.measurements.call_units import CallUnit
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.verdicts.results.tasks import ObservedService


class _BaseDiagnosis(ApiObject, frozen=True, tag_field="code"):
    """The fields that all diagnoses have."""

    request: str
    """The request that failed, such as `GET /cart`, or else the name of its probe or load."""
    dependencies: tuple[str, ...]
    """The dependencies that had the fault. Empty if the fault was not at a dependency, as with `cpu_load`."""


class NoTimeout(_BaseDiagnosis, frozen=True, tag="timeout"):
    """The request waited for too long, instead of failing fast or using a fallback."""

    waited_ms: float
    was_answered: bool
    """Whether a response arrived after `waitedMs`. Otherwise, the client gave up or was still waiting."""


class LatencyAmplified(_BaseDiagnosis, frozen=True, tag="latency_amplification"):
    """The request slowed down by a multiple of the delay that the fault added to each call."""

    delay_per_call_ms: float
    waited_ms: float
    was_answered: bool
    """Whether a response arrived after `waitedMs`. Otherwise, the client gave up."""
    unit: CallUnit
    calls_per_request: float | None
    """The measured number of calls per request if that many calls in sequence explain the wait, and otherwise null."""


class UnhandledError(_BaseDiagnosis, frozen=True, tag="unhandled_error"):
    """The request got a server error."""

    status: str | None
    """The status, or `5xx` if a proxy counted server errors and broken responses together.

    It is null if the service closed the connection without a response.
    """


class NoFallback(_BaseDiagnosis, frozen=True, tag="no_fallback"):
    """The service declared itself unavailable, with a status that tells clients to try again."""

    status: int
    is_assertion: bool = False
    """Whether the assertion `minSuccessRate` requires the request to work, and not the steady state."""


class WrongStatus(_BaseDiagnosis, frozen=True, tag="wrong_status"):
    """The request got a status that hides the outage, such as 401, 404 or an HTTP redirect to the login page."""

    status: str
    """The status, or its class (such as `4xx`) if only that is known."""
    redirect: str | None


class IncompleteResponse(_BaseDiagnosis, frozen=True, tag="incomplete_response"):
    """The response had a good status, but its content was cut off, was wrong, or reported an error."""

    failure: ProbeFailure


class ProcessExited(_BaseDiagnosis, frozen=True, tag="process_exited"):
    """Nothing listened on the port of the service anymore."""

    came_back: bool
    """Whether the service accepted connections again before the task ended."""


class NoReconnect(_BaseDiagnosis, frozen=True, tag="no_reconnect"):
    """The request kept failing after the faults, and the dependency got almost no calls."""

    failed_requests: int
    calls: int
    """The number of calls to the dependency after the faults."""
    unit: CallUnit


class SlowRecovery(_BaseDiagnosis, frozen=True, tag="slow_recovery"):
    """The request kept failing after the faults for longer than the experiment allows, for an unknown reason."""

    failed_requests: int
    failure: ProbeFailure | None
    """The most frequent failure after the faults, or null if it is unknown."""
    limit_seconds: float
    is_assertion: bool = False
    """Whether the limit is the assertion `maxRecoverySeconds`, and not `recoveryTimeoutSeconds`."""


class NoRecoveryUnderFault(_BaseDiagnosis, frozen=True, tag="no_recovery_under_fault"):
    """The request kept failing under a fault that a client can get away from, such as a failover."""

    limit_seconds: float


class FaultInFront(_BaseDiagnosis, frozen=True, tag="fault_in_front"):
    """The request itself went through the proxy that had the fault, so its failure says little about the service."""

    proxy: str


class ObservedFailure(_BaseDiagnosis, frozen=True, tag="observed_failure"):
    """A `service` probe has seen the service fail. `request` is the name of that probe."""

    finding: ObservedService


class JobsStopped(_BaseDiagnosis, frozen=True, tag="jobs_stopped"):
    """The jobs of an audit no longer finished. `request` is the name of its load."""

    waiting: int
    """The number of accepted jobs that had not finished."""
    seconds: int
    """For how long none had."""


ClientDiagnosis = (
    NoTimeout
    | LatencyAmplified
    | UnhandledError
    | NoFallback
    | WrongStatus
    | IncompleteResponse
    | ProcessExited
    | NoReconnect
    | SlowRecovery
    | NoRecoveryUnderFault
    | FaultInFront
)
"""A diagnosis from the way in which the requests of a probe or a load have failed."""
Diagnosis = ObservedFailure | JobsStopped | ClientDiagnosis
"""Any diagnosis."""


class ReportedDiagnosis(ApiObject, frozen=True):
    """A diagnosis as data and as sentences. The wording may change between releases, and codes may be added."""

    diagnosis: Diagnosis
    text: str
    """What happened."""
    advice: str
    """What to change."""
