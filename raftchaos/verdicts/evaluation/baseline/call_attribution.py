"""Attribute the calls to one dependency to the requests that caused them, from timing alone.

A *source* is a probe or load that sends requests to a service. Requests carry no marker that the service would pass on,
and the service also makes background calls, for example to poll a job queue. What tells the two kinds of calls apart is
that a request's calls begin while the request is in progress.

A *window* is the time in which a request was in progress. It is *isolated* if other sources were hardly active in it.
Time in which no source was active is *idle*, and a *control* is a stretch of idle time that is as long as a window. If
the sources leave too little idle time, the *quiet* time before their first request is used too.

- A source *uses* the dependency if its isolated windows contain significantly more calls than the controls. The test
  compares ranks, so it assumes nothing about the background, which may be regular or come in bursts. If there are few
  controls, the means can decide too. All windows count, because a cache may hide the dependency at first, and a
  fallback is called only during a fault.
- A source *does not use* it if, in addition, its windows rule out one call per request. Windows during a fault cannot
  show that by themselves, because a fault can stop the calls.
- Otherwise the use is unknown.

A poller with the same period as a source can fall into every window. A placebo test detects this: it repeats the
comparison with the windows moved back into the quiet time, in which no request was sent. Without enough quiet
time, as when one experiment follows another, the later windows must confirm the result: probes and loads keep changing
their phase, so a poller does not stay in step with them for long. A client that keeps reconnecting during a fault
floods the gaps too, but the windows after the fault then look like those before it.

All times are in milliseconds.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import accumulate, pairwise
from math import ceil, comb, floor, log, sqrt
from statistics import median, median_low, pvariance
from typing import Final, NamedTuple

from raftchaos.cluster.state.dependency_calls import DependencyUse
from raftchaos.measurements.call_log import RequestPeriod, merge_periods
from raftchaos.verdicts.evaluation.active_intervals import Interval, merge_intervals

_ALPHA: Final = 0.005
"""The probability that one test mistakes background calls for those of a source."""
_PLACEBO_ALPHA: Final = 0.01
"""The significance level of the placebo test, which has only a few seconds of data."""
_DOUBT_ALPHA: Final = 0.02
"""If the test comes this close to significance, the dependency is not said to be unused."""
_TAIL_SHARES: Final = (0.0, 0.05, 0.25, 0.75)
"""The thresholds of the rank test. A window exceeds one if at most this share of the controls has as many calls."""
_STANDARD_ERRORS: Final = 3
"""The half-width of the confidence interval for the number of calls."""
_MIN_VARIANCE: Final = 0.1
"""The least variance that is assumed for the number of background calls in a window."""

_MIN_WINDOWS: Final = 3
"""The number of windows without a fault that it takes to say that a dependency is not used."""
_MIN_WINDOWS_FOR_MEAN: Final = 20
"""With fewer windows, their mean is too far from being normally distributed to show a use."""
_MIN_CONTROLS: Final = 4
"""With fewer controls, the background counts as unknown."""
_MAX_WINDOWS: Final = 100
_MAX_CONTROLS: Final = 1_000
_GOLDEN_RATIO: Final = (1 + sqrt(5)) / 2
"""The fractional parts of its multiples are evenly spread, and have no period."""
_MAX_BACKGROUND_GROWTH: Final = 2
"""If the background later grows by more than this factor, a poller may have been hiding in the first windows."""
_LAST_WINDOWS: Final = 8
"""The number of last windows that can rule out a poller. Few enough to lie in the recovery period, and enough for the
phase of a probe to change by a third of its interval."""
_CONTROL_LENGTH_RATIO: Final = 1.1
"""The length of a control is rounded up to a power of this number, so that windows can share their controls."""
_MAX_SHARED_TIME: Final = 0.1
"""The share of an isolated window in which other sources may be active. Calls in that time are not counted."""
_MIN_SPLIT_MS: Final = 1_000
"""The minimum length of the windows into which a long period of overlapping requests is split."""

_DEFERRED_CALL_MS: Final = 100
"""How long after its response a request may still cause a call, as when the service saves a session or sends an event.
"""
_MIN_DEFERRED_CALLS: Final = 0.8
"""Calls after the response are attributed to a source only if nearly each of its requests is followed by one."""
_MIN_CALLS_FOR_ORDER: Final = 1.5
"""With fewer calls per request, it makes no sense to ask whether they are sequential."""
_MAX_SEQUENTIAL_OVERLAP: Final = 0.2
"""Calls are sequential if at most this share overlaps the preceding call. Background calls cause some overlap."""
_MIN_PARALLEL_OVERLAP: Final = 0.4
"""Calls are parallel if at least this share overlaps the preceding call. For two parallel calls, it is one half."""


class Source(NamedTuple):
    """The requests of a probe or load."""

    periods: Sequence[RequestPeriod]
    interval_ms: float
    """The scheduled time between two requests."""


class Attribution(NamedTuple):
    """The calls of one source. `raftchaos.cluster.state.dependency_calls` describes the fields."""

    use: DependencyUse = DependencyUse.UNKNOWN
    calls_per_request: float | None = None
    background_calls_per_second: float | None = None
    is_sequential: bool | None = None


class CallSeries:
    """The calls to one dependency, and the time in which they were observed."""

    def __init__(self, slots: Iterable[tuple[int, int, int]], observed: Sequence[Interval]) -> None:
        """Create the series.

        Args:
            slots: A time, the number of calls that began then, and how many of those overlapped the preceding call.
            observed: The disjoint intervals in which no call can have been missed, in ascending order.
        """
        sorted_slots = sorted(slots)
        self.observed = observed
        self.times = [at_ms for at_ms, _, _ in sorted_slots]
        self._total_calls = [0, *accumulate(calls for _, calls, _ in sorted_slots)]
        self._total_overlapping = [0, *accumulate(overlapping for _, _, overlapping in sorted_slots)]

    def count(self, start_ms: int, end_ms: int) -> int:
        """Return the number of calls from `start_ms` until just before `end_ms`."""
        return self._total_calls[bisect_left(self.times, end_ms)] - self._total_calls[bisect_left(self.times, start_ms)]

    def count_overlapping(self, start_ms: int, end_ms: int) -> int:
        """Return how many of the calls in this time began before the preceding call had a response."""
        totals = self._total_overlapping
        return totals[bisect_left(self.times, end_ms)] - totals[bisect_left(self.times, start_ms)]


def attribute_calls(
    series: CallSeries, sources: Mapping[int, Source], fault_free: Interval, margin_ms: int
) -> dict[int, Attribution]:
    """Return how each source uses a dependency.

    Args:
        sources: All probes and loads that sent requests, by any key. Each must have at least one period.
        fault_free: A period without faults, in which the calls per request are measured.
        margin_ms: How much the times of calls and of requests may be off relative to each other.
    """
    attributions = _attribute_with_padding(series, sources, fault_free, margin_ms, margin_ms)
    if series.times and all(attribution.use is not DependencyUse.USED for attribution in attributions.values()):
        deferred = _attribute_with_padding(series, sources, fault_free, margin_ms, margin_ms + _DEFERRED_CALL_MS)
        for key, attribution in deferred.items():
            if attribution.use is DependencyUse.USED and (attribution.calls_per_request or 0) >= _MIN_DEFERRED_CALLS:
                attributions[key] = attribution
    return attributions


def joint_use(series: CallSeries, sources: Collection[Source], fault_free: Interval, margin_ms: int) -> Attribution:
    """Return how the sources use a dependency when taken together. This works even if their requests always overlap."""
    periods = [period for source in sources for period in source.periods]
    joint_source = Source(periods, max(source.interval_ms for source in sources))
    (attribution,) = attribute_calls(series, {0: joint_source}, fault_free, margin_ms).values()
    return attribution


def _attribute_with_padding(
    series: CallSeries, sources: Mapping[int, Source], fault_free: Interval, before_ms: int, after_ms: int
) -> dict[int, Attribution]:
    """Attribute the calls to windows that are extended by `before_ms` and `after_ms`."""
    padded = {
        key: source._replace(
            periods=[
                period._replace(start_ms=period.start_ms - before_ms, end_ms=period.end_ms + after_ms)
                for period in source.periods
            ]
        )
        for key, source in sources.items()
    }
    first_request_ms = min(period.start_ms for source in padded.values() for period in source.periods)
    last_response_ms = max(period.end_ms for source in padded.values() for period in source.periods)
    active = (first_request_ms, last_response_ms)
    analysis = _Analysis(series, padded, active, fault_free)
    attributions = {key: analysis.attribute(source) for key, source in padded.items()}

    # A source that makes no calls cannot be confused with the others, so a second pass can ignore its requests.
    callers = {key: source for key, source in padded.items() if attributions[key].use is not DependencyUse.UNUSED}
    undecided = [key for key in callers if attributions[key].use is DependencyUse.UNKNOWN]
    if undecided and len(callers) < len(padded):
        analysis = _Analysis(series, callers, active, fault_free)
        attributions |= {key: analysis.attribute(callers[key]) for key in undecided}
    return attributions


# ---- Windows and controls


class _Window(NamedTuple):
    """The calls in an isolated window."""

    length_ms: int
    requests: float
    calls: int
    overlapping: int = 0


class _IdleTime:
    """Intervals without requests, joined into one timeline from which controls are cut."""

    def __init__(self, series: CallSeries, intervals: Sequence[Interval]) -> None:
        self._series = series
        self._intervals = intervals
        self._elapsed_ms = [0, *accumulate(end_ms - start_ms for start_ms, end_ms in intervals)]
        self._earlier_calls = [0, *accumulate(series.count(*interval) for interval in intervals)]
        self._controls_by_length: dict[int, list[int]] = {}
        self.length_ms = self._elapsed_ms[-1]
        self.calls = self._earlier_calls[-1]

    @property
    def calls_per_ms(self) -> float:
        """The rate of background calls, or 0 if there is no idle time."""
        return self.calls / self.length_ms if self.length_ms else 0.0

    def controls(self, length_ms: int) -> list[int]:
        """Return the numbers of calls in disjoint, evenly spread controls of this length, in ascending order."""
        if length_ms not in self._controls_by_length:
            stride_ms = max(length_ms, self.length_ms // _MAX_CONTROLS)
            starts_ms = range(0, self.length_ms - length_ms + 1, stride_ms)
            self._controls_by_length[length_ms] = sorted(
                self._calls_before(start_ms + length_ms) - self._calls_before(start_ms) for start_ms in starts_ms
            )
        return self._controls_by_length[length_ms]

    def _calls_before(self, position_ms: int) -> int:
        index = bisect_right(self._elapsed_ms, position_ms) - 1
        if index == len(self._intervals):
            return self.calls
        start_ms, _ = self._intervals[index]
        end_ms = start_ms + position_ms - self._elapsed_ms[index]
        return self._earlier_calls[index] + self._series.count(start_ms, end_ms)


def _control_length_ms(window_ms: int) -> int:
    return ceil(_CONTROL_LENGTH_RATIO ** ceil(log(max(window_ms, 1), _CONTROL_LENGTH_RATIO)))


class _Comparison:
    """The calls in some windows, compared with those in the controls."""

    def __init__(self, windows: Sequence[_Window], idle: _IdleTime) -> None:
        self.windows = windows
        self.idle = idle
        self.calls = sum(window.calls for window in windows)
        self._typical_length_ms = median_low(window.length_ms for window in windows) if windows else 0
        self._typical_controls = idle.controls(_control_length_ms(self._typical_length_ms)) if windows else []

    @property
    def has_controls(self) -> bool:
        """Whether there are windows, and enough idle time to know the background."""
        return len(self._typical_controls) >= _MIN_CONTROLS

    @property
    def calls_per_request(self) -> float:
        """The calls per request beyond the background. It may be negative by chance. There must be a window."""
        background_calls = self.idle.calls_per_ms * sum(window.length_ms for window in self.windows)
        return (self.calls - background_calls) / sum(window.requests for window in self.windows)

    def p_value(self) -> float:
        """Return the probability that background calls alone would rank the windows this high among the controls.

        This is Fisher's exact test at each threshold of `_TAIL_SHARES`, with the Bonferroni correction. A low threshold
        detects requests of which only a few make calls, and a high one detects one more call in a busy background.
        """
        if not self.has_controls:
            return 1.0
        control_count = len(self._typical_controls)
        shares = sorted(map(self._tail_share, self.windows))
        exceeding_counts = {bisect_right(shares, threshold) for threshold in _TAIL_SHARES} - {0}
        p_values = [
            _fisher_p_value(exceeding, len(shares), ceil(shares[exceeding - 1] * control_count), control_count)
            for exceeding in exceeding_counts
        ]
        return min(p_values) * len(p_values) if p_values else 1.0

    def _tail_share(self, window: _Window) -> float:
        """Return the share of the controls that have at least as many calls as a window."""
        control_ms = _control_length_ms(window.length_ms)
        controls = self.idle.controls(control_ms)
        if not (controls and window.calls):
            return 1.0
        # A control is a little longer than the window. The median corrects for that without being misled by bursts.
        # Rounding up would add a call to every window of a regular background.
        missing_calls = median_low(controls) * (1 - window.length_ms / control_ms)
        return 1 - bisect_left(controls, window.calls + floor(missing_calls)) / len(controls)

    def exceeds_background(self) -> bool:
        """Return whether the mean shows about one call per request or more, and its confidence interval excludes zero.

        This needs fewer controls than the rank test, which matters if slow requests leave little idle time.
        """
        if len(self.windows) < _MIN_WINDOWS_FOR_MEAN or not self.has_controls:
            return False
        excess_calls = [window.calls - self.idle.calls_per_ms * window.length_ms for window in self.windows]
        # A burst of background calls may have fallen into a window, and into no control.
        variance = max(pvariance(excess_calls), pvariance(self._typical_controls))
        return round(self.calls_per_request) >= 1 and self.calls_per_request > self._uncertainty(variance)

    def _uncertainty(self, variance: float) -> float:
        """Return the half-width of the confidence interval for the calls per request, given the variance per window."""
        # Even a perfectly regular background varies by one call, depending on where a window begins.
        variance = max(variance, _MIN_VARIANCE)
        error_per_window = sqrt(variance / len(self.windows) + variance / len(self._typical_controls))
        requests_per_window = sum(window.requests for window in self.windows) / len(self.windows)
        return _STANDARD_ERRORS * error_per_window / requests_per_window

    def lacks_calls(self) -> bool:
        """Return whether the windows rule out one call per request, and the background can explain their calls."""
        if len(self.windows) < _MIN_WINDOWS:
            return False
        if not self.calls:
            return True
        are_mostly_empty = median(window.calls for window in self.windows) == 0
        if are_mostly_empty and self.has_controls and self.idle.calls:
            return True
        return self.matches_background(precisely=True)

    def matches_background(self, *, precisely: bool = False) -> bool:
        """Return whether zero lies in the confidence interval for the calls per request.

        With `precisely`, the interval must also exclude one call per request.
        """
        if len(self.windows) < _MIN_WINDOWS or not (self.has_controls and self.idle.calls):
            return False
        uncertainty = self._uncertainty(pvariance(self._typical_controls))
        if precisely and self.calls_per_request + uncertainty >= 1:
            return False
        return abs(self.calls_per_request) <= uncertainty

    def is_sequential(self) -> bool | None:
        """Return whether the calls of a request wait for each other, or None if that is unknown."""
        if not self.calls or self.calls_per_request < _MIN_CALLS_FOR_ORDER:
            return None
        overlapping_share = sum(window.overlapping for window in self.windows) / self.calls
        if overlapping_share <= _MAX_SEQUENTIAL_OVERLAP:
            return True
        # The calls of concurrent requests overlap even if each request makes its own in sequence.
        has_concurrent_requests = any(window.requests > 1 for window in self.windows)
        return False if overlapping_share >= _MIN_PARALLEL_OVERLAP and not has_concurrent_requests else None


def _fisher_p_value(marked_windows: int, windows: int, marked_controls: int, controls: int) -> float:
    """Return the probability that at least `marked_windows` of all marks fall on windows (hypergeometric tail)."""
    marks = marked_windows + marked_controls
    outcomes = range(marked_windows, min(windows, marks) + 1)
    favorable = sum(comb(windows, count) * comb(controls, marks - count) for count in outcomes)
    return favorable / comb(windows + controls, marks)


# ---- The decision


class _Analysis:
    """The division of time among a set of sources, from which each source's calls are derived."""

    def __init__(
        self, series: CallSeries, sources: Mapping[int, Source], active: Interval, fault_free: Interval
    ) -> None:
        """Divide the time. `active` is the period from the first request of any source to the last response."""
        self._series = series
        self._fault_free = fault_free
        busy = [
            (period.start_ms, period.end_ms) for source in sources.values() for period in merge_periods(source.periods)
        ]
        self._shared = _covered_twice(busy)
        self._gaps = _without(_within(series.observed, active), merge_intervals(busy))
        fault_free_gaps = _within(self._gaps, fault_free)
        first_request_ms, _ = active
        self._quiet = _quiet_time(series, first_request_ms)
        self._all_gaps = _IdleTime(series, self._gaps)
        self._fault_free_gaps = _IdleTime(series, fault_free_gaps)
        self._fault_free_gaps_and_quiet = _IdleTime(series, [*self._quiet, *fault_free_gaps])

    def attribute(self, source: Source) -> Attribution:
        """Return how one of the sources uses the dependency."""
        start_ms, end_ms = self._fault_free
        good_periods = [
            period
            for period in source.periods
            if start_ms <= period.start_ms and period.end_ms <= end_ms and 2 * period.failed < period.requests
        ]
        windows = self._isolated_windows(good_periods, self._series.observed)
        idle = self._fault_free_gaps_and_quiet
        with_quiet = _Comparison(windows, idle)
        with_gaps_only = _Comparison(windows, self._fault_free_gaps)
        baseline = with_gaps_only if with_gaps_only.has_controls else with_quiet
        overall = _Comparison(self._isolated_windows(source.periods, self._series.observed), self._all_gaps)

        # A poller may miss the gaps between a few requests by chance, but it cannot hide in the quiet time.
        is_baseline_significant = max(baseline.p_value(), with_quiet.p_value()) <= _ALPHA
        if is_baseline_significant and not self._may_hide_poller(baseline, overall, source):
            return self._used_unless_periodic(_without_warm_up(baseline), good_periods, source.interval_ms)
        overall_p_value = overall.p_value()
        if overall_p_value <= _ALPHA or overall.exceeds_background() or self._has_all_calls(overall):
            measured = baseline if baseline.has_controls and baseline.calls_per_request > 0 else overall
            return self._used_unless_periodic(measured, good_periods, source.interval_ms)
        if is_baseline_significant:
            return Attribution(DependencyUse.UNKNOWN, None, 1000 * overall.idle.calls_per_ms)
        background_rate = 1000 * idle.calls_per_ms if idle.length_ms else None
        # If even the faults did not change the number of calls, all windows can be used for a more precise estimate.
        unchanged = _Comparison(overall.windows, idle)
        is_unchanged = with_quiet.matches_background() and unchanged.matches_background(precisely=True)
        if overall_p_value > _DOUBT_ALPHA and (baseline.lacks_calls() or is_unchanged):
            return Attribution(DependencyUse.UNUSED, 0.0, background_rate)
        return Attribution(DependencyUse.UNKNOWN, None, background_rate)

    def _may_hide_poller(self, baseline: _Comparison, overall: _Comparison, source: Source) -> bool:
        """Return whether the quiet time is too short for a placebo test, and later gaps have many more calls.

        Those calls are excused if they are too many for a hidden poller, and the last windows repeat the baseline.
        """
        has_quiet_time = _total_ms(self._quiet) >= len(baseline.windows) * source.interval_ms
        max_calls_per_ms = _MAX_BACKGROUND_GROWTH * baseline.idle.calls_per_ms
        if has_quiet_time or overall.idle.calls_per_ms <= max_calls_per_ms:
            return False
        # A poller that leaves the windows adds no more calls to the gaps than the windows had.
        hidden_calls_per_ms = baseline.calls / (len(baseline.windows) * source.interval_ms)
        if overall.idle.calls_per_ms <= max_calls_per_ms + _MAX_BACKGROUND_GROWTH * hidden_calls_per_ms:
            return True
        _, fault_free_until_ms = self._fault_free
        last_periods = merge_periods(source.periods)[-_LAST_WINDOWS:]
        if last_periods[0].start_ms < fault_free_until_ms:
            return True
        last_gaps = _IdleTime(self._series, _within(self._gaps, (last_periods[0].start_ms, last_periods[-1].end_ms)))
        last = _Comparison(self._isolated_windows(last_periods, self._series.observed), last_gaps)
        return last.p_value() > _ALPHA or last_gaps.calls_per_ms > max_calls_per_ms

    def _has_all_calls(self, overall: _Comparison) -> bool:
        """Return whether the windows have calls, and much longer idle time has none. A cache with rare misses does."""
        window_ms = sum(window.length_ms for window in overall.windows)
        has_background = overall.idle.calls or self._fault_free_gaps_and_quiet.calls
        return bool(overall.calls) and not has_background and overall.idle.length_ms >= _MIN_CONTROLS * window_ms

    def _used_unless_periodic(
        self, measured: _Comparison, periods: Sequence[RequestPeriod], interval_ms: float
    ) -> Attribution:
        """Return the attribution of calls that coincide with requests, less those that a poller in step explains."""
        placebo, placebo_periods = self._placebo(periods, interval_ms)
        if placebo.p_value() > _PLACEBO_ALPHA:
            calls_per_request = max(measured.calls_per_request, 0.0)
            background_rate = 1000 * measured.idle.calls_per_ms
            return Attribution(DependencyUse.USED, calls_per_request, background_rate, measured.is_sequential())
        background_rate = 1000 * _IdleTime(self._series, self._quiet).calls_per_ms
        # Only the requests that the placebo repeats have the same phase, and so meet the poller equally often.
        paired = _Comparison(self._isolated_windows(placebo_periods, self._series.observed), placebo.idle)
        if not paired.windows:
            return Attribution(DependencyUse.UNKNOWN, None, background_rate)
        calls_per_request = paired.calls_per_request - placebo.calls_per_request
        if round(calls_per_request) == 0:
            return Attribution(DependencyUse.UNUSED, 0.0, background_rate)
        if calls_per_request < 0:
            return Attribution(DependencyUse.UNKNOWN, None, background_rate)
        return Attribution(DependencyUse.USED, calls_per_request, background_rate)

    def _placebo(self, periods: Sequence[RequestPeriod], interval_ms: float) -> tuple[_Comparison, list[RequestPeriod]]:
        """Move the periods back by a whole number of intervals into the quiet time.

        Returns:
            The comparison for the moved periods, and the original periods that were moved into the quiet time.
        """
        moved = []
        originals = []
        if periods and self._quiet:
            quiet_from_ms, _ = self._quiet[0]
            _, quiet_until_ms = self._quiet[-1]
            last_end_ms = max(period.end_ms for period in periods)
            shift_ms = round(ceil((last_end_ms - quiet_until_ms) / interval_ms) * interval_ms)
            moved = [
                period._replace(start_ms=period.start_ms - shift_ms, end_ms=period.end_ms - shift_ms)
                for period in periods
            ]
            originals = [period for period in periods if period.end_ms - shift_ms > quiet_from_ms]
        gaps = _without(self._quiet, merge_intervals((period.start_ms, period.end_ms) for period in moved))
        return _Comparison(self._isolated_windows(moved, self._quiet), _IdleTime(self._series, gaps)), originals

    def _isolated_windows(self, periods: Sequence[RequestPeriod], observed: Sequence[Interval]) -> list[_Window]:
        """Return up to `_MAX_WINDOWS` windows that are isolated and lie completely in the observed time."""
        candidates = [window for period in merge_periods(periods) for window in _split(period)]
        windows = []
        for interval, requests in _spread_sample(candidates):
            if _within(observed, interval) != [interval]:
                continue
            exclusive = _without([interval], _within(self._shared, interval))
            exclusive_ms = _total_ms(exclusive)
            if exclusive_ms and exclusive_ms >= (1 - _MAX_SHARED_TIME) * _total_ms([interval]):
                calls = sum(self._series.count(*part) for part in exclusive)
                overlapping = sum(self._series.count_overlapping(*part) for part in exclusive)
                windows.append(_Window(exclusive_ms, requests, calls, overlapping))
        return windows


