"""Collects samples on this node while tasks run, and delivers them reliably to the leader.

`SampleReporter` starts the probes and loads that are assigned to this node. It also samples the traffic of the node's
proxies, which report their statistics in traffic buckets. `AssertionSampler` adds the samples that assertions need.
These count the requests that arrive at proxies, and the anomalies that the analyst detects.
`raftchaos.node.agent.call_timing` adds the times of calls and requests. The leader evaluates all samples.

Samples are numbered, and are resent until the leader acknowledges them. They stay buffered until all tasks have ended,
so that they can all be sent again to a new leader.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain, islice
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.health import HealthReading
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.cluster.state.probe_assignment import ProbeAssignmentCache, load_senders
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.records.record import from_plain, pack
from raftchaos.experiments.resolved import AssertionKind
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.faults.observation.instances import Observation
from raftchaos.measurements.call_log import RequestPeriod
from raftchaos.measurements.probe_failures import (
    HealthScoreTooLow,
    HealthScoreUnavailable,
    MeasurementFailure,
    ProbeFailure,
    ServiceNotObservable,
    UnexplainedAnomaly,
)
from raftchaos.measurements.traffic_bucket import PROXY_BUCKET_LAG_MS, BucketArrivals, BucketClock
from raftchaos.node.agent.call_timing import CallTimingSampler
from raftchaos.node.agent.observations import assigned_observation
from raftchaos.node.agent.refused_calls import RefusedCalls
from raftchaos.node.agent.service_baselines import ServiceBaselines, WatchingProbe
from raftchaos.node.context import PeerContext
from raftchaos.node.wakeups import wait_for_event
from raftchaos.probes.catalog import health, service, traffic
from raftchaos.probes.results.metric_timing import MetricReading
from raftchaos.probes.results.response_shapes import ResponseBaseline, TaskBaselines
from raftchaos.probes.results.service_activity import ServiceActivity
from raftchaos.probes.results.write_audit import WriteAuditRequest, WriteAuditStatus
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.verdicts.evaluation.samples import (
    AssertionSource,
    ClientTrafficSource,
    HostLoad,
    HostLoadSource,
    LoadSource,
    ProbeSample,
    ProbeSource,
    SampleAck,
    SampleBatch,
    SampleSource,
    TaskSample,
)
from raftchaos.verdicts.evaluation.traffic import TrafficProbe, sample_from_bucket
from raftchaos.verdicts.evaluation.write_audit import read_timeout_seconds

_MAX_BUFFERED_SAMPLES: Final = 20_000  # Beyond this, the oldest are dropped and never reach a new leader.
_MAX_BUFFERED_ACTIVITY_BYTES: Final = 8 * 1024 * 1024  # The same for encoded records: ten minutes of the largest.
_MAX_SAMPLES_PER_MESSAGE: Final = 1_000
_MAX_ACTIVITIES_PER_MESSAGE: Final = 100  # Each may take 15 KB, and the message shares a connection with Raft.
_ACK_TIMEOUT_SECONDS: Final = 1.0  # Unacknowledged samples are sent again after this time.
_BASELINE_BUCKETS: Final = 60  # The number of buckets kept while no task runs, as the next task's baseline.
_BASELINE_HOST_LOADS: Final = 10  # The same for the readings of the machine's load.

_DEFAULT_EXPECTATION: Final = traffic.TrafficExpected(max_error_rate=0.01)
_ALL_TRAFFIC_PROBE: Final = TrafficProbe(traffic.TrafficParameters(), _DEFAULT_EXPECTATION)

_SECONDS_PER_MINUTE: Final = 60

BaselinesByKey = Mapping[str, ResponseBaseline]


class AssertionSampler:
    """Produces samples for the assertions of unfinished tasks."""

    def __init__(self, report: Callable[[], AnalystReport]) -> None:
        """Create the sampler. `report` returns the analyst's latest periodic report."""
        self._latest_report = report
        self._bucket_times = BucketClock(PROXY_BUCKET_LAG_MS)
        # Both dictionaries are keyed by (task ID, assertion index).
        self._proxy_by_assertion: dict[tuple[str, int], str] = {}
        self._task_by_assertion: dict[tuple[str, int], Task] = {}  # Only assertions about anomalies.
        # The end of the analyzed period in the last analyst report that was used.
        self._last_analyzed_until = 0.0

    def update_tasks(self, tasks: Iterable[Task], recent_buckets: Iterable[tuple[int, bytes]]) -> Iterator[TaskSample]:
        """Set the unfinished tasks, and return the samples of the last minute for assertions that are new.

        Args:
            tasks: All unfinished tasks.
            recent_buckets: The traffic buckets of the last minute, each with its arrival time in milliseconds.
        """
        previous_assertions = self._proxy_by_assertion
        self._proxy_by_assertion = {}
        self._task_by_assertion = {}
        for task in tasks:
            for index, assertion in enumerate(task.orchestration.assertions):
                if assertion.kind in (AssertionKind.MAX_RETRY_AMPLIFICATION, AssertionKind.MAX_BREAKER_TRIP_SECONDS):
                    self._proxy_by_assertion[task.id, index] = assertion.subject
                elif assertion.kind is AssertionKind.MAX_UNEXPECTED_ANOMALIES:
                    self._task_by_assertion[task.id, index] = task
        new_assertions = {
            key: proxy for key, proxy in self._proxy_by_assertion.items() if key not in previous_assertions
        }
        if not new_assertions:
            return iter(())
        return chain.from_iterable(
            self._arrival_samples(now_ms, bucket, new_assertions) for now_ms, bucket in recent_buckets
        )

    def on_bucket(self, now_ms: int, bucket: bytes) -> Iterator[TaskSample]:
        """Yield the samples for a traffic bucket and any new analyst report. Raises `UsageError` if decoding fails."""
        if self._proxy_by_assertion or self._task_by_assertion:
            yield from self._arrival_samples(now_ms, bucket, self._proxy_by_assertion)
        if self._task_by_assertion:
            yield from self._anomaly_samples()

    def _arrival_samples(
        self, now_ms: int, bucket: bytes, proxy_by_assertion: Mapping[tuple[str, int], str]
    ) -> Iterator[TaskSample]:
        decoded_bucket = BucketArrivals.decode(bucket)
        started_ms = self._bucket_times.start_ms(now_ms, decoded_bucket.at)
        for (task_id, index), proxy in proxy_by_assertion.items():
            if proxy in decoded_bucket.arrivals:
                yield TaskSample(
                    task_id, AssertionSource(index), ProbeSample(started_ms, (decoded_bucket.arrivals[proxy],))
                )

    def _anomaly_samples(self) -> Iterator[TaskSample]:
        """Yield one sample per anomaly assertion, if the analyst has examined another minute since the last call."""
        report = self._latest_report()
        if report.analyzed_until == self._last_analyzed_until:
            return
        self._last_analyzed_until = report.analyzed_until
        at_ms = int(1000 * report.analyzed_until) + self._bucket_times.offset_ms
        for (task_id, index), task in self._task_by_assertion.items():
            started_seconds = (task.started_ms - self._bucket_times.offset_ms) / 1000
            start_of_minute = started_seconds // _SECONDS_PER_MINUTE * _SECONDS_PER_MINUTE
            anomalies = [
                description
                for opened_at, description in report.unexplained_incidents
                if task.started_ms and opened_at >= start_of_minute
            ]
            failure = UnexplainedAnomaly(anomalies[0]) if anomalies else None
            sample = ProbeSample(at_ms, ((1, 0),), failure, unexplained_anomalies=len(anomalies))
            yield TaskSample(task_id, AssertionSource(index), sample)


