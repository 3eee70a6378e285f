"""The result of a scan: what it learned about a service, what it found, and what it could not reach.

Requests and dependencies are identified by their names. The name of a dependency is the name of its proxy. Times are in
seconds. In the scan of a worker, the name of a trial takes the place of that of a request. `raftchaos.report.scan`
turns these records into sentences.
"""

from __future__ import annotations

from enum import StrEnum

from raftchaos.model.scan.calls import CallKind
from raftchaos.model.scan.outcomes import Outcome
from raftchaos.model.scan.trials import TrialFault
from raftchaos.model.scan.untouched import CAPTURE_FAILURES
from raftchaos.model.scan.workers import ScannedWorker, WorkerTrialResult
from raftchaos.records.record import Count, Finite, Integer, Record, Text, Texts


class CheckName(StrEnum):
    """The checks of a scan. Each check of requests has a module in `raftchaos.core.scan.checks`."""

    TIMEOUT = "timeout"
    RECOVERY = "recovery"
    DUPLICATE_WRITE = "duplicate_write"
    SWALLOWED_ERROR = "swallowed_error"
    WRONG_STATUS = "wrong_status"
    RETRY_STORM = "retry_storm"
    ISOLATION = "isolation"
    LATENCY_AMPLIFICATION = "latency_amplification"
    # The checks of a worker, which `raftchaos.core.scan.worker_findings` judges.
    UNFINISHED_JOBS = "unfinished_jobs"
    DUPLICATE_JOBS = "duplicate_jobs"
    WORKER_STALL = "worker_stall"
    WORKER_EXIT = "worker_exit"


class Severity(StrEnum):
    """How much harm a weakness can do, from most to least."""

    HIGH = "high"
    """Data is lost or duplicated, or the service stays down after the fault."""
    MEDIUM = "medium"
    """A fault of one dependency does more harm than necessary while it lasts."""
    LOW = "low"
    """The service is slower than necessary, or fails briefly."""


class _TaggedEvidence(Record, frozen=True, tag_field="code"):
    """The base of all evidence."""


class StillWaiting(_TaggedEvidence, frozen=True, tag="still_waiting"):
    """Timeout: the request was still waiting for a call that got no reply."""

    waited_seconds: Finite


class LaterRequestsFailed(_TaggedEvidence, frozen=True, tag="later_requests_failed"):
    """Recovery: requests that were sent after the fault had ended failed, before the service recovered by itself."""

    failed_requests: Count
    recovery_seconds: Finite
    outcome: Outcome


class NeverRecovered(_TaggedEvidence, frozen=True, tag="never_recovered"):
    """Recovery: the request still failed when the scan stopped waiting.

    If the outcome is good, the request succeeded without the dependency, to which the service never reconnected.
    """

    failed_requests: Count
    waited_seconds: Finite
    outcome: Outcome


class ServiceExited(_TaggedEvidence, frozen=True, tag="service_exited"):
    """Recovery: the service's process ended."""

    exit_code: Integer
    """The exit code, or the negated number of the signal that ended the process."""


class WriteRepeated(_TaggedEvidence, frozen=True, tag="write_repeated"):
    """Duplicate write: after its reply was lost, a write was sent again, and the dependency accepted it again."""

    times_sent: Count
    has_changed_key: bool = False
    """Whether the repetition had a different idempotency key. Otherwise it had none."""


class FailedWriteConfirmed(_TaggedEvidence, frozen=True, tag="failed_write_confirmed"):
    """Swallowed error: a write never reached the dependency, yet the request succeeded."""

    outcome: Outcome


class MisleadingStatus(_TaggedEvidence, frozen=True, tag="misleading_status"):
    """Wrong status: the dependency failed, and the response blamed the client (4xx) or redirected it (3xx)."""

    status: Integer
    normal_status: Integer


class RapidRetries(_TaggedEvidence, frozen=True, tag="rapid_retries"):
    """Retry storm: one request tried a failing call many times without a pause."""

    attempts: Count
    duration_seconds: Finite


class RetryAfterIgnored(_TaggedEvidence, frozen=True, tag="retry_after_ignored"):
    """Retry storm: a call was repeated earlier than the `Retry-After` header of its response allowed."""

    retry_after_seconds: Finite
    waited_seconds: Finite


