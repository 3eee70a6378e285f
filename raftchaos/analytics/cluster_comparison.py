"""Compares two tasks or periods by the requests that all of their peers recorded.

This is the only analysis that spans peers, because a task does. The main process asks `needs` what to fetch from the
other peers, fetches it as opaque bytes, and passes those to `compare`. A peer whose answer is invalid is reported like
a peer that did not answer.
"""

from __future__ import annotations

import json
import math
from collections.abc import Mapping, Sequence
from typing import Any, Final

import numpy as np
from msgspec.structs import replace

from raftchaos.analytics.recording.analytics import ChaosAnalytics
from raftchaos.analytics.recording.buckets import RESOLUTIONS
from raftchaos.analytics.recording.metrics import source
from raftchaos.analytics.recording.sums import Sums, values_of
from raftchaos.analytics.relations.comparison import Measured, compare
from raftchaos.analytics.relations.measured import Requests
from raftchaos.clock import Clock
from raftchaos.core.service_records import Need, Side
from raftchaos.errors import NoVerdict, UsageError
from raftchaos.model.api.analytics import ComparisonAnswer
from raftchaos.model.api.parts import MissingNode
from raftchaos.records.record import from_plain

SUMS: Final = "sums"
_SUMS_KEYS: Final = 8  # metrics in one request for sums
_EXPIRY_MARGIN: Final = 60.0  # seconds: buckets that expire sooner may be gone before the other peers answer
_DAY: Final = 86_400.0


class ClusterComparison:
    """Adds the recordings of other peers to the local one, and compares two periods of the total."""

    def __init__(self, recording: ChaosAnalytics, node: str, clock: Clock) -> None:
        self._recording = recording
        self._node = node
        self._clock = clock

    def needs(self, sides: Any) -> list[Need]:
        """Return the request to send to the other peers for each of the two sides, which are `Side`s as plain data.

        Raises:
            NoVerdict: A side is too old, or too short for the buckets that are still stored.
        """
        periods = from_plain(sides, list[Side])
        step = self._finest_step(min(side.start for side in periods))
        keys = [source("latency_p50").key, source("requests").key]
        return [query(keys, *_whole(side, step), step) for side in periods]

    def compare(
        self,
        sides: Any,
        queries: Sequence[Mapping[str, str]],
        answers: Sequence[Mapping[str, bytes]],
        unanswered: Mapping[str, str],
        here: Sequence[bool],
    ) -> ComparisonAnswer:
        """Compare the two sides.

        Args:
            sides: As for `needs`.
            queries: For each side, the query that `needs` returned.
            answers: For each side, the answers of the other peers by name.
            unanswered: The reason for each peer that did not answer.
            here: For each side, whether the local recording is part of it.

        Raises:
            NoVerdict: No measure was recorded for both sides.
        """
        missing = dict(unanswered)
        totals = [self._add(*side, missing) for side in zip(queries, answers, here, strict=True)]
        buckets = np.union1d(*(total.used("latency_p50") for total in totals))
        if not len(buckets):  # no request had a latency: use one column of zeros
            buckets = np.zeros(1, dtype=np.int64)
        periods = zip(from_plain(sides, list[Side]), totals, strict=True)
        result = compare(*(Measured(side.name, _requests(total, buckets), side.reverts) for side, total in periods))
        contributors = {node for by_node in answers for node in by_node}
        if any(here):
            contributors.add(self._node)
        return ComparisonAnswer(
            node=self._node,
            now_ms=int(self._clock.wall() * 1000),
            comparison=replace(result, certain=result.certain and not missing),
            nodes=tuple(sorted(contributors - missing.keys())),
            unanswered=tuple(MissingNode(node, reason) for node, reason in sorted(missing.items())),
        )

    def _add(self, query: Mapping[str, str], answers: Mapping[str, bytes], here: bool, missing: dict[str, str]) -> Sums:
        keys, start, end, step = read_query(query)
        own = self._recording.sums(keys, start, end, step)
        total = own if here else Sums(own.start, own.step, own.count)
        for node, data in answers.items():
            try:
                total.add(Sums.decode(data, keys, total))
            except UsageError as error:
                missing[node] = error.message
        return total

    def _finest_step(self, start: float) -> int:
        """The step of the finest buckets that are kept of this time. Raises NoVerdict."""
        age = self._recording.present - start
        for resolution in RESOLUTIONS:
            if age < resolution.size * resolution.step - max(_EXPIRY_MARGIN, resolution.step):
                return resolution.step
        raise NoVerdict(f"found a time {age / _DAY:.0f} days ago, expected one within the year that is kept")


def query(keys: Sequence[str], start: float, end: float, step: int) -> Need:
    """The question for sums."""
    fields = {"keys": json.dumps(list(keys)), "start": repr(float(start)), "end": repr(float(end)), "step": str(step)}
    return Need(SUMS, fields)


def read_query(fields: Mapping[str, Any]) -> tuple[list[str], float, float, int]:
    """What `query` has said, or another peer. Raises UsageError."""
    try:
        keys = json.loads(fields["keys"])
        start, end, step = float(fields["start"]), float(fields["end"]), int(fields["step"])
    except (KeyError, TypeError, ValueError, RecursionError):
        raise UsageError("found no question for sums, expected keys, start, end and step") from None
    if not isinstance(keys, list) or not 0 < len(keys) <= _SUMS_KEYS:
        raise UsageError(f"found no keys, expected 1 to {_SUMS_KEYS} of them")
    for key in keys:
        if not isinstance(key, str) or source(key).key != key:
            raise UsageError(f"found the key {key!r:.100}, expected one that sums are kept by")
    return keys, start, end, step


def _whole(side: Side, step: int) -> tuple[float, float]:
    """The buckets that lie within this time wholly: others hold what was before and after it. Raises NoVerdict."""
    start, end = math.ceil(side.start / step) * step, math.floor(side.end / step) * step
    if start >= end:
        raise NoVerdict(
            f"found {side.end - side.start:.0f} s of {side.name}, expected {step} s or more: of its time only "
            f"buckets of {step} s are kept",
            hint="compare within an hour of the older one: seconds are kept that long",
        )
    return float(start), float(end)


def _requests(sums: Sums, buckets: Any) -> Requests:
    """What was measured, by bucket of which anybody has recorded something."""
    counts = sums.counts.get("requests", np.zeros((2, sums.count)))[:, sums.known].astype(np.float64)
    return Requests(values_of(buckets), sums.matrix("latency_p50", buckets)[sums.known], counts[1], counts[0])