def _without_warm_up(baseline: _Comparison) -> _Comparison:
    """Leave out the first window if the others have calls too. A first request also logs in and fills caches."""
    later = _Comparison(baseline.windows[1:], baseline.idle)
    return later if later.windows and later.calls_per_request > 0 else baseline


def _spread_sample(candidates: Sequence[tuple[Interval, float]]) -> list[tuple[Interval, float]]:
    """Return up to `_MAX_WINDOWS` of the candidates in their order. A fixed stride could be in step with a poller."""
    indexes = sorted(range(len(candidates)), key=lambda index: index * _GOLDEN_RATIO % 1)
    return [candidates[index] for index in sorted(indexes[:_MAX_WINDOWS])]


def _split(period: RequestPeriod) -> list[tuple[Interval, float]]:
    """Split a period into windows of equal length with at least one request each. Return them with their requests."""
    length_ms = period.end_ms - period.start_ms
    count = max(1, min(period.requests, length_ms // _MIN_SPLIT_MS, _MAX_WINDOWS))
    bounds_ms = [period.start_ms + length_ms * index // count for index in range(count + 1)]
    return [(interval, max(period.requests, 1) / count) for interval in pairwise(bounds_ms)]


def _quiet_time(series: CallSeries, first_request_ms: int) -> list[Interval]:
    """Return the observed time before the first request.

    If there were calls in that time, it begins with the first of them, because the service may just have been started.
    """
    has_calls = series.times and series.times[0] < first_request_ms
    return _within(series.observed, (series.times[0] if has_calls else 0, first_request_ms))


# ---- Intervals. Lists of them are disjoint and in ascending order, unless stated otherwise.


def _total_ms(intervals: Iterable[Interval]) -> int:
    return sum(end_ms - start_ms for start_ms, end_ms in intervals)


def _within(intervals: Sequence[Interval], bounds: Interval) -> list[Interval]:
    """Return the parts of the intervals that lie within the bounds."""
    from_ms, until_ms = bounds
    first = bisect_right(intervals, from_ms, key=lambda interval: interval[1])
    last = bisect_left(intervals, until_ms, key=lambda interval: interval[0])
    return [(max(start_ms, from_ms), min(end_ms, until_ms)) for start_ms, end_ms in intervals[first:last]]


def _without(intervals: Iterable[Interval], removed: Sequence[Interval]) -> list[Interval]:
    """Return the parts of the intervals that lie outside `removed`."""
    parts = []
    for start_ms, end_ms in intervals:
        position_ms = start_ms
        for removed_from_ms, removed_until_ms in [*_within(removed, (start_ms, end_ms)), (end_ms, end_ms)]:
            if position_ms < removed_from_ms:
                parts.append((position_ms, removed_from_ms))
            position_ms = removed_until_ms
    return parts


def _covered_twice(intervals: Iterable[Interval]) -> tuple[Interval, ...]:
    """Return the time that at least two of the intervals cover. They may overlap, and may be in any order."""
    overlaps = []
    covered_until_ms = 0
    for start_ms, end_ms in sorted(intervals):
        if start_ms < covered_until_ms:
            overlaps.append((start_ms, min(end_ms, covered_until_ms)))
        covered_until_ms = max(covered_until_ms, end_ms)
    return merge_intervals(overlaps)
