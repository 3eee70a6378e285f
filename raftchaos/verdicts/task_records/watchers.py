"""Each node's record of what a task's watchers saw in each span, and its merging into the timeline.

The requests of a service are tallied by the judge's own rules, from the samples that the leader gets too.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import reduce
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.common.records.record import MAX_INT64, Count, Record
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.resolved import AssertionKind, ResolvedOrchestration
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.verdicts.evaluation.active_intervals import merge_intervals
from raftchaos.verdicts.evaluation.audit_reads import without_missing_records
from raftchaos.verdicts.evaluation.samples import (
    AssertionSource,
    ProbeSample,
    ProbeSource,
    SampleSource,
    TaskSample,
    is_slow,
)
from raftchaos.verdicts.evaluation.service.records import SECOND_MS
from raftchaos.verdicts.evaluation.service.series import ServiceSeries
from raftchaos.verdicts.results.report import ClientKind, ReportedClient, ReportedProbe
from raftchaos.verdicts.results.timeline import FaultSpan, ProbeState, Timeline, WatcherRole, WatcherSeries
from raftchaos.verdicts.task_records.client_traffic import (
    FaultTimes,
    TrafficBySelector,
    TrafficSecond,
    TrafficSelector,
    observed_seconds,
    observed_selector,
)
from raftchaos.verdicts.task_records.spans import SpanGrid

_STATES_BY_WEIGHT: Final = (None, ProbeState.QUIET, ProbeState.OK, ProbeState.UNKNOWN, ProbeState.BAD)
"""Of the states of several instances or seconds, the later one in this order is shown."""


class Seen(Record, frozen=True, array_like=True):
    """A watcher's counts in some period."""

    state: ProbeState | None = None
    good: Count = 0
    late: Count = 0
    failed: Count = 0
    longest_wait_ms: Count | None = None
    done: Count = 0

    def plus(self, other: Seen) -> Seen:
        """Return what was seen in two periods, or on two nodes."""
        waits_ms = [wait_ms for wait_ms in (self.longest_wait_ms, other.longest_wait_ms) if wait_ms is not None]
        return Seen(
            state=max(self.state, other.state, key=_STATES_BY_WEIGHT.index),
            good=self.good + other.good,
            late=self.late + other.late,
            failed=self.failed + other.failed,
            longest_wait_ms=max(waits_ms, default=None),
            done=self.done + other.done,
        )


class RecordedWatcher(Record, frozen=True, array_like=True):
    """The observations of one watcher on one node."""

    spans: tuple[tuple[Count, Seen], ...]
    """The index of each span in which anything was seen, with what that was."""
    since_fault: Seen
    """The total from the first fault on. A span may begin before that fault."""


class _Moment(NamedTuple):
    at_ms: int
    is_since_fault: bool
    seen: Seen


def _watchers_of(experiment: ResolvedOrchestration) -> list[ResolvedProbe | ResolvedLoad]:
    probes = (
        probe
        for probe in experiment.steady_state
        if probe.watches_service or probe.sends_requests or observed_selector(probe)
    )
    return [*probes, *experiment.load]


# ---- The record of one node


def record_watchers(
    node: str,
    spans: SpanGrid,
    task: Task,
    runs: Sequence[Run],
    samples: Iterable[TaskSample],
    traffic: TrafficBySelector,
) -> tuple[RecordedWatcher, ...]:
    """Return what each watcher of a task saw on this node. `runs` includes those of the task's redirects."""
    experiment = task.orchestration
    faults = FaultTimes.of(task, runs)
    by_source: dict[SampleSource, list[ProbeSample]] = defaultdict(list)
    for sample in samples:
        by_source[sample.source].append(sample.sample)
    recorded = []
    for watcher in _watchers_of(experiment):
        if isinstance(watcher, ResolvedLoad):
            seconds = traffic.get(TrafficSelector.of_load(watcher.name), ())
            moments = [_load_moment(second, faults, watcher) for second in seconds]
            moments += _finished_jobs(_audit_samples(experiment, watcher, by_source), faults)
        else:
            probe_samples = by_source[ProbeSource(experiment.steady_state.index(watcher))]
            if watcher.watches_service:
                moments = list(_service_moments(node, watcher, task, runs, probe_samples))
            elif watcher.counts_traffic:
                moments = list(_traffic_moments(probe_samples, faults))
            else:
                moments = [_check_moment(sample, faults) for sample in probe_samples]
        recorded.append(_add_up(spans, moments))
    return tuple(recorded)


