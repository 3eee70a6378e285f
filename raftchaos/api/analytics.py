"""The handlers that ask this peer's analyst about its own recording."""

from __future__ import annotations

import math
from typing import Any, Final

from aiohttp import web

from raftchaos import limits
from raftchaos.api.compared import faults_on, other_faults
from raftchaos.api.context import Context, answer, look
from raftchaos.api.requests import number_parameter
from raftchaos.api.tasks_view import find_task
from raftchaos.errors import UsageError
from raftchaos.model.api.analytics import HealthAnswer

_SERIES_ANSWER: Final = 11_000  # readings in one answer, as in Prometheus

HOUR = 3600.0


async def anomalies(context: Context, request: web.Request) -> web.StreamResponse:
    """List anomalies; those that no fault explains come first."""
    return await _asked(context, "anomalies", since=_time(request, "since", context.clock.wall() - HOUR))


async def metrics(context: Context, request: web.Request) -> web.StreamResponse:
    """List the names of the recorded metrics."""
    return await _asked(context, "metrics")


async def series(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the recorded values of a metric; null is a gap."""
    start, end = _range(context, request)
    step = _step(request, start, end)
    metric = request.match_info["metric"]
    return await _asked(context, "series", metric=metric, start=start, end=end, step=step)


async def trend(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the trend of a metric."""
    start, end = _range(context, request)
    return await _asked(context, "trend", metric=request.match_info["metric"], start=start, end=end)


async def decomposition(context: Context, request: web.Request) -> web.StreamResponse:
    """Split a metric into trend, seasons and remainder."""
    start, end = _range(context, request, limits.DECOMPOSED_SECONDS)
    if "start" not in request.query and (step := number_parameter(request, "stepSeconds", 0, least=0, most=86_400)):
        start = max(start, end - step * (_SERIES_ANSWER - 1))
    fields = {"start": start, "end": end, "step": _step(request, start, end), "periods": _periods(request)}
    return await _asked(context, "decomposition", metric=request.match_info["metric"], **fields)


async def forecast(context: Context, request: web.Request) -> web.StreamResponse:
    """Forecast the next minutes of a metric."""
    horizon = number_parameter(request, "horizon", 30, least=1, most=limits.FORECAST_MINUTES)
    return await _asked(context, "forecast", metric=request.match_info["metric"], horizon=horizon)


async def insights(context: Context, request: web.Request) -> web.StreamResponse:
    """List predictions with recommendations, and how accurate past ones were."""
    return await _asked(context, "insights")


async def health(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the health score of the node with its factors."""
    own = context.services.health_score()
    return answer(HealthAnswer(node=context.services.name, now_ms=context.now_ms(), health=own))


async def impact(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the impact of a task on latency and errors."""
    seen = await look(context, request)
    task, now_ms = request.match_info["id"], context.now_ms()
    start, end = faults_on(find_task(seen.state, task, now_ms), now_ms)
    faults = other_faults(seen.state, task, start - 6 * max(HOUR, end - start), now_ms)
    return await _asked(context, "impact", start=start, end=end, faults=faults)


async def _asked(context: Context, what: str, **fields: Any) -> web.StreamResponse:
    return web.json_response(body=await context.services.analyst.ask(what, **fields))


def _step(request: web.Request, start: float, end: float) -> int | None:
    """Return `stepSeconds` of the query, if it has one. Raises UsageError if the range has too many such steps."""
    step = number_parameter(request, "stepSeconds", 0, least=0, most=86_400)
    if step and (end - start) / step > _SERIES_ANSWER:
        raise UsageError(
            f"found {(end - start) / step:.0f} steps of {step} s, expected at most {_SERIES_ANSWER}",
            hint="ask for a shorter time or a longer step",
        )
    return step or None


def _periods(request: web.Request) -> list[float]:
    """Return `periodSeconds` of the query, a list separated by commas. Raises UsageError."""
    text = request.query.get("periodSeconds", "")
    try:
        periods = [float(part) for part in text.split(",")] if text else []
    except ValueError:
        periods = [math.nan]
    if len(periods) > limits.SEASONS or not all(0 < period < 2**35 for period in periods):
        raise UsageError(
            f"found periodSeconds={text[:60]!r} in the query, expected up to {limits.SEASONS} positive numbers"
        )
    return periods


def _range(context: Context, request: web.Request, default_seconds: float = HOUR) -> tuple[float, float]:
    """`start` and `end` of the query; the last `default_seconds` without them. Raises UsageError."""
    now = context.clock.wall()
    end = _time(request, "end", now)
    start = _time(request, "start", end - default_seconds)
    if not start < end:
        raise UsageError(f"found the range {start:.15g} to {end:.15g}, expected a start before its end")
    return start, end


def _time(request: web.Request, key: str, default: float) -> float:
    """A time in the query, seconds since the epoch. Raises UsageError."""
    text = request.query.get(key)
    if text is None:
        return default
    try:
        value = float(text)
    except ValueError:
        value = math.nan
    if not 0 <= value < 2**35:
        raise UsageError(f"found {key}={text[:60]!r} in the query, expected seconds since 1970-01-01 UTC")
    return value
