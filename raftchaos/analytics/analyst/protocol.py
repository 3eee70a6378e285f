"""The messages between the main process and the analyst.

The main process sends the analyst updates and queries. The analyst replies only to the queries, and also sends a
periodic `AnalystReport`.
"""

from __future__ import annotations

from typing import Any, Final

from raftchaos.analytics.recording.faults import KnownFault
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.common.records.record import Record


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


class FaultUpdate(Record, frozen=True, tag=True):
    """An update that lists faults that are active or have ended."""

    faults: tuple[KnownFault, ...]
    complete: bool = False
    """Whether `faults` includes every active fault."""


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


FromMain = TrafficUpdate | ClusterEvent | FaultUpdate | Query
ToMain = QueryResult | QueryFailure | AnalystReport
# The same unions, typed as `Any` so that they can be passed as values to a decoder.
FROM_MAIN: Final[Any] = FromMain
TO_MAIN: Final[Any] = ToMain
