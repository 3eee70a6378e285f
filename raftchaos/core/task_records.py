"""What each node keeps of a task that has ended, and how the records of all nodes are put together.

All nodes divide the time into the same spans, because these follow from the task alone. So the records are added up
span by span.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Final, NamedTuple, Self

import msgspec
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core.judging.readings import (
    ProbeSource,
    Reading,
    Sent,
)
from raftchaos.core.judging.requests import TrafficProbe
from raftchaos.core.measures.cells import ALL, totals
from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.core.task_operations import SeenOperation
from raftchaos.model.api.report import ProbeState, ReportedProbe, ReportedTraffic, Told, TrafficPeriod, TrafficPhase
from raftchaos.model.for_people import experiment_for_people, findings_for_people
from raftchaos.model.probe_failure_messages import describe_failure
from raftchaos.model.probe_failures import ProbeFailure
from raftchaos.model.probes import traffic
from raftchaos.model.resolved import ResolvedProbe
from raftchaos.model.runs import Run
from raftchaos.model.tasks import Task
from raftchaos.records.record import Count, Record

BEFORE: Final = 60
"""Seconds before the first fault that are kept."""
LONGEST: Final = 6 * 3600
"""Seconds of clients' traffic that are kept at most; of a longer task the last ones."""
SO_FAR: Final = 900
"""Seconds of a running task that are summed up at most: people look at it every other second."""
_LATE: Final = 2_000  # ms from the beginning of a second of traffic until its reading, on average
_NOW: Final = 5  # spans, of a second mostly
_SPANS: Final = 600  # of a record: as many as a picture can show
_MAX_FAILURES: Final = 20  # failures that a node keeps of each probe

_Counts = tuple[tuple[Count, Count], ...]
"""Requests or answers, and the bad ones: a pair for each promise."""


class Second(NamedTuple):
    """What the clients of a node's proxies, or a load, saw in one second."""

    at_ms: int
    """When it began, by the clock of the log."""
    requests: int
    failed: int
    latencies: bytes
    """The packed histogram as msgpack: hours of them have to fit the memory."""
    hung: bool = False
    """Nobody was answered, though somebody waited."""

    @classmethod
    def of(cls, at_ms: int, cell: bytes, endpoint: str = ALL) -> Self:
        """Sums up a cell. Raises UsageError."""
        seen = totals(cell, endpoint)
        return cls(at_ms, seen.requests, seen.errors, msgspec.msgpack.encode(seen.latencies.packed()), seen.hung)


