"""The series of samples of one probe, and their assignment to fault windows.

An `Expectation` instance accumulates the measurements that it evaluates, so each window has its own instances.

A `ProbeSeries` converts each sample into one measurement per expectation. It evaluates the measurements separately for
each fault window, and also for the *current health*, which covers the time since the task's present phase (baseline,
faults or recovery) began.

Measurements are grouped by *vantage point*: the name of the node if several nodes run the probe independently, and
otherwise None.
"""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.records.record import MAX_INT64
from raftchaos.experiments.reasons.observations import (
    LatestRequestsFailed,
    NoNodeCanProbe,
    NotProbedYet,
    NoTrafficToObserve,
    Observation,
    ProbeCouldNotRun,
    ProbeNotReported,
    RequestsHanging,
)
from raftchaos.experiments.reasons.steady_state import FailingBeforeFaults
from raftchaos.measurements.probe_failures import ProbeFailure, is_rate_limited_login
from raftchaos.probes.spec.check_schedule import is_rate_limited
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe, SourcePolicy
from raftchaos.verdicts.evaluation.baseline.statuses import StatusBaseline
from raftchaos.verdicts.evaluation.expectation_status import ExpectationStatus
from raftchaos.verdicts.evaluation.expectations import Expectation, worst_status
from raftchaos.verdicts.evaluation.periodicity import Periodicity, detect_periodicity
from raftchaos.verdicts.evaluation.samples import ProbeSample
from raftchaos.verdicts.evaluation.traffic import StragglerTracker
from raftchaos.verdicts.evaluation.window_stats import Measurement
from raftchaos.verdicts.evaluation.windows import FaultWindow, WindowKey

_FAILOVER_SECONDS: Final = limits.NODE_FAILURE_TIMEOUT + 2 * limits.PING_INTERVAL
"""The time until another node takes over the probe of a lost node."""
_HISTORY_MS: Final = 300_000
"""How long measurements are kept, so that they can be evaluated again when the start of a phase becomes known.

A phase may begin well before the previous phase has been evaluated.
"""
_AGGREGATION_DELAY_MS: Final = 2_000
"""How long to wait for all nodes to report one second of traffic. Late samples are added to the next second."""
_STALL_WAIT_MS: Final = 12_000
"""How long to wait for stalled requests after a fault. If none is answered by then, they are assumed to have failed."""
_STRAGGLER_TIMEOUT_MS: Final = 35_000
"""How long after a fault ends the requests sent during it may stay pending. Clients rarely wait more than 30 seconds.
"""
_NO_TRAFFIC_SECONDS: Final = 60.0
"""The time without any request after which the service counts as unobservable."""
_FIRST_FAULT_DELAY_SECONDS: Final = 70.0
"""How long the first fault waits for a rate-limited login, or for a target's second scrape. Both may take a minute."""
_BASELINE_MEASUREMENTS: Final = 100
"""The number of measurements before the first fault that form the baseline."""
_RATE_LIMIT_PERIOD_MS: Final = 60_000
"""For how long a request may count toward a service's rate limit. Most limits apply per second or per minute."""
_MAX_RESPONSE_TIMES: Final = 10_000
"""The number of response times that are kept."""

_FAILED_REQUEST: Final = Measurement(0, 0, total=1, bad=1)
"""The outcome of a stalled second (see `TrafficSeries`) whose requests failed."""
_NO_REQUEST: Final = Measurement(0, 0, total=0)
"""The outcome of a stalled second whose requests are still waiting. It counts as neither good nor bad."""

ExpectationFactory = Callable[[], list[Expectation]]
"""Creates the expectations of a probe for a new window."""
Vantage = str | None
ExpectationsByWindow = dict[tuple[WindowKey, Vantage], list[Expectation]]
"""The expectations of a probe for each combination of window and vantage point."""


