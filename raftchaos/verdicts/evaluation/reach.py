"""Decide whether the faults on proxies reached the traffic by which the service is judged.

A fault on a dependency proves nothing about requests that never call that dependency, even if it affects other traffic,
such as a worker that polls a queue. This module collects the timing data that the nodes send for a task, has
`call_attribution` measure the calls per request, and compares the result with the faults.

A probe or load that sends requests to the service is *judged* unless it is a probe that applies only before the faults.
Some checks see more than their own requests, for example a Prometheus query or the traffic of a proxy. Any call may
matter to those, so a task that has one is never held to have missed its traffic.

A fault that selects calls, such as writes, can miss requests that do use its dependency. For such a fault, the
attribution is repeated with only the calls that it affected.

The result can only keep a task from passing. A breach remains a breach, because a background worker can take the whole
service down.
"""

import copy
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from statistics import median, quantiles
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from msgspec.structs import replace

from raftchaos.cluster.state.dependency_calls import DependencyUse, StoredDependencyCalls
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.runs import Run, Survival
from raftchaos.cluster.state.tasks import Task
from raftchaos.common import limits
from raftchaos.common.records.record import MAX_INT64
from raftchaos.common.schema.reason import NameSample
from raftchaos.common.text import clip
from raftchaos.experiments.reasons.execution import (
    DependencyNotUsed,
    DependencyUsedBySome,
    DependencyUseNotShown,
    DependencyUseUnknown,
    OnlyOtherCallsMatched,
    Reach,
    RequestsNotReached,
)
from raftchaos.experiments.resolved import AssertionKind, ResolvedOrchestration
from raftchaos.faults.spec.redirect_steps import selection_of
from raftchaos.faults.spec.registry import traits_of
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.measurements.call_log import CallLog, CallSlot, RequestPeriod
from raftchaos.probes.spec.resolved import ProbePhase
from raftchaos.proxy.catalog import PROXY_FAULTS
from raftchaos.proxy.results.coverage import has_selected_calls
from raftchaos.proxy.results.effects import proxies_among
from raftchaos.verdicts.evaluation.active_intervals import Interval, merge_intervals
from raftchaos.verdicts.evaluation.baseline.call_attribution import (
    Attribution,
    CallSeries,
    Source,
    attribute_calls,
    joint_use,
)
from raftchaos.verdicts.evaluation.samples import CallTimings

_ROUNDING_MARGIN_MS: Final = 1
"""The uncertainty of times that were taken on the same node."""
_CLOCK_MARGIN_MS: Final = 5
"""The uncertainty of times from different nodes, in addition to the measured difference between their clocks."""
_MAX_ANALYZED_PROXIES: Final = 12
"""This limits the time for which the analysis occupies the leader."""
_MAX_STORED_SLOTS: Final = 300_000
"""This limits the leader's memory and time if many nodes report calls. Further calls count as unobserved."""
_MIN_BASELINE_REQUESTS: Final = 3
"""With fewer requests before the first fault, the calls are measured after the last fault instead."""
_MIN_REPORTED_SHARE: Final = 0.8
"""A node has lost data if it reported less than this share of another node's time. Small differences are normal."""
_MIN_VISIBLE_DELAY_MS: Final = 100
"""The shortest injected delay that stands out from the usual variation of response times."""
_MIN_TIMEOUT_MS: Final = 25
"""The shortest time for which a service is assumed to wait for a dependency."""

_CallsBySourceAndProxy = Mapping[tuple[int, str], StoredDependencyCalls]


class ReachResult(NamedTuple):
    """The fields of a task's `Evaluation` that this module determines."""

    dependency_calls: tuple[StoredDependencyCalls, ...] = ()
    reach: Reach | None = None


class _SourceInfo(NamedTuple):
    """The definition of a source."""

    name: str
    is_load: bool
    request: str
    """What users call the source's requests, such as `GET /orders`."""
    interval_ms: float
    is_judged: bool
    has_write_audit: bool = False


