"""The health score of a node or service, from 0 to 100. It is cheap enough to compute in raftchaos's main process.

The score is a weighted sum of *components* such as availability and latency (see `COMPONENT_SCALES`):

    score = 100 − Σ loss,   loss of a component = weight · (100 − points) / Σ weights of the known components

Unknown components are omitted and the other weights are rescaled, so missing data neither raises nor lowers the score.
A component's points fall linearly from 100 at its `good` value to 0 at its `bad` value. These limits follow the idea of
error budgets and saturation limits (Google, *Site Reliability Engineering*, chapters 4 and 6).

A service that does not answer, or answers only with errors, must score 0 however good the other components are. Some
components therefore also have a `fatal` value. Between `bad` and `fatal`, their loss keeps growing linearly until it
reaches 100. The result lists each component's loss as a *factor*. Losses are rounded to hundredths of a point, so that
the factors add up exactly to the total loss.

Latency has a small weight, because the latency of a few seconds is noisy, and because experiments raise it on purpose.
A rise that has lasted for minutes without a fault is neither. It is the component `slowdown`, which has a `penalty`
instead of a weight, so that its absence does not raise the score.

A steeper scale for latency itself would lower the score of healthy services, and would abort experiments that add
latency. An anomaly or a warning must confirm a slowdown. The warning comes at about the factor at which the scale of
`slowdown` begins, so the score falls without a step: to about 83 at twice the earlier latency, 55 at three times, and
30 at four times. Errors need no such component, since their scale has no baseline.

Each proxy is scored by itself, and the node has the lowest of these scores. In a sum, the many calls to a cache would
hide the failures of the service in front of it.

Objectives do not count, since it is chance which node analyzes them.

A node without traffic gets the score of its host. Its weights are not rescaled, so that a busy host costs it about as
much as a node with traffic. Its service may be dead, so that score is only shown, and never reported to probes or to
the leader.

`HealthTracker` computes a node's own score from its recent traffic, aggregated into *spans* of
`limits.HEALTH_SAMPLE_SECONDS` seconds. The node reports the score of its newest span to the cluster's leader, which may
abort experiments if that score is low. Users and metrics see the score of all retained spans, which cover one minute.
"""

import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Annotated, Final, NamedTuple

from msgspec import Meta

from raftchaos.analytics.results.analyst_report import ProxyLatency
from raftchaos.analytics.results.views import HealthFactor, HealthScore
from raftchaos.common import limits
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.common.records.record import Count, Text
from raftchaos.common.text import clip
from raftchaos.measurements.traffic_bucket import PendingRequests, RequestTotals

MAX_HEALTH_SAMPLES: Final = 12
"""The maximum number of health samples that a node keeps. Together, they cover one minute."""
MIN_HEALTHY_SCORE: Final = 60
"""No experiment should start while a health score is below this value."""
SATURATED_SHARE: Final = 0.95
"""A resource of which this share is used is beyond each default limit, which takes no forecast to tell."""
MAX_SCORE_HUNDREDTHS: Final = 100 * 100
"""The maximum score, in hundredths of a point."""


SERVICE_COMPONENTS: Final = ("availability", "errors", "latency")
"""The components that show whether a service answers. A score without them is no evidence about a service."""
TOTAL: Final = "total"
"""The pseudo-component that stands for the overall score."""

_MAX_EXPLANATION_BYTES: Final = 120
_MAX_EXPLAINED_FACTORS: Final = 3
_WAITING_LATENCY_FACTOR: Final = 5.0
"""A pending request lowers the `waiting` component only if it is older than this multiple of the usual latency."""
_MIN_SLOWDOWN_BASE_MS: Final = 20.0
"""A rise is measured against at least this latency, since a busy host alone multiplies one of a few milliseconds."""
_MIN_USUAL_LATENCY_MS: Final = 5.0
"""The component `latency` is a multiple of at least this. The latency of a cache varies severalfold by chance."""


