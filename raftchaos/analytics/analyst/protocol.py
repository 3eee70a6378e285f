"""The messages between the main process and the analyst.

The main process sends the analyst updates and queries. The analyst replies to queries and deliveries. It also sends a
periodic `AnalystReport`, and an `ObjectiveReport` when the results of an objective have changed.

The first message to each analyst process is `Start`. The last one before a pause is `PauseRequest`.
"""

from typing import Any, Final

from msgspec import field

from raftchaos.analytics.insights.cached_insight import CachedInsight
from raftchaos.analytics.objectives.messages import (
    ObjectiveReadings,
    ObjectiveReport,
)
from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.analytics.results.recorded_metrics import file_system_readings
from raftchaos.analytics.spec.objective import Objective
from raftchaos.common.records.record import Record

HOST_READING_INTERVAL_SECONDS: Final = 10.0
"""The main process reads the host's resource usage this often."""


class TrafficUpdate(Record, frozen=True, tag=True):
    """The traffic of one second, as an encoded `TrafficBucket`."""

    bucket: bytes
    from_load: bool = False
    """True if raftchaos sent the requests itself as generated load; False if its proxies relayed them for clients."""


class ClusterEvent(Record, frozen=True, tag=True):
    """An event in the raftchaos cluster, such as the start of an experiment."""

    kind: str
    at: float
    """The time of the event, in seconds since the epoch."""
    node: str
    error: bool = False
    """Whether the event counts as an error."""


class HostReading(Record, frozen=True, tag=True):
    """The host's resource usage at the time `at`, in seconds since the epoch."""

    at: float
    gauges: dict[str, float]
    """The result of `HostSampler.read`."""
    file_systems: dict[str, float | None]
    """The usage in percent by mount point, with None for a file system that does not answer."""
    inodes: dict[str, float] = field(default_factory=dict)
    """The usage of the inodes in percent by mount point, where they are limited."""

    def by_metric(self) -> dict[str, float | None]:
        """Return all values by the names of their metrics."""
        return {**self.gauges, **file_system_readings(self.file_systems, self.inodes)}


Observation = HostReading | ClusterEvent


class Observations(Record, frozen=True, tag=True):
    """Consecutive readings and events. The analyst ignores those whose numbers it has seen before."""

    first_number: int
    items: tuple[Observation, ...]


class Start(Record, frozen=True, tag=True):
    """What a new analyst process needs besides the saved recording."""

    backlog: Observations
    state: bytes | None = None
    """The state of the predecessor, if that has paused."""


class PauseRequest(Record, frozen=True, tag=True):
    """Asks the analyst to save its recording and hand over its state, so that it can be stopped."""

    query_id: int


class Pause(Record, frozen=True, kw_only=True):
    """What the main process needs to do without the analyst for a while."""

    seconds: float
    """The time after which the analyst has work to do, even if all readings are as expected."""
    cached_insights: tuple[CachedInsight, ...] = ()
    """One for each current insight, in the order of the insights."""
    state: bytes | None = None
    saved_observations: int = 0
    """The readings and events whose numbers are below this are in the saved recording."""


class PauseReply(Record, frozen=True, tag=True):
    """The reply to a `PauseRequest`. The analyst goes on working until its connection is closed."""

    query_id: int
    pause: Pause | None
    """None if the analyst has work to do, or could not save its recording."""


class FaultUpdate(Record, frozen=True, tag=True):
    """An update that lists faults that are active or have ended."""

    faults: tuple[KnownFault, ...]
    complete: bool = False
    """Whether `faults` includes every active fault."""


class ObjectivesUpdate(Record, frozen=True, tag=True):
    """All objectives that are assigned to this peer. One keeps its readings unless its source has changed."""

    objectives: tuple[Objective, ...]


class ClusterFaults(Record, frozen=True, tag=True):
    """The active and past faults of all nodes, any of which may affect an objective."""

    faults: tuple[KnownFault, ...]
    peer_hosts: frozenset[str]
    """The names and addresses of the hosts of all peers."""


ObjectiveInput = ObjectivesUpdate | ObjectiveReadings | ClusterFaults


class Delivery(Record, frozen=True, tag=True):
    """Input that must not get lost. The reply is an empty `QueryResult`, or a `QueryFailure`."""

    query_id: int
    content: ObjectiveInput


class Query(Record, frozen=True, tag=True):
    """A request for an analysis.

    The reply is a `QueryResult` or a `QueryFailure`. If the deadline passes before the analyst starts the query, there
    is no reply.
    """

    query_id: int
    """The ID by which the reply refers to this query."""
    deadline: float
    """The time at which the main process stops waiting for the reply, in seconds since the host booted."""
    operation: str
    fields: dict[str, Any]
    """The keyword arguments of the operation."""


class QueryResult(Record, frozen=True, tag=True):
    """The result of the query with the ID `query_id`, as JSON."""

    query_id: int
    body: bytes


class QueryFailure(Record, frozen=True, tag=True):
    """The error that the query with the ID `query_id` raised."""

    query_id: int
    code: str
    message: str
    hint: str | None = None


FromMain = Start | TrafficUpdate | Observations | FaultUpdate | Delivery | Query | PauseRequest
ToMain = QueryResult | QueryFailure | AnalystReport | ObjectiveReport | PauseReply
# The same unions, typed as `Any` so that they can be passed as values to a decoder.
FROM_MAIN: Final[Any] = FromMain
TO_MAIN: Final[Any] = ToMain
