"""Decide whether slow responses have a cause that does not depend on the faults, such as an overloaded machine.

Every node reports the load of its machine once a second (`HostLoad`). A busy machine is no excuse in itself, because
experiments often run on busy machines. It explains a breach of an expectation only if all of the following are true:

- Most of the bad requests were slow or timed out. An overload does not produce a wrong response.
- The machine of a node that runs the faults or the probe was overloaded while these requests were pending.
- The experiment did not cause the overload. It did if a fault stresses the machine, or if the load rose as soon as a
  fault began, as it does when a service retries in a tight loop. Only the earlier load counts then.
- The delay is in proportion to the response times before the faults, scaled by the growth of the load since then.
  This is not required once the faults have ended. Requests that piled up during a fault then compete with new ones,
  and a machine without spare capacity may never work off that backlog.
- The injected latency does not exceed the limit on its own.

A service may also be short of resources on a machine that raftchaos does not see. The sign of this is that it was too
slow too often before the faults, which explains a proportionate delay in the same way.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Collection, Iterable, Sequence
from itertools import islice
from math import inf
from operator import itemgetter
from statistics import fmean, median_low
from typing import Final, NamedTuple

from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.experiments.reasons.steady_state import MachineOverloaded, SlowBeforeFaults
from raftchaos.faults.catalog import HOST_FAULTS
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.measurements.probe_failures import is_slowness
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.probe_series import ProbeSeries
from raftchaos.verdicts.evaluation.samples import HostLoad
from raftchaos.verdicts.evaluation.window_stats import Measurement

_MAX_READINGS: Final = 3_600
"""The number of readings that are kept for each node, which is one hour."""
_OVERLOADED_SLOWDOWN: Final = 2.0
"""A machine is overloaded if a program waits for a CPU at least as long as it runs."""
_OVERLOADED_LOOP_LAG_MS: Final = 250
"""A machine is also overloaded if timers are this late, as under a CPU quota or a hypervisor that withholds CPUs."""
_LOAD_BEFORE_FAULT_MS: Final = 10_000
"""The period before a fault over which the earlier load is averaged."""
_LOAD_ONSET_MS: Final = 3_000
"""A load that rises within this time after the start of a fault is attributed to that fault."""
_LOAD_RISE_FACTOR: Final = 1.5
"""The growth of the load that counts as a rise. Smaller changes are the usual noise of a busy machine."""
_READING_INTERVAL_MS: Final = 1_000
"""The time between readings. Each reading describes the time since the previous one."""
_USUAL_LATENCY_QUANTILE: Final = 0.9
"""The quantile that stands for the baseline's response times. It leaves out a slow first request."""
_DELAY_VARIATION_FACTOR: Final = 3
"""The factor by which response times vary under the same overload. A longer delay is out of proportion."""
_MIN_SLOW_BASELINE_REQUESTS: Final = 2
"""The number of slow requests that show a slow baseline. A single one may have warmed up a cache."""

_IDLE: Final = HostLoad(slowdown=1.0, loop_lag_ms=0)


class HostLoadHistory:
    """The recent load of each node's machine."""

    def __init__(self) -> None:
        self._readings: dict[str, deque[tuple[int, HostLoad]]] = {}

    def add(self, node: str, at_ms: int, load: HostLoad) -> None:
        """Record a reading, which describes the time up to `at_ms`. A node's readings must be in order."""
        self._readings.setdefault(node, deque(maxlen=_MAX_READINGS)).append((at_ms, load))

    def retain_nodes(self, nodes: Collection[str]) -> None:
        """Discard the readings of all other nodes."""
        self._readings = {node: readings for node, readings in self._readings.items() if node in nodes}

    def average(self, node: str, since_ms: int, until_ms: int) -> HostLoad | None:
        """Return the average of the readings that were taken in a period, or None if there are none."""
        readings = self._readings.get(node, deque())
        first = bisect_right(readings, since_ms, key=itemgetter(0))
        last = bisect_right(readings, until_ms, key=itemgetter(0))
        loads = [load for _, load in islice(readings, first, last)]
        if not loads:
            return None
        return HostLoad(fmean(load.slowdown for load in loads), round(fmean(load.loop_lag_ms for load in loads)))


