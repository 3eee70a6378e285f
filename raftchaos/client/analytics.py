"""The client's methods that query a peer's analyst."""

from collections.abc import Mapping, Sequence
from typing import Any

from raftchaos.analytics.results.objectives import ObjectiveAnalysisResponse
from raftchaos.analytics.results.views import (
    AnalyticsResponse,
    Anomalies,
    DecompositionResponse,
    ForecastResponse,
    HealthResponse,
    ImpactResponse,
    Insights,
    Metrics,
    SeriesResponse,
    TrendResponse,
)
from raftchaos.client.base import ClientBase, path_segment
from raftchaos.client.transport import PREFIX, ApiRequest
from raftchaos.common import limits

_QUERY_TIMEOUT_SECONDS = limits.ANALYST_QUERY_TIMEOUT + 1.0


class AnalyticsCalls(ClientBase):
    """The analytics methods of `Client`.

    Each peer records its own metrics. Each method queries the peer given as `peer`, by default the first peer that
    responds. With `node`, that peer passes the query on to the node of this name. A `metric` may also be a series
    of an objective, for which any peer answers.

    `since`, `start` and `end` are in seconds since the epoch.
    """

    async def anomalies(
        self, since: float | None = None, *, peer: str | None = None, node: str | None = None
    ) -> Anomalies:
        """Return the anomalies that were ongoing at any time after `since`, which defaults to an hour ago."""
        return await self._query_analytics("/analytics/anomalies", Anomalies, {"since": since}, peer, node)

    async def recorded_metrics(self, *, peer: str | None = None, node: str | None = None) -> Metrics:
        """Return the names of the recorded metrics."""
        return await self._query_analytics("/analytics/metrics", Metrics, {}, peer, node)

    async def series(
        self,
        metric: str,
        start: float | None = None,
        end: float | None = None,
        step: int | None = None,
        *,
        peer: str | None = None,
        node: str | None = None,
    ) -> SeriesResponse:
        """Return the recorded values of a metric, at intervals of `step` seconds.

        An unknown metric raises NotFound, which lists the known ones.
        """
        query = {"start": start, "end": end, "stepSeconds": step}
        return await self._query_analytics(
            f"/analytics/series/{path_segment(metric)}", SeriesResponse, query, peer, node
        )

    async def trend(
        self,
        metric: str,
        start: float | None = None,
        end: float | None = None,
        step: int | None = None,
        periods: Sequence[float] = (),
        *,
        peer: str | None = None,
        node: str | None = None,
    ) -> TrendResponse:
        """Return the trend of a metric, by default in the last hour. Arguments and errors are those of `decompose`."""
        query = _history_query(start, end, step, periods)
        return await self._query_analytics(
            f"/analytics/trends/{path_segment(metric)}", TrendResponse, query, peer, node
        )

    async def decompose(
        self,
        metric: str,
        start: float | None = None,
        end: float | None = None,
        step: int | None = None,
        periods: Sequence[float] = (),
        *,
        peer: str | None = None,
        node: str | None = None,
    ) -> DecompositionResponse:
        """Split a metric into a trend, seasons (periodic patterns) and a remainder. The default range is the last week.

        `step` is the interval between values, and `periods` are the lengths of the seasons, all in seconds. By default
        the peer chooses them.

        Raises:
            NotFound: The metric is unknown.
            UsageError: The series is too short; the message gives the length that is needed.
        """
        query = _history_query(start, end, step, periods)
        return await self._query_analytics(
            f"/analytics/decompositions/{path_segment(metric)}", DecompositionResponse, query, peer, node
        )

    async def forecast(
        self,
        metric: str,
        horizon: int | None = None,
        *,
        start: float | None = None,
        end: float | None = None,
        step: int | None = None,
        periods: Sequence[float] = (),
        peer: str | None = None,
        node: str | None = None,
    ) -> ForecastResponse:
        """Forecast a metric for `horizon` minutes. The other arguments select its history, as for `decompose`."""
        query = {"horizon": horizon, **_history_query(start, end, step, periods)}
        return await self._query_analytics(
            f"/analytics/forecasts/{path_segment(metric)}", ForecastResponse, query, peer, node
        )

    async def insights(self, *, peer: str | None = None, node: str | None = None) -> Insights:
        """Return the current predictions, the accuracy of earlier ones, and without `node` all nodes' warnings."""
        return await self._query_analytics("/analytics/insights", Insights, {}, peer, node)

    async def objective_analysis(self, metric: str, *, peer: str | None = None) -> ObjectiveAnalysisResponse:
        """Return the results for all series of an objective or, with `NAME{label="value"}`, for some of them.

        Raises:
            NotFound: There is no such objective, or no such series.
        """
        path = f"/analytics/objectives/{path_segment(metric)}"
        return await self._query_analytics(path, ObjectiveAnalysisResponse, {}, peer, None)

    async def health(self, *, peer: str | None = None, node: str | None = None) -> HealthResponse:
        """Return the health score for the last minute, and the factors that contribute to it."""
        return await self._query_analytics("/analytics/health", HealthResponse, {}, peer, node)

    async def impact(self, task: str, *, peer: str | None = None, node: str | None = None) -> ImpactResponse:
        """Return the impact of a task on latency and errors.

        Raises:
            NotFound: The task does not exist.
            Refused: No fault of the task was active.
        """
        return await self._query_analytics(f"/analytics/impact/{path_segment(task)}", ImpactResponse, {}, peer, node)

    async def raw_analytics(
        self, path: str, query: Mapping[str, str], *, peer: str, max_bytes: int, timeout: float
    ) -> bytes:
        """Return a peer's undecoded response to `GET /analytics/{path}`, for callers that merge several responses.

        The request is not retried. A response of more than `max_bytes` raises TooLarge.
        """
        request = ApiRequest("GET", f"{PREFIX}/analytics/{path}", query, raw=True, max_bytes=max_bytes)
        data: bytes = await self._transport.call_once(request, peer, timeout)
        return data

    async def _query_analytics[R: AnalyticsResponse](
        self, path: str, response_type: type[R], query: dict[str, Any], peer: str | None, node: str | None
    ) -> R:
        """Send a query, with a timeout that is long enough for the analyst to fit a statistical model."""
        parameters = {key: str(value) for key, value in {**query, "node": node}.items() if value is not None}
        request = ApiRequest("GET", PREFIX + path, parameters, response_type=response_type)
        timeout = max(self._transport.timeout, _QUERY_TIMEOUT_SECONDS)
        response: R = await self._transport.call(
            request, peer=peer, attempt_timeout=_QUERY_TIMEOUT_SECONDS, timeout=timeout
        )
        return response


def _history_query(
    start: float | None, end: float | None, step: int | None, periods: Sequence[float]
) -> dict[str, Any]:
    return {"start": start, "end": end, "stepSeconds": step, "periodSeconds": ",".join(map(str, periods)) or None}