class SampleReporter:
    """Collects this node's samples and sends them to the leader. Use it only on the event loop's thread."""

    def __init__(
        self,
        peer: PeerContext,
        *,
        set_probes: Callable[[Mapping[str, ResolvedProbe]], None],
        set_loads: Callable[[Mapping[str, ResolvedLoad]], None],
        latest_health: Callable[[], HealthReading],
        latest_analysis: Callable[[], AnalystReport],
        set_write_audits: Callable[[Mapping[str, WriteAuditRequest]], None] = lambda audits: None,
        set_baselines: Callable[[BaselinesByKey, BaselinesByKey], None] = lambda probes, loads: None,
        set_observations: Callable[[Mapping[str, Observation]], None] = lambda observations: None,
    ) -> None:
        """Create the reporter.

        Args:
            peer: The context of this peer.
            set_probes: Replaces the set of running probes. Their results must be passed to `on_probe_result`.
            set_loads: Replaces the set of running loads. Their traffic must be passed to `on_load_bucket`.
            latest_health: Returns the latest reading of the node's health score.
            latest_analysis: Returns the analyst's latest report.
            set_write_audits: Replaces the set of write audits. Their results must be passed to `on_write_audit`. This
                function is always called before `set_loads`.
            set_baselines: Replaces the response baselines of the probes and of the loads, each by key. A probe or load
                without an entry collects its baseline. This function is always called before the other three.
            set_observations: Replaces the set of watched services. Their results must be passed to `on_observation`.
        """
        self._peer = peer
        self._set_baselines = set_baselines
        self._set_write_audits = set_write_audits
        self._set_probes = set_probes
        self._set_observations = set_observations
        self._set_loads = set_loads
        self._latest_health = latest_health
        self._samples: deque[TaskSample] = deque()
        self._activity_bytes = 0
        self._cached_samples: tuple[TaskSample, ...] = ()
        self._last_number = 0  # The sequence number of the newest sample. Samples are numbered from 1.
        # The name and Raft term of the leader that gets the samples.
        self._leader: tuple[str | None, int] = None, 0
        self._acked_number = 0
        self._sent_number = 0
        self._sent_at = float("-inf")
        self._probe_assignment = ProbeAssignmentCache()
        self._assertion_sampler = AssertionSampler(latest_analysis)
        self._call_timing_sampler = CallTimingSampler(peer.clock)
        self._last_inputs: tuple[object, object] = None, None  # The tasks and nodes at the last refresh.
        self._tasks: dict[str, Task] = {}  # Excludes tasks that await approval, which may take days.
        self._probe_sources: dict[str, tuple[str, ProbeSource]] = {}
        self._service_probes: dict[str, WatchingProbe] = {}
        self._service_baselines = ServiceBaselines()
        self._refused_calls = RefusedCalls(peer.name)
        self._traffic_probes: dict[tuple[str, int], TrafficProbe] = {}
        self._health_thresholds: dict[tuple[str, int], float] = {}
        self._last_health_reading_number = 0
        self._baseline_buckets: deque[tuple[int, bytes]] = deque(maxlen=_BASELINE_BUCKETS)
        self._unsent_host_loads: deque[ProbeSample] = deque(maxlen=_BASELINE_HOST_LOADS)
        self._wake = asyncio.Event()
        peer.bus.register(SampleAck, self._on_ack)
        peer.log.on_applied(self._refresh)
        peer.log.on_change(self._wake.set)

    # ---- Collecting samples

    def on_bucket(self, bucket: bytes) -> None:
        """Sample one second of proxy traffic. Also sample the node's health if there is a new reading."""
        now_ms = self._now_ms()
        self._extend(self._call_timing_sampler.on_bucket(bucket))
        if not self._tasks:
            self._baseline_buckets.append((now_ms, bucket))
            return
        # Traffic recorded before this task is not a valid baseline for the next.
        self._baseline_buckets.clear()
        watching_probes = ((key, self._probe_sources[key][0]) for key in self._service_probes)
        self._refused_calls.on_bucket(self._peer.state, bucket, watching_probes)
        client_sample = sample_from_bucket(now_ms, bucket, _ALL_TRAFFIC_PROBE)
        open_connections = BucketArrivals.decode(bucket).open_connections
        # The task ID is empty because proxy traffic belongs to no particular task.
        if not self._is_bystander:
            self._add("", ClientTrafficSource(), replace(client_sample, open_connections=open_connections))
        for (task_id, index), probe in self._traffic_probes.items():
            if probe.parameters.load is None:
                self._add(task_id, ProbeSource(index), sample_from_bucket(now_ms, bucket, probe))
        self._extend(self._assertion_sampler.on_bucket(now_ms, bucket))
        health_reading = self._latest_health()
        if health_reading.number != self._last_health_reading_number:
            self._last_health_reading_number = health_reading.number
            for (task_id, index), threshold in self._health_thresholds.items():
                self._add(task_id, ProbeSource(index), _health_sample(now_ms, health_reading, threshold))

    @property
    def _is_bystander(self) -> bool:
        """Whether this node takes part in no task, and has no proxy that could have clients."""
        if not self._peer.activity.is_resting:
            return False
        node = self._peer.node
        return node is not None and not node.proxies

    def on_load_bucket(
        self,
        key: str,
        bucket: bytes,
        failure: ProbeFailure | None = None,
        response_shapes: ResponseBaseline | None = None,
    ) -> None:
        """Sample one second of a load's traffic.

        Args:
            key: The load's key, which has the form `TASK/INDEX`.
            failure: The last failure in that second, if any.
            response_shapes: The shapes of the good responses, if the load is collecting its baseline.
        """
        owner_id, _, load_index = key.rpartition("/")
        owner = self._peer.state.tasks.get(owner_id)
        if owner is None:
            return  # These are the last requests of a task that has ended.
        now_ms = self._now_ms()
        self._extend(self._call_timing_sampler.on_load_bucket(owner_id, int(load_index), bucket))
        load = owner.orchestration.load[int(load_index)]
        whole_load_probe = TrafficProbe(traffic.TrafficParameters(load=load.name), _DEFAULT_EXPECTATION)
        whole_load_sample = sample_from_bucket(now_ms, bucket, whole_load_probe)
        self._add(owner_id, ClientTrafficSource(), whole_load_sample)
        if owner.collects_baselines and load.http_request_count:
            baseline_sample = replace(whole_load_sample, failure=failure, response_shapes=response_shapes)
            self._add(owner_id, LoadSource(int(load_index)), baseline_sample)
        for (task_id, index), probe in self._traffic_probes.items():
            if task_id == owner_id and probe.parameters.load == load.name:
                sample = sample_from_bucket(now_ms, bucket, probe)
                self._add(task_id, ProbeSource(index), replace(sample, failure=failure if sample.failed else None))

    def on_write_audit(self, key: str, audit_status: WriteAuditStatus) -> None:
        """Record the progress of a load's write audit. `key` has the form `TASK/INDEX`."""
        task_id, _, load_index = key.rpartition("/")
        if (task := self._peer.state.tasks.get(task_id)) is not None:
            kinds_and_subjects = [(assertion.kind, assertion.subject) for assertion in task.orchestration.assertions]
            assertion_index = kinds_and_subjects.index(
                (AssertionKind.AUDIT, task.orchestration.load[int(load_index)].name)
            )
            self._add(
                task_id,
                AssertionSource(assertion_index),
                ProbeSample(self._now_ms(), ((0, 0),), write_audit=audit_status),
            )

    def on_probe_result(
        self,
        key: str,
        failure: ProbeFailure | None,
        took_ms: float,
        value: float | None = None,
        response_shapes: ResponseBaseline | None = None,
        *,
        is_extra: bool = False,
        metric_reading: MetricReading | None = None,
        body_size: int | None = None,
    ) -> None:
        """Record the result of a probe.

        Args:
            value: The number that the probe measured, if it measures one.
            response_shapes: The shapes of the good responses, if the probe is collecting its baseline.
            is_extra: Whether this was an extra check between the regular ones.
            metric_reading: The times that the result describes, if the probe queries metrics.
            body_size: The length of the body of a good HTTP response.
        """
        if key in self._probe_sources:
            started_ms = self._now_ms() - int(took_ms)
            self._add(
                *self._probe_sources[key],
                ProbeSample(
                    at_ms=started_ms,
                    counts=_counts_of(failure),
                    failure=failure,
                    value=value,
                    duration_ms=int(took_ms),
                    response_shapes=response_shapes,
                    is_extra=is_extra,
                    metric_reading=metric_reading,
                    body_size=body_size,
                ),
            )

    def on_observation(self, key: str, result: ServiceActivity | ServiceNotObservable) -> None:
        """Record the second that has just ended for an instance that a `service` probe watches."""
        if key not in self._service_probes:
            return
        now_ms = self._now_ms()
        if isinstance(result, ServiceNotObservable):
            self._add(*self._probe_sources[key], ProbeSample(now_ms, ((0, 0),), result))
            return
        result = self._refused_calls.add_to(result, key)
        records = (*self._service_baselines.add(self._service_probes[key], result, now_ms), result)
        # Earlier records get the seconds just before this one, since a gap would look like a pause in the work.
        for age_seconds, record in zip(reversed(range(len(records))), records, strict=True):
            sample = ProbeSample(now_ms - 1000 * age_seconds, ((0, 0),), service_activity=record)
            self._add(*self._probe_sources[key], sample)

    def on_probe_request(self, key: str, period: RequestPeriod) -> None:
        """Record when a check of a probe was in progress, on the boot clock."""
        if key in self._probe_sources:
            task_id, source = self._probe_sources[key]
            self._extend(self._call_timing_sampler.on_probe_request(task_id, source.index, period))

    def on_host_load(self, load: HostLoad) -> None:
        """Record the load of this machine. The latest readings from before a task are sent when it takes part."""
        self._unsent_host_loads.append(ProbeSample(self._now_ms(), ((0, 0),), host_load=load))
        while self._tasks and self._unsent_host_loads and not self._peer.activity.is_resting:
            self._add("", HostLoadSource(), self._unsent_host_loads.popleft())

    def samples(self) -> tuple[TaskSample, ...]:
        """Return all buffered samples. The same tuple is returned until a sample is added."""
        self._cached_samples = self._cached_samples or tuple(self._samples)
        return self._cached_samples

    def _add(self, task_id: str, source: SampleSource, sample: ProbeSample) -> None:
        self._append(TaskSample(task_id, source, sample))

    def _extend(self, samples: Iterable[TaskSample]) -> None:
        for sample in samples:
            self._append(sample)

    def _append(self, sample: TaskSample) -> None:
        self._samples.append(sample)
        self._activity_bytes += _activity_bytes_of(sample)
        while len(self._samples) > _MAX_BUFFERED_SAMPLES or self._activity_bytes > _MAX_BUFFERED_ACTIVITY_BYTES:
            self._activity_bytes -= _activity_bytes_of(self._samples.popleft())
        self._cached_samples = ()
        self._last_number += 1
        self._wake.set()

    def _now_ms(self) -> int:
        return int(self._peer.clock.wall() * 1000)

    # ---- Assigning probes and loads

    def _refresh(self) -> None:
        """Recompute this node's probes, loads and write audits if the tasks or nodes have changed."""
        state = self._peer.state
        if self._last_inputs[0] is state.tasks and self._last_inputs[1] is state.nodes:
            return
        self._last_inputs = state.tasks, state.nodes
        probes: dict[str, ResolvedProbe] = {}
        loads: dict[str, ResolvedLoad] = {}
        write_audits: dict[str, WriteAuditRequest] = {}
        previous_traffic_probes = self._traffic_probes
        self._traffic_probes = {}
        self._health_thresholds = {}
        self._probe_sources = {}
        self._service_probes = {}
        self._tasks = {
            task_id: task for task_id, task in state.tasks.items() if task.status is not TaskStatus.AWAITING_APPROVAL
        }
        observed_tasks = {
            task_id: task
            for task_id, task in self._tasks.items()
            if task.orchestration.steady_state or task.orchestration.load
        }
        for task_id, task in observed_tasks.items():
            nodes_by_probe = self._probe_assignment.nodes_by_probe(task, state.nodes)
            for index, (probe, nodes) in enumerate(zip(task.probes, nodes_by_probe, strict=True)):
                if probe.type == traffic.PROBE.type:
                    self._traffic_probes[task_id, index] = previous_traffic_probes.get(
                        (task_id, index)
                    ) or self._start_traffic_probe(task_id, index, probe)
                elif self._peer.name not in nodes:
                    continue
                elif probe.type == health.PROBE.type:
                    self._health_thresholds[task_id, index] = from_plain(probe.expect, health.HealthExpected).above
                elif probe.type == service.PROBE.type:
                    key = f"{task_id}/{index}"
                    observation = assigned_observation(probe, task, self._peer.name, state.nodes)
                    self._service_probes[key] = _watching_probe(key, observation, task)
                    self._probe_sources[key] = task_id, ProbeSource(index)
                else:
                    probes[f"{task_id}/{index}"] = probe
                    self._probe_sources[f"{task_id}/{index}"] = task_id, ProbeSource(index)
            for index, load in enumerate(task.orchestration.load):
                senders = load_senders(load, task, state.nodes)
                if self._peer.name in senders and load.parameters.audit is not None:
                    read_back_due = task.status is TaskStatus.RECOVERING
                    write_audits[f"{task_id}/{index}"] = WriteAuditRequest(
                        load.parameters,
                        len(senders),
                        read_back_due,
                        read_timeout_seconds(task.orchestration),
                        task.orchestration.recovery_timeout_seconds,
                    )
                if self._peer.name in senders and task.status is not TaskStatus.PAUSED:
                    rate = load.parameters.requests_per_second / len(senders)
                    loads[f"{task_id}/{index}"] = replace(
                        load, parameters=replace(load.parameters, requests_per_second=rate)
                    )
        self._extend(self._assertion_sampler.update_tasks(self._tasks.values(), self._baseline_buckets))
        self._extend(self._call_timing_sampler.update_tasks(self._tasks))
        self._set_baselines(*_baselines_by_key(observed_tasks.values()))
        self._set_probes(probes)
        self._service_baselines.set_running_probes(self._service_probes, self._now_ms())
        self._set_observations({key: probe.observation for key, probe in self._service_probes.items()})
        self._set_write_audits(write_audits)
        self._set_loads(loads)
        if not self._tasks:
            self._samples.clear()
            self._activity_bytes = 0
            self._cached_samples = ()

    def _start_traffic_probe(self, task_id: str, index: int, probe: ResolvedProbe) -> TrafficProbe:
        """Create a traffic probe. If it watches proxies, sample the preceding minute as its baseline."""
        traffic_probe = TrafficProbe.of(probe)
        if traffic_probe.parameters.load is None:
            for at_ms, bucket in self._baseline_buckets:
                self._add(task_id, ProbeSource(index), sample_from_bucket(at_ms, bucket, traffic_probe))
        return traffic_probe

    # ---- Sending samples to the leader

    async def run(self) -> None:
        """Send new samples to the leader, and resend unacknowledged ones, until cancelled."""
        while True:
            self._send()
            awaits_ack = self._acked_number < self._last_number and bool(self._samples)
            await wait_for_event(self._wake, _ACK_TIMEOUT_SECONDS if awaits_ack else None)
            self._wake.clear()

    def _send(self) -> None:
        status = self._peer.log.status()
        now = self._peer.clock.boot()
        if (status.leader, status.term) != self._leader:
            self._leader = status.leader, status.term
            self._acked_number = self._sent_number = 0
        if status.leader is None or (
            self._acked_number < self._sent_number and now - self._sent_at < _ACK_TIMEOUT_SECONDS
        ):
            return  # Newer samples must not overtake a batch that may have been lost.
        oldest_number = self._last_number - len(self._samples) + 1
        first_number = max(self._acked_number + 1, oldest_number)
        batch = tuple(
            islice(self._samples, first_number - oldest_number, first_number - oldest_number + _MAX_SAMPLES_PER_MESSAGE)
        )
        activity_indexes = [index for index, entry in enumerate(batch) if entry.sample.service_activity is not None]
        if len(activity_indexes) > _MAX_ACTIVITIES_PER_MESSAGE:
            batch = batch[: activity_indexes[_MAX_ACTIVITIES_PER_MESSAGE]]
        if batch and self._peer.bus.send(status.leader, SampleBatch.of(self._peer.incarnation, first_number, batch)):
            self._sent_number = first_number + len(batch) - 1
            self._sent_at = now

    def _on_ack(self, sender: str, message: SampleAck) -> None:
        if (sender, message.term) == self._leader and message.incarnation == self._peer.incarnation:
            self._acked_number = max(self._acked_number, min(message.last_sequence_number, self._last_number))
            self._wake.set()