class OtherRequestsBlocked(_TaggedEvidence, frozen=True, tag="other_requests_blocked"):
    """Isolation: while the finding's requests waited for the dependency, requests that do not use it were blocked."""

    blocked_requests: Texts
    concurrent_requests: Count
    """The number of requests that were sent to the hanging dependency at the same time."""
    waited_seconds: Finite
    """How long a blocked request waited."""


class SequentialCalls(_TaggedEvidence, frozen=True, tag="sequential_calls"):
    """Latency amplification: the request makes many calls in sequence, so their delays add up."""

    calls: Count
    added_latency_seconds: Finite
    """The delay that was added to each call."""
    normal_seconds: Finite
    slowed_seconds: Finite


class FailedTrials(_TaggedEvidence, frozen=True, tag="failed_trials"):
    """Any check of a worker: the trials in which it failed."""

    trials: tuple[WorkerTrialResult, ...]


Evidence = (
    StillWaiting
    | LaterRequestsFailed
    | NeverRecovered
    | ServiceExited
    | WriteRepeated
    | FailedWriteConfirmed
    | MisleadingStatus
    | RapidRetries
    | RetryAfterIgnored
    | OtherRequestsBlocked
    | SequentialCalls
    | FailedTrials
)


class Finding(Record, frozen=True):
    """A weakness that was reproduced, and that did not show without its faults.

    One finding stands for all requests and calls that show the same weakness. Its `faults` and `evidence` are those of
    the first request and the first call.
    """

    fingerprint: Text
    """A readable identifier that is the same in every scan, such as `timeout:redis`."""
    check: CheckName
    severity: Severity
    requests: Texts
    dependency: Text
    calls: Texts
    """The names of the calls. It is empty if the faults affected the whole dependency."""
    faults: tuple[TrialFault, ...]
    evidence: Evidence


class Dependency(Record, frozen=True):
    """A server that the service called through a proxy."""

    name: Text
    protocol: Text
    client_library: Text = ""
    """The client library as the handshake revealed it, or an empty string."""
    background_calls: Texts = ()
    """The names of the calls that the service made while no request was in progress."""


class LearnedCall(Record, frozen=True):
    """A distinct call that a request makes when no fault is active."""

    dependency: Text
    name: Text
    kind: CallKind
    count: Count
    """How often one request makes the call."""


class Need(StrEnum):
    """A cell of the matrix of requests and dependencies."""

    REQUIRED = "required"
    """The request fails while the dependency is down."""
    OPTIONAL = "optional"
    """The request uses the dependency, but succeeds while it is down."""
    UNUSED = "unused"
    NOT_TRIED = "not_tried"


class DependencyNeed(Record, frozen=True):
    """Whether a request needs a dependency."""

    dependency: Text
    need: Need
    outcome: Outcome | None = None
    """The outcome of the request while the dependency was down, if that was tried."""


class ScannedRequest(Record, frozen=True):
    """A request, its calls, and its row of the matrix."""

    name: Text
    writes: bool
    normal_outcome: Outcome
    """The outcome without faults. If it is not good, the request was not scanned."""
    normal_seconds: Finite
    calls: tuple[LearnedCall, ...] = ()
    needs: tuple[DependencyNeed, ...] = ()
    """One entry for each dependency of the scan, in the same order."""
    failing_combinations: tuple[Texts, ...] = ()
    """The sets of optional dependencies that make the request fail when they are down together."""


