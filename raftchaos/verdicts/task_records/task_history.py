"""Task records: what each node observed during a task, and how the records are merged into a report.

A request is bad if it counts against an expectation. Times are in milliseconds since the Unix epoch, on the leader's
clock.

A record has the results of each span. It also totals the operations (such as database commands and queries) that passed
through the node's proxies in each of three periods: before, during and after the faults. It has such totals for each
proxy and each client too; see `raftchaos.verdicts.task_records.client_traffic`.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby
from typing import Final

import msgspec
from msgspec.structs import replace

from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.secrets import concealer_of_task, task_without_secrets
from raftchaos.cluster.state.tasks import Task
from raftchaos.common import limits
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.common.records.record import Count, Record
from raftchaos.measurements.call_units import CallUnit
from raftchaos.measurements.operation_view import OperationView
from raftchaos.measurements.operations import Operation, merge_operations, sort_by_requests
from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.probes.catalog.base import SampleKind
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.samples import ProbeSample, ProbeSource, TaskSample
from raftchaos.verdicts.evaluation.traffic import TrafficProbe
from raftchaos.verdicts.results.redaction import redact_experiment
from raftchaos.verdicts.results.report import (
    TASK_PERIODS,
    PeriodTotals,
    ReportedClient,
    ReportedDependency,
    ReportedFailure,
    ReportedProbe,
    ReportedTraffic,
    TaskPeriod,
    TrafficPeriod,
    TrafficPhase,
)
from raftchaos.verdicts.results.timeline import ProbeState
from raftchaos.verdicts.task_records.client_traffic import (
    TRAFFIC_SAMPLE_DELAY_MS,
    FaultTimes,
    RecordedClient,
    TrafficBySelector,
    TrafficSecond,
    record_clients,
    rounded_quantile,
    timeline_totals,
    timeline_traffic,
)
from raftchaos.verdicts.task_records.spans import MAX_RECORDED_SECONDS, SpanGrid
from raftchaos.verdicts.task_records.watchers import RecordedWatcher, record_watchers

_RECENT_SPANS: Final = 5
"""The number of most recent spans that make up the period "now" in a live report. A span is usually one second."""
_MAX_FAILURES: Final = 20
"""The largest number of failures that a node records for each probe."""
_Counts = tuple[tuple[Count, Count], ...]
"""For each expectation, the total number of requests and the number of bad requests."""


class RecordedOperation(Record, frozen=True, array_like=True):
    """The totals of an `Operation` in one period of a task."""

    phase: TaskPeriod
    """The period to which the totals belong."""
    proxy: str
    name: str
    requests: Count
    failed: Count
    latencies: tuple[Count, ...]
    """The latency histogram, in the format of `LogHistogram.pack`."""


class TaskOperations:
    """Running totals of the operations of one task on one node.

    Operations are added up as they arrive. Keeping a histogram for every operation and every second would take too much
    memory for a task that lasts hours.
    """

    def __init__(self, before: Iterable[Sequence[Operation]]) -> None:
        """Initialize the totals. `before` holds one sequence of operations for each second before the task."""
        self._totals: dict[TaskPeriod, list[Operation]] = {
            "before": merge_operations(*before),
            "faults": [],
            "after": [],
        }

    def add(self, operations: Sequence[Operation], at_ms: int, faults: FaultTimes) -> None:
        """Add the operations of the second that began at `at_ms`.

        Those between two faults belong to no period. They count as "after" only until the next fault begins.
        """
        by_period = self._totals
        period = faults.classify(at_ms, at_ms + 999)
        if period != "after":
            by_period["after"] = []
        if period is not None:
            by_period[period] = merge_operations(by_period[period], operations)

    def to_records(self) -> tuple[RecordedOperation, ...]:
        """Return the totals in the form that a task record stores."""
        return tuple(
            RecordedOperation(
                phase=period,
                proxy=operation.proxy,
                name=operation.name,
                requests=operation.requests,
                failed=operation.failed,
                latencies=tuple(operation.latencies.pack()),
            )
            for period, operations in self._totals.items()
            for operation in operations
        )


def merge_recorded_operations(recorded: Iterable[RecordedOperation]) -> dict[TaskPeriod, tuple[OperationView, ...]]:
    """Merge the operations of all nodes by period, and sort each period's operations with the most requests first.

    Periods without operations are left out.
    """
    by_period: dict[TaskPeriod, list[Operation]] = {period: [] for period in TASK_PERIODS}
    for stored in recorded:
        latencies = LogHistogram()
        latencies.merge_packed(stored.latencies)
        by_period[stored.phase].append(Operation(stored.proxy, stored.name, stored.requests, stored.failed, latencies))
    # The inner sort matters because `merge_operations` keeps a limited number of names, in the order given.
    return {
        period: tuple(
            operation.view() for operation in sort_by_requests(merge_operations(sort_by_requests(operations)))
        )
        for period, operations in by_period.items()
        if operations
    }


def merge_dependencies(
    recorded: Iterable[RecordedOperation], clients: Iterable[ReportedClient]
) -> tuple[ReportedDependency, ...]:
    """Merge the calls that all nodes recorded for each proxy. The HTTP proxies that clients go through are left out.

    Args:
        recorded: The totals of the proxies, in which the name is a `CallUnit`.
    """
    entries = {client.via_proxy for client in clients}
    parts_by_proxy: dict[str, list[RecordedOperation]] = {}
    for part in recorded:
        parts_by_proxy.setdefault(part.proxy, []).append(part)
    dependencies = (_merge_dependency(proxy, parts) for proxy, parts in sorted(parts_by_proxy.items()))
    return tuple(
        dependency
        for dependency in dependencies
        if dependency.proxy not in entries or dependency.unit is not CallUnit.REQUESTS
    )


def _merge_dependency(proxy: str, parts: Sequence[RecordedOperation]) -> ReportedDependency:
    periods = {}
    for period in TASK_PERIODS:
        period_parts = [part for part in parts if part.phase == period]
        if not period_parts:
            continue
        latencies = LogHistogram()
        for part in period_parts:
            latencies.merge_packed(part.latencies)
        periods[period] = PeriodTotals(
            requests=sum(part.requests for part in period_parts),
            failed=sum(part.failed for part in period_parts),
            p50=rounded_quantile(latencies, 0.5),
            p95=rounded_quantile(latencies, 0.95),
            p99=rounded_quantile(latencies, 0.99),
        )
    # A proxy that refuses or resets connections cannot tell their protocol, so any more specific unit wins.
    names = {part.name for part in parts}
    unit = next((unit for unit in CallUnit if unit in names), CallUnit.CALLS)
    return ReportedDependency(proxy, unit, periods)


class RecordedTraffic(Record, frozen=True, array_like=True):
    """The traffic in one span."""

    span_index: Count
    """The index of the span."""
    requests: Count
    failed: Count
    latencies: tuple[Count, ...]
    """The latency histogram, in the format of `LogHistogram.pack`."""
    hung: bool = False
    """Whether, during some second of the span, requests were waiting and none was answered."""


class RecordedSamples(Record, frozen=True, array_like=True):
    """The totals of a probe's samples in one span."""

    span_index: Count
    """The index of the span."""
    counts: _Counts
    unknown: Count
    """The number of samples with an unknown result."""


