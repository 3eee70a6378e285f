"""The timeline of a task: what each of its watchers saw in each interval, and when the faults were active.

A *watcher* is a `service` probe, a check, a load, or a probe of the traffic through a proxy. Each series has one value
for each interval of the report's `intervalMs` from its `startMs`. An interval is a second, unless the task is long.
"""

from enum import StrEnum

from raftchaos.common.schema.api_body import ApiObject
from raftchaos.experiments.probe_summaries import RequestCounts


class ProbeState(StrEnum):
    """The result of a probe during one interval."""

    OK = "ok"
    BAD = "bad"
    """At least one check failed, or more of the observed requests failed or were late than is usual or allowed."""
    UNKNOWN = "unknown"
    """The probe could not be run."""
    QUIET = "quiet"
    """Nothing went wrong, but a watched service had no request that could be read, or an audit saw no job finish."""


class WatcherRole(StrEnum):
    """What a watcher looks at."""

    TESTED = "tested"
    """The instances of the service that is tested."""
    CALLER = "caller"
    OTHER_INSTANCES = "otherInstances"
    """The instances of the tested service that get no fault."""
    CHECK = "check"
    AUDIT = "audit"
    """A load whose writes or jobs are read back."""
    LOAD = "load"
    TRAFFIC = "traffic"
    """The requests that pass through a proxy."""


class WatcherSeries(ApiObject, frozen=True, kw_only=True):
    """What one watcher saw, on all of its nodes and instances together."""

    name: str
    """The name of the probe or load."""
    role: WatcherRole
    service: str | None
    """The service of a `service` probe."""
    dependency: str | None
    """What that service calls: the dependency with the fault or, for a caller, the next service on the way there."""
    request: str | None
    """The request of an HTTP check or load, such as `GET /cart`, or the traffic that is observed at a proxy."""
    states: tuple[ProbeState | None, ...]
    """The state in each interval. It is null or `unknown` where nothing was observed."""
    good: tuple[int, ...]
    late: tuple[int, ...]
    failed: tuple[int, ...]
    """A service's requests count when they end, and a check counts when it begins."""
    longest_wait_ms: tuple[int | None, ...]
    """The longest wait of a request, which may still be unanswered, or null if there was none. Long polls are left out.
    """
    done: tuple[int, ...]
    """For an audit, the jobs that finished, or the writes that were read back. It is empty for other watchers."""
    requests_since_fault: RequestCounts
    """The requests from the first fault on."""
    longest_wait_since_fault_ms: int | None


class FaultSpan(ApiObject, frozen=True):
    """A period in which the faults of a step were active on any node."""

    step: str
    start_ms: int
    end_ms: int | None
    """Null while they are active."""


class Timeline(ApiObject, frozen=True):
    """What all watchers of a task saw."""

    watchers: tuple[WatcherSeries, ...]
    """The probes in the order of the experiment, and then its loads."""
    faults: tuple[FaultSpan, ...]
