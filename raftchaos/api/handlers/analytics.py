"""Handlers that query this node's analyst.

A task's *impact* is the change in latency and errors that its faults caused.
"""

import math
from typing import Any, Final

import msgspec
from aiohttp import web

from raftchaos.analytics.insights.wording import worded_for
from raftchaos.analytics.objectives.messages import HISTORY_SECONDS
from raftchaos.analytics.results.recorded_metrics import base_name
from raftchaos.analytics.results.views import Anomalies, HealthResponse, Insights
from raftchaos.api.context import Context, compute_view, json_response, read_state, survey_nodes
from raftchaos.api.fault_periods import fault_period, other_fault_periods
from raftchaos.api.objective_anomalies import with_objective_anomalies
from raftchaos.api.requests import int_parameter
from raftchaos.common import limits
from raftchaos.common.errors import NotFound, UsageError
from raftchaos.node.health.survey import Survey
from raftchaos.verdicts.assembly.task_views import find_task

MAX_SEASONS: Final = 4
"""The maximum number of seasonal periods of one decomposition."""
_MAX_SERIES_POINTS: Final = 11_000  # Prometheus has the same limit.
_MAX_STEP_SECONDS: Final = 86_400
_MAX_TIME_SECONDS: Final = 2**35  # About 1,000 years. The bound also rejects infinity and timestamps in milliseconds.
_DEFAULT_HORIZON_MINUTES: Final = 30
_DEFAULT_OBJECTIVE_HORIZON_MINUTES: Final = 1_440
_LOOKBACK_FACTOR: Final = 6
"""How far back to look for other tasks' faults, as a multiple of the task's duration.

A task that is shorter than an hour counts as lasting an hour.
"""

_HOUR_SECONDS = 3600.0


async def anomalies(context: Context, request: web.Request) -> web.StreamResponse:
    """List the anomalies of a node and of all objectives, starting with those that no fault explains.
    With `node`, list only those of that node and of its own objectives.
    """
    services = context.services
    since = _time_parameter(request, "since", context.clock.wall() - _HOUR_SECONDS)
    recorded = msgspec.json.decode(await services.analyst.query("anomalies", since=since), type=Anomalies)
    return json_response(await with_objective_anomalies(services, recorded, since, is_own_only="node" in request.query))


async def objective_anomalies(context: Context, request: web.Request) -> web.StreamResponse:
    """List the anomalies of the objectives that one node analyzes, latest first and without cascades."""
    since = _time_parameter(request, "since", context.clock.wall() - _HOUR_SECONDS)
    return await _query_analyst(context, "objectiveAnomalies", since=since)


