"""The report of a task as the API returns it: the faults that were injected and what all nodes observed.

Time series in a report have one value for each interval of `intervalMs` milliseconds, starting at `startMs`. Totals are
given for each *phase* of the task: before, during and after the faults. In type names, "period" is a synonym for phase.
"""

from enum import StrEnum
from typing import Final, Literal

from msgspec import field

from raftchaos.analytics.results.moved import MovedMetrics
from raftchaos.analytics.results.views import Anomaly
from raftchaos.common.schema.api_body import ApiObject, ApiResponse, MissingNode
from raftchaos.experiments.cells import MatrixCell
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.measurements.call_units import CallUnit
from raftchaos.measurements.operation_view import OperationView
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.verdicts.results.diagnosis import ReportedDiagnosis
from raftchaos.verdicts.results.tasks import TaskView
from raftchaos.verdicts.results.timeline import ProbeState, Timeline

TaskPeriod = Literal["before", "faults", "after"]
"""A phase of a task: before the first fault, while a fault was active, or after the last fault."""

TASK_PERIODS: Final[tuple[TaskPeriod, ...]] = ("before", "faults", "after")
"""The phases in chronological order."""

SERVER_ERROR_CLASS: Final = "5xx"
"""The status class under which a proxy counts server errors and broken responses."""

TrafficPeriod = Literal[TaskPeriod, "now"]
"""A phase of a task, or the last seconds of a running task."""


class ReportedFailure(ApiObject, frozen=True):
    """A failed check of a probe."""

    at_ms: int
    node: str
    text: str
    """The failure as a sentence."""
    failure: ProbeFailure


class ReportedProbe(ApiObject, frozen=True):
    """A probe of the steady state, with all of its results."""

    name: str
    type: str
    total: int
    """The number of checks. For a `traffic` or `service` probe, the number of requests."""
    failed: int
    """The number of failed checks.

    A traffic probe counts, for each of its expectations, the requests that violated it. This is the highest such count.
    A `service` probe counts the failed and the late requests.
    """
    not_run: int
    """The number of times that the probe could not be run."""
    detected_ms: int | None
    """The time from the start of the first fault to the first failed check.

    It is null if no check failed. It is also null for traffic probes, because a few requests fail even without a fault.
    """
    states: tuple[ProbeState | None, ...]
    """The state in each interval of `intervalMs` from `startMs`, with null where the probe did not run."""
    failures: tuple[ReportedFailure, ...]
    """The first failures on each node, oldest first."""


class FailureCount(ApiObject, frozen=True):
    """One kind of failure, and how often it occurred."""

    count: int
    text: str
    """The example in words."""
    failure: ProbeFailure
    """The first example. Failures are of the same kind if they have the same code and status."""


class PeriodTotals(ApiObject, frozen=True):
    """The requests of one client, or the calls through one proxy, during one phase."""

    requests: int
    failed: int
    """The number that failed. For a probe, this includes those that exceeded its time limit."""
    p50: float | None
    """The median response time in milliseconds, or null if none was measured.

    A probe measures each check until it passes or fails. Loads and proxies measure only requests that get a response.
    """
    p95: float | None
    p99: float | None
    stalled_seconds: float = 0.0
    """The total time during which requests were waiting and none got a response. Only stalls of 5 s or more count."""
    most_frequent_failures: tuple[FailureCount, ...] = ()
    """The most frequent kinds of failure, in descending order. They are not known for traffic through proxies."""
    failed_by_status_class: dict[str, int] = field(default_factory=dict)
    """For observed traffic, the failures in the classes `3xx`, `4xx` and `5xx`. The last includes broken responses."""


class ClientKind(StrEnum):
    """The origin of a client's requests."""

    PROBE = "probe"
    LOAD = "load"
    TRAFFIC = "traffic"
    """The requests that a traffic probe observes at the proxies."""


class ReportedClient(ApiObject, frozen=True):
    """A source of requests that stands for the users of the service."""

    name: str
    """The name of the probe or load."""
    kind: ClientKind
    request: str
    """The request, such as `GET /cart`, or the observed traffic. It is empty for other checks, such as a command."""
    via_proxy: str
    """The proxy to which the requests were sent, or empty if they are not known to have passed through one."""
    max_latency_ms: float | None
    """The limit for the response time, or null if there is none."""
    periods: dict[TaskPeriod, PeriodTotals]
    """The totals of each phase that had requests."""