class ProbeSeries(ABC):
    """The measurements of one probe in one task, and the expectations that evaluate them."""

    def __init__(self, probe: ResolvedProbe, new_expectations: ExpectationFactory) -> None:
        self.probe = probe
        self._new_expectations = new_expectations
        self._by_window: ExpectationsByWindow = {}
        self._health: dict[Vantage, list[Expectation]] = {}
        self._baseline: dict[Vantage, deque[tuple[Measurement, ...]]] = {}
        self._first_fault_ms = 0
        self._phase_start_ms = 0
        self._recent: deque[tuple[Vantage, tuple[Measurement, ...]]] = deque()
        self.total = 0
        self.bad = 0
        self.not_run = 0
        """The number of times that the probe could not be run."""
        self.last_value: float | None = None
        """The numeric value of the latest response that had one."""
        self.response_times: deque[tuple[int, int]] = deque(maxlen=_MAX_RESPONSE_TIMES)
        """The start time and the duration of the latest requests, in milliseconds."""

    @abstractmethod
    def on_sample(self, now_ms: int, node: str, sample: ProbeSample) -> None:
        """Buffer the next sample of a node."""

    @abstractmethod
    def update(self, now_ms: int, windows: Sequence[FaultWindow], until_ms: int) -> None:
        """Assign the buffered samples to the windows. All samples from before `until_ms` are known to have arrived."""

    @abstractmethod
    def unobservable_reason(self, now_ms: int, nodes: Sequence[str]) -> Observation | None:
        """Return why `nodes`, which are assigned to this probe, cannot observe the service now, or None if they can."""

    def awaits_responses(self, now_ms: int, window: FaultWindow) -> bool:
        """Return whether a request that began before the end of the window may still be pending."""
        last_request_ms = min(
            (expectations[0].stats.last_begin_ms for expectations in self._health.values()), default=0
        )
        return (
            last_request_ms < window.end_ms
            and now_ms - window.end_ms < 1000 * self.probe.timeout_seconds + _AGGREGATION_DELAY_MS
        )

    @property
    def has_window(self) -> bool:
        """Whether a result summarizes a long period, so that bad results continue after the service has recovered."""
        return False

    def blind_spot(self, window: FaultWindow) -> Observation | None:
        """Return why the probe may have missed a breach in a window that has ended, if its expectations cannot tell."""
        return None

    def replace_probe(self, probe: ResolvedProbe, new_expectations: ExpectationFactory) -> None:
        """Continue with a changed version of the probe. Expectations that exist already are not affected."""
        self.probe = probe
        self._new_expectations = new_expectations

    def set_phase(self, phase_start_ms: int, first_fault_ms: int) -> None:
        """Base the current health on the time since `phase_start_ms`, and end the baseline at the first fault."""
        self._first_fault_ms = first_fault_ms
        if phase_start_ms != self._phase_start_ms:
            self._phase_start_ms = phase_start_ms
            self._health = {}
            for vantage, measurements in self._recent:
                self._update_health(vantage, measurements)

    def status(self, now_ms: int) -> ExpectationStatus:
        """Return the current health, which is the worst status of any expectation at any vantage point."""
        statuses = [expectation.status(now_ms) for expectation in self.health_expectations]
        if not statuses:
            return ExpectationStatus(None, NotProbedYet(self.probe.name))
        return worst_status(statuses)

    @property
    def health_expectations(self) -> list[Expectation]:
        """The expectations of all vantage points that track the health in the present phase."""
        return [expectation for expectations in self._health.values() for expectation in expectations]

    def periodicity(self, faults_ended_ms: int) -> Periodicity | None:
        """Return the periodic pattern of the outages, given that the last fault ended at `faults_ended_ms`.

        The result is None if there is no pattern, or if the history no longer reaches back to the baseline.
        """
        history = [measurements[0] for vantage, measurements in self._recent if vantage == self._recent[-1][0]]
        if not history or history[0].begin_ms >= self._first_fault_ms:
            return None
        return detect_periodicity(history, faults_ended_ms)

    @property
    def allowed_share(self) -> float:
        """The highest share of bad requests that any of the expectations allows."""
        return max(expectation.allowed_share for expectation in self._new_expectations())

    def measurements_between(self, since_ms: int, until_ms: int) -> list[Measurement]:
        """Return the recent measurements of completed requests that overlap a period (see `_worst_of_each`)."""
        recent = _worst_of_each(measurements for _, measurements in self._recent)
        return [
            measurement for measurement in recent if since_ms < measurement.end_ms and measurement.begin_ms <= until_ms
        ]

    def count_errors(self, since_ms: int, until_ms: int) -> int:
        """Return the number of recent bad requests that overlap a period."""
        return round(sum(measurement.bad for measurement in self.measurements_between(since_ms, until_ms)))

    def baseline_measurements(self) -> list[Measurement]:
        """Return the measurements of the requests that ended before the first fault (see `_worst_of_each`)."""
        baseline = _worst_of_each(chain.from_iterable(self._baseline.values()))
        return [measurement for measurement in baseline if measurement.end_ms <= self._first_fault_ms]

    def baseline_failure(self) -> FailingBeforeFaults | None:
        """Return the evidence that the probe was missing its expectation when the first fault began, or None.

        This is possible only for a probe that does not apply before the faults, since any other one delays them.
        """
        if ProbePhase.BEFORE in self.probe.during:
            return None
        for baseline in self._baseline.values():
            for index, expectation in enumerate(self._new_expectations()):
                for measurements in baseline:
                    if measurements[index].end_ms <= self._first_fault_ms:
                        expectation.observe(measurements[index])
                stats = expectation.reported_stats
                has_too_many_errors = stats.bad > max(1, expectation.allowed_share * stats.total)
                if has_too_many_errors and not expectation.status(self._first_fault_ms).holds:
                    return FailingBeforeFaults(self.probe.name, round(stats.total), round(stats.bad))
        return None

    def expectations_in(self, window: FaultWindow) -> list[Expectation]:
        """Return the expectations of all vantage points in a window, or new ones if the window has no measurements."""
        matching = (expectations for (key, _), expectations in self._by_window.items() if key == window.key)
        return [expectation for expectations in matching for expectation in expectations] or self._new_expectations()

    def replay(self, window: FaultWindow) -> list[Expectation]:
        """Evaluate the recent measurements in a window that was not passed to `update`, and return its expectations."""
        by_window: ExpectationsByWindow = {}
        for vantage, measurements in self._recent:
            self._assign_to_window(by_window, window, vantage, measurements)
        return [
            expectation for expectations in by_window.values() for expectation in expectations
        ] or self._new_expectations()

    def retain_windows(self, windows: Iterable[FaultWindow]) -> None:
        """Keep the expectations of these windows, and discard those of windows that are already evaluated."""
        keys = {window.key for window in windows}
        self._by_window = {
            (key, vantage): expectations for (key, vantage), expectations in self._by_window.items() if key in keys
        }

    def _record(self, vantage: Vantage, measurements: tuple[Measurement, ...], windows: Iterable[FaultWindow]) -> None:
        """Record the measurements of one sample. There is one measurement for each expectation."""
        begin_ms = measurements[0].begin_ms
        self._recent.append((vantage, measurements))
        if begin_ms < self._first_fault_ms:
            self._baseline.setdefault(vantage, deque(maxlen=_BASELINE_MEASUREMENTS)).append(measurements)
        while self._oldest_begin_ms() < begin_ms - _HISTORY_MS:
            self._recent.popleft()
        for window in windows:
            self._assign_to_window(self._by_window, window, vantage, measurements)
        self._update_health(vantage, measurements)

    def _oldest_begin_ms(self) -> int:
        _, measurements = self._recent[0]
        return measurements[0].begin_ms

    def _assign_to_window(
        self,
        by_window: ExpectationsByWindow,
        window: FaultWindow,
        vantage: Vantage,
        measurements: tuple[Measurement, ...],
    ) -> None:
        """Pass each measurement to the window's corresponding expectation, if the measurement belongs to the window."""
        for index, measurement in enumerate(measurements):
            interval = window.interval_for(measurement.begin_ms, measurement.end_ms, good=not measurement.bad)
            # A good response proves nothing if its request was sent before the fault, so estimate the earliest send
            # time. If the slowest response took over a second, assume that it arrived at the start of the measurement.
            answered_ms = measurement.begin_ms if measurement.slowest_ms > 1000 else measurement.end_ms
            sent_ms = answered_ms - measurement.slowest_ms
            if interval and (measurement.bad or sent_ms >= interval[0]):
                self._get_or_create_expectations(by_window, window, vantage)[index].observe(measurement, interval)
            elif measurement.bad:
                # The fault may have begun partway through this second. If so, attribute all the second's errors to the
                # fault, but only the share of its requests that corresponds to the time after the fault began.
                second_end_ms = measurement.begin_ms + 1000
                if interval := window.interval_for(min(measurement.end_ms, second_end_ms) - 1, 0, good=False):
                    prorated_total = round(measurement.total * (second_end_ms - interval[0]) / 1000)
                    prorated = measurement._replace(total=max(measurement.bad, prorated_total), carried_over=0)
                    self._get_or_create_expectations(by_window, window, vantage)[index].observe_partial(prorated)

    def _get_or_create_expectations(
        self, by_window: ExpectationsByWindow, window: FaultWindow, vantage: Vantage
    ) -> list[Expectation]:
        key = (window.key, vantage)
        return by_window.get(key) or by_window.setdefault(key, self._expectations_with_baseline(vantage))

    def _update_health(self, vantage: Vantage, measurements: tuple[Measurement, ...]) -> None:
        if measurements[0].begin_ms >= self._phase_start_ms:
            if vantage not in self._health:
                self._health[vantage] = self._expectations_with_baseline(vantage)
            for expectation, measurement in zip(self._health[vantage], measurements, strict=True):
                expectation.observe(measurement)

    def _expectations_with_baseline(self, vantage: Vantage) -> list[Expectation]:
        """Return new expectations, initialized with the baseline measurements if the first fault has begun."""
        expectations = self._new_expectations()
        if self._first_fault_ms < MAX_INT64:
            candidates = self._baseline.get(vantage, ())
            baseline = [measurements for measurements in candidates if measurements[0].begin_ms < self._first_fault_ms]
            for index, expectation in enumerate(expectations):
                of_expectation = (measurements[index] for measurements in baseline)
                expectation.set_baseline([each for each in of_expectation if not self._counts_for_fault(each)])
        return expectations

    def _counts_for_fault(self, measurement: Measurement) -> bool:
        """Return whether `_assign_to_window` blames the first fault for some errors, so that they cannot excuse it."""
        return bool(measurement.bad) and min(measurement.end_ms, measurement.begin_ms + 1000) > self._first_fault_ms