@dataclass(frozen=True, slots=True)
class ComponentScale:
    """The linear mapping from a measurement to points: 100 at `good` or better, and 0 at `bad` or worse."""

    weight: int
    good: float
    bad: float
    description: str
    """A description of the measurement, for users."""
    fatal: float = math.inf
    """The measurement at which the overall score reaches 0."""
    penalty: float = 0.0
    """The points that the overall score loses at `bad`, whatever the weights are."""

    def points(self, value: float) -> float:
        """Return the points for a measurement, from 0 to 100."""
        return 100.0 * min(1.0, max(0.0, (self.bad - value) / (self.bad - self.good)))

    def loss(self, value: float, weight: float) -> float:
        """Return how many points (0 to 100) a measurement subtracts from the score.

        Args:
            weight: This component's share of the total weight, from 0 to 1.
        """
        fatal_fraction = (
            0.0 if math.isinf(self.fatal) else min(1.0, max(0.0, (value - self.bad) / (self.fatal - self.bad)))
        )
        return (weight + self.penalty / 100.0) * (100.0 - self.points(value)) + (1.0 - weight) * 100.0 * fatal_fraction


COMPONENT_SCALES: Final[Mapping[str, ComponentScale]] = {
    "availability": ComponentScale(
        30, 1.0, 0.95, "share of requests that got a complete response, whatever its status", 0.0
    ),
    "errors": ComponentScale(25, 0.001, 0.10, "share of requests that got an error or no response", 1.0),
    "latency": ComponentScale(15, 1.2, 5.0, "95th percentile of latency as a multiple of the usual one"),
    "slowdown": ComponentScale(
        0, 1.5, 5.0, "factor of a rise in latency that has lasted for minutes and that no fault explains", penalty=80.0
    ),
    "waiting": ComponentScale(10, 5.0, 30.0, "age in seconds of the oldest open request, or time without any response"),
    "saturation": ComponentScale(10, 0.70, 1.0, "highest utilization among CPU, memory, disks and inodes, as a share"),
    "anomalies": ComponentScale(5, 0.0, 1.0, "severity of the worst open anomaly that no fault explains"),
    "revert": ComponentScale(
        5, 0.0, 1.0, "share of the faults that ended in the last hour whose first revert attempt failed"
    ),
}
"""The scale of each component, by name. The weights add up to 100."""


def slowdown_factor(latency_ms: float, usual_ms: float) -> float:
    """Return the measurement of the component `slowdown` for a latency that has risen from `usual_ms`."""
    return 1.0 + max(0.0, latency_ms - usual_ms) / max(usual_ms, _MIN_SLOWDOWN_BASE_MS)


def latency_factor(latency_ms: float, usual_ms: float) -> float:
    """Return the measurement of the component `latency`, or NaN if either latency is unknown."""
    return latency_ms / max(usual_ms, _MIN_USUAL_LATENCY_MS) if usual_ms > 0 else math.nan


def lowest_health(scores: Iterable[HealthScore | None]) -> HealthScore | None:
    """Return the health with the lowest score. One that covers no service is returned only if none does."""
    known = (health for health in scores if health is not None)
    return min(known, key=lambda health: (not health.covers_service, health.score), default=None)


def compute_health(target: str, measurements: Mapping[str, float], proxy: str | None = None) -> HealthScore | None:
    """Return the health of `target`, or None if all of its measurements are unknown.

    Args:
        target: The name of the node or service. It is copied into the result.
        measurements: The value of each component, or NaN if it is unknown.
        proxy: The proxy whose traffic was measured. It is copied into the result.

    Raises:
        KeyError: `measurements` names a component that does not exist.
    """
    values = {name: value for name, value in measurements.items() if not math.isnan(value)}
    if not any(COMPONENT_SCALES[name].weight for name in values):
        return None
    covers_service = any(name in values for name in SERVICE_COMPONENTS)
    total_weight = sum(COMPONENT_SCALES[name].weight for name in (values if covers_service else COMPONENT_SCALES))
    points = {name: COMPONENT_SCALES[name].points(value) for name, value in values.items()}
    raw_losses = {
        name: COMPONENT_SCALES[name].loss(value, COMPONENT_SCALES[name].weight / total_weight)
        for name, value in values.items()
    }
    rescaling = 100.0 / max(100.0, sum(raw_losses.values()))  # Scale the losses down if they add up to more than 100.
    loss_hundredths = {name: round(100 * rescaling * loss) for name, loss in raw_losses.items()}
    # Rounding the losses separately could push a score of 0 slightly below 0.
    excess = max(0, sum(loss_hundredths.values()) - MAX_SCORE_HUNDREDTHS)
    if excess:
        loss_hundredths[max(loss_hundredths, key=lambda name: loss_hundredths[name])] -= excess
    factors = [
        HealthFactor(
            name, values[name], points[name], COMPONENT_SCALES[name].weight / total_weight, -loss_hundredths[name] / 100
        )
        for name in values
    ]
    return HealthScore(
        target=target,
        score=(MAX_SCORE_HUNDREDTHS - sum(loss_hundredths.values())) / 100,
        factors=tuple(sorted(factors, key=lambda factor: (factor.impact, factor.component))),
        unmeasured_components=tuple(name for name in COMPONENT_SCALES if name not in values),
        proxy=proxy,
        covers_service=covers_service,
    )