def _activity_bytes_of(task_sample: TaskSample) -> int:
    """Return the encoded size of a sample's record of a service, which may be a hundred times that of other samples."""
    activity = task_sample.sample.service_activity
    return 0 if activity is None else len(pack(activity))


def _watching_probe(key: str, observation: Observation, task: Task) -> WatchingProbe:
    cell = task.orchestration.cell
    return WatchingProbe(
        key=key,
        observation=observation,
        run_started_ms=None if cell is None else cell.run_started_ms,
        has_task_started=task.started_ms > 0,
    )


def _baselines_by_key(tasks: Iterable[Task]) -> tuple[BaselinesByKey, BaselinesByKey]:
    """Return the response baselines of the probes and of the loads of all tasks that no longer collect them."""
    probe_baselines: dict[str, ResponseBaseline] = {}
    load_baselines: dict[str, ResponseBaseline] = {}
    for task in tasks:
        if task.collects_baselines:
            continue
        baselines = task.response_baselines or TaskBaselines(
            probes=((),) * len(task.orchestration.steady_state), loads=((),) * len(task.orchestration.load)
        )
        probe_baselines |= {f"{task.id}/{index}": baseline for index, baseline in enumerate(baselines.probes)}
        load_baselines |= {f"{task.id}/{index}": baseline for index, baseline in enumerate(baselines.loads)}
    return probe_baselines, load_baselines


def _counts_of(failure: ProbeFailure | None) -> tuple[tuple[int, int]]:
    """Return the counts (total, failed) for a single probe result.

    A `MeasurementFailure` means that the probe could not measure anything, so it adds to neither count.
    """
    if failure is None:
        return ((1, 0),)
    if isinstance(failure, MeasurementFailure):
        return ((0, 0),)
    return ((1, 1),)


def _health_sample(now_ms: int, health_sample: HealthReading, threshold: float) -> ProbeSample:
    failure: ProbeFailure | None = None
    if health_sample.score is None:
        failure = HealthScoreUnavailable(health_sample.explanation)
    elif health_sample.score < threshold:
        failure = HealthScoreTooLow(health_sample.score, threshold, health_sample.explanation)
    return ProbeSample(now_ms, _counts_of(failure), failure)