class _InjectedFault(NamedTuple):
    """A fault on proxies, with the runs in which it was active."""

    step: ResolvedStep
    fault: ResolvedFault
    proxies: Sequence[str]
    runs: Sequence[Run]
    selects_calls: bool
    """Whether the fault affected only the calls that it matches, and there were others."""
    is_only_cause: bool
    """Whether no fault on anything else was active at the same time, so that this one explains a change in requests."""


def timed_sources(orchestration: ResolvedOrchestration) -> frozenset[int]:
    """Return the numbers of the sources whose requests the nodes must time. Without a proxy fault, there are none."""
    has_requests = orchestration.steady_state or orchestration.load
    if has_requests and any(map(_proxy_faults, orchestration.steps)):
        return frozenset(_sources_of(orchestration))
    return frozenset()


def _proxy_faults(step: ResolvedStep) -> dict[int, ResolvedFault]:
    """Return a step's faults on the nodes' proxies by index. Those in front of a pod's ports are left out."""
    return {
        index: fault
        for index, fault in enumerate(step.faults)
        if fault.type in PROXY_FAULTS and (fault.is_redirected or not step.pods)
    }


def _injected_faults(
    task: Task, active_runs: Sequence[Run], nodes: Mapping[str, Node], redirects: Sequence[Run]
) -> Iterator[_InjectedFault]:
    """Yield the faults on the nodes' proxies that were active in any of the runs."""
    steps = task.orchestration.steps
    runs_by_step: dict[int, list[Run]] = {}
    for run in active_runs:
        runs_by_step.setdefault(run.id.step, []).append(run)
    times_by_step = {step_index: _active_time(runs) for step_index, runs in runs_by_step.items()}
    for step_index, runs in sorted(runs_by_step.items()):
        concurrent_faults = [
            fault
            for other_index, times in times_by_step.items()
            if _common_time([times, times_by_step[step_index]])
            for fault in steps[other_index].faults
        ]
        for index, fault in _proxy_faults(steps[step_index]).items():
            effects = [run.effects[index] for run in runs if index < len(run.effects)]
            yield _InjectedFault(
                steps[step_index],
                fault,
                _redirect_proxies(fault, task, redirects) if fault.is_redirected else _proxies_of(fault, task, nodes),
                runs,
                selects_calls=any(map(has_selected_calls, effects)),
                is_only_cause=all(
                    other.type in PROXY_FAULTS
                    and (other.common.proxies, selection_of(other)) == (fault.common.proxies, selection_of(fault))
                    for other in concurrent_faults
                ),
            )


def _active_time(runs: Iterable[Run]) -> tuple[Interval, ...]:
    return merge_intervals((run.active_ms, run.faults_ended_ms) for run in runs)


def _sources_of(orchestration: ResolvedOrchestration) -> dict[int, _SourceInfo]:
    """Return the sources of an experiment, numbered as in `CallTimings.requests`."""
    sources = {}
    for index, probe in enumerate(orchestration.steady_state):
        parameters = probe.parameters
        is_judged = probe.during != (ProbePhase.BEFORE,)
        if probe.sends_requests:
            url = None if parameters.get("sequence") else parameters.get("url")
            request = _request_name(probe.name, url, parameters.get("method", "GET"))
            sources[index] = _SourceInfo(
                probe.name,
                is_load=False,
                request=request,
                interval_ms=1000 * probe.interval_seconds,
                is_judged=is_judged,
            )
    for index, load in enumerate(orchestration.load, start=len(orchestration.steady_state)):
        has_audit = load.parameters.audit is not None
        url = None if load.parameters.sequence else load.parameters.url
        request = _request_name(load.name, url, load.parameters.method)
        interval_ms = 1000 / load.parameters.requests_per_second
        sources[index] = _SourceInfo(
            load.name, is_load=True, request=request, interval_ms=interval_ms, is_judged=True, has_write_audit=has_audit
        )
    return sources