class PolledSeries(ProbeSeries):
    """The series of a probe that nodes run periodically, one request at a time."""

    def __init__(self, probe: ResolvedProbe, new_expectations: ExpectationFactory) -> None:
        super().__init__(probe, new_expectations)
        self._buffered: list[tuple[Vantage, Measurement, bool]] = []
        """The vantage point and measurement of each unprocessed check, and whether it is an extra check."""
        self._failed_extra_checks_ms: deque[int] = deque(maxlen=_MAX_RESPONSE_TIMES)
        self._last_extra_check_ms = -_RATE_LIMIT_PERIOD_MS
        self._last_value_ms = 0
        """The time of the sample with `last_value`. A new leader may receive older samples after newer ones."""
        self._last_report_ms: dict[str, int] = {}
        self._not_run_streaks: dict[str, tuple[int, ProbeFailure | None]] = {}
        """For each node, how many times in a row the probe could not be run, and the latest cause."""
        self._last_assigned_ms = 0
        """The last time at which any node was assigned to the probe."""

    @property
    def _slow_response_ms(self) -> int:
        return int(self.probe.expect.get("maxLatencyMs") or 1000 * self.probe.timeout_seconds)

    def on_sample(self, now_ms: int, node: str, sample: ProbeSample) -> None:
        total, bad = sample.counts[0]
        if sample.is_extra:
            self._last_extra_check_ms = sample.at_ms
        if is_rate_limited(sample.failure) and 0 <= sample.at_ms - self._last_extra_check_ms < _RATE_LIMIT_PERIOD_MS:
            # The probe's own extra checks may have used up the quota, so this response says nothing about the faults.
            total = 0
            bad = 0
        if total:
            self._not_run_streaks[node] = (0, None)
        else:
            self.not_run += 1
            streak, _ = self._not_run_streaks.get(node, (0, None))
            self._not_run_streaks[node] = (streak + 1, sample.failure)
        if sample.value is not None and sample.at_ms >= self._last_value_ms:
            self.last_value = sample.value
            self._last_value_ms = sample.at_ms
        self._last_report_ms[node] = now_ms
        # Ignore the response time of an error that arrived quickly, so that it does not look like a fast response.
        if total and (not bad or sample.duration_ms >= self._slow_response_ms):
            self.response_times.append((sample.at_ms, sample.duration_ms))
        failure = sample.failure if bad else None
        vantage = None if self.probe.source_nodes is SourcePolicy.ONE else node
        measurement = Measurement(
            begin_ms=sample.at_ms, end_ms=sample.at_ms + sample.duration_ms, total=total, bad=bad, failure=failure
        )
        self._add_check(vantage, measurement, sample)

    def _add_check(self, vantage: Vantage, check: Measurement, sample: ProbeSample) -> None:
        self.total += int(check.total)
        self.bad += int(check.bad)
        self._buffered.append((vantage, check, sample.is_extra))
        if sample.is_extra and check.bad:
            self._failed_extra_checks_ms.append(check.end_ms)

    def count_errors(self, since_ms: int, until_ms: int) -> int:
        extra_errors = sum(since_ms < end_ms <= until_ms for end_ms in self._failed_extra_checks_ms)
        return super().count_errors(since_ms, until_ms) + extra_errors

    def _delays_first_fault(self, failure: ProbeFailure | None) -> bool:
        """Return whether the first fault should wait for this cause of an unknown result to pass."""
        return is_rate_limited_login(failure)

    def update(self, now_ms: int, windows: Sequence[FaultWindow], until_ms: int) -> None:
        buffered = self._buffered
        self._buffered = []
        for vantage, measurement, is_extra in buffered:
            if not is_extra:
                self._record(vantage, (measurement,), windows)
                continue
            for window in windows:
                if window.interval_for(measurement.begin_ms, measurement.end_ms, good=not measurement.bad):
                    (expectation,) = self._get_or_create_expectations(self._by_window, window, vantage)
                    expectation.observe_extra(measurement)

    def unobservable_reason(self, now_ms: int, nodes: Sequence[str]) -> Observation | None:
        probe = self.probe
        timeout_seconds = _FAILOVER_SECONDS + probe.failure_threshold * probe.interval_seconds + probe.timeout_seconds
        if nodes or not self._last_assigned_ms:
            self._last_assigned_ms = now_ms
        if now_ms - self._last_assigned_ms > 1000 * timeout_seconds:
            return NoNodeCanProbe(probe.name)
        # Start the timeout for reports now for each node that has just been assigned or reassigned to the probe.
        self._last_report_ms = {node: self._last_report_ms.get(node, now_ms) for node in nodes}
        for node in nodes:
            streak, failure = self._not_run_streaks.get(node, (0, None))
            may_wait = now_ms < self._first_fault_ms and streak * probe.interval_seconds < _FIRST_FAULT_DELAY_SECONDS
            if streak >= probe.failure_threshold and not (may_wait and self._delays_first_fault(failure)):
                return ProbeCouldNotRun(probe.name, node, streak, failure)
            silent_seconds = (now_ms - max(self._last_report_ms[node], self._phase_start_ms)) / 1000
            if silent_seconds > timeout_seconds:
                return ProbeNotReported(probe.name, node, silent_seconds)
        return None


