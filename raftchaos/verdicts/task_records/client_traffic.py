"""Each node's totals of what the clients of a service saw during a task, and their merging into a report.

A *client* is a source of requests that stands for the users of the service. There are three kinds:

- a probe;
- a load;
- the traffic that a traffic probe observes at a proxy, normally the proxy in front of the service.

Other traffic through the proxies consists of the service's own calls, and is never counted as a client. Totals are kept
for three periods: before the first fault, while a fault is active, and after the last. The time between two faults,
such as a pause, belongs to none.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from operator import itemgetter
from typing import Final, NamedTuple, Self

import msgspec
from msgspec.structs import replace

from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.common import limits
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.common.network.address import is_loopback, is_wildcard, parse_address
from raftchaos.common.records.record import MAX_INT64, Count, Record
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.measurements.failure_counts import FailureCounts, merge_failure_counts
from raftchaos.measurements.probe_failure_text import describe_failure
from raftchaos.measurements.traffic_bucket import ALL_ENDPOINTS, decode_failures, decode_totals, endpoint_of_load
from raftchaos.probes.catalog.base import SampleKind
from raftchaos.probes.spec.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.verdicts.evaluation.active_intervals import Interval
from raftchaos.verdicts.evaluation.baseline.statuses import StatusBaseline, StatusChange
from raftchaos.verdicts.evaluation.samples import ProbeSample
from raftchaos.verdicts.evaluation.traffic import TrafficProbe
from raftchaos.verdicts.evaluation.windows import active_intervals_of
from raftchaos.verdicts.results.report import (
    SERVER_ERROR_CLASS,
    TASK_PERIODS,
    ClientKind,
    FailureCount,
    PeriodTotals,
    ReportedClient,
    TaskPeriod,
)
from raftchaos.verdicts.results.request_names import http_target

TRAFFIC_SAMPLE_DELAY_MS: Final = 2_000
"""The average delay between the start of a one-second interval and a traffic probe's sample for that interval."""


class TrafficSelector(NamedTuple):
    """A part of the traffic in a bucket. The default selects everything that the proxies relayed."""

    endpoint: str = ALL_ENDPOINTS
    proxy: str | None = None

    @classmethod
    def of_load(cls, name: str) -> Self:
        """Return the selector for the requests of a load."""
        return cls(endpoint_of_load(name))


class TrafficSecond(NamedTuple):
    """The requests that ended in one second, or the result of one check of a probe."""

    at_ms: int
    """The start of the second or of the check."""
    requests: int
    failed: int
    latencies: bytes
    """The result of `LogHistogram.pack`, encoded as msgpack so that hours of histograms fit in memory."""
    hung: bool = False
    """Whether requests were waiting and none was answered."""
    failures: FailureCounts = ()
    """How the requests failed, as far as that is known."""

    @classmethod
    def from_bucket(cls, at_ms: int, bucket: bytes, selector: TrafficSelector) -> Self:
        """Return the selected totals of an encoded traffic bucket, which holds the statistics of one second.

        Raises:
            UsageError: If the bucket is invalid.
        """
        totals = decode_totals(bucket, selector.endpoint, selector.proxy)
        latencies = msgspec.msgpack.encode(totals.latencies.pack())
        return cls(
            at_ms=at_ms,
            requests=totals.requests,
            failed=totals.errors,
            latencies=latencies,
            hung=totals.is_hung,
            failures=decode_failures(bucket),
        )

    @classmethod
    def from_check(cls, sample: ProbeSample) -> Self:
        """Return the result of one check. Its latency is the time until it passed or failed."""
        total, bad = sample.counts[0]
        latencies = LogHistogram()
        if total:
            latencies.add(sample.duration_ms)
        failures = ((sample.failure, bad),) if bad and sample.failure else ()
        return cls(sample.at_ms, total, bad, msgspec.msgpack.encode(latencies.pack()), failures=failures)


TrafficBySelector = Mapping[TrafficSelector, Sequence[TrafficSecond]]
"""The seconds that a node has observed for each selector, oldest first."""


class RecordedPeriod(Record, frozen=True, array_like=True):
    """The totals of one client in one period, on one node."""

    period: TaskPeriod
    requests: Count
    failed: Count
    latencies: tuple[Count, ...]
    """The latency histogram, in the format of `LogHistogram.pack`."""
    stalled_seconds: Count
    failures: FailureCounts
    failed_by_status_class: dict[str, Count]