class ReportedDependency(ApiObject, frozen=True):
    """The calls through a proxy that clients do not use. They normally go from the service to a dependency."""

    proxy: str
    """The name of the proxy, or `other` for the total of all proxies beyond the tracking limit."""
    unit: CallUnit
    periods: dict[TaskPeriod, PeriodTotals]
    """The totals of each phase that had calls."""


class TrafficPhase(ApiObject, frozen=True):
    """The totals of the clients' traffic during one phase."""

    seconds: float
    requests: int
    failed: int
    p50: float | None
    """The median latency of the answered requests in milliseconds, or null if none was answered."""
    p95: float | None
    p99: float | None
    stalled_seconds: float = 0.0
    """The total time during which clients were waiting and none got a response. Only stalls of 5 s or more count."""


class ReportedTraffic(ApiObject, frozen=True):
    """The traffic that the charts show.

    This is the requests of the task's probes and loads. If the task has no load, and a traffic probe observes a proxy,
    it is that proxy's traffic. If the task has no requests of its own at all, it is the traffic through all proxies.

    Each series has one value for each interval of `intervalMs` from `startMs`, with null where no node was observing.
    """

    requests: tuple[int | None, ...]
    failed: tuple[int | None, ...]
    """The requests that failed. At a proxy, these have a status of 500 or above or an incomplete response."""
    p50: tuple[float | None, ...]
    """The median latency of the answered requests in milliseconds.

    A value is also null if no request was answered in its interval.
    """
    p95: tuple[float | None, ...]
    p99: tuple[float | None, ...]
    phases: dict[TrafficPeriod, TrafficPhase]
    """The totals `before` the first fault, during the `faults`, and `after` the last one; empty without any fault.

    A running task also has `now`, the most recent seconds that all nodes have reported.
    """
    stalled_intervals: tuple[int, ...] = ()
    """The zero-based indexes of the intervals that belong to a stall.

    In a stall, clients wait for 5 s or more and none gets a response.
    """
    subject: str = ""
    """Whose traffic this is, in words."""


class ReportedNode(ApiObject, frozen=True):
    """A node that contributed to the report."""

    name: str
    version: str
    """The raftchaos version that the node runs."""


FORMAT_VERSION: Final = 1
"""The version of the JSON form of reports. New fields do not raise it."""


class TaskReport(ApiResponse, frozen=True, kw_only=True):
    """The report of a task."""

    # A plain default would be left out of the JSON.
    format_version: int = field(default_factory=lambda: FORMAT_VERSION)
    """The version of this format. The reports of 0.4.0 name none, and have version 1."""
    task: TaskView
    """The task with every step, run and effect, including those that the cluster omits from the stored task."""
    summary: str
    """The verdict as a sentence."""
    experiment: ResolvedOrchestration | None
    """The experiment with its seed and all defaults filled in, or null if it is no longer stored."""
    start_ms: int
    """The start of the time series in `traffic`, `probes` and `timeline`: a minute before the first fault."""
    interval_ms: int
    """The length of each interval of the time series, in milliseconds."""
    faults_ended_ms: int
    """The time at which the last fault ended, or 0 if there was no fault."""
    traffic: ReportedTraffic
    probes: tuple[ReportedProbe, ...]
    anomalies: tuple[Anomaly, ...] | None
    """The anomalies, with unexpected ones first, or null if they are unknown.

    Each minute is analyzed after it ends, so a report that is requested immediately may lack the latest anomalies.
    """
    nodes: tuple[ReportedNode, ...]
    missing_nodes: tuple[MissingNode, ...]
    operations: dict[TaskPeriod, tuple[OperationView, ...]] = field(default_factory=dict)
    """The commands and queries that passed through the proxies, with the most frequent first.

    They are grouped by phase: `before` the first fault, during the `faults`, and `after` the last one.
    """
    clients: tuple[ReportedClient, ...] = ()
    """What each probe and load saw before, during and after the faults."""
    dependencies: tuple[ReportedDependency, ...] = ()
    """The calls through each of the other proxies."""
    diagnoses: tuple[ReportedDiagnosis, ...] = ()
    """Why the service failed, and what to change. It is empty unless the verdict is `failed`."""
    timeline: Timeline | None = None
    """What each watcher saw in each interval. It is absent if no node has a record of the task."""
    cell: MatrixCell | None = None
    """The result in the result matrix. It is absent while the task runs, and if its experiment tests no cell."""
    moved_metrics: MovedMetrics | None = None
    """The metrics in Prometheus that moved during the faults. It is absent if no Prometheus is known."""