class Spans(Record, frozen=True, array_like=True):
    """Spans of time of equal length, one after another."""

    start_ms: Count
    step_ms: Count
    count: Count

    @classmethod
    def of(cls, task: Task, ended_ms: int, longest: int = LONGEST) -> Self:
        """Those of a task, or of its last `longest` seconds. A load begins with it, so there is nothing to see
        before."""
        accepted = task.approved_ms or task.submitted_ms
        first = accepted if task.orchestration.load else (task.started_ms or accepted) - 1000 * BEFORE
        start = max(first // 1000, ended_ms // 1000 - longest)
        seconds = max(ended_ms // 1000 + 1 - start, 1)
        step = -(-seconds // _SPANS)
        return cls(start * 1000, step * 1000, -(-seconds // step))

    def place(self, at_ms: int) -> int | None:
        """The number of the span of a moment; None outside."""
        place = (at_ms - self.start_ms) // self.step_ms
        return place if 0 <= place < self.count else None


class SeenTraffic(Record, frozen=True, array_like=True):
    """What clients saw in one span."""

    place: Count
    """The number of the span, see `Spans.of`."""
    requests: Count
    failed: Count
    latencies: tuple[Count, ...]
    """The packed histogram."""
    hung: bool = False
    """In some second of it nobody was answered, though somebody waited."""


class SeenSpan(Record, frozen=True, array_like=True):
    """The readings of a probe in one span."""

    place: Count
    counts: _Counts
    """Their sums."""
    unknown: Count
    """How many were unknown."""


class SeenProbe(Record, frozen=True, array_like=True):
    """What a node saw of one probe."""

    spans: tuple[SeenSpan, ...]
    failures: tuple[tuple[Count, ProbeFailure], ...]
    """The first failures with their times, without immediate repetitions."""
    detected_ms: Count | None
    """See `ReportedProbe`."""


class AskedFor(Record, frozen=True):
    """What the log said of a task last, the same on all nodes."""

    task: Task
    runs: tuple[Run, ...]


class TaskRecord(Record, frozen=True):
    """What one node keeps of a task."""

    node: str
    version: str
    traffic: tuple[SeenTraffic, ...]
    probes: tuple[SeenProbe, ...]
    """In the order of the steady state."""
    asked: AskedFor | None
    """None in what a node sends to a peer that has it."""
    operations: tuple[SeenOperation, ...] = ()


def record(
    node: str,
    version: str,
    asked: AskedFor,
    ended_ms: int,
    readings: Iterable[Sent],
    seconds: Iterable[Second],
    longest: int = LONGEST,
) -> TaskRecord:
    """Sums up what a node has seen of a task. Every viewer may read it, so it has no secrets."""
    searched = replace(asked.task.searched, findings=findings_for_people(asked.task.searched.findings))
    wanted = experiment_for_people(asked.task.orchestration)
    asked = replace(asked, task=replace(asked.task, orchestration=wanted, searched=searched))
    spans = Spans.of(asked.task, ended_ms, longest)
    own = [one for one in readings if one.task == asked.task.id]
    on_ms = min((run.active_ms for run in asked.runs if run.active_ms), default=ended_ms)
    seen = tuple(
        _seen(spans, probe, [sent.reading for sent in own if sent.source == ProbeSource(place)], on_ms)
        for place, probe in enumerate(asked.task.orchestration.steady_state)
    )
    return TaskRecord(node, version, _traffic(spans, seconds), seen, asked)


def _traffic(spans: Spans, seconds: Iterable[Second]) -> tuple[SeenTraffic, ...]:
    sums: dict[int, tuple[int, int, LogHistogram, bool]] = {}
    for second in seconds:
        place = spans.place(second.at_ms)
        if place is not None:
            requests, failed, latencies, hung = sums.get(place, (0, 0, LogHistogram(), False))
            latencies.merge_packed(msgspec.msgpack.decode(second.latencies))
            sums[place] = requests + second.requests, failed + second.failed, latencies, hung or second.hung
    return tuple(
        SeenTraffic(place, asked, bad, tuple(found.packed()), hung) for place, (asked, bad, found, hung) in sums.items()
    )


def _seen(spans: Spans, probe: ResolvedProbe, readings: Sequence[Reading], on_ms: int) -> SeenProbe:
    found: dict[int, tuple[_Counts, int]] = {}
    failures: list[tuple[int, ProbeFailure]] = []
    late = _LATE if probe.type == traffic.PROBE.type else 0
    for reading in readings:
        place = spans.place(reading.at_ms - late)
        if place is None:
            continue
        counts, unknown = found.get(place, ((), 0))
        unasked = not late and reading.counts == ((0, 0),)
        found[place] = _sum(counts, reading.counts), unknown + unasked
        if reading.failure is None or len(failures) >= _MAX_FAILURES:
            continue
        # Failures that differ only in facts that the sentence rounds away would be identical lines in a report.
        if not failures or describe_failure(failures[-1][1]) != describe_failure(reading.failure):
            failures.append((reading.at_ms, reading.failure))
    bad = (one.at_ms - on_ms for one in readings if one.at_ms >= on_ms and any(bad for _, bad in one.counts))
    detected_ms = None if late else next(bad, None)
    return SeenProbe(tuple(SeenSpan(place, *sums) for place, sums in found.items()), tuple(failures), detected_ms)


def _sum(one: _Counts, other: _Counts) -> _Counts:
    """The counts of the same promises, added up."""
    if not one or not other:
        return one or other
    return tuple((asked + more, bad + worse) for (asked, bad), (more, worse) in zip(one, other, strict=True))


# ---- all nodes together


def clients(
    spans: Spans, records: Iterable[TaskRecord], on_ms: int, off_ms: int, *, live: bool = False
) -> ReportedTraffic:
    """What clients saw on all nodes together; faults were active from `on_ms` to `off_ms`, 0 if they still are. `live`:
    the task has not ended."""
    requests: list[int | None] = [None] * spans.count
    failed = requests.copy()
    latencies = [LogHistogram() for _ in range(spans.count)]
    waited = [False] * spans.count
    for one in (one for found in records for one in found.traffic if one.place < spans.count):
        requests[one.place] = (requests[one.place] or 0) + one.requests
        failed[one.place] = (failed[one.place] or 0) + one.failed
        latencies[one.place].merge_packed(one.latencies)
        waited[one.place] |= one.hung
    hung = _long([waits and not asked for waits, asked in zip(waited, requests, strict=True)], spans.step_ms)
    end_ms = spans.start_ms + spans.count * spans.step_ms
    on_off_ms = (on_ms or end_ms, (off_ms or end_ms) + spans.step_ms)
    first, last = (max(0, at_ms - spans.start_ms) // spans.step_ms for at_ms in on_off_ms)
    phases: dict[TrafficPeriod, tuple[int, int]] = {
        "before": (0, first),
        "faults": (first, last),
        "after": (last, spans.count),
    }
    if live:
        phases["now"] = max(0, spans.count - _NOW), spans.count
    return ReportedTraffic(
        requests=tuple(requests),
        failed=tuple(failed),
        p50=tuple(_quantile(one, 0.5) for one in latencies),
        p95=tuple(_quantile(one, 0.95) for one in latencies),
        p99=tuple(_quantile(one, 0.99) for one in latencies),
        phases={
            name: _phase(spans, requests[begin:end], failed[begin:end], latencies[begin:end], sum(hung[begin:end]))
            for name, (begin, end) in phases.items()
        }
        if off_ms or live
        else {},
        hung=tuple(place for place, found in enumerate(hung) if found),
    )


def _long(hung: Iterable[bool], step_ms: int) -> list[bool]:
    """Without stretches in which nobody has waited long: where few requests come, any of them may wait alone."""
    found: list[bool] = []
    for state, stretch in groupby(hung):
        count = len(list(stretch))
        found += [state and count * step_ms >= 1000 * limits.REQUEST_LATE] * count
    return found


def _phase(
    spans: Spans,
    requests: Sequence[int | None],
    failed: Sequence[int | None],
    latencies: Sequence[LogHistogram],
    hung: int,
) -> TrafficPhase:
    every = LogHistogram()
    for one in latencies:
        every.merge(one)
    return TrafficPhase(
        seconds=sum(count is not None for count in requests) * spans.step_ms / 1000,
        requests=sum(count or 0 for count in requests),
        failed=sum(count or 0 for count in failed),
        p50=_quantile(every, 0.5),
        p95=_quantile(every, 0.95),
        p99=_quantile(every, 0.99),
        hung_seconds=hung * spans.step_ms / 1000,
    )


def _quantile(latencies: LogHistogram, q: float) -> float | None:
    return round(latencies.quantile(q), 3) if latencies.counts else None


def probes(spans: Spans, asked: AskedFor, records: Sequence[TaskRecord]) -> tuple[ReportedProbe, ...]:
    """What all nodes together saw of each probe."""
    return tuple(
        _probe(spans, probe, {one.node: one.probes[place] for one in records if place < len(one.probes)})
        for place, probe in enumerate(asked.task.orchestration.steady_state)
    )


def _probe(spans: Spans, probe: ResolvedProbe, seen: dict[str, SeenProbe]) -> ReportedProbe:
    states: list[ProbeState | None] = []
    asked = bad = unknown = 0
    wait = 0  # spans until the next answer is due: the last one holds until then
    sums: list[tuple[_Counts, int]] = [((), 0)] * spans.count
    for span in (span for one in seen.values() for span in one.spans if span.place < spans.count):
        counts, unasked = sums[span.place]
        sums[span.place] = _sum(counts, span.counts), unasked + span.unknown
    for counts, unasked in sums:
        asked += max((pair[0] for pair in counts), default=0)
        bad += max((pair[1] for pair in counts), default=0)
        unknown += unasked
        state = _state(probe, counts, unasked, spans.step_ms / 1000)
        if state is not None:
            wait = int(probe.interval_seconds * 1000) // spans.step_ms
        elif wait:
            wait = wait - 1
            state = states[-1]
        states.append(state)
    failures = [
        Told(at_ms, node, describe_failure(failure), failure)
        for node, seen_probe in seen.items()
        for at_ms, failure in seen_probe.failures
    ]
    failures.sort(key=lambda entry: (entry.at_ms, entry.node))
    detected_ms = min((one.detected_ms for one in seen.values() if one.detected_ms is not None), default=None)
    return ReportedProbe(probe.name, probe.type, asked, bad, unknown, detected_ms, tuple(states), tuple(failures))


def _state(probe: ResolvedProbe, counts: _Counts, unknown: int, seconds: float) -> ProbeState | None:
    if probe.type == traffic.PROBE.type:
        if not any(asked for asked, _ in counts):
            return None
        return ProbeState.OK if _kept(TrafficProbe.of(probe), counts, seconds) else ProbeState.BAD
    if any(bad for _, bad in counts):
        return ProbeState.BAD
    return ProbeState.UNKNOWN if unknown else ProbeState.OK if counts else None


def _kept(probe: TrafficProbe, counts: _Counts, seconds: float) -> bool:
    """Whether some seconds keep every promise if they are taken alone: for a picture. The leader judges all seconds
    together."""
    expect = probe.expect
    slow = None if expect.latency is None else 1 - expect.latency.for_share
    shares = [share for share in (expect.error_share_below, slow) if share is not None]
    if any(bad > share * asked for (asked, bad), share in zip(counts, shares, strict=False)):
        return False
    above = expect.requests_per_second_above
    return above is None or counts[-1][0] - counts[-1][1] > above * seconds