class RecordedProbe(Record, frozen=True, array_like=True):
    """The results of one probe on one node."""

    spans: tuple[RecordedSamples, ...]
    failures: tuple[tuple[Count, ProbeFailure], ...]
    """The earliest failures, each with its time. A failure that repeats the previous one is left out."""
    detected_ms: Count | None
    """The time from the first fault to the first failure after it, if any. Always None for a traffic probe."""


class TaskWithRuns(Record, frozen=True):
    """The last replicated state of a task and its runs, which is the same on all nodes."""

    task: Task
    runs: tuple[Run, ...]


class TaskRecord(Record, frozen=True):
    """A single node's record of a task."""

    node: str
    version: str
    """The release of raftchaos that the node runs."""
    traffic: tuple[RecordedTraffic, ...]
    probes: tuple[RecordedProbe, ...]
    """The results of the probes, in the order in which the experiment lists them."""
    task_with_runs: TaskWithRuns | None
    """The task and its runs, or None if the record is sent to a node that already has them."""
    operations: tuple[RecordedOperation, ...] = ()
    proxy_calls: tuple[RecordedOperation, ...] = ()
    """The totals of each proxy. The name of each entry is a `CallUnit`."""
    clients: tuple[RecordedClient, ...] = ()
    watchers: tuple[RecordedWatcher, ...] = ()