def _add_up(spans: SpanGrid, moments: Iterable[_Moment]) -> RecordedWatcher:
    by_span: dict[int, Seen] = {}
    since_fault = Seen()
    for moment in moments:
        if (index := spans.index_of(moment.at_ms)) is not None:
            by_span[index] = by_span[index].plus(moment.seen) if index in by_span else moment.seen
        if moment.is_since_fault:
            since_fault = since_fault.plus(moment.seen)
    return RecordedWatcher(tuple(by_span.items()), since_fault)


def _service_moments(
    node: str, probe: ResolvedProbe, task: Task, runs: Sequence[Run], samples: Sequence[ProbeSample]
) -> Iterator[_Moment]:
    series = ServiceSeries(probe)
    series.set_runs(task, runs)
    for sample in samples:
        series.on_sample(sample.at_ms, node, without_missing_records(sample, task.orchestration))
        if sample.service_activity is None:
            yield _Moment(sample.at_ms - SECOND_MS // 2, False, Seen(ProbeState.UNKNOWN))
    for tally in series.tallies():
        requests = tally.requests
        good = requests.total - requests.bad
        state = ProbeState.OK if good else ProbeState.QUIET
        seen = Seen(
            ProbeState.BAD if tally.is_bad else state, good, requests.late, requests.failed, tally.longest_wait_ms
        )
        yield _Moment(tally.end_ms - SECOND_MS // 2, tally.is_exposed, seen)


def _check_moment(sample: ProbeSample, faults: FaultTimes) -> _Moment:
    """Return one check. If it began before the first fault, it counts only if it failed under that fault."""
    total, bad = sample.counts[0]
    late = bad if sample.failure is not None and is_slow(sample.failure) else 0
    end_ms = sample.at_ms + sample.duration_ms if bad else sample.at_ms
    seen = Seen(None, total - bad, late, bad - late, sample.duration_ms if total else None)
    return _Moment(sample.at_ms, end_ms >= faults.start_ms, seen)


def _traffic_moments(samples: Sequence[ProbeSample], faults: FaultTimes) -> Iterator[_Moment]:
    for second in observed_seconds(samples, faults):
        wait_ms = second.sample.duration_ms if second.requests else None
        seen = Seen(None, good=second.requests - second.failed, failed=second.failed, longest_wait_ms=wait_ms)
        yield _Moment(second.begin_ms, second.begin_ms + SECOND_MS > faults.start_ms, seen)


def _load_moment(second: TrafficSecond, faults: FaultTimes, load: ResolvedLoad) -> _Moment:
    latencies = LogHistogram()
    latencies.merge_packed(msgspec.msgpack.decode(second.latencies))
    late = min(second.failed, sum(count for failure, count in second.failures if is_slow(failure)))
    state = ProbeState.OK if second.requests and load.parameters.audit is None else ProbeState.QUIET
    seen = Seen(
        state=ProbeState.BAD if second.failed or second.hung else state,
        good=second.requests - second.failed,
        late=late,
        failed=second.failed - late,
        longest_wait_ms=round(latencies.quantile(1)) if latencies.counts else None,
    )
    return _Moment(second.at_ms, second.at_ms + SECOND_MS > faults.start_ms, seen)


def _audit_samples(
    experiment: ResolvedOrchestration, load: ResolvedLoad, by_source: Mapping[SampleSource, Sequence[ProbeSample]]
) -> Iterator[ProbeSample]:
    for index, assertion in enumerate(experiment.assertions):
        if assertion.kind is AssertionKind.AUDIT and assertion.subject == load.name:
            yield from by_source.get(AssertionSource(index), ())


def _finished_jobs(samples: Iterable[ProbeSample], faults: FaultTimes) -> Iterator[_Moment]:
    """Yield each growth of the running totals of an audit's write logs."""
    totals: dict[str, int] = defaultdict(int)
    for sample in samples:
        status = sample.write_audit
        if status is not None and status.done > totals[status.log_name]:
            seen = Seen(ProbeState.OK, done=status.done - totals[status.log_name])
            yield _Moment(sample.at_ms, sample.at_ms >= faults.start_ms, seen)
            totals[status.log_name] = status.done


# ---- Merging the records of all nodes


def merge_timeline(
    spans: SpanGrid,
    task: Task,
    runs: Sequence[Run],
    watchers_by_node: Sequence[Sequence[RecordedWatcher]],
    probes: Sequence[ReportedProbe],
    clients: Sequence[ReportedClient],
) -> Timeline:
    """Return the timeline of a task. Checks and traffic probes keep the states that their expectations give them."""
    probe_states = {probe.name: probe.states for probe in probes}
    client_by_name = {(client.kind is ClientKind.LOAD, client.name): client for client in clients}
    all_series = []
    for index, watcher in enumerate(_watchers_of(task.orchestration)):
        records = [recorded[index] for recorded in watchers_by_node if index < len(recorded)]
        client = client_by_name[isinstance(watcher, ResolvedLoad), watcher.name]
        series = _merge_series(spans, watcher, records, client)
        if isinstance(watcher, ResolvedProbe) and not (watcher.watches_service and records):
            series = replace(series, states=probe_states[watcher.name])
        all_series.append(series)
    return Timeline(tuple(all_series), _fault_spans(task, runs))


def with_service_results(probes: Iterable[ReportedProbe], timeline: Timeline) -> tuple[ReportedProbe, ...]:
    """Return the probes, with the states and the requests that the timeline has for each `service` probe."""
    services = {series.name: series for series in timeline.watchers if series.service is not None}
    completed = []
    for probe in probes:
        if (series := services.get(probe.name)) is None:
            completed.append(probe)
        else:
            bad = sum(series.late) + sum(series.failed)
            completed.append(replace(probe, total=sum(series.good) + bad, failed=bad, states=series.states))
    return tuple(completed)


def _merge_series(
    spans: SpanGrid, watcher: ResolvedProbe | ResolvedLoad, records: Sequence[RecordedWatcher], client: ReportedClient
) -> WatcherSeries:
    by_span = [Seen()] * spans.count
    for record in records:
        for index, seen in record.spans:
            if index < spans.count:
                by_span[index] = by_span[index].plus(seen)
    total = reduce(Seen.plus, (record.since_fault for record in records)) if records else _total_of_client(client)
    role = _role_of(watcher)
    return WatcherSeries(
        name=watcher.name,
        role=role,
        service=watcher.watched_service if isinstance(watcher, ResolvedProbe) else None,
        dependency=watcher.watched_dependency if isinstance(watcher, ResolvedProbe) else None,
        request=client.request or None,
        states=_without_jitter([seen.state for seen in by_span]),
        good=tuple(seen.good for seen in by_span),
        late=tuple(seen.late for seen in by_span),
        failed=tuple(seen.failed for seen in by_span),
        longest_wait_ms=tuple(seen.longest_wait_ms for seen in by_span),
        done=tuple(seen.done for seen in by_span) if role is WatcherRole.AUDIT else (),
        requests_since_fault=RequestCounts(total.good + total.late + total.failed, total.failed, total.late),
        longest_wait_since_fault_ms=total.longest_wait_ms,
    )


def _without_jitter(states: Sequence[ProbeState | None]) -> tuple[ProbeState | None, ...]:
    """Fill each gap of a single span. Two records that are a little more than a second apart may leave one."""
    filled = list(states)
    for index in range(1, len(states) - 1):
        if states[index] is None and states[index + 1] is not None:
            filled[index] = states[index - 1]
    return tuple(filled)


def _total_of_client(client: ReportedClient) -> Seen:
    """Return the total since the first fault from a record of a release before 0.6.0, which has no watchers."""
    total = Seen()
    for period, totals in client.periods.items():
        if period != "before":
            late = sum(kind.count for kind in totals.most_frequent_failures if is_slow(kind.failure))
            wait_ms = None if totals.p99 is None else round(totals.p99)
            total = total.plus(Seen(None, totals.requests - totals.failed, late, totals.failed - late, wait_ms))
    return total


def _role_of(watcher: ResolvedProbe | ResolvedLoad) -> WatcherRole:
    if isinstance(watcher, ResolvedLoad):
        return WatcherRole.LOAD if watcher.parameters.audit is None else WatcherRole.AUDIT
    if watcher.watches_service:
        return WatcherRole(watcher.watch_role or WatcherRole.TESTED)
    return WatcherRole.TRAFFIC if watcher.counts_traffic else WatcherRole.CHECK


def _fault_spans(task: Task, runs: Sequence[Run]) -> tuple[FaultSpan, ...]:
    intervals: dict[str, list[tuple[int, int]]] = defaultdict(list)
    for run in runs:
        if run.active_ms:
            step = task.orchestration.step_of(run.id)
            intervals[step.name].append((run.active_ms, run.faults_ended_ms or MAX_INT64))
    fault_spans = (
        FaultSpan(step, start_ms, None if end_ms == MAX_INT64 else end_ms)
        for step, step_intervals in intervals.items()
        for start_ms, end_ms in merge_intervals(step_intervals)
    )
    return tuple(sorted(fault_spans, key=lambda span: span.start_ms))