class HealthReading(NamedTuple):
    """A node's report of its health during one span."""

    number: Count = 0
    """The sequence number of the span. It is 0 until the first span ends, and restarts when the process does."""
    score: Annotated[float, Meta(ge=0, le=100)] | None = None
    """The score from 0 to 100, or None if it is unknown how well the node serves requests."""
    explanation: Text = ""
    """The factors that lower the score, or the reason why there is no score, as text for users."""


@dataclass(slots=True)
class _Traffic:
    """The traffic of one proxy in one span, or the sum of several spans."""

    requests: int = 0
    errors: int = 0
    answered: int = 0
    latencies: LogHistogram = field(default_factory=LogHistogram)
    waiting: PendingRequests = field(default_factory=PendingRequests)
    """The requests that were pending at the end of the span."""

    def add(self, other: RequestTotals | _Traffic) -> None:
        """Add the traffic of a later period. Its pending requests replace the earlier ones."""
        self.requests += other.requests
        self.errors += other.errors
        self.answered += other.answered
        self.latencies.merge(other.latencies)
        self.waiting = other.waiting

    @property
    def has_requests(self) -> bool:
        """Whether any request ended in the span, or was overdue at its end."""
        return self.requests > 0 or self.waiting.oldest_age_seconds >= limits.LATE_REQUEST_SECONDS


@dataclass(slots=True)
class _Span:
    """The traffic of one span, by proxy. Idle proxies are omitted."""

    traffic: dict[str, _Traffic] = field(default_factory=dict)
    fault_active: bool = False
    """Whether a fault was active on the node, which would explain a low score."""


class HealthTracker:
    """The recent spans of one node. The tracker has no clock: its caller ends each span.

    The parameter `latencies` has what the analyst knows about each proxy. `other_components` are the components that
    the proxies do not measure. In both, NaN or a missing key means unknown.
    """

    def __init__(self, node: str) -> None:
        self._node = node
        self._current = _Span()
        self._closed: deque[_Span] = deque(maxlen=MAX_HEALTH_SAMPLES)
        self.reading = HealthReading()
        """The report for the newest span that has ended."""

    def add(self, totals_by_proxy: Mapping[str, RequestTotals]) -> None:
        """Add the traffic that the node's proxies relayed in one second."""
        for traffic in self._current.traffic.values():
            traffic.waiting = PendingRequests()
        for proxy, totals in totals_by_proxy.items():
            self._current.traffic.setdefault(proxy, _Traffic()).add(totals)

    def close_span(
        self,
        latencies: Mapping[str, ProxyLatency],
        other_components: Mapping[str, float],
        *,
        fault_active: bool = False,
    ) -> None:
        """End the current span, and update `reading` with its score. `fault_active` says whether it had a fault."""
        self._current.fault_active = fault_active
        self._closed.append(self._current)
        self._current = _Span()
        health = self._lowest(lambda history: history[-1:], latencies, other_components)
        if health is None or not health.covers_service:
            self.reading = HealthReading(self.reading.number + 1, None, "no request came through its proxies")
        else:
            self.reading = HealthReading(self.reading.number + 1, health.score, _explain_score(health))

    def score(self, latencies: Mapping[str, ProxyLatency], other_components: Mapping[str, float]) -> HealthScore | None:
        """Return the health of the worst proxy over all retained spans, or None if nothing is known."""
        return self._lowest(_spans_of_score, latencies, other_components)

    def without_faults(self) -> HealthTracker:
        """Return a tracker with only those spans in which no fault was active on the node."""
        tracker = HealthTracker(self._node)
        tracker._closed.extend(span for span in self._closed if not span.fault_active)
        return tracker

    def _lowest(
        self,
        select_spans: Callable[[list[_Traffic]], list[_Traffic]],
        latencies: Mapping[str, ProxyLatency],
        other_components: Mapping[str, float],
    ) -> HealthScore | None:
        """Score each proxy over the spans that `select_spans` takes from its history, and return the lowest score."""
        idle = _Traffic()
        proxies = sorted({proxy for span in self._closed for proxy in span.traffic})
        histories = {proxy: [span.traffic.get(proxy, idle) for span in self._closed] for proxy in proxies}
        selected = {proxy: select_spans(history) for proxy, history in histories.items()}
        has_node_answered = any(traffic.answered for spans in selected.values() for traffic in spans)
        scores = [compute_health(self._node, other_components)]
        for proxy, history in histories.items():
            latency = latencies.get(proxy, ProxyLatency())
            only_waits = not any(traffic.requests for traffic in selected[proxy])
            if only_waits and has_node_answered and math.isnan(latency.usual_ms):
                continue  # Until its usual latency is known, a long poll of a queue cannot be told from a hang.
            components = _service_components(history, selected[proxy], latency.usual_ms)
            scores.append(
                compute_health(self._node, {**other_components, **components, "slowdown": latency.slowdown}, proxy)
            )
        return lowest_health(scores)