async def objective_analysis(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the state and the forecast of each series of an objective. Labels after its name select some of them."""
    metric = request.match_info["metric"]
    if not _is_objective(context, metric):
        raise NotFound(f"found no objective {base_name(metric)!r:.80}", hint="`raftchaos objective list` shows them")
    return await _query_analyst(context, "objective", metric=metric)


async def metrics(context: Context, request: web.Request) -> web.StreamResponse:
    """List the names of the recorded metrics."""
    return await _query_analyst(context, "metrics")


async def series(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the recorded values of a metric, with null for missing values."""
    start, end = _range_parameters(context, request)
    step = _step_parameter(request, start, end)
    metric = request.match_info["metric"]
    return await _query_analyst(context, "series", metric=metric, start=start, end=end, step=step)


async def trend(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the trend of a metric."""
    return await _query_analyst(context, "trend", **_history_parameters(context, request, _HOUR_SECONDS))


async def decomposition(context: Context, request: web.Request) -> web.StreamResponse:
    """Decompose a metric into trend, seasonal components and remainder."""
    fields = _history_parameters(context, request, limits.DECOMPOSITION_SECONDS)
    return await _query_analyst(context, "decomposition", **fields)


async def forecast(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the path of a metric for the next `horizon` minutes, with the summary that was read from it.
    With a range, a step or seasons, or for a metric without a standing forecast, a model is fitted for the request.
    """
    is_objective = _is_objective(context, request.match_info["metric"])
    default_minutes = _DEFAULT_OBJECTIVE_HORIZON_MINUTES if is_objective else _DEFAULT_HORIZON_MINUTES
    horizon = int_parameter(request, "horizon", default_minutes, minimum=1, maximum=limits.MAX_FORECAST_MINUTES)
    fields = _history_parameters(context, request, limits.DECOMPOSITION_SECONDS)
    has_own_history = any(request.query.get(key) for key in ("start", "end")) or fields["step"] or fields["periods"]
    query_name = "forecast" if has_own_history else "currentForecast"
    return await _query_analyst(context, query_name, horizon=horizon, **fields)


async def insights(context: Context, request: web.Request) -> web.StreamResponse:
    """List a node's predictions with recommendations, the accuracy of its past ones, and the warnings of all nodes.
    With `node`, list only the warnings of that node.
    """
    services = context.services
    response = msgspec.json.decode(await services.analyst.query("insights"), type=Insights)
    own = services.own_warnings(response.insights)
    survey = Survey([own]) if "node" in request.query else await survey_nodes(services, own)
    objectives = survey.objectives(
        stored
        for stored in services.state.objectives.values()
        if "node" not in request.query or stored.node == services.name
    )
    return json_response(
        msgspec.structs.replace(
            response,
            insights=tuple(worded_for(insight, own.now) for insight in response.insights),
            warnings=survey.warnings,
            unchecked_nodes=survey.unchecked_nodes,
            objectives=objectives,
        )
    )


async def warnings(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the warnings and the health score of one node at once. `/status` has those of all nodes."""
    return json_response(context.services.own_warnings())


async def health(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the health score of the node with its factors."""
    score = context.services.health_score()
    return json_response(HealthResponse(node=context.services.name, now_ms=context.now_ms(), health=score))


async def impact(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the impact of a task on latency and errors."""
    read = await read_state(context, request)
    task_id = request.match_info["id"]
    now_ms = context.now_ms()
    start, end = fault_period(await compute_view(find_task, read.state, task_id, now_ms), now_ms)
    lookback_seconds = _LOOKBACK_FACTOR * max(_HOUR_SECONDS, end - start)
    other_periods = await compute_view(other_fault_periods, read.state, task_id, start - lookback_seconds, now_ms)
    return await _query_analyst(context, "impact", start=start, end=end, faults=other_periods)


async def _query_analyst(context: Context, query_name: str, **fields: Any) -> web.StreamResponse:
    return web.json_response(body=await context.services.analyst.query(query_name, **fields))


def _is_objective(context: Context, metric: str) -> bool:
    return base_name(metric) in context.services.state.objectives


def _history_parameters(context: Context, request: web.Request, default_seconds: float) -> dict[str, Any]:
    """Return the metric, range, step and periods to analyze. Raise UsageError if one is invalid."""
    if _is_objective(context, request.match_info["metric"]):
        default_seconds = HISTORY_SECONDS
    start, end = _range_parameters(context, request, default_seconds)
    if "start" not in request.query:
        step = int_parameter(request, "stepSeconds", 0, minimum=0, maximum=_MAX_STEP_SECONDS)
        if step:  # Shorten the default range so that it fits into one response.
            start = max(start, end - step * (_MAX_SERIES_POINTS - 1))
    return {
        "metric": request.match_info["metric"],
        "start": start,
        "end": end,
        "step": _step_parameter(request, start, end),
        "periods": _periods_parameter(request),
    }


def _step_parameter(request: web.Request, start: float, end: float) -> int | None:
    """Return the query parameter `stepSeconds`, or None if it is missing or 0.

    Raises:
        UsageError: The range from `start` to `end` has too many steps.
    """
    step = int_parameter(request, "stepSeconds", 0, minimum=0, maximum=_MAX_STEP_SECONDS)
    if step and (end - start) / step > _MAX_SERIES_POINTS:
        raise UsageError(
            f"the time range has {(end - start) / step:.0f} steps of {step} s, expected at most {_MAX_SERIES_POINTS}",
            hint="request a shorter time range or a longer step",
        )
    return step or None


def _periods_parameter(request: web.Request) -> list[float]:
    """Return the comma-separated query parameter `periodSeconds`. Raise UsageError if it is invalid."""
    text = request.query.get("periodSeconds", "")
    try:
        periods = [float(part) for part in text.split(",")] if text else []
    except ValueError:
        periods = [math.nan]
    if len(periods) > MAX_SEASONS or not all(0 < period < _MAX_TIME_SECONDS for period in periods):
        raise UsageError(
            f"found periodSeconds={text[:60]!r} in the query, expected up to {MAX_SEASONS} positive numbers"
        )
    return periods


def _range_parameters(
    context: Context, request: web.Request, default_seconds: float = _HOUR_SECONDS
) -> tuple[float, float]:
    """Return the query parameters `start` and `end`, in seconds since the epoch.

    `end` defaults to the current time, and `start` to `default_seconds` before `end`.
    """
    now = context.clock.wall()
    end = _time_parameter(request, "end", now)
    start = _time_parameter(request, "start", end - default_seconds)
    if not start < end:
        raise UsageError(f"invalid time range {start:.15g} to {end:.15g}: expected a start before its end")
    return start, end


def _time_parameter(request: web.Request, key: str, default: float) -> float:
    """Return a query parameter in seconds since the epoch. Raise UsageError if it is invalid."""
    text = request.query.get(key)
    if text is None:
        return default
    try:
        value = float(text)
    except ValueError:
        value = math.nan
    if not 0 <= value < _MAX_TIME_SECONDS:
        raise UsageError(f"found {key}={text[:60]!r} in the query, expected seconds since 1970-01-01 UTC")
    return value