class RecordedClient(Record, frozen=True, array_like=True):
    """The totals of one client on one node."""

    periods: tuple[RecordedPeriod, ...]
    via_proxy: str
    """The name of the node's proxy to which the client's requests were sent, or an empty string if there is none."""


class FaultTimes(NamedTuple):
    """The times at which a task's faults were active, which divide all of its figures into periods."""

    intervals: tuple[Interval, ...]
    """Disjoint, and in ascending order."""

    @classmethod
    def of(cls, task: Task, runs: Iterable[Run]) -> Self:
        """Return the times of these runs. One that is still active counts until its planned end."""
        ended_runs = (
            replace(run, ended_ms=run.ended_ms or run.active_ms + int(1000 * run.duration_seconds))
            for run in runs
            if not run.id.is_redirect
        )
        return cls(active_intervals_of(task, ended_runs))

    @property
    def start_ms(self) -> int:
        """The start of the first fault. It lies in the infinite future if none has begun."""
        return self.intervals[0][0] if self.intervals else MAX_INT64

    def classify(self, begin_ms: int, end_ms: int) -> TaskPeriod | None:
        """Return the period of an interval, or None if it lies between two faults. Any overlap with a fault counts."""
        if end_ms < self.start_ms:
            return "before"
        next_fault = bisect_right(self.intervals, begin_ms, key=itemgetter(1))
        if next_fault == len(self.intervals):
            return "after"
        next_start_ms, _ = self.intervals[next_fault]
        return "faults" if next_start_ms <= end_ms else None


class _Totals:
    """The running totals of one client in one period."""

    def __init__(self) -> None:
        self.requests = 0
        self.failed = 0
        self.latencies = LogHistogram()
        self.stalled_seconds = 0
        self.failures: FailureCounts = ()
        self.failed_by_status_class: Counter[str] = Counter()

    def add(self, second: TrafficSecond) -> None:
        self.requests += second.requests
        self.failed += second.failed
        self.latencies.merge_packed(msgspec.msgpack.decode(second.latencies))
        if second.failures:
            self.failures = merge_failure_counts(self.failures, second.failures)


_TotalsByPeriod = dict[TaskPeriod | None, _Totals]
"""The key None stands for the time between two faults."""


def observed_selector(probe: ResolvedProbe) -> TrafficSelector | None:
    """Return the proxy traffic that a probe observes, or None if it is not a traffic probe or observes a load."""
    if not probe.counts_traffic:
        return None
    parameters = TrafficProbe.of(probe).parameters
    return None if parameters.load else TrafficSelector(parameters.endpoint or ALL_ENDPOINTS, parameters.proxy)


def _clients_of(experiment: ResolvedOrchestration) -> list[ResolvedProbe | ResolvedLoad]:
    """Return the clients in the order of the report. A traffic probe that observes a load is not a further client."""
    probes = (probe for probe in experiment.steady_state if not probe.counts_traffic or observed_selector(probe))
    return [*probes, *experiment.load]


def timeline_traffic(
    experiment: ResolvedOrchestration, samples: Mapping[str, Sequence[ProbeSample]], seconds: TrafficBySelector
) -> list[TrafficSecond]:
    """Return the traffic that the report's charts show. `samples` holds the samples of each probe, by name."""
    if selector := _timeline_selector(experiment):
        return list(seconds.get(selector, ()))
    checks = [
        TrafficSecond.from_check(sample)
        for probe in experiment.steady_state
        if probe.sends_requests
        for sample in samples[probe.name]
    ]
    return checks + [
        second for load in experiment.load for second in seconds.get(TrafficSelector.of_load(load.name), ())
    ]


def timeline_subject(experiment: ResolvedOrchestration) -> str:
    """Return a noun phrase for the traffic of `timeline_traffic`."""
    selector = _timeline_selector(experiment)
    if selector:
        return _describe_selector(selector)
    has_probes = any(probe.sends_requests for probe in experiment.steady_state)
    if has_probes and experiment.load:
        return "the requests of the probes and loads"
    return "the requests of the probes" if has_probes else "the requests of the loads"


def _timeline_selector(experiment: ResolvedOrchestration) -> TrafficSelector | None:
    """Return the proxy traffic that the charts show, or None if they show the requests that raftchaos sends.

    The two are never added up, because the requests of raftchaos may pass through the observed proxy too.
    """
    if experiment.load:
        return None
    observed = [selector for selector in map(observed_selector, experiment.steady_state) if selector]
    specific = [selector for selector in observed if selector != TrafficSelector()]
    if specific:
        return specific[0]
    sends_requests = any(probe.sends_requests for probe in experiment.steady_state)
    return None if sends_requests and not observed else TrafficSelector()


