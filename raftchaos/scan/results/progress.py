"""The events by which a running scan reports its progress."""

from dataclasses import dataclass

from raftchaos.scan.model.cases import Site
from raftchaos.scan.results.scan_result import Dependency, Finding, NeededRestart, Refusal, ScannedRequest


@dataclass(frozen=True)
class OperationStarted:
    """The scan is making flows from an OpenAPI document, and is about to send a request for an operation."""

    operation: str
    finished_operations: int
    total_operations: int


@dataclass(frozen=True)
class FlowStarted:
    """The scan is about to run a program twice without faults, to find its steps."""

    flow: str


@dataclass(frozen=True)
class LearningStarted:
    """The scan is about to send a request without faults, to learn its calls."""

    request: str


@dataclass(frozen=True)
class LearningFinished:
    """The calls of the first requests are known. No fault has been injected yet."""

    dependencies: tuple[Dependency, ...]
    requests: tuple[ScannedRequest, ...]
    may_have_more_requests: bool = False


@dataclass(frozen=True)
class DependenciesAdded:
    """A later flow has called dependencies that the earlier ones have not."""

    dependencies: tuple[Dependency, ...]


@dataclass(frozen=True)
class LastFlowLearned:
    """A scan that has begun with some of its requests now knows how many it scans in all."""

    request_count: int


@dataclass(frozen=True)
class TableNotFound:
    """A pattern of the user names nothing that was used without faults. A fault may still reveal such a table."""

    pattern: str
    is_data: bool
    known_tables: tuple[str, ...]


@dataclass(frozen=True)
class TrialStarted:
    """The scan is about to inject faults."""

    site: Site
    checks: tuple[str, ...]
    """The checks that have planned the trial. There are none if it fills the matrix, or follows up on another."""
    round_number: int | None
    """The round of the trials of requests, starting at 1, or None for a worker, a start or a stop."""
    finished_trials: int
    planned_trials: int
    """The number of trials that are known so far. Trials can reveal further ones.

    Like `finished_trials`, it counts the trials of all rounds.
    """
    needed_seconds: float | None
    """The estimated time for the pending trials, or None in the first round, when the others are not planned yet."""
    available_seconds: float
    """The time until the scan's limit."""


@dataclass(frozen=True)
class FindingConfirmed:
    """A new weakness was reproduced, or a finding has turned out worse. Later trials may add requests and calls."""

    finding: Finding
    number: int
    """A finding that includes an earlier one takes over its number."""


@dataclass(frozen=True)
class ServiceRestarting:
    """The service has exited or has not recovered, and the scan restarts it."""

    reason: NeededRestart


@dataclass(frozen=True)
class RequestRefused:
    """The service keeps refusing a request, and the scan drops it."""

    refusal: Refusal


@dataclass(frozen=True)
class RateLimitReached:
    """A request has got status 429, and the scan waits before it sends it again."""

    request: str
    seconds: float


@dataclass(frozen=True)
class FlowFinishing:
    """The scan has ended during a run of a flow, which gets this much time to clean up."""

    max_seconds: float


@dataclass(frozen=True)
class WorkerMeasured:
    """The throughput and the dependencies of a worker are known. No fault has been injected yet."""

    dependencies: tuple[Dependency, ...]
    jobs_per_second: float
    backlog: int
    """The number of jobs that are enqueued before a fault."""


ScanEvent = (
    OperationStarted
    | FlowStarted
    | LearningStarted
    | LearningFinished
    | DependenciesAdded
    | LastFlowLearned
    | TableNotFound
    | TrialStarted
    | FindingConfirmed
    | ServiceRestarting
    | RequestRefused
    | RateLimitReached
    | FlowFinishing
    | WorkerMeasured
)
