"""Collects samples on this node while tasks run, and delivers them reliably to the leader.

`SampleReporter` starts the probes and loads that are assigned to this node (see `raftchaos.node.agent.checks`). It also
samples the traffic of the node's proxies, which report their statistics in traffic buckets.
`AssertionSampler` adds the samples that assertions need.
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
from raftchaos.node.agent.checks import Assignment, Check, Checks, LoadSecond
from raftchaos.node.agent.observations import assigned_observation
from raftchaos.node.agent.refused_calls import RefusedCalls
from raftchaos.node.context import PeerContext
from raftchaos.node.wakeups import wait_for_event
from raftchaos.probes.catalog import health, service, traffic
from raftchaos.probes.results.metric_timing import MetricReading
from raftchaos.probes.results.response_shapes import ResponseBaseline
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
from raftchaos.verdicts.evaluation.write_audit import follows_jobs, read_timeout_seconds

_MAX_BUFFERED_SAMPLES: Final = 20_000  # Beyond this, the oldest are dropped and never reach a new leader.
_MAX_BUFFERED_ACTIVITY_BYTES: Final = 8 * 1024 * 1024  # The same for encoded records: ten minutes of the largest.
_MAX_SAMPLES_PER_MESSAGE: Final = 1_000
_MAX_ACTIVITIES_PER_MESSAGE: Final = 100  # Each may take 15 KB, and the message shares a connection with Raft.
_ACK_TIMEOUT_SECONDS: Final = 1.0  # Unacknowledged samples are sent again after this time.
_LINGER_POLL_SECONDS: Final = 0.5  # How often lingering checks are tested for the limits that only time reaches.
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
        keep_awake: Callable[[bool], None] = lambda is_needed: None,
    ) -> None:
        """Create the reporter. Checks outlast their tasks only if it is also a listener of the node's lease.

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
            keep_awake: Is told whether the node needs its lease even while no task needs the node.
        """
        self._keep_awake = keep_awake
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
        self._last_inputs: tuple[object, ...] = (None,) * 6  # The parts of the state that the last refresh has used.
        self._tasks: dict[str, Task] = {}  # Excludes tasks that await approval, which may take days.
        self._checks = Checks()
        self._assignments: list[Assignment] = []
        self._has_lease = False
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
        watching_probes = ((key, check.task.id) for key, check in self._checks.observers.items() if check.task)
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
            key: The key under which the load was started.
            failure: The last failure in that second, if any.
            response_shapes: The shapes of the good responses, if the load is collecting its baseline.
        """
        check = self._checks.loads.get(key)
        if check is None:
            return  # These are the last requests of a task that has ended.
        if check.task is not None:
            self._extend(self._call_timing_sampler.on_load_bucket(check.task.id, check.assignment.position, bucket))
        for second in self._checks.add_result(check, LoadSecond(self._now_ms(), bucket, failure, response_shapes)):
            self._add_load_second(check, second)

    def _add_load_second(self, check: Check[LoadSecond], second: LoadSecond) -> None:
        owner = check.assignment.task
        load = owner.orchestration.load[check.assignment.position]
        whole_load_probe = TrafficProbe(traffic.TrafficParameters(load=load.name), _DEFAULT_EXPECTATION)
        whole_load_sample = sample_from_bucket(second.at_ms, second.bucket, whole_load_probe)
        self._add(owner.id, ClientTrafficSource(), whole_load_sample)
        if owner.collects_baselines and load.http_request_count:
            shapes = check.shapes_for_task(second.at_ms, second.response_shapes)
            baseline_sample = replace(whole_load_sample, failure=second.failure, response_shapes=shapes)
            self._add(owner.id, LoadSource(check.assignment.position), baseline_sample)
        for (task_id, index), probe in self._traffic_probes.items():
            if task_id == owner.id and probe.parameters.load == load.name:
                sample = sample_from_bucket(second.at_ms, second.bucket, probe)
                failure = second.failure if sample.failed else None
                self._add(task_id, ProbeSource(index), replace(sample, failure=failure))

    def current_load_key(self, key: str) -> str | None:
        """Return `TASK/INDEX` for the task that now has the load which was started under `key`, if there is one."""
        check = self._checks.loads.get(key)
        return None if check is None or check.task is None else f"{check.task.id}/{check.assignment.position}"

    def on_write_audit(self, key: str, audit_status: WriteAuditStatus) -> None:
        """Record the progress of a load's write audit."""
        check = self._checks.loads.get(key)
        if check is None or check.task is None:
            return
        experiment = check.task.orchestration
        kinds_and_subjects = [(assertion.kind, assertion.subject) for assertion in experiment.assertions]
        index = kinds_and_subjects.index((AssertionKind.AUDIT, experiment.load[check.assignment.position].name))
        sample = ProbeSample(self._now_ms(), ((0, 0),), write_audit=audit_status)
        self._add(check.task.id, AssertionSource(index), sample)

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
        check = self._checks.probes.get(key)
        if check is None:
            return
        new_sample = ProbeSample(
            at_ms=self._now_ms() - int(took_ms),
            counts=_counts_of(failure),
            failure=failure,
            value=value,
            duration_ms=int(took_ms),
            response_shapes=response_shapes,
            is_extra=is_extra,
            metric_reading=metric_reading,
            body_size=body_size,
        )
        samples = [
            replace(sample, response_shapes=check.shapes_for_task(sample.at_ms, sample.response_shapes))
            for sample in self._checks.add_result(check, new_sample)
        ]
        self._add_probe_samples(check, samples)

    def on_observation(self, key: str, result: ServiceActivity | ServiceNotObservable) -> None:
        """Record the second that has just ended for an instance that a `service` probe watches."""
        check = self._checks.observers.get(key)
        if check is None:
            return
        if isinstance(result, ServiceActivity):
            record = self._refused_calls.add_to(result, key)
            self._add_probe_samples(check, self._checks.add_record(check, record, self._now_ms()))
        elif check.task is not None:
            self._add_probe_samples(check, [ProbeSample(self._now_ms(), ((0, 0),), result)])

    def _add_probe_samples(self, check: Check[ProbeSample], samples: Iterable[ProbeSample]) -> None:
        for sample in samples:
            self._add(check.assignment.task.id, ProbeSource(check.assignment.position), sample)

    def on_probe_request(self, key: str, period: RequestPeriod) -> None:
        """Record when a check of a probe was in progress, on the boot clock."""
        check = self._checks.probes.get(key)
        if check is not None and check.task is not None:
            self._extend(self._call_timing_sampler.on_probe_request(check.task.id, check.assignment.position, period))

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

    def on_renewed(self, end: float, epoch: int) -> None:
        """Note that the node has a lease."""
        self._has_lease = True

    def on_lapsed(self, epoch: int) -> None:
        """Stop the checks that have no task. Without a lease, this node may have missed the end of their suite run."""
        self._has_lease = False
        if self._checks.is_lingering:
            self._update_checks()

    def _refresh(self) -> None:
        """Recompute this node's probes, loads and write audits if a part of the state has changed that they follow."""
        state = self._peer.state
        inputs = state.tasks, state.nodes, state.suite_runs, state.halts, state.freezes, state.unreverted_runs
        if all(new is old for new, old in zip(inputs, self._last_inputs, strict=True)):
            return
        self._last_inputs = inputs
        previous_traffic_probes = self._traffic_probes
        self._traffic_probes = {}
        self._health_thresholds = {}
        self._assignments = []
        self._tasks = {
            task_id: task for task_id, task in state.tasks.items() if task.status is not TaskStatus.AWAITING_APPROVAL
        }
        for task_id, task in self._tasks.items():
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
                    observation = assigned_observation(probe, task, self._peer.name, state.nodes)
                    self._assignments.append(Assignment(task, index, observation))
                else:
                    self._assignments.append(Assignment(task, index, probe))
            for index, load in enumerate(task.orchestration.load):
                senders = load_senders(load, task, state.nodes)
                if self._peer.name in senders:
                    self._assignments.append(_load_assignment(task, index, len(senders)))
        self._extend(self._assertion_sampler.update_tasks(self._tasks.values(), self._baseline_buckets))
        self._extend(self._call_timing_sampler.update_tasks(self._tasks))
        self._update_checks()
        if not self._tasks:
            self._samples.clear()
            self._activity_bytes = 0
            self._cached_samples = ()
        if self._checks.is_lingering:
            self._wake.set()

    def _update_checks(self) -> None:
        """Tell the processes which checks are to run now."""
        checks = self._checks
        checks.update(self._peer.state, self._assignments, self._now_ms(), has_lease=self._has_lease)
        self._keep_awake(checks.needs_lease)
        observations: dict[str, Observation] = {}
        for key, observer in checks.observers.items():
            assert isinstance(observer.assignment.definition, Observation)
            observations[key] = observer.assignment.definition
        loads: dict[str, ResolvedLoad] = {}
        write_audits: dict[str, WriteAuditRequest] = {}
        for key, sender in checks.loads.items():
            task, _, load, audit = sender.assignment
            assert isinstance(load, ResolvedLoad)
            if task.status is not TaskStatus.PAUSED:
                loads[key] = load
            if audit is not None:
                write_audits[key] = audit
        self._set_baselines(_response_baselines(checks.probes.values()), _response_baselines(checks.loads.values()))
        self._set_probes({key: check.probe for key, check in checks.probes.items()})
        self._set_observations(observations)
        self._set_write_audits(write_audits)
        self._set_loads(loads)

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
            timeout = _ACK_TIMEOUT_SECONDS if awaits_ack else None
            if self._checks.is_lingering:
                self._update_checks()
                timeout = _LINGER_POLL_SECONDS
            await wait_for_event(self._wake, timeout)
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


def _load_assignment(task: Task, index: int, sender_count: int) -> Assignment:
    """Return one sender's share of a load, with its write audit."""
    load = task.orchestration.load[index]
    parameters = load.parameters
    audit = None
    if parameters.audit is not None:
        # Only the leader asks what an audit allows. A restart allows more, and must still follow the jobs that wait.
        parameters = replace(parameters, audit=replace(parameters.audit, allow=None))
        audit = WriteAuditRequest(
            parameters,
            sender_count,
            task.status is TaskStatus.RECOVERING,
            read_timeout_seconds(task.orchestration),
            task.orchestration.recovery_timeout_seconds,
            task=task.id,
            follows_jobs=follows_jobs(task.orchestration),
        )
    rate = load.parameters.requests_per_second / sender_count
    # The nodes are left out, because the load process starts a load anew if it changes in any way.
    return Assignment(task, index, ResolvedLoad(load.name, replace(parameters, requests_per_second=rate)), audit)


def _response_baselines(checks: Iterable[Check[ProbeSample] | Check[LoadSecond]]) -> BaselinesByKey:
    """Return the response baselines of the probes or loads that no longer collect them."""
    return {check.key: baseline for check in checks if (baseline := check.response_baseline) is not None}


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