def build_record(
    node: str,
    version: str,
    task_with_runs: TaskWithRuns,
    ended_ms: int,
    samples: Iterable[TaskSample],
    seconds: TrafficBySelector,
    max_seconds: int = MAX_RECORDED_SECONDS,
    listen_addresses: Mapping[str, str] | None = None,
    redirects: Sequence[Run] = (),
) -> TaskRecord:
    """Summarize a node's observations of a task. Secrets are redacted, because any API user may read the record.

    `listen_addresses` holds the `HOST:PORT` of each of the node's proxies, by name. `redirects` are the runs of the
    task's redirects.
    """
    task = task_with_runs.task
    spans = SpanGrid.for_task(task, ended_ms, max_seconds)
    task_samples = [sample for sample in samples if sample.task == task.id]
    first_fault_ms = min((run.active_ms for run in task_with_runs.runs if run.active_ms), default=ended_ms)
    experiment = task.orchestration
    samples_by_probe = {
        probe.name: [sample.sample for sample in task_samples if sample.source == ProbeSource(index)]
        for index, probe in enumerate(experiment.steady_state)
    }
    faults = FaultTimes.of(task, task_with_runs.runs)
    observations = TaskRecord(
        node,
        version,
        traffic=_record_traffic(spans, timeline_traffic(experiment, samples_by_probe, seconds)),
        probes=tuple(
            _record_probe(spans, probe, samples_by_probe[probe.name], first_fault_ms)
            for probe in experiment.steady_state
        ),
        task_with_runs=None,
        clients=record_clients(experiment, faults, samples_by_probe, seconds, listen_addresses or {}),
        watchers=record_watchers(node, spans, task, (*task_with_runs.runs, *redirects), task_samples, seconds),
    )
    redacted_task = replace(task_without_secrets(task), orchestration=redact_experiment(experiment))
    concealed = concealer_of_task(task, (node, version)).conceal(observations)
    return replace(concealed, task_with_runs=replace(task_with_runs, task=redacted_task))


def _record_traffic(spans: SpanGrid, seconds: Iterable[TrafficSecond]) -> tuple[RecordedTraffic, ...]:
    totals_by_span: dict[int, tuple[int, int, LogHistogram, bool]] = {}
    for traffic_second in seconds:
        index = spans.index_of(traffic_second.at_ms)
        if index is not None:
            requests, failed, latencies, hung = totals_by_span.get(index, (0, 0, LogHistogram(), False))
            latencies.merge_packed(msgspec.msgpack.decode(traffic_second.latencies))
            totals_by_span[index] = (
                requests + traffic_second.requests,
                failed + traffic_second.failed,
                latencies,
                hung or traffic_second.hung,
            )
    return tuple(
        RecordedTraffic(index, requests, failed, tuple(latencies.pack()), hung)
        for index, (requests, failed, latencies, hung) in totals_by_span.items()
    )


def _record_probe(
    spans: SpanGrid, probe: ResolvedProbe, samples: Sequence[ProbeSample], first_fault_ms: int
) -> RecordedProbe:
    totals_by_span: dict[int, tuple[_Counts, int]] = {}
    failures: list[tuple[int, ProbeFailure]] = []
    is_traffic_probe = probe.counts_traffic
    delay_ms = TRAFFIC_SAMPLE_DELAY_MS if is_traffic_probe else 0
    for sample in samples:
        index = spans.index_of(sample.at_ms - delay_ms)
        if index is None:
            continue
        counts, unknown_count = totals_by_span.get(index, ((), 0))
        has_no_result = sample.counts == ((0, 0),) and sample.service_activity is None
        if not is_traffic_probe and has_no_result:
            unknown_count += 1
        totals_by_span[index] = _add_counts(counts, sample.counts), unknown_count
        if sample.failure is None or len(failures) >= _MAX_FAILURES:
            continue
        # Compare the descriptions, because failures that differ only in rounded details would look identical in a
        # report.
        if failures:
            _, previous_failure = failures[-1]
            if describe_failure(previous_failure) == describe_failure(sample.failure):
                continue
        failures.append((sample.at_ms, sample.failure))
    detection_delays_ms = (
        sample.at_ms - first_fault_ms
        for sample in samples
        if sample.at_ms >= first_fault_ms and any(bad for _, bad in sample.counts)
    )
    detected_ms = None if is_traffic_probe else next(detection_delays_ms, None)
    recorded_spans = tuple(RecordedSamples(index, *totals) for index, totals in totals_by_span.items())
    return RecordedProbe(recorded_spans, tuple(failures), detected_ms)


