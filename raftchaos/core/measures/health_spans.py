"""A node's view of its own health: spans of a few seconds, each reduced to a handful of sums.

Main adds what its proxies relayed, second by second, and closes a span every `limits.HEALTH_SPAN` seconds. The node
sends its newest span to the leader, which may abort experiments for it; people and metrics see all spans that are kept,
a minute.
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
from raftchaos.core.measures.cells import Totals, Waiting
from raftchaos.core.measures.health import SERVES, score
from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.model.api.analytics import HealthScore
from raftchaos.records.record import Count, Text

_HEALTH_TOLD: Final = 120  # bytes of what a reading says about its score
_NAMED: Final = 3  # factors that a reading names
_SLOW: Final = 5.0  # how many times the usual latency a request may be open before it waits


class HealthReading(NamedTuple):
    """What a node reports about its health in one span."""

    number: Count = 0
    """Of the span, from 1 in each start of a peer; 0: none is over yet."""
    score: Annotated[float, Meta(ge=0, le=100)] | None = None
    """0 to 100; None if unknown how it serves."""
    told: Text = ""
    """What lowers the score, or why there is none, in plain words."""


@dataclass(slots=True)
class _Span:
    requests: int = 0
    errors: int = 0
    answered: int = 0
    latencies: LogHistogram = field(default_factory=LogHistogram)
    waiting: Waiting = field(default_factory=Waiting)
    """At its end."""
    faulty: bool = False
    """Whether a fault was active at the node, which explains what went wrong."""

    def add(self, other: Totals | _Span) -> None:
        """Add what came next."""
        self.requests += other.requests
        self.errors += other.errors
        self.answered += other.answered
        self.latencies.merge(other.latencies)
        self.waiting = other.waiting

    @property
    def asked(self) -> bool:
        """Whether there were any requests."""
        return self.requests > 0 or self.waiting.oldest >= limits.REQUEST_LATE


class HealthSpans:
    """The last spans of a node. It has no clock: the caller says when a span is over."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._open = _Span()
        self._closed: deque[_Span] = deque(maxlen=limits.HEALTH_SPANS)
        self.reading = HealthReading()
        """The newest."""

    def add(self, second: Totals) -> None:
        """Add what the proxies relayed in a second."""
        self._open.add(second)

    def close(self, usual_ms: float, others: Mapping[str, float], *, faulty: bool = False) -> None:
        """The span is over. `usual_ms` is the usual 95th percentile of latency, `others` the components that no proxy
        measures; NaN or missing means unknown. `faulty`: a fault was active at the node.
        """
        span, self._open = self._open, _Span()
        span.faulty = faulty
        self._closed.append(span)
        found = score(self._node, {**others, **self._serving([span], usual_ms)})
        if found is None or found.score is None:
            self.reading = HealthReading(self.reading.number + 1, None, "no request came through its proxies")
        else:
            self.reading = HealthReading(self.reading.number + 1, found.score, _told(found))

    def score(self, usual_ms: float, others: Mapping[str, float]) -> HealthScore | None:
        """The health of all spans that are kept; None if nothing is known.

        If no request has succeeded in the last two spans or more, only they count: earlier success is out of date.
        """
        bad = self._last(lambda span: span.requests == span.errors)
        spans = bad if sum(span.asked for span in bad) > 1 else self._closed
        return score(self._node, {**others, **self._serving(spans, usual_ms)})

    def unexplained(self) -> HealthSpans:
        """Those in which no fault was active at the node."""
        rest = HealthSpans(self._node)
        rest._closed.extend(span for span in self._closed if not span.faulty)
        return rest

    def _last(self, still: Callable[[_Span], bool]) -> list[_Span]:
        """The newest spans for which this is true, newest first, up to and including the first with requests."""
        found = list(takewhile(still, reversed(self._closed)))
        while found and not found[-1].asked:
            found.pop()
        return found

    def _serving(self, spans: Iterable[_Span], usual_ms: float) -> dict[str, float]:
        """How well the service does by these spans, and by those before the last of them; NaN is unknown."""
        whole = _Span()
        for span in spans:
            whole.add(span)
        oldest = self._closed[-1].waiting.oldest if self._closed else 0.0
        if oldest * 1000 <= _SLOW * usual_ms:
            oldest = 0.0  # a service that is slow, but answers
        if not whole.requests and oldest < limits.REQUEST_LATE:
            return dict.fromkeys((*SERVES, "waiting"), math.nan)
        silent = limits.HEALTH_SPAN * len(self._last(lambda span: not span.answered))
        return {
            # if none has ended, though somebody waits, the service hangs
            "availability": whole.answered / whole.requests if whole.requests else 0.0,
            "errors": whole.errors / whole.requests if whole.requests else math.nan,
            "latency": whole.latencies.quantile(0.95) / usual_ms if usual_ms > 0 else math.nan,
            "waiting": max(oldest, silent),
        }


def _told(found: HealthScore) -> str:
    named = [f"{factor.component} {factor.impact:+.2f}" for factor in found.factors[:_NAMED] if factor.impact]
    return clip(", ".join(named), _HEALTH_TOLD)
