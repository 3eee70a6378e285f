"""Tracks when metrics were being recorded, to distinguish periods without events from periods without data."""

import math
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from raftchaos.analytics.recording.histogram import Ints

_MAX_SPANS: Final = 1_000  # Beyond this limit, the two oldest spans are merged.

MAX_DELAY_SECONDS: Final = 10.0
"""The longest usual delay between a request and the recording of its counts, which normally take two seconds."""
_MAX_WATERMARK_LAG_SECONDS: Final = 120.0
"""Analyses wait this long for traffic that is overdue. They then go on with the gauges, and the traffic is unknown."""
_MAX_SKIPPED_SECONDS: Final = 5
"""A busy data plane reports a few seconds in one bucket. A longer gap between its buckets is missing data."""


@dataclass(slots=True)
class _Span:
    begin: float
    end: float


class Uptime:
    """The spans of time during which metrics were recorded, in the order of recording.

    Each span runs from its first event to its last. The latest span is *open*, and grows with new events, until `end`
    closes it. The parameter `present` of the methods is the current time.

    If traffic arrives as a stream that reports every second, the open span is known only up to the *watermark*, the end
    of the newest second that has been read (Akidau et al. 2015, "The Dataflow Model"). An analyst that has fallen
    behind therefore sees a gap, and not a stop of the traffic.
    """

    def __init__(self) -> None:
        self._spans: list[_Span] = []
        self._is_open = False
        self._watermark: float | None = None

    @property
    def newest(self) -> float:
        """The latest recorded timestamp, or 0 if there is none."""
        return max((span.end for span in self._spans), default=0.0)

    @property
    def oldest(self) -> float:
        """The earliest recorded timestamp, or 0 if there is none."""
        return min((span.begin for span in self._spans), default=0.0)

    def extend(self, at: float) -> None:
        """Extend the current span to include `at`, or start a span if none is open.

        Only the first span can be extended backward by a late event, so that the spans stay in order.
        """
        if not self._is_open:
            self._append(_Span(at, at))
            self._is_open = True
            return
        span = self._spans[-1]
        span.end = max(span.end, at)
        if len(self._spans) == 1:
            span.begin = min(span.begin, at)

    def advance_watermark(self, start: float, end: float) -> None:
        """Note that the stream has reported the time from `start` to `end`, to which the open span has been extended.

        If the stream has skipped some time, because messages were dropped or nothing was measured, the span is split.
        """
        watermark = start if self._watermark is None else self._watermark
        if start - watermark > _MAX_SKIPPED_SECONDS:
            interrupted = self._spans[-1]
            self._append(_Span(start, interrupted.end))
            interrupted.end = max(interrupted.begin, watermark)
        self._watermark = max(watermark, end)

    def complete_until(self, present: float) -> float:
        """Return the time up to which no more data is expected."""
        if self._watermark is not None and present - self._watermark > _MAX_WATERMARK_LAG_SECONDS:
            return present - MAX_DELAY_SECONDS
        return self._read_until(present - MAX_DELAY_SECONDS)

    def end(self, present: float) -> None:
        """Close the open span, and clip all spans to `present`. Later timestamps can only come from a wrong clock."""
        self._spans = [_Span(begin, end) for begin, end in self.snapshot(present)]
        self._is_open = False
        self._watermark = None

    def reopen(self) -> None:
        """Let the latest span grow again, because nothing has been missed since it was closed."""
        self._is_open = bool(self._spans)

    def covers(self, starts: Ints, step: int, present: float) -> npt.NDArray[np.bool_]:
        """Return a mask of the intervals that were recorded at least in part.

        `starts` has the shape (n,) and holds the starts of intervals of `step` seconds. The mask has the same shape.
        """
        covered = np.zeros(len(starts), dtype=np.bool_)
        for span in self._spans[:-1] if self._is_open else self._spans:
            covered |= (starts + step > span.begin) & (starts <= min(span.end, present))
        if self._is_open:
            is_read = starts < (math.inf if self._watermark is None else self._watermark)
            covered |= (starts + step > self._spans[-1].begin) & (starts <= present) & is_read
        return covered

    def covers_completely(self, starts: Ints, step: int, present: float) -> npt.NDArray[np.bool_]:
        """Return a mask of the intervals that were recorded from start to end, with no data still in transit."""
        ends = [span.end for span in self._spans]
        if self._is_open:
            ends[-1] = self._read_until(present - MAX_DELAY_SECONDS)
        complete = np.zeros(len(starts), dtype=np.bool_)
        for span, end in zip(self._spans, ends, strict=True):
            complete |= (starts >= span.begin) & (starts + step <= end)
        return complete

    def snapshot(self, present: float) -> list[list[float]]:
        """Return the begin and end of each span, clipped to `present` and to the watermark."""
        spans = [[span.begin, min(span.end, present)] for span in self._spans if span.begin <= present]
        if self._is_open and spans:
            begin, end = spans[-1]
            spans[-1] = [begin, max(begin, self._read_until(end))]
        return spans

    def restore(self, spans: list[list[float]]) -> None:
        """Restore a snapshot. The next event starts a new span. Raises ValueError if the snapshot is invalid."""
        if len(spans) > _MAX_SPANS:
            raise ValueError(f"too many spans ({len(spans)})")
        self._spans = [_Span(float(begin), float(end)) for begin, end in spans]

    def _read_until(self, latest: float) -> float:
        return latest if self._watermark is None else min(latest, self._watermark)

    def _append(self, span: _Span) -> None:
        self._spans.append(span)
        if len(self._spans) > _MAX_SPANS:
            oldest, second_oldest = self._spans[:2]
            self._spans[:2] = [_Span(oldest.begin, second_oldest.end)]