def _add_counts(first: _Counts, second: _Counts) -> _Counts:
    """Add two sets of counts, expectation by expectation."""
    if not first or not second:
        return first or second
    return tuple(
        (total + other_total, bad + other_bad)
        for (total, bad), (other_total, other_bad) in zip(first, second, strict=True)
    )


# Merging the records of all nodes


def merge_traffic(
    spans: SpanGrid, records: Sequence[TaskRecord], task_with_runs: TaskWithRuns | None, *, live: bool = False
) -> ReportedTraffic:
    """Merge the traffic that all nodes recorded. `live` says that the task is unfinished."""
    requests: list[int | None] = [None] * spans.count
    failed = requests.copy()
    latencies = [LogHistogram() for _ in range(spans.count)]
    had_waiting_requests = [False] * spans.count
    for node_record in records:
        for span in node_record.traffic:
            if span.span_index >= spans.count:
                continue
            requests[span.span_index] = (requests[span.span_index] or 0) + span.requests
            failed[span.span_index] = (failed[span.span_index] or 0) + span.failed
            latencies[span.span_index].merge_packed(span.latencies)
            had_waiting_requests[span.span_index] |= span.hung
    is_unanswered_by_span = [
        had_waiting and not answered_count
        for had_waiting, answered_count in zip(had_waiting_requests, requests, strict=True)
    ]
    is_hung_by_span = _ignore_short_hangs(is_unanswered_by_span, spans.interval_ms)

    indexes_by_period = {} if task_with_runs is None else _spans_by_period(spans, task_with_runs, live)
    phases = {
        period: _summarize_period(
            spans,
            [requests[index] for index in indexes],
            [failed[index] for index in indexes],
            [latencies[index] for index in indexes],
            sum(is_hung_by_span[index] for index in indexes),
        )
        for period, indexes in indexes_by_period.items()
    }
    if task_with_runs is not None and phases:
        # A span may reach beyond a fault, whereas the clients' totals place each request.
        clients = [record.clients for record in records]
        for period, totals in timeline_totals(task_with_runs.task.orchestration, clients).items():
            counts = {name: getattr(totals, name) for name in ("requests", "failed", "p50", "p95", "p99")}
            phases[period] = replace(phases[period], **counts)
    return ReportedTraffic(
        requests=tuple(requests),
        failed=tuple(failed),
        p50=tuple(rounded_quantile(histogram, 0.5) for histogram in latencies),
        p95=tuple(rounded_quantile(histogram, 0.95) for histogram in latencies),
        p99=tuple(rounded_quantile(histogram, 0.99) for histogram in latencies),
        phases=phases,
        stalled_intervals=tuple(index for index, is_hung in enumerate(is_hung_by_span) if is_hung),
    )


def _spans_by_period(spans: SpanGrid, task_with_runs: TaskWithRuns, live: bool) -> dict[TrafficPeriod, list[int]]:
    """Return the indexes of the spans of each period. A finished task without faults has no periods."""
    faults = FaultTimes.of(task_with_runs.task, task_with_runs.runs)
    if not (faults.intervals or live):
        return {}
    indexes: dict[TrafficPeriod, list[int]] = {period: [] for period in TASK_PERIODS}
    for index in range(spans.count):
        begin_ms = spans.start_ms + index * spans.interval_ms
        if period := faults.classify(begin_ms, begin_ms + spans.interval_ms - 1):
            indexes[period].append(index)
    if live:
        indexes["now"] = list(range(spans.count))[-_RECENT_SPANS:]
    return indexes


def _ignore_short_hangs(is_hung_by_span: Iterable[bool], interval_ms: int) -> list[bool]:
    """Clear the flag of each span that belongs to a hang too short to matter.

    With little traffic, a single slow request is enough to make a span look hung.
    """
    flags: list[bool] = []
    for is_hung, consecutive in groupby(is_hung_by_span):
        count = len(list(consecutive))
        flags += [is_hung and count * interval_ms >= 1000 * limits.LATE_REQUEST_SECONDS] * count
    return flags