def _describe_selector(selector: TrafficSelector) -> str:
    if selector.proxy:
        return f"the traffic through {selector.proxy}"
    return selector.endpoint or "the traffic through all proxies"


def record_clients(
    experiment: ResolvedOrchestration,
    faults: FaultTimes,
    samples: Mapping[str, Sequence[ProbeSample]],
    seconds: TrafficBySelector,
    listen_addresses: Mapping[str, str],
) -> tuple[RecordedClient, ...]:
    """Return this node's totals for each client of an experiment.

    Args:
        samples: The samples of each probe, by name.
        listen_addresses: The `HOST:PORT` of each of the node's proxies, by name.
    """
    recorded_clients = []
    for client in _clients_of(experiment):
        if isinstance(client, ResolvedLoad):
            totals = _total_seconds(seconds.get(TrafficSelector.of_load(client.name), ()), faults)
            via_proxy = _proxy_in_front(client, listen_addresses)
        elif selector := observed_selector(client):
            totals = _total_observed(samples[client.name], seconds.get(selector, ()), faults)
            via_proxy = selector.proxy
        elif client.traits.samples is SampleKind.METRIC:
            # Its requests go to the monitoring server, and their results belong to an earlier period.
            totals = {}
            via_proxy = None
        else:
            totals = _total_checks(samples[client.name], faults)
            via_proxy = _proxy_in_front(client, listen_addresses)
        periods = tuple(
            RecordedPeriod(
                period=period,
                requests=total.requests,
                failed=total.failed,
                latencies=tuple(total.latencies.pack()),
                stalled_seconds=total.stalled_seconds,
                failures=total.failures,
                failed_by_status_class=dict(+total.failed_by_status_class),
            )
            for period, total in totals.items()
            if period is not None and (total.requests or total.stalled_seconds)
        )
        recorded_clients.append(RecordedClient(periods, via_proxy if via_proxy and periods else ""))
    return tuple(recorded_clients)


def _total_checks(samples: Iterable[ProbeSample], faults: FaultTimes) -> _TotalsByPeriod:
    """Add up the checks of a probe. A check that began earlier belongs to the faults only if it failed under them."""
    totals: _TotalsByPeriod = defaultdict(_Totals)
    for sample in samples:
        check = TrafficSecond.from_check(sample)
        end_ms = sample.at_ms + sample.duration_ms if check.failed else sample.at_ms
        totals[faults.classify(sample.at_ms, end_ms)].add(check)
    return totals


def _total_seconds(seconds: Iterable[TrafficSecond], faults: FaultTimes) -> _TotalsByPeriod:
    totals: _TotalsByPeriod = defaultdict(_Totals)
    for is_hung, group in groupby(seconds, key=lambda second: second.hung):
        consecutive_seconds = list(group)
        # With little traffic, a single slow request is enough to make a second look hung.
        is_stall = is_hung and len(consecutive_seconds) >= limits.LATE_REQUEST_SECONDS
        for second in consecutive_seconds:
            total = totals[faults.classify(second.at_ms, second.at_ms + 999)]
            total.add(second)
            if is_stall:
                total.stalled_seconds += 1
    return totals


def _total_observed(
    samples: Iterable[ProbeSample], seconds: Iterable[TrafficSecond], faults: FaultTimes
) -> _TotalsByPeriod:
    """Add up observed traffic. The counts come from the probe's samples, and follow the rules of the verdict."""
    totals = _total_seconds((second._replace(requests=0, failed=0) for second in seconds), faults)
    for second in observed_seconds(samples, faults):
        total = totals[faults.classify(second.begin_ms, second.begin_ms + 999)]
        total.requests += second.requests
        total.failed += second.failed
        total.failed_by_status_class[SERVER_ERROR_CLASS] += second.sample.failed
        total.failed_by_status_class[second.change.status_class] += second.change.certain
    return totals


class ObservedSecond(NamedTuple):
    """One second of the traffic that a probe observes, counted by the rules of the verdict."""

    begin_ms: int
    requests: int
    failed: int
    sample: ProbeSample
    change: StatusChange


def observed_seconds(samples: Iterable[ProbeSample], faults: FaultTimes) -> Iterator[ObservedSecond]:
    """Yield the second of each sample of a traffic probe."""
    status_baseline = StatusBaseline()
    for sample in samples:
        begin_ms = sample.at_ms - TRAFFIC_SAMPLE_DELAY_MS
        requests, bad = max(sample.counts)
        change = status_baseline.observe(begin_ms + 1000, sample, faults.start_ms)
        yield ObservedSecond(begin_ms, requests, min(requests, bad + change.certain), sample, change)