class TrafficSeries(ProbeSeries):
    """The series of a traffic probe, which observes the requests that clients send.

    The samples of all nodes are summed per second and processed in order. A request is counted once, when it ends. A
    *straggler* is a request that was sent during a fault and ends after the fault. If a straggler fails, the failure is
    attributed to that fault.

    A second is *stalled* if requests were waiting and none ended, or if pending requests piled up. Later responses show
    whether the stall was an outage. If the clients eventually gave up, the outage is taken to have begun with the first
    stalled second.
    """

    def __init__(self, probe: ResolvedProbe, new_expectations: ExpectationFactory) -> None:
        super().__init__(probe, new_expectations)
        self._unprocessed: dict[int, ProbeSample] = {}
        """The sum of the samples of all nodes, for each second that is not processed yet."""
        self._stalled_seconds: list[int] = []
        self._last_processed_second = 0
        self._last_traffic_ms = 0
        self._first_sample_ms = 0
        self._stragglers = StragglerTracker()
        self._slowest_response_ms = 0
        self._status_baseline = StatusBaseline()

    def on_sample(self, now_ms: int, node: str, sample: ProbeSample) -> None:
        self._first_sample_ms = self._first_sample_ms or now_ms
        second = max(sample.at_ms // 1000, self._last_processed_second + 1)
        earlier = self._unprocessed.get(second)
        self._unprocessed[second] = sample if earlier is None else _merge_samples(earlier, sample)
        total, bad = max(sample.counts)
        self.total += total
        self.bad += bad

    def update(self, now_ms: int, windows: Sequence[FaultWindow], until_ms: int) -> None:
        """Process the seconds that all nodes have had time to report.

        If `until_ms` is set, it is the end of a window. Stalled requests and stragglers that are still pending long
        after that time are counted as failed.
        """
        if now_ms - self._first_sample_ms < _AGGREGATION_DELAY_MS:
            # Wait for the other nodes, so that the first node's buffered samples are not processed alone.
            return
        complete_until_ms = max(now_ms - _AGGREGATION_DELAY_MS, until_ms + 999)
        for second in sorted(second for second in self._unprocessed if 1000 * second <= complete_until_ms):
            self._process_second(second, self._unprocessed.pop(second), windows)
        if not until_ms:
            return
        # A stall counts as an outage once it is longer than both the tolerated outage and any response so far.
        stall_limit_ms = max(self._slowest_response_ms, 1000 * self.probe.max_outage_seconds)
        if now_ms - until_ms >= _STALL_WAIT_MS and len(self._stalled_seconds) * 1000 > stall_limit_ms:
            self._resolve_stalled_seconds((_FAILED_REQUEST,) * len(self._new_expectations()), windows)
        if now_ms - until_ms >= _STRAGGLER_TIMEOUT_MS:
            for window in windows:
                if window.end_ms == until_ms and (abandoned := self._stragglers.give_up(window)):
                    failures = Measurement(
                        until_ms, now_ms, abandoned, abandoned, failed=abandoned, carried_over=abandoned
                    )
                    for expectation in self._get_or_create_expectations(self._by_window, window, None):
                        expectation.observe_partial(failures)

    def unobservable_reason(self, now_ms: int, nodes: Sequence[str]) -> Observation | None:
        quiet_since_ms = max(self._last_traffic_ms, self._first_sample_ms, self._phase_start_ms)
        if (now_ms - quiet_since_ms) / 1000 < _NO_TRAFFIC_SECONDS or not self._first_sample_ms:
            return None
        return NoTrafficToObserve(
            self.probe.name, _NO_TRAFFIC_SECONDS, from_load=bool(self.probe.parameters.get("load"))
        )

    def awaits_responses(self, now_ms: int, window: FaultWindow) -> bool:
        """Return whether the window has stragglers, or stalled requests still have time to be answered."""
        return self._stragglers.has_stragglers(window) or (
            bool(self._stalled_seconds) and now_ms - window.end_ms < _STALL_WAIT_MS
        )

    def status(self, now_ms: int) -> ExpectationStatus:
        """Return the current health. Stalled seconds or unprocessed errors turn a healthy status into undecided."""
        status = super().status(now_ms)
        if self._stalled_seconds and status.holds is not False:
            return ExpectationStatus(None, RequestsHanging(self.probe.name, len(self._stalled_seconds)))
        if status.holds and self._has_unprocessed_errors():
            return ExpectationStatus(None, LatestRequestsFailed(self.probe.name))
        return status

    def _has_unprocessed_errors(self) -> bool:
        """Return whether an unprocessed second already has more bad requests than an expectation allows."""
        return any(
            bad > expectation.allowed_share * total
            for sample in self._unprocessed.values()
            for expectation, (total, bad) in zip(self.health_expectations, sample.counts, strict=False)
        )

    def _process_second(self, second: int, sample: ProbeSample, windows: Sequence[FaultWindow]) -> None:
        """Convert the sample of one second into measurements, or postpone it if the second is stalled."""
        self._last_processed_second = second
        # The number of requests that were already pending when this second began.
        carried_over = self._stragglers.pending.requests
        begin_ms = 1000 * (second - 1)
        end_ms = 1000 * second
        status_change = self._status_baseline.observe(end_ms, sample, self._first_fault_ms)
        sample = _with_failures(sample, status_change.certain)
        self.bad += status_change.certain
        for window, ended_stragglers, max_bad in self._stragglers.observe(end_ms, sample, windows):
            failed = min(sample.failed, max_bad)
            for expectation, (_, bad) in zip(
                self._get_or_create_expectations(self._by_window, window, None), sample.counts, strict=True
            ):
                expectation.observe_partial(
                    Measurement(
                        begin_ms,
                        end_ms,
                        ended_stragglers,
                        min(bad, max_bad),
                        failed=failed,
                        carried_over=ended_stragglers,
                    )
                )

        completed_requests, _ = sample.counts[0]
        has_errors = any(bad for _, bad in sample.counts)
        is_piling_up = sample.pending_requests.requests > 2 * carried_over + completed_requests and not has_errors
        if sample.is_stalled or is_piling_up:
            self._stalled_seconds.append(second)
            self._last_traffic_ms = end_ms
            return

        measurements = tuple(
            Measurement(
                begin_ms,
                end_ms,
                total,
                bad,
                failure=sample.failure,
                failed=sample.failed,
                slowest_ms=sample.duration_ms,
                carried_over=carried_over,
                status_change=status_change,
            )
            for total, bad in sample.counts
        )
        if completed_requests:
            self._last_traffic_ms = end_ms
            outcomes = measurements
            stall_ms = 1000 * len(self._stalled_seconds)
            if sample.duration_ms < stall_ms / 2:
                # Responses this fast belong to new requests. The stalled ones have failed or are still waiting.
                stalled_outcome = _FAILED_REQUEST if sample.failed else _NO_REQUEST
                outcomes = tuple(stalled_outcome if outcome.is_served else outcome for outcome in measurements)
            self._resolve_stalled_seconds(outcomes, windows)
            self._slowest_response_ms = max(self._slowest_response_ms, sample.duration_ms)
        self._record(None, measurements, windows)

    def _resolve_stalled_seconds(self, outcomes: tuple[Measurement, ...], windows: Sequence[FaultWindow]) -> None:
        """Record the stalled seconds as good or bad, now that it is known how their requests ended.

        `outcomes` has one measurement per expectation. The seconds are good for an expectation if at least half of the
        requests in its measurement were good (`is_served`).
        """
        stalled_seconds = self._stalled_seconds
        self._stalled_seconds = []
        first_outcome = outcomes[0]
        for second in stalled_seconds:
            begin_ms = 1000 * (second - 1)
            end_ms = 1000 * second
            bad_second = Measurement(begin_ms, end_ms, total=1, bad=1, is_pending=True)
            good_second = Measurement(
                begin_ms,
                max(end_ms, first_outcome.end_ms),
                min(1, first_outcome.total),
                slowest_ms=first_outcome.slowest_ms,
                is_pending=True,
            )
            self._record(None, tuple(good_second if outcome.is_served else bad_second for outcome in outcomes), windows)


def _worst_of_each(samples: Iterable[tuple[Measurement, ...]]) -> Iterator[Measurement]:
    """Yield the measurement with the most bad requests of each sample in which any request ended."""
    for measurements in samples:
        worst = max(measurements, key=lambda measurement: measurement.bad)
        if worst.total and not worst.is_pending:
            yield worst


def _merge_samples(first: ProbeSample, second: ProbeSample) -> ProbeSample:
    """Return the sum of two samples that different nodes took at the same time."""
    pairs = zip(first.counts, second.counts, strict=False)
    return ProbeSample(
        first.at_ms,
        tuple((total + other_total, bad + other_bad) for (total, bad), (other_total, other_bad) in pairs),
        failure=second.failure or first.failure,
        duration_ms=max(first.duration_ms, second.duration_ms),
        pending_requests=first.pending_requests.plus(second.pending_requests),
        failed=first.failed + second.failed,
        statuses=first.statuses.plus(second.statuses),
    )


def _with_failures(sample: ProbeSample, count: int) -> ProbeSample:
    """Return a sample in which `count` more of the requests have failed."""
    counts = tuple((total, min(total, bad + count)) for total, bad in sample.counts)
    return replace(sample, counts=counts, failed=sample.failed + count)
