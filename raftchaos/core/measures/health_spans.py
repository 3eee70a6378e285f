"""`HealthTracker` computes a node's own score from its recent traffic, aggregated into *spans* of `limits.HEALTH_SPAN`
seconds. The node reports the score of its newest span to the leader, which may abort experiments because of it. Users
and metrics see the score of all retained spans, which cover one minute.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Annotated, Final, NamedTuple

from msgspec import Meta

from raftchaos import limits
from raftchaos.core.answers import clip
from raftchaos.core.measures.cells import PendingRequests, RequestTotals
from raftchaos.core.measures.health import SERVICE_COMPONENTS, compute_health
from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.model.api.analytics import HealthScore
from raftchaos.records.record import Count, Text

_MAX_EXPLANATION_BYTES: Final = 120
_MAX_EXPLAINED_FACTORS: Final = 3
_WAITING_LATENCY_FACTOR: Final = 5.0
"""An open request counts as waiting once it is older than this multiple of the usual latency."""


class HealthReading(NamedTuple):
    """A node's report of its health during one span."""

    number: Count = 0
    """The sequence number of the span. It restarts at 1 with the peer, and is 0 until the first span ends."""
    score: Annotated[float, Meta(ge=0, le=100)] | None = None
    """The score from 0 to 100, or None if it is unknown how well the node serves requests."""
    explanation: Text = ""
    """The factors that lower the score, or the reason why there is no score, as text for users."""


@dataclass(slots=True)
class _Span:
    requests: int = 0
    errors: int = 0
    answered: int = 0
    latencies: LogHistogram = field(default_factory=LogHistogram)
    waiting: PendingRequests = field(default_factory=PendingRequests)
    """The requests that were pending at the end of the span."""
    fault_active: bool = False
    """Whether a fault was active on the node, which would explain a low score."""

    def add(self, other: RequestTotals | _Span) -> None:
        """Add the traffic of the period that follows."""
        self.requests += other.requests
        self.errors += other.errors
        self.answered += other.answered
        self.latencies.merge(other.latencies)
        self.waiting = other.waiting

    @property
    def has_requests(self) -> bool:
        """Whether any request ended in the span, or was overdue at its end."""
        return self.requests > 0 or self.waiting.oldest >= limits.LATE_REQUEST_SECONDS


class HealthTracker:
    """The recent spans of one node. The tracker has no clock: its caller ends each span."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._current = _Span()
        self._closed: deque[_Span] = deque(maxlen=limits.MAX_HEALTH_SAMPLES)
        self.reading = HealthReading()
        """The report for the newest span that has ended."""

    def add(self, traffic: RequestTotals) -> None:
        """Add the traffic that the proxies relayed in one second."""
        self._current.add(traffic)

    def close_span(self, usual_ms: float, other_components: Mapping[str, float], *, fault_active: bool = False) -> None:
        """End the current span, and update `reading` with its score.

        Args:
            usual_ms: The usual 95th percentile of latency, or NaN if unknown.
            other_components: The components that the proxies do not measure. NaN or a missing key means unknown.
            fault_active: Whether a fault was active on the node.
        """
        span = self._current
        self._current = _Span()
        span.fault_active = fault_active
        self._closed.append(span)
        health = compute_health(self._node, {**other_components, **self._service_components([span], usual_ms)})
        if health is None or health.score is None:
            self.reading = HealthReading(self.reading.number + 1, None, "no request came through its proxies")
        else:
            self.reading = HealthReading(self.reading.number + 1, health.score, _explain_score(health))

    def score(self, usual_ms: float, other_components: Mapping[str, float]) -> HealthScore | None:
        """Return the health over all retained spans, or None if nothing is known.

        If no request has succeeded in the last two or more spans with requests, only those spans count, because earlier
        successes are out of date.
        """
        failing = self._trailing_spans(lambda span: span.requests == span.errors)
        spans = failing if sum(span.has_requests for span in failing) > 1 else self._closed
        return compute_health(self._node, {**other_components, **self._service_components(spans, usual_ms)})

    def without_faults(self) -> HealthTracker:
        """Return a tracker with only those spans in which no fault was active on the node."""
        tracker = HealthTracker(self._node)
        tracker._closed.extend(span for span in self._closed if not span.fault_active)
        return tracker

    def _trailing_spans(self, predicate: Callable[[_Span], bool]) -> list[_Span]:
        """Return the latest consecutive spans that satisfy `predicate`, newest first.

        Spans without requests are trimmed from the old end.
        """
        spans = list(takewhile(predicate, reversed(self._closed)))
        while spans and not spans[-1].has_requests:
            spans.pop()
        return spans

    def _service_components(self, spans: Iterable[_Span], usual_ms: float) -> dict[str, float]:
        """Return the traffic-based components of the score over `spans`, with NaN for unknown values.

        The waiting time always comes from the newest spans, whichever `spans` are given.
        """
        total = _Span()
        for span in spans:
            total.add(span)
        oldest = self._closed[-1].waiting.oldest if self._closed else 0.0
        if oldest * 1000 <= _WAITING_LATENCY_FACTOR * usual_ms:
            oldest = 0.0  # The service is slow, but it still answers.
        if not total.requests and oldest < limits.LATE_REQUEST_SECONDS:
            return dict.fromkeys((*SERVICE_COMPONENTS, "waiting"), math.nan)
        unanswered_seconds = limits.HEALTH_SAMPLE_SECONDS * len(self._trailing_spans(lambda span: not span.answered))
        return {
            # If a request is waiting and none has ended, the service hangs.
            "availability": total.answered / total.requests if total.requests else 0.0,
            "errors": total.errors / total.requests if total.requests else math.nan,
            "latency": total.latencies.quantile(0.95) / usual_ms if usual_ms > 0 else math.nan,
            "waiting": max(oldest, unanswered_seconds),
        }


def _explain_score(health: HealthScore) -> str:
    descriptions = [
        f"{factor.component} {factor.impact:+.2f}"
        for factor in health.factors[:_MAX_EXPLAINED_FACTORS]
        if factor.impact
    ]
    return clip(", ".join(descriptions), _MAX_EXPLANATION_BYTES)
