"""Reasons that state what one probe, proxy or load showed during a period of time.

An *answer* is the result of one check by a probe. It is *good* if it meets the probe's expectation. A *traffic probe*
counts the requests of real clients instead of sending its own. A *load* is traffic that raftchaos generates, and its
*write audit* checks that confirmed writes can still be read.
"""

from __future__ import annotations

from raftchaos.model.reasons.base import BaseReason
from raftchaos.model.state.probe_failures import ProbeFailure

# ---- Error counts


class WrongAnswers(BaseReason, frozen=True):
    """The answers of a probe that did not meet its expectation."""

    probe: str
    total: float
    wrong: float
    last_failure: ProbeFailure | None = None


class FailedRequests(BaseReason, frozen=True):
    """The client requests that failed, as a traffic probe counted them."""

    probe: str
    total: float
    failed: float


class SlowRequests(BaseReason, frozen=True):
    """The client requests that exceeded the latency limit of a traffic probe."""

    probe: str
    total: float
    slow: float
    limit_ms: float


class LowThroughput(BaseReason, frozen=True):
    """The rate of successful client requests, and the rate that a traffic probe demands."""

    probe: str
    per_second: float
    promised_per_second: float


ErrorCount = WrongAnswers | FailedRequests | SlowRequests | LowThroughput
"""The evidence on which a finding about a probe rests."""


# ---- Breaches and inconclusive results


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


class NoAnswerInTime(BaseReason, frozen=True):
    """The probe had no answer at all, neither a good nor a bad one."""

    probe: str


class NoGoodAnswer(BaseReason, frozen=True):
    """All answers were bad, but there were too few of them to prove that the objective was violated."""

    errors: ErrorCount


class SeenTooBriefly(BaseReason, frozen=True):
    """Good answers cover too small a part of the period."""

    probe: str
    healthy_ms: float
    total_ms: float


class AnswersMissing(BaseReason, frozen=True):
    """The answers for a part of the period never reached the leader."""

    probe: str
    gap_ms: float
    errors: ErrorCount | None = None
    """The errors among the remaining answers, if there were any."""


class TooFewGoodAnswers(BaseReason, frozen=True):
    """The probe has not had enough consecutive good answers yet."""

    probe: str
    count: int


class NotProbedYet(BaseReason, frozen=True):
    """The probe has not run yet."""

    probe: str


class RequestsHanging(BaseReason, frozen=True):
    """Clients are waiting, and none of them has been answered lately."""

    probe: str
    seconds: int


class LatestRequestsFailed(BaseReason, frozen=True):
    """Requests failed in the most recent seconds, which have not been evaluated yet."""

    probe: str


# ---- The service cannot be observed


class NoNodeCanProbe(BaseReason, frozen=True):
    """No active node is able to run the probe."""

    probe: str


class ProbeCouldNotRun(BaseReason, frozen=True):
    """A node failed to run the probe, which says nothing about the service."""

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


# ---- An assertion is not ready for the first fault


class TooFewBaselineRequests(BaseReason, frozen=True):
    """Too few requests reached a proxy to establish its usual rate."""

    proxy: str
    requests: int
    seconds: int
    required_requests: int
    required_seconds: int


class NoWriteConfirmed(BaseReason, frozen=True):
    """The service has not confirmed any write of a load that has a write audit."""

    load: str
    node: str = ""
    """A node whose writes fail, if one is known."""
    failure: ProbeFailure | None = None


Observation = (
    TooManyErrors
    | OutageTooLong
    | OutageMaybeTooLong
    | NoAnswerInTime
    | NoGoodAnswer
    | SeenTooBriefly
    | AnswersMissing
    | TooFewGoodAnswers
    | NotProbedYet
    | RequestsHanging
    | LatestRequestsFailed
    | NoNodeCanProbe
    | ProbeCouldNotRun
    | ProbeNotReported
    | NoTrafficToObserve
    | TooFewBaselineRequests
    | NoWriteConfirmed
)
"""Any reason why a service is unhealthy, or not known to be healthy."""