class Slowness(NamedTuple):
    """The slow requests of a probe in a period in which it had few other bad requests."""

    probe: str
    since_ms: int
    until_ms: int
    """The end of the last slow request. `since_ms` is the start of the first one."""
    delay_ms: float
    """The median response time of the slow requests. A request that timed out counts with its timeout."""
    usual_ms: float
    """The response time in the baseline (see `_USUAL_LATENCY_QUANTILE`), or 0 if it is unknown."""
    slow_baseline: SlowBeforeFaults | None
    """The evidence that too many requests were slow in the baseline as well."""


class _Timing(NamedTuple):
    """The requests of one measurement that were bad only because they took too long, and the longest response time."""

    slow: float
    duration_ms: float


def find_slowness(
    task: Task, runs: Sequence[Run], series: ProbeSeries, since_ms: int, until_ms: int
) -> Slowness | None:
    """Describe the slow requests of a probe in a period.

    Return None if a lack of resources is not a possible cause: either most bad requests got wrong responses, or the
    latency that `runs` injected in the period was enough to make them bad.
    """
    probe = series.probe
    timeout_ms = _timeout_ms(task, probe)
    timings = [
        (measurement, _timing(measurement, probe, timeout_ms))
        for measurement in series.measurements_between(since_ms, until_ms)
    ]
    slow_count = sum(timing.slow for _, timing in timings)
    if slow_count * 2 <= sum(measurement.bad for measurement, _ in timings):
        return None
    slow_timings = [(measurement, timing) for measurement, timing in timings if timing.slow]
    first_slow_ms = min(measurement.begin_ms for measurement, _ in slow_timings)
    last_slow_ms = max(measurement.end_ms for measurement, _ in slow_timings)

    # If most requests were fast, they did not pass through the injected latency.
    most_were_slow = slow_count * 2 > sum(measurement.total for measurement, _ in timings)
    active_runs = [run for run in runs if not 0 < run.ended_ms <= first_slow_ms]
    injected_ms = max((fault.parameters.get("latencyMs", 0) for fault in _faults_of(task, active_runs)), default=0)
    if most_were_slow and injected_ms >= min(timeout_ms, _latency_limit_ms(probe)):
        return None

    baseline = series.baseline_measurements()
    baseline_timings = [_timing(measurement, probe, timeout_ms) for measurement in baseline]
    durations_ms = sorted(timing.duration_ms for timing in baseline_timings)
    usual_ms = durations_ms[int(_USUAL_LATENCY_QUANTILE * (len(durations_ms) - 1))] if durations_ms else 0
    baseline_total = sum(measurement.total for measurement in baseline)
    baseline_slow = sum(timing.slow for timing in baseline_timings)
    slow_baseline = None
    if baseline_slow >= _MIN_SLOW_BASELINE_REQUESTS and baseline_slow > series.allowed_share * baseline_total:
        slow_baseline = SlowBeforeFaults(probe.name, round(baseline_total), round(baseline_slow))
    delay_ms = median_low(timing.duration_ms for _, timing in slow_timings)
    return Slowness(
        probe=probe.name,
        since_ms=first_slow_ms,
        until_ms=last_slow_ms,
        delay_ms=delay_ms,
        usual_ms=usual_ms,
        slow_baseline=slow_baseline,
    )


