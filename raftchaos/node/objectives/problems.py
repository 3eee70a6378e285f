"""The messages and the advice for a query that cannot be analyzed."""

from typing import Final

from raftchaos.analytics.results.collection import QueryProblem, QueryProblemKind
from raftchaos.common import limits
from raftchaos.measurements import probe_failures
from raftchaos.measurements.probe_failure_text import describe_unreachable_limit, remedy_for_unreachable_limit
from raftchaos.probes.metrics.promql import name_selector
from raftchaos.probes.metrics.queries import QueryFailure, TooManySeries, describe_query_failure

_FEWER_SERIES_HINT: Final = "select fewer by their labels, or combine them with sum by (...) or max by (...)"

NO_SERIES: Final = QueryProblem(
    QueryProblemKind.NO_SERIES,
    "the query returned no series, expected at least one",
    "check its names and labels, and that Prometheus scrapes their targets",
)
NO_NUMBERS: Final = QueryProblem(
    QueryProblemKind.NO_SERIES,
    "the query returned only NaN, expected numbers",
    "a ratio or a quantile has no value without traffic, so check the traffic or use a longer range; "
    "a discovered resource has none while its target fails",
)
INFINITE_VALUE: Final = QueryProblem(
    QueryProblemKind.NO_SERIES,
    f"the query returned only infinite or huge values, expected numbers within ±{limits.MAX_READING_MAGNITUDE:g}",
    "look for a division by zero, as by a limit that is not set",
)
NO_NEW_SAMPLES: Final = QueryProblem(
    QueryProblemKind.NO_SERIES,
    "the query has a value, but its series have no current samples",
    "check that Prometheus scrapes their targets",
)


def no_access(failure: QueryFailure) -> QueryProblem:
    """Return the problem of a server that answers no query of this peer."""
    hint = "check the address of Prometheus, and that a peer reaches it and has the credentials for it"
    return QueryProblem(QueryProblemKind.NO_ACCESS, describe_query_failure(failure), hint)


def failed_query(failure: QueryFailure) -> QueryProblem:
    """Return the problem of a query that has failed, although the server answers others."""
    message = describe_query_failure(failure)
    match failure:
        case probe_failures.MonitoringBusy():
            return QueryProblem(QueryProblemKind.SERVER_BUSY, message, "wait, or raise the server's limit on queries")
        case probe_failures.MonitoringFailed():
            hint = "check the server, and if it ran out of time, make the query cheaper"
            return QueryProblem(QueryProblemKind.SERVER_FAILED, message, hint)
        case probe_failures.PartialMonitoringResponse():
            hint = "remove the cause of that warning, since the missing series may be the one at its limit"
            return QueryProblem(QueryProblemKind.PARTIAL_RESPONSE, message, hint)
        case TooManySeries() | probe_failures.MonitoringResponseTooLarge():
            hint = _FEWER_SERIES_HINT
        case probe_failures.MeasurementTimeout():
            hint = "make the query cheaper, for example with a recording rule"
        case (
            probe_failures.QueryRejected() | probe_failures.UnsupportedResultType() | probe_failures.NonNumericSample()
        ):
            hint = "correct the query, so that Prometheus can draw it as a graph"
        case _:
            return no_access(failure)
    return QueryProblem(QueryProblemKind.INVALID_QUERY, message, hint)


def invalid_source(reason: str) -> QueryProblem:
    """Return the problem of an address, a header or a query that no probe could have either."""
    message = f"the objective's request is invalid: {reason:.200}"
    return QueryProblem(QueryProblemKind.INVALID_QUERY, message, "correct the objective, and add it again")


def raw_counter(name: str) -> QueryProblem:
    """Return the problem of a query that uses a counter's total."""
    message = f"the query uses the raw counter {name:.200}, which only accumulates"
    hint = f"use its rate, such as rate({name_selector(name):.200}[5m])"
    return QueryProblem(QueryProblemKind.INVALID_QUERY, message, hint)


def unreachable_limit(failure: probe_failures.LimitUnreachable) -> QueryProblem:
    """Return the problem of a limit that no value of the query breaks."""
    message = describe_unreachable_limit(failure)
    return QueryProblem(QueryProblemKind.INVALID_QUERY, message, remedy_for_unreachable_limit(failure))


def node_full(series_count: int, room: int) -> QueryProblem:
    """Return the problem of an objective whose series do not fit beside the others of its node."""
    message = (
        f"the query returned {series_count:,} series, but its node has room for {room:,} more "
        f"({limits.MAX_PEER_SERIES:,} in all)"
    )
    return QueryProblem(QueryProblemKind.INVALID_QUERY, message, f"add a peer, {_FEWER_SERIES_HINT}")
