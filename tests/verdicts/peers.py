"""A simulated peer, which runs probes and loads and passes their results to the real sample reporter."""

from collections.abc import Callable, Mapping
from itertools import count
from types import SimpleNamespace
from typing import Any

from raftchaos.analytics.health import HealthReading
from raftchaos.analytics.results.analyst_report import AnalystReport
from raftchaos.cluster.state_machine.commands import UpdateProxies
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.measurements.call_log import RequestPeriod, merge_periods
from raftchaos.measurements.probe_failures import MetricOutOfRange, ProbeFailure, ResponseTimeout, SlowResponse
from raftchaos.measurements.traffic_bucket import LOAD as OF_LOAD
from raftchaos.measurements.traffic_bucket import PendingRequests, RequestTotals, TrafficBucket, endpoint_of_load
from raftchaos.node.agent.sample_reporter import SampleReporter
from raftchaos.node.proxies.proxy_manager import ProxyUsageTracker
from raftchaos.probes.results.write_audit import WriteAuditFindings, WriteAuditRequest, WriteAuditStatus, WriteSummary
from raftchaos.probes.spec.check_schedule import MAX_JITTER_SHARE, CheckSchedule
from raftchaos.probes.spec.load_schedule import request_due_seconds
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.verdicts.evaluation.samples import HostLoad, SampleAck, SampleBatch
from tests.support.probe_results import RESOLVER_DOWN, STATUS_503
from tests.verdicts.services import Caller, RequestStream, Response, Service, ServiceState
from tests.verdicts.situations import LOAD, WRITES
lazy from tests.verdicts.play import Cluster

_EMPTY_HEALTH = HealthReading()
_EMPTY_ANALYSIS = AnalystReport()
_ALL_WRITES_FOUND = WriteAuditFindings(WriteSummary(), WriteSummary(), WriteSummary(), WriteSummary())