def explain_slowness(
    task: Task, runs: Sequence[Run], slowness: Slowness, history: HostLoadHistory, nodes: Iterable[str]
) -> MachineOverloaded | SlowBeforeFaults | None:
    """Return the cause of slow requests that does not depend on the faults, or None if the faults are to blame.

    Args:
        task: The task.
        runs: All runs of the task that have become active.
        slowness: The slow requests.
        history: The load of the machines.
        nodes: The nodes whose machines can delay these requests.
    """
    first_fault_ms = min(run.active_ms for run in runs)
    faults_had_ended = all(0 < run.ended_ms <= slowness.since_ms for run in runs)
    for node in nodes:
        load = history.average(node, slowness.since_ms, slowness.until_ms + _READING_INTERVAL_MS)
        if load is None:
            continue
        baseline_load = history.average(node, first_fault_ms - _LOAD_BEFORE_FAULT_MS, first_fault_ms) or load
        if earlier_load := _load_before_own_overload(task, runs, slowness, history, node):
            load = HostLoad(min(load.slowdown, earlier_load.slowdown), min(load.loop_lag_ms, earlier_load.loop_lag_ms))
        expected_ms = slowness.usual_ms * max(1, load.slowdown / max(1, baseline_load.slowdown))
        expected_ms += max(0, load.loop_lag_ms - baseline_load.loop_lag_ms)
        is_proportionate = slowness.delay_ms <= _DELAY_VARIATION_FACTOR * expected_ms
        if _is_overloaded(load) and (is_proportionate or faults_had_ended):
            return MachineOverloaded(node, round(load.slowdown, 1), load.loop_lag_ms)
    if slowness.delay_ms <= _DELAY_VARIATION_FACTOR * slowness.usual_ms:
        return slowness.slow_baseline
    return None


def _is_overloaded(load: HostLoad) -> bool:
    return load.slowdown >= _OVERLOADED_SLOWDOWN or load.loop_lag_ms >= _OVERLOADED_LOOP_LAG_MS


def _load_before_own_overload(
    task: Task, runs: Sequence[Run], slowness: Slowness, history: HostLoadHistory, node: str
) -> HostLoad | None:
    """Return a node's load before the first run that overloaded its machine, or None if no run did.

    The runs of all nodes are considered, because several nodes may share a machine.
    """
    for run in sorted(runs, key=lambda run: run.active_ms):
        if run.active_ms > slowness.until_ms:
            break
        before = history.average(node, run.active_ms - _LOAD_BEFORE_FAULT_MS, run.active_ms) or _IDLE
        onset = history.average(node, run.active_ms, run.active_ms + _LOAD_ONSET_MS) or before
        has_risen = (
            onset.slowdown >= _LOAD_RISE_FACTOR * before.slowdown
            or onset.loop_lag_ms >= _LOAD_RISE_FACTOR * before.loop_lag_ms + _OVERLOADED_LOOP_LAG_MS
        )
        stresses_machine = any(
            fault.type in HOST_FAULTS and FAULTS[fault.type].symptom == "overloaded"
            for fault in _faults_of(task, [run])
        )
        if has_risen or stresses_machine:
            return before
    return None


def _faults_of(task: Task, runs: Iterable[Run]) -> list[ResolvedFault]:
    return [fault for run in runs for fault in task.orchestration.steps[run.id.step].faults]


def _timeout_ms(task: Task, probe: ResolvedProbe) -> float:
    """Return the timeout of the requests that a probe evaluates. That of a proxy's clients is unknown, so infinite."""
    if not probe.counts_traffic:
        return 1000 * probe.timeout_seconds
    loads = (load for load in task.orchestration.load if load.name == probe.parameters.get("load"))
    return next((1000 * load.parameters.timeout_seconds for load in loads), inf)


def _latency_limit_ms(probe: ResolvedProbe) -> float:
    """Return the response time at which a request misses the probe's expectation, or infinity if there is none."""
    limits = probe.expect.get("latency") or probe.expect
    return float(limits.get("maxLatencyMs") or inf)


def _timing(measurement: Measurement, probe: ResolvedProbe, timeout_ms: float) -> _Timing:
    if not probe.counts_traffic:
        return _Timing(
            measurement.bad if is_slowness(measurement.failure) else 0, measurement.end_ms - measurement.begin_ms
        )
    late_responses = max(0, measurement.bad - measurement.failed)
    # A failure may be a timeout if its request was already pending in the previous second.
    timeouts = min(measurement.failed, measurement.carried_over) if timeout_ms < inf else 0
    return _Timing(late_responses + timeouts, timeout_ms if timeouts > late_responses else measurement.slowest_ms)
