"""Reasons that state what was observed at one probe, proxy or load during a period of time.

An *answer* is the result of one check by a probe. It is *good* if it meets the probe's expectation, and *bad*
otherwise.
"""

from typing import Literal

from raftchaos.common.schema.reason import BaseReason
from raftchaos.experiments.reasons.service import AnyServiceFinding
from raftchaos.measurements.probe_failures import ProbeFailure

# ---- Error counts


class FailedChecks(BaseReason, frozen=True):
    """The number of a probe's answers (`total`), and how many of them were bad (`wrong`)."""

    probe: str
    total: float
    wrong: float
    last_failure: ProbeFailure | None = None


class FailedRequests(BaseReason, frozen=True):
    """The client requests that failed, as a traffic probe counted them."""

    probe: str
    total: float
    failed: float
    changed_status: str = ""
    """The status class, such as "4xx", if most of the failures are responses that were rare before the faults."""
    last_failure: ProbeFailure | None = None
    """An example of a failure, if the requests are those of a load."""


class SlowRequests(BaseReason, frozen=True):
    """The client requests that exceeded the latency limit of a traffic probe."""

    probe: str
    total: float
    slow: float
    limit_ms: float


class LowThroughput(BaseReason, frozen=True):
    """The measured rate of successful client requests, and the rate that a traffic probe requires."""

    probe: str
    per_second: float
    promised_per_second: float
    """The rate that the probe requires."""


ErrorCount = FailedChecks | FailedRequests | SlowRequests | LowThroughput
"""Any measurement that supports a conclusion about a probe."""


# ---- Violated expectations and inconclusive results


class TooManyErrors(BaseReason, frozen=True):
    """The share of errors is above the limit, or close to it."""

    errors: ErrorCount
    allowed_share: float
    too_close_to_tell: bool = False
    """Whether the share is within the limit, but too close to it to call the service healthy."""


class OutageTooLong(BaseReason, frozen=True):
    """The time without a good answer exceeded the probe's limit."""

    errors: ErrorCount
    duration_ms: float


class OutageMaybeTooLong(BaseReason, frozen=True):
    """The length of an outage is known only within bounds, and the upper bound exceeds the limit."""

    probe: str
    at_least_ms: float
    at_most_ms: float
    limit_ms: float


class NoResponseInTime(BaseReason, frozen=True):
    """The probe had no answer at all, neither a good nor a bad one."""

    probe: str


class NoSuccessfulCheck(BaseReason, frozen=True):
    """All answers were bad, but there were too few of them to prove that the probe's expectation was violated."""

    errors: ErrorCount


class SeenTooBriefly(BaseReason, frozen=True):
    """The service was observed to be healthy for too little of the evaluated period."""

    probe: str
    healthy_ms: float
    total_ms: float


class StatusesMayHaveChanged(BaseReason, frozen=True):
    """HTTP redirects or client errors were more common under the faults than before, but chance could explain that."""

    probe: str
    total: float
    """The number of requests."""
    additional: int
    """The number of such responses beyond their usual share."""
    status_class: str


class ResultsMissing(BaseReason, frozen=True):
    """The answers for part of the evaluated period never reached the cluster's leader, which evaluates them."""

    probe: str
    gap_ms: float
    errors: ErrorCount | None = None
    """The error counts of the answers that did arrive, or None if none of them was bad."""


class TooFewSuccessfulChecks(BaseReason, frozen=True):
    """The probe has not had enough consecutive good answers yet."""

    probe: str
    count: int


class NotProbedYet(BaseReason, frozen=True):
    """The probe has not run yet."""

    probe: str


class RequestsHanging(BaseReason, frozen=True):
    """Requests are pending, and none has received a response in the last `seconds` seconds."""

    probe: str
    seconds: int


class LatestRequestsFailed(BaseReason, frozen=True):
    """Requests failed during the last few seconds, and those seconds have not been evaluated yet."""

    probe: str


# ---- Metrics, which describe the past. A *window* is the period that one value of a query summarizes.


class WindowOutOfRange(BaseReason, frozen=True):
    """A query with a window was out of range. That does not show for how long the service was failing."""

    errors: FailedChecks
    window_ms: int


class OutOfRangeNearFault(BaseReason, frozen=True):
    """A query was out of range, but the cause may lie in the part of its window before or after the faults."""

    probe: str
    failure: ProbeFailure | None
    began_earlier: bool
    """Whether the cause may lie before the faults. Otherwise, it may lie after them."""
    interval_ms: int


class MetricsTooSparse(BaseReason, frozen=True):
    """A query shows nothing of the time between two of its samples, which is longer than the tolerated outage."""

    probe: str
    interval_ms: int
    unobserved_ms: int
    tolerated_outage_seconds: float


class WindowTooLong(BaseReason, frozen=True):
    """The faults are such a small part of a query's window that even a total outage might not show."""

    probe: str
    window_ms: int
    faults_ms: int
    min_faults_ms: int