def _spans_of_score(history: list[_Traffic]) -> list[_Traffic]:
    """Return the spans of a proxy that its score covers, which are normally all of them.

    An ongoing outage is an exception. If every request has failed in the newest spans, and at least two of those
    spans had requests, only those spans are scored. Earlier successes no longer describe the service.
    """
    failing_spans = _trailing_spans(history, lambda span: span.requests == span.errors)
    return failing_spans if sum(span.has_requests for span in failing_spans) > 1 else history


def _trailing_spans(history: list[_Traffic], predicate: Callable[[_Traffic], bool]) -> list[_Traffic]:
    """Return the latest consecutive spans that satisfy `predicate`, newest first.

    Spans without requests are trimmed from the old end of the result.
    """
    spans = list(takewhile(predicate, reversed(history)))
    while spans and not spans[-1].has_requests:
        spans.pop()
    return spans


def _service_components(history: list[_Traffic], spans: list[_Traffic], usual_p95_ms: float) -> dict[str, float]:
    """Return the traffic-based components of a proxy's score over `spans`, with NaN for unknown values.

    The `waiting` component does not depend on `spans`. It always comes from the newest spans of the `history`.
    """
    total = _Traffic()
    for span in spans:
        total.add(span)
    oldest_age_seconds = history[-1].waiting.oldest_age_seconds
    if oldest_age_seconds * 1000 <= _WAITING_LATENCY_FACTOR * usual_p95_ms:
        oldest_age_seconds = 0.0  # The service is slow, but it still answers.
    if not total.requests and oldest_age_seconds < limits.LATE_REQUEST_SECONDS:
        return dict.fromkeys((*SERVICE_COMPONENTS, "waiting"), math.nan)
    unanswered_seconds = limits.HEALTH_SAMPLE_SECONDS * len(_trailing_spans(history, lambda span: not span.answered))
    return {
        # If a request is waiting and none has ended, the service hangs.
        "availability": total.answered / total.requests if total.requests else 0.0,
        "errors": total.errors / total.requests if total.requests else math.nan,
        "latency": latency_factor(total.latencies.quantile(0.95), usual_p95_ms),
        "waiting": max(oldest_age_seconds, unanswered_seconds),
    }


def _explain_score(health: HealthScore) -> str:
    descriptions = [
        f"{factor.component} {factor.impact:+.2f}"
        for factor in health.factors[:_MAX_EXPLAINED_FACTORS]
        if factor.impact
    ]
    return clip(f"{', '.join(descriptions)} at proxy {health.proxy}", _MAX_EXPLANATION_BYTES) if descriptions else ""
