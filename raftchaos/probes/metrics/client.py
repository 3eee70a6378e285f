"""The client for Prometheus and its relatives, which probes, objectives, reports and the command line all use.

Whoever calls it can rely on three things. Times are those of the server. A result is complete, because a partial one
raises an error. And no request is sent while the server has asked for a pause.

The client does not ask which kind of server it talks to. A response with a warning counts as partial and is no
evidence: the missing series may be the bad one, and a sum without it may be too low.
"""

import asyncio
import math
import time
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from http import HTTPStatus
from typing import Final, NamedTuple
from urllib.parse import quote, urlencode

import msgspec

from raftchaos.common import limits
from raftchaos.measurements.probe_failures import (
    InvalidMonitoringResponse,
    MeasurementTimeout,
    MonitoringBusy,
    MonitoringFailed,
    MonitoringResponseTooLarge,
    MonitoringUnreachable,
    PendingOperation,
    QueryRejected,
    excerpt,
)
from raftchaos.probes.access.interface import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.catalog.base import WebParameters
from raftchaos.probes.http.response import HttpResponse, read_response, retry_after_seconds
from raftchaos.probes.http.service_client import ServiceClient, ServiceUnreachableError
from raftchaos.probes.metrics.inspector import RecordingRule
from raftchaos.probes.metrics.responses import (
    Answer,
    Labels,
    ManagedAlert,
    Matrix,
    Metadata,
    RuleGroups,
    Series,
    decode_answer,
    decode_instant,
    decode_managed_alerts,
)

_DEFAULT_PAUSE_SECONDS: Final = 5.0
"""The pause after the status 429 without `Retry-After`, with which Mimir and Thanos say that their queue is full."""
_MIN_PAUSE_SECONDS: Final = 1.0
_MAX_PAUSE_SECONDS: Final = 3600.0
"""A date in `Retry-After` from a server with a wrong clock must not end the queries for good."""
_API_NOT_OFFERED: Final = (InvalidMonitoringResponse, QueryRejected, MonitoringFailed, MonitoringResponseTooLarge)
"""The failures with which a server or its gateway says that it lacks an optional API, such as that of the rules."""


class RequestLimits(NamedTuple):
    """The limits of each request of a client."""

    timeout_seconds: float
    max_response_bytes: int = limits.MAX_PROBE_BODY_BYTES
    max_wait_seconds: float = 0.0
    """For how long to wait and try again while the server is busy. A longer pause fails the request at once.

    A probe never waits, because a late answer would describe another time. The query process and the command line do.
    """


class ServerTime(NamedTuple):
    """The present of a server, in milliseconds since the epoch."""

    now_ms: int
    evaluation_ms: int
    """The latest time for which the server evaluates queries. VictoriaMetrics stays 30 s behind by default."""

    @property
    def lag_ms(self) -> int:
        """The time until an event can show in a query, apart from the wait for the next scrape."""
        return self.now_ms - self.evaluation_ms


class Pauses:
    """The pauses that servers have asked for. Clients that share them pause together, for each address and tenant."""

    def __init__(self) -> None:
        self._end_times: dict[bytes, float] = {}

    def remaining_seconds(self, server: WebParameters) -> float:
        """Return for how much longer a server wants no request, or 0."""
        return max(0.0, self._end_times.get(self._key(server), 0.0) - time.monotonic())

    def begin(self, server: WebParameters, seconds: float) -> None:
        """Begin a pause, or extend the present one."""
        now = time.monotonic()
        self._end_times = {key: end_time for key, end_time in self._end_times.items() if end_time > now}
        self._end_times[self._key(server)] = now + max(seconds, self.remaining_seconds(server))

    @staticmethod
    def _key(server: WebParameters) -> bytes:
        return msgspec.json.encode((server.url.rstrip("/"), server.headers), order="sorted")