class NotReachedReason(StrEnum):
    """The reason why a part of a scan has no result."""

    REQUEST_FAILS = "request_fails"
    """The request fails even without faults."""
    NO_CALLS = "no_calls"
    """No request called the dependency or, if no dependency is named, any dependency."""
    CALL_NOT_HIT = "call_not_hit"
    """The fault did not affect the intended call, for example because a cache answered."""
    NOT_REPRODUCED = "not_reproduced"
    """A weakness showed once, but not when the trial was repeated, or it also showed without the fault."""
    UNREADABLE_PROTOCOL = "unreadable_protocol"
    """The proxy cannot tell the dependency's reads from its writes."""
    NO_INDEPENDENT_REQUEST = "no_independent_request"
    """Isolation needs a request that does not use the dependency, and the scan has none."""
    NOT_CONCURRENT = "not_concurrent"
    """The check needs concurrent requests, and the request is a command or a function."""
    TOO_MANY_CALLS = "too_many_calls"
    """The request makes more calls than a scan tries or records."""
    FAULT_REFUSED = "fault_refused"
    """The peer could not inject the fault into the dependency's proxy."""
    SIMILAR_FINDING = "similar_finding"
    """The trial takes seconds, and the same check already has a finding for this dependency."""
    SERVICE_DOWN = "service_down"
    """The service had exited or had not recovered, and could not be restarted."""
    WRITES_NOT_ALLOWED = "writes_not_allowed"
    """An operation of an OpenAPI document writes, and the user has not allowed that."""
    CANNOT_BUILD = "cannot_build"
    """An OpenAPI document has no usable example of an operation."""
    NOT_REPEATABLE = "not_repeatable"
    """An operation of an OpenAPI document is not safe to repeat, because it appears destructive."""
    TOO_MANY_REQUESTS = "too_many_requests"
    """An OpenAPI document has more operations than a scan tries."""
    UNUSED_BY_JOBS = "unused_by_jobs"
    """The worker connected to the dependency, but did not call it while it did jobs."""
    NO_EFFECT = "no_effect"
    """The fault met none of the worker's calls or connections."""
    NO_BACKLOG = "no_backlog"
    """The worker did the jobs as fast as they were enqueued, so it was not busy when the fault began."""
    JOB_NOT_HIT = "job_not_hit"
    """The scan could not confirm that a kill or a lost reply met a job."""
    TOO_FEW_RESETS = "too_few_resets"
    """The worker reconnected too slowly for all resets to fit into the trial."""
    FAILS_WITHOUT_FAULT = "fails_without_fault"
    """Jobs were not done, or the worker failed, although the fault had no effect."""
    CANNOT_COUNT_JOBS = "cannot_count_jobs"
    """The producer failed, or the jobs that are done could not be read."""
    OUT_OF_TIME = "out_of_time"
    CANCELED = "canceled"
    """The user interrupted the scan, or its task was canceled or halted."""


class NotReached(Record, frozen=True):
    """A part of a scan that has no result, and therefore has not passed. An empty field means "all"."""

    reason: NotReachedReason
    check: CheckName | None = None
    request: Text = ""
    dependency: Text = ""
    calls: Texts = ()


class PassedCheck(Record, frozen=True):
    """A check whose faults took effect for a request and a dependency, and revealed no weakness."""

    check: CheckName
    request: Text
    dependency: Text


class UntouchedDestination(Record, frozen=True):
    """A destination whose connections passed without a proxy, and therefore got no faults."""

    address: Text
    reason: Text
    """The code of the reason, as `raftchaos.capture` reports it."""
    connections: Count = 0


class ScanResult(Record, frozen=True):
    """Everything that a scan learned and found."""

    dependencies: tuple[Dependency, ...] = ()
    requests: tuple[ScannedRequest, ...] = ()
    findings: tuple[Finding, ...] = ()
    """The findings, most severe first."""
    passed: tuple[PassedCheck, ...] = ()
    not_reached: tuple[NotReached, ...] = ()
    untouched: tuple[UntouchedDestination, ...] = ()
    trials: Count = 0
    duration_seconds: Finite = 0.0
    stopped_by: NotReachedReason | None = None
    """Why the scan ended early or had to leave out a request that the user named, or None."""
    worker: ScannedWorker | None = None
    """The worker and its trials, if the scan was one of a worker. It then has no `requests`."""

    @property
    def missed_dependencies(self) -> tuple[str, ...]:
        """The names or addresses of the dependencies that were due for faults, but got no proxy or refused a fault."""
        without_proxy = [entry.address for entry in self.untouched if entry.reason in CAPTURE_FAILURES]
        refused = [entry.dependency for entry in self.not_reached if entry.reason is NotReachedReason.FAULT_REFUSED]
        return tuple(dict.fromkeys([*without_proxy, *refused]))

    @property
    def is_complete(self) -> bool:
        """Whether the scan has tried all that its requests allow. Only such a scan can pass."""
        return self.stopped_by is None and not self.missed_dependencies