def _request_name(source_name: str, url: object, method: str) -> str:
    """Return the method and path of an HTTP request, or else the source's name. A query may hold secrets."""
    if not (isinstance(url, str) and url.startswith("http")):
        return f"'{source_name}'"
    return clip(f"{method} {urlsplit(url).path or '/'}", limits.MAX_NAME_LENGTH)


def _judges_other_traffic(orchestration: ResolvedOrchestration) -> bool:
    """Return whether the verdict also depends on a check that sees more than the requests of a source."""
    for probe in orchestration.steady_state:
        is_about_sources = probe.sends_requests or probe.traits.is_safeguard or probe.parameters.get("load")
        if probe.during != (ProbePhase.BEFORE,) and not is_about_sources:
            return True
    return any(assertion.kind is AssertionKind.MAX_UNEXPECTED_ANOMALIES for assertion in orchestration.assertions)


class ReachEvaluator:
    """The timing data of one task, and its evaluation."""

    def __init__(self, orchestration: ResolvedOrchestration) -> None:
        self._sources = _sources_of(orchestration)
        self._periods: dict[int, list[RequestPeriod]] = {}
        self._sending_nodes: set[str] = set()
        self._logs_by_node: dict[str, list[CallLog]] = {}
        self._slot_count = 0
        self._clock_lag_ms: dict[str, int] = {}
        """For each node, the shortest apparent travel time of a sample, which includes the lag of the node's clock."""

    def on_timings(self, node: str, timings: CallTimings, travel_ms: int) -> None:
        """Record a sample. `travel_ms` is its arrival time on the leader's clock minus its time on the node's clock."""
        self._clock_lag_ms[node] = min(travel_ms, self._clock_lag_ms.get(node, travel_ms))
        if timings.call_log is not None and self._slot_count < _MAX_STORED_SLOTS:
            self._slot_count += timings.call_log.slot_count
            self._logs_by_node.setdefault(node, []).append(timings.call_log)
        for index, periods in timings.requests.items():
            if index in self._sources and periods:
                self._periods.setdefault(index, []).extend(periods)
                self._sending_nodes.add(node)

    def copy(self) -> ReachEvaluator:
        """Return an evaluator with the same data, which later samples do not change."""
        clone = copy.copy(self)
        clone._periods = {index: periods.copy() for index, periods in self._periods.items()}
        clone._sending_nodes = self._sending_nodes.copy()
        clone._logs_by_node = {node: logs.copy() for node, logs in self._logs_by_node.items()}
        clone._clock_lag_ms = self._clock_lag_ms.copy()
        return clone

    def evaluate(self, task: Task, runs: Sequence[Run], nodes: Mapping[str, Node]) -> ReachResult:
        """Measure the calls of each source, and compare them with the faults of the runs, which must have ended.

        An earlier result in `task.evaluation` is kept where the data no longer decides, as after the loss of a node.
        `runs` includes those of the task's redirects, which name their proxies for as long as they last.
        """
        redirects = [run for run in runs if run.id.is_redirect and run.active_ms]
        runs = [run for run in runs if not run.id.is_redirect]
        nodes = _with_redirects(nodes, redirects)
        stored = ReachResult(task.evaluation.dependency_calls, task.evaluation.reach)
        if not self._sources or (stored.dependency_calls and stored.reach is None):
            return stored
        active_runs = [run for run in runs if run.active_ms]
        counted_runs = [run for run in Progress(task, runs).counted_runs if run.active_ms]
        faults = list(_injected_faults(task, counted_runs, nodes, redirects))
        if not (self._periods and self._logs_by_node):
            return stored if stored.reach else ReachResult(reach=self._reach_without_data(task, faults))
        faulted_proxies = [proxy for injected in faults for proxy in injected.proxies]
        fault_free = self._fault_free_period(active_runs, max((run.active_ms for run in redirects), default=0))
        calls = self._measure(task, nodes, faulted_proxies, fault_free)
        dependency_calls = tuple(calls.values())[: limits.MAX_DEPENDENCY_CALLS]
        if _judges_other_traffic(task.orchestration):
            return ReachResult(dependency_calls)

        # A fault that broke the service has reached it, and an assertion about a proxy judges all of its traffic.
        breaking_faults = [
            injected for injected in faults if any(run.survival is Survival.BROKE for run in injected.runs)
        ]
        reached_proxies = {proxy for injected in breaking_faults for proxy in injected.proxies}
        reached_proxies |= {
            assertion.subject
            for assertion in task.orchestration.assertions
            if assertion.kind in (AssertionKind.MAX_RETRY_AMPLIFICATION, AssertionKind.MAX_BREAKER_TRIP_SECONDS)
        }
        analyzed_proxies = list(dict.fromkeys(proxy for _, proxy in calls))[:_MAX_ANALYZED_PROXIES]
        for proxy in set(analyzed_proxies).intersection(faulted_proxies):
            calls |= self._measure_jointly(proxy, calls, task, nodes, fault_free)
        first_fault_ms = min((run.active_ms for run in active_runs), default=0)
        open_faults = [
            injected for injected in faults if injected.proxies and reached_proxies.isdisjoint(injected.proxies)
        ]
        findings = [self._reach_of(injected, calls, first_fault_ms) for injected in open_faults]
        selective_faults = [injected for injected in open_faults if injected.selects_calls]
        findings += [
            self._missed_by_selection(injected, task, nodes) for injected in selective_faults[:_MAX_ANALYZED_PROXIES]
        ]
        worst_first = (
            DependencyNotUsed,
            OnlyOtherCallsMatched,
            DependencyUseNotShown,
            DependencyUseUnknown,
            DependencyUsedBySome,
        )
        worst = next((finding for kind in worst_first for finding in findings if isinstance(finding, kind)), None)
        # A new leader may lack the data from the time of the faults, and that must not turn a miss into a pass.
        if isinstance(stored.reach, OnlyOtherCallsMatched) or (
            isinstance(stored.reach, RequestsNotReached) and isinstance(worst, DependencyUseUnknown)
        ):
            worst = stored.reach
        return ReachResult(dependency_calls, worst)

    # ---- Measuring

    def _fault_free_period(self, active_runs: Sequence[Run], since_ms: int) -> Interval:
        """Return the time from `since_ms` to the first fault, or that after the last if too few requests are known."""
        first_fault_ms = min((run.granted_ms or run.active_ms for run in active_runs), default=MAX_INT64)
        baseline_requests = sum(
            period.requests
            for periods in self._periods.values()
            for period in periods
            if since_ms <= period.start_ms and period.end_ms < first_fault_ms
        )
        if baseline_requests >= _MIN_BASELINE_REQUESTS or not active_runs:
            return since_ms, first_fault_ms
        return max(run.ended_ms for run in active_runs), MAX_INT64

    def _measure(
        self, task: Task, nodes: Mapping[str, Node], faulted_proxies: Sequence[str], fault_free: Interval
    ) -> dict[tuple[int, str], StoredDependencyCalls]:
        """Return the calls by source and proxy, for the proxies with faults and then for the others that had calls."""
        called_proxies = {proxy for logs in self._logs_by_node.values() for log in logs for proxy in log.slots_by_proxy}
        named_proxies = {
            name for step in task.orchestration.steps for fault in step.faults for name in fault.common.proxies
        }
        if task.redirect is not None:
            named_proxies.update(faulted_proxies)
        # A proxy without calls is of interest only if a fault names it. A cluster has many such proxies as spare ports.
        proxies = [proxy for proxy in faulted_proxies if proxy in called_proxies or proxy in named_proxies]
        proxies = list(dict.fromkeys([*proxies, *sorted(called_proxies)]))
        max_proxies = min(_MAX_ANALYZED_PROXIES, max(1, limits.MAX_DEPENDENCY_CALLS // len(self._sources)))
        sources = {index: self._source(index) for index in self._periods}
        stored = {(calls.source, calls.is_load, calls.proxy): calls for calls in task.evaluation.dependency_calls}
        measured = {}
        for position, proxy in enumerate(proxies):
            attributions: Mapping[int, Attribution] = {}
            if position < max_proxies:
                attributions = self._attribute(proxy, _hosts_of(proxy, task, nodes), sources, fault_free)
            elif proxy not in faulted_proxies:
                continue
            for index, source in self._sources.items():
                current = _to_stored(source, proxy, attributions.get(index, Attribution()))
                earlier = stored.get((source.name, source.is_load, proxy), current)
                keeps_earlier = earlier.use is DependencyUse.USED or current.use is DependencyUse.UNKNOWN
                measured[index, proxy] = earlier if keeps_earlier else current
        return measured

    def _attribute(
        self, proxy: str, hosts: Sequence[str], sources: Mapping[int, Source], fault_free: Interval
    ) -> dict[int, Attribution]:
        """Return how each source uses a proxy on these nodes.

        If a node was lost with its data, the calls on the other nodes can still prove a use. They can neither rule one
        out, nor give the number of calls.
        """
        margin_ms = self._margin_ms(proxy)
        attributions = attribute_calls(self._series_of(proxy, hosts), sources, fault_free, margin_ms)
        reported_ms = {
            host: sum(end_ms - start_ms for start_ms, end_ms in self._observed_time(proxy, [host])) for host in hosts
        }
        min_reported_ms = _MIN_REPORTED_SHARE * max(reported_ms.values(), default=0)
        complete_hosts = [host for host in hosts if reported_ms[host] >= min_reported_ms]
        undecided = [index for index, attribution in attributions.items() if attribution.use is DependencyUse.UNKNOWN]
        if undecided and len(complete_hosts) < len(hosts):
            partial = attribute_calls(self._series_of(proxy, complete_hosts), sources, fault_free, margin_ms)
            for index in undecided:
                if partial[index].use is DependencyUse.USED:
                    attributions[index] = Attribution(DependencyUse.USED)
        return attributions

    def _measure_jointly(
        self, proxy: str, calls: _CallsBySourceAndProxy, task: Task, nodes: Mapping[str, Node], fault_free: Interval
    ) -> _CallsBySourceAndProxy:
        """Return the calls of the judged sources that could not be measured separately, as if they were one source."""
        uses = {index: calls[index, proxy].use for index in self._periods if (index, proxy) in calls}
        undecided = [
            index for index, use in uses.items() if use is DependencyUse.UNKNOWN and self._sources[index].is_judged
        ]
        if len(undecided) <= 1 or DependencyUse.USED in uses.values():
            return {}
        sources = [self._source(index) for index in undecided]
        series = self._series_of(proxy, _hosts_of(proxy, task, nodes))
        attribution = joint_use(series, sources, fault_free, self._margin_ms(proxy))
        if attribution.use is DependencyUse.UNKNOWN:
            return {}
        return {(index, proxy): _to_stored(self._sources[index], proxy, attribution) for index in undecided}

    def _source(self, index: int) -> Source:
        return Source(self._periods[index], self._sources[index].interval_ms)

    def _series_of(self, proxy: str, hosts: Sequence[str]) -> CallSeries:
        """Return the calls through a proxy on these nodes."""
        slots = [(at_ms, slot.calls, slot.overlapping) for at_ms, slot in self._slots(proxy, hosts) if slot.calls]
        return CallSeries(slots, self._observed_time(proxy, hosts))

    def _slots(self, proxy: str, hosts: Iterable[str]) -> Iterator[tuple[int, CallSlot]]:
        """Yield each slot of a proxy on these nodes, with its time."""
        for host in hosts:
            for log in self._logs_by_node.get(host, ()):
                for slot in log.slots_by_proxy.get(proxy) or ():
                    yield log.start_ms + slot.offset_ms, slot

    def _observed_time(self, proxy: str, hosts: Iterable[str]) -> list[Interval]:
        """Return the time for which all of these nodes have reported the calls through a proxy."""
        reported_by_host = [
            merge_intervals(
                (log.start_ms, log.end_ms)
                for log in self._logs_by_node.get(host, ())
                if log.slots_by_proxy.get(proxy, ()) is not None
            )
            for host in hosts
        ]
        return _common_time(reported_by_host)

    def _margin_ms(self, proxy: str) -> int:
        """Return how far the times of the requests and those of a proxy's calls may be off relative to each other.

        A clock that lags cannot be told from a slow network, so the difference widens the margin and is not corrected.
        """
        involved_nodes = self._sending_nodes | {
            node for node, logs in self._logs_by_node.items() if any(proxy in log.slots_by_proxy for log in logs)
        }
        if len(involved_nodes) == 1:
            return _ROUNDING_MARGIN_MS
        lags_ms = [self._clock_lag_ms[node] for node in involved_nodes]
        return _CLOCK_MARGIN_MS + max(lags_ms) - min(lags_ms)

    # ---- Comparing with the faults

    def _reach_without_data(self, task: Task, faults: Sequence[_InjectedFault]) -> DependencyUseUnknown | None:
        """Return what there is to say if no timing data has arrived, or None if the verdict would not depend on it."""
        requests = [source.request for source in self._sources.values() if source.is_judged]
        if not (faults and requests) or _judges_other_traffic(task.orchestration):
            return None
        return DependencyUseUnknown(_dependency_names(faults[0]), NameSample.from_names(requests))

    def _reach_of(self, injected: _InjectedFault, calls: _CallsBySourceAndProxy, first_fault_ms: int) -> Reach | None:
        """Return what there is to say about a fault's reach, or None if it reached every judged source."""
        requests_by_use: dict[DependencyUse, list[str]] = {use: [] for use in DependencyUse}
        may_hide_use = False
        for index, source in self._sources.items():
            measured = [calls[index, proxy] for proxy in injected.proxies if (index, proxy) in calls]
            if not (source.is_judged and measured):
                continue
            use = _combined_use(source, measured)
            periods = self._periods.get(index, ())
            before = [period for period in periods if period.end_ms < first_fault_ms]
            during = _periods_during(injected.runs, periods)
            was_delayed = _was_delayed(injected.fault, before, during)
            if was_delayed and injected.is_only_cause:
                use = DependencyUse.USED
            elif was_delayed is False and use is DependencyUse.UNKNOWN and not source.has_write_audit:
                use = DependencyUse.UNUSED
            if use is DependencyUse.UNKNOWN:
                has_failures = any(period.failed for period in during)
                may_hide_use |= source.has_write_audit or has_failures or not _has_measured_background(measured)
            requests_by_use[use].append(source.request)
        dependencies = _dependency_names(injected)
        unused = NameSample.from_names(list(dict.fromkeys(requests_by_use[DependencyUse.UNUSED])))
        unknown = NameSample.from_names(list(dict.fromkeys(requests_by_use[DependencyUse.UNKNOWN])))
        if requests_by_use[DependencyUse.USED]:
            return DependencyUsedBySome(dependencies, unused) if unused.total else None
        if may_hide_use:
            return DependencyUseUnknown(dependencies, unknown)
        if unknown.total:
            return DependencyUseNotShown(injected.fault.type, injected.step.name, dependencies, unknown)
        return (
            DependencyNotUsed(injected.fault.type, injected.step.name, dependencies, unused) if unused.total else None
        )

    def _missed_by_selection(
        self, injected: _InjectedFault, task: Task, nodes: Mapping[str, Node]
    ) -> OnlyOtherCallsMatched | None:
        """Return the evidence that the calls which a fault selected were not those of any judged source, or None."""
        judged = {index: source for index, source in self._sources.items() if source.is_judged}
        if any(source.has_write_audit or index not in self._periods for index, source in judged.items()):
            return None
        active_time = _active_time(injected.runs)
        hosts_by_proxy = {proxy: _hosts_of(proxy, task, nodes) for proxy in injected.proxies}
        slots = [
            (at_ms, slot.affected, 0)
            for proxy, hosts in hosts_by_proxy.items()
            for at_ms, slot in self._slots(proxy, hosts)
            if slot.affected
        ]
        reported_times = [self._observed_time(proxy, hosts) for proxy, hosts in hosts_by_proxy.items()]
        series = CallSeries(slots, _common_time([active_time, *reported_times]))
        periods = [period for index in judged for period in _periods_during(injected.runs, self._periods[index])]
        if not (periods and any(series.count(*interval) for interval in series.observed)):
            return None
        joint_source = Source(periods, max(source.interval_ms for source in judged.values()))
        attribution = joint_use(series, [joint_source], (0, MAX_INT64), max(map(self._margin_ms, injected.proxies)))
        if attribution.use is not DependencyUse.UNUSED:
            return None
        requests = NameSample.from_names([source.request for source in judged.values()])
        return OnlyOtherCallsMatched(injected.fault.type, injected.step.name, _dependency_names(injected), requests)


@dataclass(slots=True)
class ReachAnalysis:
    """A call of `ReachEvaluator.evaluate` with inputs that do not change, so that any thread can run it."""

    evaluator: ReachEvaluator
    task: Task
    runs: Sequence[Run]
    nodes: Mapping[str, Node]
    result: ReachResult | None = None
    """None until `run` has finished."""
    error: Exception | None = None
    """The exception that took the place of the result, if any."""

    def run(self) -> None:
        """Compute `result`. This can take seconds."""
        try:
            self.result = self.evaluator.evaluate(self.task, self.runs, self.nodes)
        except Exception as error:  # noqa: BLE001 - the thread that asks for the result raises it
            self.error = error


def _dependency_names(injected: _InjectedFault) -> NameSample:
    common = injected.fault.common
    return NameSample.from_names([common.called] if common.called else common.proxies or injected.proxies)


def _with_redirects(nodes: Mapping[str, Node], redirects: Iterable[Run]) -> Mapping[str, Node]:
    """Return the nodes with the proxies of a task's redirects beside their own."""
    extended = dict(nodes)
    for run in redirects:
        if node := extended.get(run.node):
            extended[run.node] = replace(node, proxies=(*node.proxies, *proxies_among(run.targets)))
    return extended


def _redirect_proxies(fault: ResolvedFault, task: Task, redirects: Iterable[Run]) -> list[str]:
    """Return the proxies through which a fault's calls are redirected."""
    selection = selection_of(fault)
    runs = (run for run in redirects if selection_of(task.orchestration.step_of(run.id).faults[0]) == selection)
    return sorted({proxy for run in runs for proxy in proxies_among(run.targets)})


def _hosts_of(proxy: str, task: Task, nodes: Mapping[str, Node]) -> list[str]:
    """Return the nodes whose calls through a proxy count: the task's targets, or else any nodes with that proxy.

    A request that uses a proxy of the same name on another node never meets the faults.
    """
    hosts = [name for name, node in nodes.items() if proxy in node.proxies]
    targets = [name for name in hosts if name in task.targets]
    return targets or [name for name in hosts if nodes[name].status is not NodeStatus.FAILED]


def _periods_during(runs: Sequence[Run], periods: Iterable[RequestPeriod]) -> list[RequestPeriod]:
    """Return the periods that began while one of the runs was active."""
    active_time = _active_time(runs)
    return [
        period for period in periods if any(start_ms <= period.start_ms < end_ms for start_ms, end_ms in active_time)
    ]


def _has_measured_background(measured: Sequence[StoredDependencyCalls]) -> bool:
    """Return whether background calls were measured, which could be all that a fault affected."""
    return any(calls.background_calls_per_second for calls in measured)


def _proxies_of(fault: ResolvedFault, task: Task, nodes: Mapping[str, Node]) -> list[str]:
    """Return the proxies that get a fault. A cluster's proxy NAME includes those of its servers, NAME-1 and so on."""
    names = fault.common.proxies
    available = sorted({proxy for name in task.targets if name in nodes for proxy in nodes[name].proxies})
    return [proxy for proxy in available if not names or proxy in names or re.sub(r"-\d+$", "", proxy) in names]


def _to_stored(source: _SourceInfo, proxy: str, attribution: Attribution) -> StoredDependencyCalls:
    return StoredDependencyCalls(
        source=source.name,
        is_load=source.is_load,
        proxy=proxy,
        use=attribution.use,
        calls_per_request=_rounded(attribution.calls_per_request),
        background_calls_per_second=_rounded(attribution.background_calls_per_second),
        is_sequential=attribution.is_sequential,
    )


def _rounded(estimate: float | None) -> float | None:
    """Round an estimate to three significant digits."""
    return None if estimate is None else float(f"{estimate:.3g}")


def _combined_use(source: _SourceInfo, measured: Sequence[StoredDependencyCalls]) -> DependencyUse:
    """Return whether a source uses any of several proxies."""
    uses = {calls.use for calls in measured}
    if DependencyUse.USED in uses:
        return DependencyUse.USED
    # A confirmed write may be queued, and reach its store later among the background calls.
    may_write_later = source.has_write_audit and any(calls.background_calls_per_second != 0 for calls in measured)
    return DependencyUse.UNKNOWN if DependencyUse.UNKNOWN in uses or may_write_later else DependencyUse.UNUSED


def _was_delayed(
    fault: ResolvedFault, periods_before: Iterable[RequestPeriod], periods_during: Iterable[RequestPeriod]
) -> bool | None:
    """Return whether a fault that delays every call has delayed a source's requests.

    This decides even if the background is too busy to attribute the calls. The result is None for other faults, and if
    only some of the requests were slower than before.
    """
    delay_ms = _delay_of_every_call_ms(fault)
    if delay_ms is None:
        return None
    # If a period has several requests, the duration of each is unknown.
    before = [period.end_ms - period.start_ms for period in periods_before if period.requests == 1]
    during = [period.end_ms - period.start_ms for period in periods_during if period.requests == 1]
    if min(len(before), len(during)) < _MIN_BASELINE_REQUESTS:
        return None
    # Such a fault delays requests for all of its duration. A machine that is briefly busy can raise the median.
    lower_quartile_ms = quantiles(during, n=4, method="inclusive")[0]
    if lower_quartile_ms >= median(before) + delay_ms / 2 and lower_quartile_ms > max(before[1:]):
        return True
    # A service with a short timeout is delayed by much less than the fault's delay.
    return False if max(during) < median(before) + _MIN_TIMEOUT_MS else None


def _delay_of_every_call_ms(fault: ResolvedFault) -> float | None:
    """Return the least delay that a fault adds to every call, or None if some calls get no visible delay."""
    parameters = fault.parameters
    is_selective = any(parameters.get(name) for name in ("match", "call", "sample", "pulse", "quantiles", "jitterMs"))
    if is_selective or parameters.get("probability", 1) < 1:
        return None
    call_delay = traits_of(fault.type).call_delay
    if call_delay == "unbounded":
        return _MIN_VISIBLE_DELAY_MS  # The true delay is the service's timeout, which is unknown.
    delay_ms: float = parameters.get("latencyMs", 0) if call_delay == "latencyMs" else 0
    return delay_ms if delay_ms >= _MIN_VISIBLE_DELAY_MS else None


def _common_time(interval_sets: Sequence[Sequence[Interval]]) -> list[Interval]:
    """Return the time that each of several sets of disjoint intervals covers. It is empty if there are no sets."""
    common = list(interval_sets[0]) if interval_sets else []
    for intervals in interval_sets[1:]:
        overlaps = (
            (max(start_ms, other_start_ms), min(end_ms, other_end_ms))
            for start_ms, end_ms in common
            for other_start_ms, other_end_ms in intervals
        )
        common = [(start_ms, end_ms) for start_ms, end_ms in overlaps if start_ms < end_ms]
    return common