class PrometheusClient:
    """The client for one server. Each request raises `ProbeUnavailableError` if it has no usable response."""

    def __init__(
        self, server: WebParameters, access: ProbeAccess, request_limits: RequestLimits, pauses: Pauses | None = None
    ) -> None:
        self.key = ""
        """The ID under which the secrets for the requests are obtained."""
        self.request_limits = request_limits
        self._server = server
        self._http = ServiceClient(access)
        self._pauses = pauses or Pauses()

    @property
    def pending_operation(self) -> PendingOperation:
        """The operation to which a timeout is attributed. A slow monitoring server is never the service's failure."""
        return self._http.pending_operation or "monitoring"

    async def server_time(self) -> ServerTime:
        """Return the server's present. `time()` is the time of the evaluation, and its timestamp is the present.

        The two differ on VictoriaMetrics, which evaluates a query 30 seconds in the past. Its parameter for that delay
        is not sent, because gateways may refuse parameters that Prometheus lacks.
        """
        response = await self._get("api/v1/query", [("query", "time()")])
        match decode_instant(response):
            case [Series(value=(timestamp, text))] if 0 <= float(text) <= 2**32:
                evaluation_ms = round(1000 * float(text))
                # VictoriaMetrics cuts the timestamp to whole seconds.
                lag_seconds = max(0, math.ceil((round(1000 * timestamp) - evaluation_ms) / 1000))
                return ServerTime(now_ms=evaluation_ms + 1000 * lag_seconds, evaluation_ms=evaluation_ms)
        raise ProbeUnavailableError(InvalidMonitoringResponse(response.status, excerpt(response.text)))

    async def query(self, promql: str, at_ms: int | None = None) -> list[Series]:
        """Evaluate an instant query, by default at the latest time that the server can."""
        arguments = [("query", promql)]
        if at_ms is not None:
            arguments.append(("time", f"{at_ms / 1000:.3f}"))
        return decode_instant(await self._get("api/v1/query", arguments))

    async def query_range(self, promql: str, *, start: int, end: int, step: int) -> list[Series]:
        """Evaluate a range query, whose times are in seconds.

        Let it end by `ServerTime.evaluation_ms`, because later points only repeat the last value.
        """
        arguments = [("query", promql), ("start", str(start)), ("end", str(end)), ("step", str(step))]
        return decode_answer(await self._get("api/v1/query_range", arguments), Matrix).complete().result or []

    async def series(self, query: str, at_ms: int) -> Sequence[tuple[Labels, float]]:
        """Evaluate an instant query, and return the labels and the value of each series that has a number."""
        return [(series.metric, float(series.value[1])) for series in await self.query(query, at_ms) if series.value]

    async def values(self, query: str, at_ms: int) -> Mapping[str, float]:
        """Evaluate an instant query, and return the value of each series by its label `fact`."""
        return {labels.get("fact", ""): value for labels, value in await self.series(query, at_ms)}

    async def metric_types(self, name: str | None = None) -> dict[str, str]:
        """Return the type of one metric or of all, by name, where the server has metadata and all targets agree."""
        arguments = [] if name is None else [("metric", name)]
        metadata = await self._get_optional("api/v1/metadata", arguments, dict[str, list[Metadata]]) or {}
        types_by_name = {metric: {entry.type for entry in entries} for metric, entries in metadata.items()}
        return {metric: types.pop() for metric, types in types_by_name.items() if len(types) == 1}

    async def recording_rules(self, names: Sequence[str]) -> Sequence[RecordingRule]:
        """Return at least the recording rules with these names, or none if the server does not publish its rules."""
        groups = await self._get_optional("api/v1/rules", _rule_filter("record", names), RuleGroups) or RuleGroups()
        return [
            RecordingRule(rule.name, rule.query, round(1000 * group.interval))
            for group, rule in groups.of_type("recording")
        ]

    async def alerting_rules(self, names: Sequence[str]) -> Answer[RuleGroups] | None:
        """Return at least the alerting rules with these names, or all. None means that the server has no such API.

        This result may be partial, because an alert that fires in one part of a system counts without the others.
        """
        response = await self._get("api/v1/rules", _rule_filter("alert", names))
        return None if response.status == HTTPStatus.NOT_FOUND else decode_answer(response, RuleGroups)

    async def managed_alerts(self) -> list[ManagedAlert]:
        """Return the alerts of an Alertmanager that are neither silenced nor inhibited."""
        return decode_managed_alerts(await self._get("api/v2/alerts", [("silenced", "false"), ("inhibited", "false")]))

    async def _get_optional[T](self, path: str, arguments: Iterable[tuple[str, str]], data_type: type[T]) -> T | None:
        """Return what the server lists, even if that is only a part, or None if it lacks this API."""
        try:
            return decode_answer(await self._get(path, arguments), data_type).data
        except ProbeUnavailableError as error:
            if isinstance(error.failure, _API_NOT_OFFERED):
                return None
            raise

    async def _get(self, path: str, arguments: Iterable[tuple[str, str]]) -> HttpResponse:
        url = f"{self._server.url.rstrip('/')}/{path}?{urlencode(list(arguments), quote_via=quote)}"
        allowed_wait_seconds = self.request_limits.max_wait_seconds
        while True:
            if pause_seconds := self._pauses.remaining_seconds(self._server):
                if pause_seconds > allowed_wait_seconds:
                    raise ProbeUnavailableError(MonitoringBusy(math.ceil(pause_seconds)))
                allowed_wait_seconds -= pause_seconds
                await asyncio.sleep(pause_seconds)
                continue  # Another client may have been told to wait for longer.
            response = await self._send(url)
            requested_seconds = _requested_pause_seconds(response)
            if requested_seconds is None:
                return response
            self._pauses.begin(self._server, requested_seconds)

    async def _send(self, url: str) -> HttpResponse:
        timeout_seconds, max_bytes, _ = self.request_limits
        try:
            async with asyncio.timeout(timeout_seconds):
                read = partial(read_response, max_bytes=max_bytes)
                response = await self._http.fetch(self._server, url, key=self.key, read=read)
        except ServiceUnreachableError as error:
            raise ProbeUnavailableError(MonitoringUnreachable(error.failure)) from None
        except TimeoutError:
            raise ProbeUnavailableError(MeasurementTimeout(timeout_seconds, self.pending_operation)) from None
        if not response.is_complete:
            raise ProbeUnavailableError(MonitoringResponseTooLarge(max_bytes))
        return response


def _rule_filter(rule_type: str, names: Sequence[str]) -> list[tuple[str, str]]:
    """Return the arguments that select rules. Older servers and Grafana ignore the names."""
    return [("type", rule_type), *(("rule_name[]", name) for name in names)]


def _requested_pause_seconds(response: HttpResponse) -> float | None:
    """Return for how long a server wants no request, or None if it has not said that it is busy."""
    seconds = retry_after_seconds(response) if response.status >= HTTPStatus.BAD_REQUEST else None
    if seconds is None:
        return _DEFAULT_PAUSE_SECONDS if response.status == HTTPStatus.TOO_MANY_REQUESTS else None
    return min(max(seconds, _MIN_PAUSE_SECONDS), _MAX_PAUSE_SECONDS)
