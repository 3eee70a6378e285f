"""The part of the client for analytics: findings from the recording of a peer."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, TypeVar

from raftchaos import limits
from raftchaos.client.calls import Calls, part
from raftchaos.client.transport import PREFIX, Request
from raftchaos.model.api.analytics import (
    Anomalies,
    DecompositionAnswer,
    ForecastAnswer,
    HealthAnswer,
    ImpactAnswer,
    Insights,
    Metrics,
    Recorded,
    SeriesAnswer,
    TrendAnswer,
)

R = TypeVar("R", bound=Recorded)

_ANSWER_SECONDS = limits.ANALYST_ANSWER + 1.0


class AnalyticsCalls(Calls):
    """Findings of the peer that answers first, or of `peer`. Times are seconds since the epoch."""

    async def anomalies(self, since: float | None = None, *, peer: str | None = None) -> Anomalies:
        """Incidents that were open at `since` or later; of the last hour without it."""
        return await self._found("/analytics/anomalies", Anomalies, {"since": since}, peer)

    async def recorded_metrics(self, *, peer: str | None = None) -> Metrics:
        """The names of what is recorded."""
        return await self._found("/analytics/metrics", Metrics, {}, peer)

    async def series(
        self,
        metric: str,
        start: float | None = None,
        end: float | None = None,
        step: int | None = None,
        *,
        peer: str | None = None,
    ) -> SeriesAnswer:
        """A metric as it was recorded. Raises NotFound with the known metrics."""
        query = {"start": start, "end": end, "stepSeconds": step}
        return await self._found(f"/analytics/series/{part(metric)}", SeriesAnswer, query, peer)

    async def trend(
        self,
        metric: str,
        start: float | None = None,
        end: float | None = None,
        *,
        peer: str | None = None,
    ) -> TrendAnswer:
        """Where a metric went. Raises NotFound with the known metrics."""
        query = {"start": start, "end": end}
        return await self._found(f"/analytics/trends/{part(metric)}", TrendAnswer, query, peer)

    async def decompose(
        self,
        metric: str,
        start: float | None = None,
        end: float | None = None,
        step: int | None = None,
        periods: Sequence[float] = (),
        *,
        peer: str | None = None,
    ) -> DecompositionAnswer:
        """Split a metric into trend, seasons and remainder; by default for the last week.

        `step` and `periods`, the lengths of the seasons, are seconds; by default the peer chooses them.

        Raises:
            NotFound: The metric is unknown.
            UsageError: The series is too short; the message gives the length that is needed.
        """
        query = {"start": start, "end": end, "stepSeconds": step, "periodSeconds": ",".join(map(str, periods)) or None}
        return await self._found(f"/analytics/decompositions/{part(metric)}", DecompositionAnswer, query, peer)

    async def forecast(self, metric: str, horizon: int | None = None, *, peer: str | None = None) -> ForecastAnswer:
        """The next `horizon` minutes of a metric."""
        query = {"horizon": horizon}
        return await self._found(f"/analytics/forecasts/{part(metric)}", ForecastAnswer, query, peer)

    async def insights(self, *, peer: str | None = None) -> Insights:
        """Predictions, and how accurate earlier ones were."""
        return await self._found("/analytics/insights", Insights, {}, peer)

    async def health(self, *, peer: str | None = None) -> HealthAnswer:
        """The health score of the last minute with its factors."""
        return await self._found("/analytics/health", HealthAnswer, {}, peer)

    async def impact(self, task: str, *, peer: str | None = None) -> ImpactAnswer:
        """What a task did to latency and errors. Raises NotFound, and Refused if no fault was active."""
        return await self._found(f"/analytics/impact/{part(task)}", ImpactAnswer, {}, peer)

    async def unread(self, path: str, query: Mapping[str, str], *, peer: str, most: int, timeout: float) -> bytes:
        """What `peer` answers to a question below /analytics, as raw bytes, for callers that combine several answers.

        It is asked once. Raises RaftchaosError for more than `most` bytes.
        """
        request = Request("GET", f"{PREFIX}/analytics/{path}", query, raw=True, most=most)
        data: bytes = await self._transport.once(request, peer, timeout)
        return data

    async def _found(self, path: str, kind: type[R], query: dict[str, Any], peer: str | None) -> R:
        """One question; a fit may take a while, and another peer may be frozen."""
        asked = {key: str(value) for key, value in query.items() if value is not None}
        request = Request("GET", PREFIX + path, asked, answer=kind)
        timeout = max(self._transport.timeout, _ANSWER_SECONDS)
        found: R = await self._transport.call(request, peer=peer, attempt=_ANSWER_SECONDS, timeout=timeout)
        return found