def _summarize_period(
    spans: SpanGrid,
    requests: Sequence[int | None],
    failed: Sequence[int | None],
    latencies: Sequence[LogHistogram],
    hung_spans: int,
) -> TrafficPhase:
    merged = LogHistogram()
    for histogram in latencies:
        merged.merge(histogram)
    return TrafficPhase(
        seconds=sum(count is not None for count in requests) * spans.interval_ms / 1000,
        requests=sum(count or 0 for count in requests),
        failed=sum(count or 0 for count in failed),
        p50=rounded_quantile(merged, 0.5),
        p95=rounded_quantile(merged, 0.95),
        p99=rounded_quantile(merged, 0.99),
        stalled_seconds=hung_spans * spans.interval_ms / 1000,
    )


def merge_probes(
    spans: SpanGrid, task_with_runs: TaskWithRuns, records: Sequence[TaskRecord]
) -> tuple[ReportedProbe, ...]:
    """Merge the results that all nodes recorded for each probe."""
    task = task_with_runs.task
    summaries = {summary.name: summary for summary in task.evaluation.probes}
    reported_probes = []
    for index, probe in enumerate(task.orchestration.steady_state):
        by_node = {record.node: record.probes[index] for record in records if index < len(record.probes)}
        reported = _merge_probe(spans, probe, by_node)
        if probe.traits.samples is SampleKind.METRIC and (summary := summaries.get(probe.name)):
            # The nodes record every check, but most of them repeat a sample. The leader has counted each sample once.
            reported = replace(reported, total=summary.total, failed=summary.failed)
        reported_probes.append(reported)
    return tuple(reported_probes)


def _merge_probe(spans: SpanGrid, probe: ResolvedProbe, by_node: dict[str, RecordedProbe]) -> ReportedProbe:
    states: list[ProbeState | None] = []
    request_count = 0
    bad_count = 0
    unknown_count = 0
    # A state is repeated in the empty spans that follow it, until the next sample is due.
    repeats_left = 0
    totals_by_span: list[tuple[_Counts, int]] = [((), 0)] * spans.count
    for span in (span for recorded in by_node.values() for span in recorded.spans if span.span_index < spans.count):
        counts, span_unknown_count = totals_by_span[span.span_index]
        totals_by_span[span.span_index] = _add_counts(counts, span.counts), span_unknown_count + span.unknown
    for counts, span_unknown_count in totals_by_span:
        request_count += max((requests for requests, _ in counts), default=0)
        bad_count += max((bad_requests for _, bad_requests in counts), default=0)
        unknown_count += span_unknown_count
        state = _span_state(probe, counts, span_unknown_count, spans.interval_ms / 1000)
        if state is not None:
            repeats_left = int(probe.interval_seconds * 1000) // spans.interval_ms
        elif repeats_left:
            repeats_left = repeats_left - 1
            state = states[-1]
        states.append(state)
    failures = [
        ReportedFailure(at_ms, node, describe_failure(failure), failure)
        for node, recorded in by_node.items()
        for at_ms, failure in recorded.failures
    ]
    failures.sort(key=lambda entry: (entry.at_ms, entry.node))
    detected_ms = min(
        (recorded.detected_ms for recorded in by_node.values() if recorded.detected_ms is not None), default=None
    )
    return ReportedProbe(
        name=probe.name,
        type=probe.type,
        total=request_count,
        failed=bad_count,
        not_run=unknown_count,
        detected_ms=detected_ms,
        states=tuple(states),
        failures=tuple(failures),
    )


def _span_state(probe: ResolvedProbe, counts: _Counts, unknown_count: int, seconds: float) -> ProbeState | None:
    if probe.counts_traffic:
        if not any(total for total, _ in counts):
            return None
        return ProbeState.OK if _meets_expectations(TrafficProbe.of(probe), counts, seconds) else ProbeState.BAD
    if any(bad for _, bad in counts):
        return ProbeState.BAD
    if unknown_count:
        return ProbeState.UNKNOWN
    return ProbeState.OK if counts else None


def _meets_expectations(probe: TrafficProbe, counts: _Counts, seconds: float) -> bool:
    """Return whether one span, taken alone, meets every expectation.

    The result only decides the span's color in a chart. For the verdict, the leader evaluates all spans together.
    """
    expect = probe.expect
    max_slow_share = None if expect.latency is None else 1 - expect.latency.quantile
    max_shares = [share for share in (expect.max_error_rate, max_slow_share) if share is not None]
    if any(bad > share * total for (total, bad), share in zip(counts, max_shares, strict=False)):
        return False
    min_rate = expect.min_requests_per_second
    if min_rate is None:
        return True
    requests, bad_requests = counts[-1]  # The throughput expectation is the last one.
    return requests - bad_requests > min_rate * seconds