class Peer:
    """A single incarnation of a peer. It also serves as the context of its `SampleReporter`."""

    def __init__(self, cluster: Cluster, name: str, incarnation: int) -> None:
        self._cluster = cluster
        self.name = name
        self.incarnation = incarnation
        self._now = cluster.now_ms
        self.clock = SimpleNamespace(wall=lambda: self._now / 1000, boot=lambda: self._now / 1000)
        self.log = SimpleNamespace(on_applied=self._on_applied, on_change=lambda _: None, status=self._status)
        self.bus = SimpleNamespace(register=self._register, send=self._send)
        self.activity = SimpleNamespace(is_resting=False)
        self.proxy_usage = ProxyUsageTracker(self._report_used_proxies)
        self.on_command_applied: Callable[[], None]
        """The callback to invoke after each applied command."""
        self._probes: dict[str, tuple[ResolvedProbe, RequestStream]] = {}
        self._loads: dict[str, tuple[str, RequestStream, list[Response]]] = {}
        self._write_audits: Mapping[str, WriteAuditRequest] = {}
        self._first_write_ms = 0
        self._acknowledged: SampleAck | None = None
        context: Any = self
        self._reporter = SampleReporter(
            context,
            set_probes=self._set_probes,
            set_loads=self._set_loads,
            set_write_audits=self._set_write_audits,
            latest_health=lambda: _EMPTY_HEALTH,
            latest_analysis=lambda: _EMPTY_ANALYSIS,
        )

    @property
    def state(self) -> Any:
        """The replicated state."""
        return self._cluster.state

    def _on_applied(self, on_command_applied: Callable[[], None]) -> None:
        self.on_command_applied = on_command_applied

    def _status(self) -> Any:
        return SimpleNamespace(leader=self._cluster.leader or None, term=self._cluster.term)

    def _register(self, _kind: object, on_ack: Callable[[str, SampleAck], None]) -> None:
        self._on_ack = on_ack

    def _send(self, _leader: str, message: SampleBatch) -> bool:
        cluster = self._cluster
        cluster.services.on_samples(cluster.now_ms, cluster.state, self.name, message.decode_samples())
        self._acknowledged = SampleAck(cluster.term, self.incarnation, message.last_sequence_number)
        return True

    def send_samples(self) -> None:
        """Send the new samples to the leader, and deliver its acknowledgment."""
        self._acknowledged = None
        self._reporter._send()
        if self._acknowledged:
            self._on_ack(self._cluster.leader, self._acknowledged)

    def _report_used_proxies(self) -> None:
        proxies = list(self.state.nodes[self.name].proxies)
        self._cluster.must(UpdateProxies(self.name, self.incarnation, proxies, self.proxy_usage.names))

    # ---- probes and loads

    def _set_probes(self, probes: Mapping[str, ResolvedProbe]) -> None:
        self._probes = {
            key: self._probes.get(key) or (probe, self._probe_requests(key, probe)) for key, probe in probes.items()
        }

    def _probe_requests(self, key: str, probe: ResolvedProbe) -> RequestStream:
        first_check_ms = self._cluster.now_ms + 137
        schedule = CheckSchedule(probe, 0)

        def on_response(response: Response) -> int:
            failure = _probe_failure(probe, response)
            started_at = (response.begin - first_check_ms) / 1000
            jitter_share = self._cluster.jitter_rng.uniform(0, MAX_JITTER_SHARE) if self._cluster.has_jitter else 0
            schedule.have_faults_begun = not self.state.tasks[key.rpartition("/")[0]].collects_baselines
            is_extra = schedule.on_check(started_at, (response.end - first_check_ms) / 1000, failure, jitter_share)
            if probe.type == "http":
                self._report_check(key, response, failure, is_extra=is_extra)
            else:
                self._report_query(key, response)
            return first_check_ms + round(1000 * schedule.next_check_at)

        caller = Caller(int(1000 * probe.timeout_seconds), waits=True, schedule=on_response)
        # The monitoring system is a separate, healthy service.
        service_state = self._cluster.service_state if probe.type == "http" else ServiceState(Service())
        return RequestStream(service_state, [caller], first_check_ms, self._cluster.rng)

    def _report_check(self, key: str, response: Response, failure: ProbeFailure | None, *, is_extra: bool) -> None:
        truth = self._cluster.truth
        self._now = response.end
        responses = truth.extra_responses if is_extra else truth.responses
        status = 200 if failure is None else 0
        responses[int(key.rpartition("/")[2])].append(response._replace(status=status, by=self.name))
        self._reporter.on_probe_result(key, failure, response.end - response.begin, is_extra=is_extra)
        self._reporter.on_probe_request(key, _period_of(response))

    def _report_query(self, key: str, response: Response) -> None:
        """Report the result of a Prometheus probe. `response` is that of the server, which is always fast."""
        cluster = self._cluster
        self._now = response.end
        took_ms = response.end - response.begin
        if cluster.is_monitoring_down(response.begin):
            self._reporter.on_probe_result(key, RESOLVER_DOWN, took_ms)
            return
        index = int(key.rpartition("/")[2])
        probe = cluster.situation.probes[index]
        result = cluster.prometheus.query(probe, response.begin)
        results = cluster.truth.query_results[index]
        if not results or results[-1].last_sample_ms != result.last_sample_ms:
            status = 200 if result.is_in_range else 0
            cluster.truth.responses[index].append(
                Response(result.last_sample_ms, result.last_sample_ms, status, self.name)
            )
        if not results or results[-1][:-1] != result[:-1]:
            results.append(result)
        failure = None if result.is_in_range else MetricOutOfRange(result.value, "below", probe.errors)
        self._reporter.on_probe_result(key, failure, took_ms, result.value, metric_reading=result.reading)

    def _set_loads(self, loads: Mapping[str, ResolvedLoad]) -> None:
        self._loads = {
            key: self._loads.get(key) or (load.name, self._load_requests(load), []) for key, load in loads.items()
        }

    def _set_write_audits(self, audits: Mapping[str, WriteAuditRequest]) -> None:
        self._write_audits = audits

    def _report_write_audits(self) -> None:
        """Report the number of confirmed writes. After the faults, report that all of them were read back."""
        writes = self._cluster.truth.responses[WRITES]
        confirmed = sum(write.status == 200 for write in writes)
        for key, audit in self._write_audits.items():
            self._first_write_ms = self._first_write_ms or self._now
            age_ms = self._now - self._first_write_ms
            findings = _ALL_WRITES_FOUND if audit.is_due else None
            status = WriteAuditStatus(self.name, age_ms, 1, confirmed, len(writes) - confirmed, audit.is_due, findings)
            self._reporter.on_write_audit(key, status)

    def _load_requests(self, load: ResolvedLoad) -> RequestStream:
        first_request_ms = self._cluster.now_ms + 71
        rate = load.parameters.requests_per_second
        later_starts = (first_request_ms + round(1000 * request_due_seconds(number, rate)) for number in count(1))
        caller = Caller(int(1000 * load.parameters.timeout_seconds), int(1000 / rate), writes=load.name == WRITES)
        if self._cluster.has_jitter:
            caller = caller._replace(starts=later_starts)
        return RequestStream(self._cluster.service_state, [caller], first_request_ms, self._cluster.rng)

    def advance(self, now: int) -> None:
        """Simulate the tick that ends at `now`."""
        responses = self._cluster.truth.responses
        for _, stream in list(self._probes.values()):
            stream.advance(now)
        self._now = now
        for name, stream, ended in self._loads.values():
            new = stream.advance(now)
            ended += new
            source = WRITES if name == WRITES else LOAD
            responses[source] += [load_response._replace(by=self.name) for load_response in new]

    def on_bucket(self, bucket: TrafficBucket) -> None:
        """Report one second of traffic of the peer's proxies and loads."""
        self._reporter.on_bucket(bucket.encode())
        if self._cluster.situation.overload.is_visible:
            self._reporter.on_host_load(HostLoad(self._cluster.service_state.slowdown, loop_lag_ms=0))
        self.proxy_usage.on_bucket(bucket.encode())
        if self._write_audits:
            self._report_write_audits()
        for key, (name, stream, ended) in list(self._loads.items()):
            load_totals = request_totals(ended, stream, self._now)
            endpoint = endpoint_of_load(name)
            periods = merge_periods(map(_period_of, ended))
            ended.clear()
            counts = {"type": {OF_LOAD: load_totals[:2]}, "endpoint": {endpoint: load_totals[:2]}}
            load_bucket = TrafficBucket(
                bucket.at, counts=counts, latencies={endpoint: load_totals.latencies}, waiting=load_totals.waiting
            )
            load_bucket.request_periods = periods
            self._reporter.on_load_bucket(key, load_bucket.encode())


def _probe_failure(probe: ResolvedProbe, response: Response) -> ProbeFailure | None:
    duration_ms = response.end - response.begin
    if response.status != 200:
        return ResponseTimeout(probe.timeout_seconds) if duration_ms >= 1000 * probe.timeout_seconds else STATUS_503
    limit_ms = probe.expect.get("maxLatencyMs")
    return SlowResponse(duration_ms, limit_ms) if limit_ms and duration_ms >= limit_ms else None


def _period_of(response: Response) -> RequestPeriod:
    return RequestPeriod(response.begin, response.end, failed=int(response.status != 200))


def request_totals(ended: list[Response], stream: RequestStream, now: int) -> RequestTotals:
    """Return the totals of one second of requests, as a proxy or load would count them."""
    latencies = LogHistogram()
    for response in ended:
        if response.status:
            latencies.add(response.end - response.begin)
    return RequestTotals(
        len(ended),
        sum(response.status != 200 for response in ended),
        latencies,
        PendingRequests.from_ages(stream.waiting(now)),
    )
