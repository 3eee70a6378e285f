"""Reasons that state what was measured for an assertion, or why nothing could be measured.

The classes are grouped by the field of the experiment document that declares the assertion.

In a write audit, each sending node records its writes in a *write log*, and later compares that log with the service's
data store.
"""

from raftchaos.common.schema.reason import BaseReason
from raftchaos.experiments.reasons.observations import Observation, TooFewBaselineRequests
from raftchaos.measurements.probe_failures import ProbeFailure

# ---- minSuccessRate


class SuccessRate(BaseReason, frozen=True):
    """The share of a probe's answers that were good while faults were active."""

    probe: str
    total: int
    share: float
    required_share: float


class NoResultsDuringFaults(BaseReason, frozen=True):
    """The probe had no answers while faults were active."""

    probe: str


class SuccessRateUnknown(BaseReason, frozen=True):
    """Enough of the probe's answers were good, but the probe may have missed failures."""

    probe: str
    cause: Observation


# ---- maxRecoverySeconds


class ProbeRecovered(BaseReason, frozen=True):
    """The time from the end of the last fault until the probe's answers were good again."""

    probe: str
    after_seconds: float
    limit_seconds: float


class ProbeHealthyAtOnce(BaseReason, frozen=True):
    """The probe's answers were good from the first check after the last fault."""

    probe: str
    limit_seconds: float


class ProbeStillFailing(BaseReason, frozen=True):
    """The probe was still failing after the last fault, and did not recover."""

    probe: str
    limit_seconds: float


class RecoveryTimeUnknown(BaseReason, frozen=True):
    """The probe could not determine when the service recovered."""

    probe: str


# ---- maxDetectionSeconds. A probe detects a fault by failing.


class FaultDetected(BaseReason, frozen=True):
    """The time from the start of the first fault until the probe failed."""

    probe: str
    after_seconds: float
    limit_seconds: float


class FaultNotDetected(BaseReason, frozen=True):
    """The probe never failed, so it did not detect the faults."""

    probe: str
    limit_seconds: float


class AlarmBeforeFaults(BaseReason, frozen=True):
    """The probe was already failing before the first fault."""

    probe: str


class DetectorCouldNotRun(BaseReason, frozen=True):
    """The probe could not run while faults were active."""

    probe: str


class FaultsTooShortToDetect(BaseReason, frozen=True):
    """The faults ended before the detection time limit had passed."""

    probe: str
    active_seconds: float


ProbeAssertionReason = (
    SuccessRate
    | NoResultsDuringFaults
    | SuccessRateUnknown
    | ProbeRecovered
    | ProbeHealthyAtOnce
    | ProbeStillFailing
    | RecoveryTimeUnknown
    | FaultDetected
    | FaultNotDetected
    | AlarmBeforeFaults
    | DetectorCouldNotRun
    | FaultsTooShortToDetect
)
"""Any result of an assertion about a probe."""


# ---- maxRetryAmplification and maxBreakerTripSeconds. Rates are requests per second.


class NoBaselineRate(BaseReason, frozen=True):
    """The usual request rate of a proxy was unknown when the first fault began."""

    shortage: TooFewBaselineRequests
    """The number of requests and seconds observed before the fault, and the minimum required of each."""


class NoRateDuringFaults(BaseReason, frozen=True):
    """A proxy reported no request counts while faults were active."""

    proxy: str


class RequestsNotCountable(BaseReason, frozen=True):
    """A proxy's traffic is not HTTP, so the proxy cannot count requests."""

    proxy: str


class RetryAmplification(BaseReason, frozen=True):
    """The factor by which the request rate grew while faults were active."""

    proxy: str
    factor: float
    rate_before: float
    rate_during: float
    limit: float


class BaselineRateTooLow(BaseReason, frozen=True):
    """The request rate before the faults was too low to distinguish an open circuit breaker from a random pause."""

    proxy: str
    rate_before: float


class RequestsStopped(BaseReason, frozen=True):
    """The time from the first fault until clients stopped sending requests."""

    proxy: str
    after_seconds: int
    limit_seconds: float


class RequestsContinued(BaseReason, frozen=True):
    """Clients kept sending requests while faults were active."""

    proxy: str
    rate_during: float
    limit_seconds: float


class FaultsTooShortForBreaker(BaseReason, frozen=True):
    """The faults ended while the circuit breaker still had time to open."""

    proxy: str
    rate_during: float
    active_seconds: float


ProxyAssertionReason = (
    NoBaselineRate
    | NoRateDuringFaults
    | RequestsNotCountable
    | RetryAmplification
    | BaselineRateTooLow
    | RequestsStopped
    | RequestsContinued
    | FaultsTooShortForBreaker
)
"""Any result of an assertion about the requests that reach a proxy."""


# ---- maxUnexpectedAnomalies


class UnexplainedAnomalies(BaseReason, frozen=True):
    """The number of anomalies that no fault explains."""

    count: int
    limit: float
    example: ProbeFailure | None = None
    example_node: str = ""


class AnomaliesNotReported(BaseReason, frozen=True):
    """A node has not reported its anomalies."""

    node: str


# ---- The write audit of a load


class DefectiveWrites(BaseReason, frozen=True):
    """The confirmed writes that share one defect: they were lost, duplicated or reordered."""

    count: int
    number_ranges: tuple[tuple[int, int], ...]
    """The first few ranges of the writes' sequence numbers. Each range includes both ends."""
    first_sent_ms: int
    """The time at which the first of these writes was sent, relative to the start of the first fault."""
    last_sent_ms: int
    """The time at which the last of these writes was sent, relative to the start of the first fault."""


class WritesVerified(BaseReason, frozen=True):
    """The result of comparing the confirmed writes of a load with the store."""

    load: str
    confirmed: int
    failed: int
    """The number of writes that the service did not confirm."""
    failed_but_stored: int
    complete: bool
    """False if some write logs were not compared, in which case the defect counts are lower bounds."""
    lost: DefectiveWrites | None = None
    duplicated: DefectiveWrites | None = None
    """The writes that were stored more than once."""
    out_of_order: DefectiveWrites | None = None


class JobsFinishAgain(BaseReason, frozen=True):
    """Jobs have finished since the faults. Nothing else is asked of a task that repairs a service."""

    load: str


class AuditNotFinished(BaseReason, frozen=True):
    """A node never compared its write log with the store."""

    load: str
    node: str


class AuditReadFailed(BaseReason, frozen=True):
    """A node tried to compare its write log with the store, and failed."""

    load: str
    node: str
    failure: ProbeFailure


class AuditStateLost(BaseReason, frozen=True):
    """A node that sent writes became unavailable, and its write log was lost with it."""

    load: str


class JobsNotDone(BaseReason, frozen=True):
    """Confirmed writes are missing while no job finishes, so they may still be in a queue."""

    load: str
    count: int | None = None
    """The number of those writes, if it is known."""


WriteAuditGap = AuditNotFinished | AuditReadFailed | AuditStateLost | JobsNotDone
"""Any reason why the writes of a load could not all be verified."""


AssertionReason = (
    ProbeAssertionReason
    | ProxyAssertionReason
    | UnexplainedAnomalies
    | AnomaliesNotReported
    | WritesVerified
    | JobsFinishAgain
    | WriteAuditGap
)
"""Any result of an assertion."""
