"""Judges whether this peer can run the query of an objective, and whether its result can be analyzed."""

import asyncio
import contextlib
import math
from collections.abc import Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from raftchaos.analytics.lifetimes import find_changed_labels
from raftchaos.analytics.objectives.messages import HISTORY_SECONDS, HISTORY_STEP
from raftchaos.analytics.results.collection import QueryCheck, QueryFindings, QueryProblem
from raftchaos.analytics.results.objectives import left_out_series
from raftchaos.analytics.results.resources import SeriesValue
from raftchaos.analytics.spec.objective import PrometheusSource
from raftchaos.common import limits
from raftchaos.common.schema.error_text import format_expectation
from raftchaos.measurements.probe_failures import MonitoringBusy
from raftchaos.node.objectives import problems
from raftchaos.probes.catalog.base import is_url
from raftchaos.probes.catalog.prometheus import PrometheusExpected, PrometheusParameters
from raftchaos.probes.metrics.queries import MAX_QUERY_READINGS, LimitCheck, QueryFailure, RangeResult, RawCounter
from raftchaos.probes.runtime.query_process import QueryProcess

ACCESS_QUERY: Final = "vector(1)"
"""A query that costs nothing, and fails only if the peer has no access to the server."""
_LABEL_SEARCH_READINGS: Final = 72  # So few readings of each series leave room for thousands of replaced pods.
_LABEL_SEARCH_STEPS: Final = (HISTORY_SECONDS // _LABEL_SEARCH_READINGS, HISTORY_STEP)
"""The first step covers the whole history. The second finds the series that began and ended within one of those."""
_LABEL_SEARCH_TIMEOUT: Final = limits.QUERY_CHECK_TIMEOUT / 4
_MAX_NAMED_LABELS: Final = 10


def query_parameters(source: PrometheusSource) -> PrometheusParameters | QueryProblem:
    """Return the parameters for the query process. The source may come from a peer with another release."""
    try:
        parameters = msgspec.convert(source.probe_parameters(), PrometheusParameters)
        violation = parameters.validate()
    except ValueError as error:
        return problems.invalid_source(str(error))
    if violation is not None:
        return problems.invalid_source(f"expected {format_expectation(violation)}")
    if not is_url(parameters.url):
        return problems.invalid_source("expected a URL, such as http://prometheus:9090")
    return parameters


async def find_access_failure(queries: QueryProcess, parameters: PrometheusParameters) -> QueryFailure | None:
    """Return why the server answers no query of this peer, or None if it does or is only busy."""
    result = await queries.query_now(replace(parameters, query=ACCESS_QUERY), max_series=1)
    return None if isinstance(result, RangeResult | MonitoringBusy) else result


async def diagnose(queries: QueryProcess, parameters: PrometheusParameters, failure: QueryFailure) -> QueryProblem:
    """Attribute a failure to the query or to the access. A gateway's refusal can look like a rejected query."""
    if (access_failure := await find_access_failure(queries, parameters)) is not None:
        return problems.no_access(access_failure)
    return problems.failed_query(failure)


async def read_present(queries: QueryProcess, parameters: PrometheusParameters) -> RangeResult | QueryProblem:
    """Return the present value of each series, if there are some and not too many."""
    result = await queries.query_now(parameters, max_series=limits.MAX_OBJECTIVE_SERIES)
    if not isinstance(result, RangeResult):
        return await diagnose(queries, parameters, result)
    return result if result.series else problems.NO_SERIES


async def read_values(queries: QueryProcess, source: PrometheusSource) -> tuple[SeriesValue, ...] | QueryProblem:
    """Return the present, finite values of a query, which may be none, or more than an objective can have."""
    parameters = query_parameters(source)
    if isinstance(parameters, QueryProblem):
        return parameters
    result = await queries.query_now(parameters, max_series=limits.MAX_DISCOVERED_SERIES)
    if not isinstance(result, RangeResult):
        return await diagnose(queries, parameters, result)
    values = (SeriesValue(dict(series.labels), series.readings()[0]) for series in result.series)
    return tuple(value for value in values if math.isfinite(value.value))


def infinite_series(present: RangeResult) -> tuple[dict[str, str], ...]:
    """Return the labels of the series whose present value is too large to be analyzed."""
    return tuple(
        dict(series.labels) for series in present.series if abs(series.readings()[0]) >= limits.MAX_READING_MAGNITUDE
    )


async def check_counters(queries: QueryProcess, parameters: PrometheusParameters) -> QueryProblem | None:
    """Return a problem if the query uses a raw counter, or if the server fails meanwhile."""
    result = await queries.find_raw_counter(parameters)
    if not isinstance(result, RawCounter):
        return await diagnose(queries, parameters, result)
    return None if result.name is None else problems.raw_counter(result.name)


async def check_limits(
    queries: QueryProcess, parameters: PrometheusParameters, objective_limits: Mapping[str, float]
) -> QueryProblem | None:
    """Return a problem if the query cannot reach one of `Objective.limits`, or if the server fails meanwhile."""
    if not objective_limits:
        return None
    expected = PrometheusExpected(above=objective_limits.get("above"), below=objective_limits.get("below"))
    result = await queries.check_limits(parameters, expected)
    if not isinstance(result, LimitCheck):
        return await diagnose(queries, parameters, result)
    return None if result.unreachable is None else problems.unreachable_limit(result.unreachable)


async def check_query(
    queries: QueryProcess, node: str, source: PrometheusSource, objective_limits: Mapping[str, float]
) -> QueryCheck:
    """Try the query and the limits of a new objective on this peer, whose name is `node`."""
    parameters = query_parameters(source)
    if isinstance(parameters, QueryProblem):
        return QueryCheck(node, problem=parameters)
    present = await read_present(queries, parameters)
    if isinstance(present, QueryProblem):
        return QueryCheck(node, problem=present)
    infinite = infinite_series(present)
    if len(infinite) == len(present.series):
        return QueryCheck(node, problem=problems.INFINITE_VALUE)
    problem = await check_counters(queries, parameters) or await check_limits(queries, parameters, objective_limits)
    if problem is not None:
        return QueryCheck(node, problem=problem)
    findings = QueryFindings(left_out_series("", infinite), await _changed_labels(queries, parameters, present.start))
    return QueryCheck(node, series_count=len(present.series) - len(infinite), findings=findings)


async def _changed_labels(queries: QueryProcess, parameters: PrometheusParameters, now: int) -> tuple[str, ...]:
    """Return the labels that seem to cut a history. This is only advice, so a slow or failed search finds none."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_LABEL_SEARCH_TIMEOUT):
            for step in _LABEL_SEARCH_STEPS:
                start = now - step * _LABEL_SEARCH_READINGS
                result = await queries.query_range(
                    parameters, start=start, end=now, step=step, max_series=MAX_QUERY_READINGS
                )
                if isinstance(result, RangeResult) and (labels := find_changed_labels(result, now)):
                    return tuple(labels[:_MAX_NAMED_LABELS])
    return ()