class MetricsIncomplete(BaseReason, frozen=True):
    """Something happened to the series of a query that may have kept it from showing failures."""

    probe: str
    cause: Literal["targetLost", "counterReset", "newCounter"]


class MetricsBehind(BaseReason, frozen=True):
    """The latest value of a query does not yet describe the period that is to be evaluated."""

    probe: str
    interval_ms: int
    window_ms: int
    failure: ProbeFailure | None = None
    """How that value is out of range, if it is."""


class MetricsNotUpdated(BaseReason, frozen=True):
    """A series of a query has had no new sample for several of its intervals."""

    probe: str
    seconds: float
    interval_ms: int


class AlertFiredAfterFault(BaseReason, frozen=True):
    """An alert was firing so soon after the faults that, given its delay, they may be the cause."""

    probe: str
    failure: ProbeFailure | None


class AlertMayStillFire(BaseReason, frozen=True):
    """Since the faults, no check has shown that they have raised no alert."""

    probe: str


# ---- The service cannot be observed


class NoNodeCanProbe(BaseReason, frozen=True):
    """No active node is able to run the probe."""

    probe: str


class ProbeCouldNotRun(BaseReason, frozen=True):
    """A node failed to run the probe. This failure says nothing about the health of the service."""

    probe: str
    node: str
    attempts: int
    last_failure: ProbeFailure | None = None


class ProbeNotReported(BaseReason, frozen=True):
    """The node that runs the probe has stopped sending its results."""

    probe: str
    node: str
    seconds: float


class NoTrafficToObserve(BaseReason, frozen=True):
    """A traffic probe has not seen any request for a long time."""

    probe: str
    seconds: float
    from_load: bool
    """Whether the probe watches a load of the experiment, rather than the proxies."""


# ---- An assertion or a load lacks data that it needs before the first fault can start


class TooFewBaselineRequests(BaseReason, frozen=True):
    """Too few requests reached a proxy to establish its usual request rate."""

    proxy: str
    requests: int
    seconds: int
    required_requests: int
    required_seconds: int


class NoWriteConfirmed(BaseReason, frozen=True):
    """A load has a write audit, but the service has not confirmed any of the load's writes."""

    load: str
    node: str = ""
    """A node whose writes fail, if one is known."""
    failure: ProbeFailure | None = None


class NoResponseBaseline(BaseReason, frozen=True):
    """An HTTP load has had too few good responses to show what the service's responses normally look like."""

    load: str
    good: int
    last_failure: ProbeFailure | None = None


# ---- The jobs of an audit, which are its confirmed writes. A job has *finished* once its record can be read.


class JobsNeverSeen(BaseReason, frozen=True):
    """No job has ever been read back, so the audit's read URL may be wrong."""

    load: str
    waiting: int
    seconds: int
    """The age of the oldest job."""
    status: int
    """The HTTP status of the latest read, or 0 if there is none."""
    failure: ProbeFailure | None = None
    """The reason why that read has failed. It is None if the response only lacked the job."""


class JobsNotFinishing(BaseReason, frozen=True):
    """Jobs used to finish, but none of the `waiting` ones has in the last `seconds` seconds."""

    load: str
    waiting: int
    seconds: int
    failure: ProbeFailure | None = None
    """The reason why the jobs cannot be read, if they cannot."""


class TooFewJobsFinished(BaseReason, frozen=True):
    """Jobs have not been finishing for long enough to show a recovery."""

    load: str


class JobsRefused(BaseReason, frozen=True):
    """The service no longer accepts jobs."""

    load: str


JobObservation = JobsNeverSeen | JobsNotFinishing | TooFewJobsFinished | JobsRefused
"""Any reason why the jobs of an audit do not show a healthy system."""

MetricObservation = (
    WindowOutOfRange
    | OutOfRangeNearFault
    | MetricsTooSparse
    | WindowTooLong
    | MetricsIncomplete
    | MetricsBehind
    | MetricsNotUpdated
    | AlertFiredAfterFault
    | AlertMayStillFire
)
"""Any observation that is particular to a query of metrics, or to an alert."""

Observation = (
    TooManyErrors
    | OutageTooLong
    | OutageMaybeTooLong
    | NoResponseInTime
    | NoSuccessfulCheck
    | SeenTooBriefly
    | StatusesMayHaveChanged
    | ResultsMissing
    | TooFewSuccessfulChecks
    | NotProbedYet
    | RequestsHanging
    | LatestRequestsFailed
    | MetricObservation
    | NoNodeCanProbe
    | ProbeCouldNotRun
    | ProbeNotReported
    | NoTrafficToObserve
    | TooFewBaselineRequests
    | NoWriteConfirmed
    | NoResponseBaseline
    | AnyServiceFinding
    | JobObservation
)
"""Any reason why a service is unhealthy, or not known to be healthy."""
