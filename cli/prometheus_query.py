"""Reads one series from a Prometheus server with a PromQL range query."""

from __future__ import annotations

import base64
import os
import ssl
from typing import Annotated, Final
from urllib.parse import unquote, urlencode, urlsplit

import msgspec

from raftchaos.common.errors import UsageError
from raftchaos.common.network.blocking_http import HttpEndpoint, ResponseTooLargeError, fetch

TOKEN_VARIABLE: Final = "RAFTCHAOS_PROMETHEUS_TOKEN"
_MAX_POINTS: Final = 11_000  # Prometheus refuses a range with more steps.
_STEPS: Final = (15, 60, 300, 900, 3600, 21_600, 86_400)  # Each divides a day, so that seasons are whole steps.
_TIMEOUT_SECONDS: Final = 130.0  # By default, Prometheus gives up on a query after two minutes.
_MAX_RESPONSE_BYTES: Final = 32 * 1024 * 1024
_NUMBER_PATTERN: Final = r"^[-+]?(NaN|Inf|\d+(\.\d+)?(e[-+]?\d+)?)$"
_ONE_SERIES_HINT: Final = "select one series by its labels, or combine them with sum(...) or max(...)"


class _RangeVector(msgspec.Struct):
    metric: dict[str, str]
    values: list[tuple[float, Annotated[str, msgspec.Meta(pattern=_NUMBER_PATTERN)]]] = []


class _Data(msgspec.Struct):
    result: list[_RangeVector] = []


class _Response(msgspec.Struct):
    status: str
    data: _Data | None = None
    error: str = ""


def query_range(url: str, query: str, start: float, end: float, step: int | None) -> list[tuple[float, float]]:
    """Return the times and values of a query's only series. Times are in seconds since the epoch.

    Without a `step`, the shortest one is chosen with which the server can return all of its data in the range.

    Raises:
        UsageError: The server cannot be reached, refuses the query, or returns no series or several.
    """
    if step is not None:
        return _query(url, query, start, end, step)
    step = _shortest_step(end - start)
    points = _query(url, query, start, end, step)
    data_start = max(start, points[0][0] - step)
    data_end = min(end, points[-1][0] + step)
    finer_step = _shortest_step(data_end - data_start)
    return _query(url, query, data_start, data_end, finer_step) if finer_step < step else points


def _shortest_step(seconds: float) -> int:
    return next((step for step in _STEPS if seconds / step < _MAX_POINTS), _STEPS[-1])


def _query(url: str, query: str, start: float, end: float, step: int) -> list[tuple[float, float]]:
    if (end - start) / step > _MAX_POINTS:
        raise UsageError(
            f"the range has {(end - start) / step:,.0f} steps of {step} s, and Prometheus allows {_MAX_POINTS:,}",
            hint="use a longer --step or a later --since",
        )
    response = _request(url, {"query": query, "start": int(start), "end": int(end), "step": step})
    if response.status != "success" or response.data is None:
        raise UsageError(f"Prometheus refused the query: {response.error!r:.300}", hint="correct the query")
    vectors = response.data.result
    if len(vectors) > 1:
        raise UsageError(
            f"the query returned {len(vectors)} series, such as {vectors[0].metric!r:.200} and "
            f"{vectors[1].metric!r:.200}, expected one",
            hint=_ONE_SERIES_HINT,
        )
    if not vectors or not vectors[0].values:
        raise UsageError(
            "the query returned no numbers, expected one series", hint="check the metric's name, its labels and --since"
        )
    name = vectors[0].metric.get("__name__", "")
    values = [float(value) for _, value in vectors[0].values]
    if name.endswith("_total") and values[0] < max(values):
        raise UsageError(
            f"the query returned the counter {name!r:.100}, which only accumulates", hint="analyze its rate(...[5m])"
        )
    return [(time, float(value)) for time, value in vectors[0].values]


def _request(url: str, parameters: dict[str, object]) -> _Response:
    # No message quotes the URL, since it may contain a password.
    hint = f"give the server's address, such as http://localhost:9090; {TOKEN_VARIABLE} may hold a bearer token"
    try:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise UsageError("--prometheus must begin with http:// or https:// and a host", hint=hint)
        credentials, _, address = parts.netloc.rpartition("@")
        status, body = fetch(
            HttpEndpoint(address, ssl.create_default_context() if parts.scheme == "https" else None),
            "GET",
            f"{parts.path.rstrip('/')}/api/v1/query_range?{urlencode(parameters)}",
            timeout=_TIMEOUT_SECONDS,
            max_bytes=_MAX_RESPONSE_BYTES,
            headers=_authorization(credentials),
        )
    except ResponseTooLargeError as error:
        raise UsageError(f"cannot query Prometheus: {error}", hint=_ONE_SERIES_HINT) from error
    except OSError as error:
        raise UsageError(f"cannot query Prometheus: {error}", hint=hint) from error
    except ValueError:
        raise UsageError("the address or the token for Prometheus is malformed", hint=hint) from None
    try:
        return msgspec.json.decode(body, type=_Response)
    except msgspec.DecodeError:
        raise UsageError(f"found status {status} at {address}, and no response of Prometheus' API", hint=hint) from None


def _authorization(credentials: str) -> dict[str, str]:
    if credentials:
        return {"Authorization": f"Basic {base64.b64encode(unquote(credentials).encode()).decode()}"}
    token = os.environ.get(TOKEN_VARIABLE, "").strip()
    return {"Authorization": f"Bearer {token}"} if token else {}