def _proxy_in_front(sender: ResolvedProbe | ResolvedLoad, listen_addresses: Mapping[str, str]) -> str | None:
    """Return the name of the proxy that listens at the URL of a probe or load, or None."""
    target = http_target(sender)
    if target is None:
        return None
    host, port = target.host_and_port
    for proxy, address in listen_addresses.items():
        listen_host, listen_port = parse_address(address, any_port=True)
        listens_locally = is_loopback(listen_host) or is_wildcard(listen_host)
        if port == listen_port and (host == listen_host or (is_loopback(host) and listens_locally)):
            return proxy
    return None


def merge_clients(
    experiment: ResolvedOrchestration, clients_by_node: Sequence[Sequence[RecordedClient]]
) -> tuple[ReportedClient, ...]:
    """Merge the totals that all nodes recorded for each client."""
    reported_clients = []
    for index, client in enumerate(_clients_of(experiment)):
        records = [node_clients[index] for node_clients in clients_by_node if index < len(node_clients)]
        via_proxy = next((record.via_proxy for record in records if record.via_proxy), "")
        kind, request = _identify(client)
        reported_clients.append(
            ReportedClient(
                name=client.name,
                kind=kind,
                request=request,
                via_proxy=via_proxy,
                max_latency_ms=_time_limit_ms(client),
                periods=_merge_periods(records),
            )
        )
    return tuple(reported_clients)


def timeline_totals(
    experiment: ResolvedOrchestration, clients_by_node: Sequence[Sequence[RecordedClient]]
) -> dict[TaskPeriod, PeriodTotals]:
    """Return the totals of the clients that the charts show. It is empty if their traffic is that of no client."""
    selector = _timeline_selector(experiment)
    indexes: list[int] = []
    for index, client in enumerate(_clients_of(experiment)):
        if isinstance(client, ResolvedLoad) or client.sends_requests:
            is_shown = selector is None
        else:
            is_shown = selector is not None and observed_selector(client) == selector and not indexes
        if is_shown:
            indexes.append(index)
    records = [clients[index] for clients in clients_by_node for index in indexes if index < len(clients)]
    return _merge_periods(records)


def _merge_periods(records: Sequence[RecordedClient]) -> dict[TaskPeriod, PeriodTotals]:
    periods = {}
    for period in TASK_PERIODS:
        if parts := [part for record in records for part in record.periods if part.period == period]:
            periods[period] = _merge_period(parts)
    return periods


def _identify(client: ResolvedProbe | ResolvedLoad) -> tuple[ClientKind, str]:
    """Return the kind of a client, and a description of its requests if there is one."""
    target = http_target(client)
    request = target.name if target else ""
    if isinstance(client, ResolvedLoad):
        return ClientKind.LOAD, request
    if selector := observed_selector(client):
        return ClientKind.TRAFFIC, _describe_selector(selector)
    return ClientKind.PROBE, request


def _time_limit_ms(client: ResolvedProbe | ResolvedLoad) -> float | None:
    if isinstance(client, ResolvedLoad):
        return None
    expectation = client.expect.get("latency") or client.expect
    limit_ms: float | None = expectation.get("maxLatencyMs")
    return limit_ms


def _merge_period(parts: Sequence[RecordedPeriod]) -> PeriodTotals:
    latencies = LogHistogram()
    for part in parts:
        latencies.merge_packed(part.latencies)
    failures = merge_failure_counts(*(part.failures for part in parts))
    failed_by_status_class: Counter[str] = Counter()
    for part in parts:
        failed_by_status_class.update(part.failed_by_status_class)
    return PeriodTotals(
        requests=sum(part.requests for part in parts),
        failed=sum(part.failed for part in parts),
        p50=rounded_quantile(latencies, 0.5),
        p95=rounded_quantile(latencies, 0.95),
        p99=rounded_quantile(latencies, 0.99),
        # A stall counts only for as long as it lasted on every node.
        stalled_seconds=min(part.stalled_seconds for part in parts),
        most_frequent_failures=tuple(
            FailureCount(count, describe_failure(failure), failure) for failure, count in failures
        ),
        failed_by_status_class=dict(failed_by_status_class.most_common()),
    )


def rounded_quantile(latencies: LogHistogram, fraction: float) -> float | None:
    """Return a quantile in milliseconds, rounded to microseconds, or None if the histogram is empty."""
    return round(latencies.quantile(fraction), 3) if latencies.counts else None
