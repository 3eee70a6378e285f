"""Service level objectives (SLOs): the rules that decide whether a probe's results in a window are acceptable.

An objective allows a share of bad requests and one outage or burst of errors of limited length. The result for a window
has three values, and uncertainty counts against the verdict that would claim something:

`Objective.breach` interprets the measurements in the service's favor, and reports only what is statistically
significant.

`Objective.inconclusive_reason` interprets them against the service, and reports whatever prevents a pass.

The objective is met only if both return None. The statistics come from `raftchaos.core.judging.stretch`, and the tests
from `raftchaos.core.judging.evidence`.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil
from typing import Final, NamedTuple

from raftchaos.core.judging.evidence import FULL, RISK, Breach, chance
from raftchaos.core.judging.requests import TrafficProbe
from raftchaos.core.judging.stretch import ALWAYS, HEALTHY, Answer, Outage, Stretch
from raftchaos.model.probes.base import ERROR_SHARE
from raftchaos.model.reasons.observations import (
    AnswersMissing,
    ErrorCount,
    FailedRequests,
    LowThroughput,
    NoAnswerInTime,
    NoGoodAnswer,
    Observation,
    OutageMaybeTooLong,
    OutageTooLong,
    SeenTooBriefly,
    SlowRequests,
    TooFewGoodAnswers,
    TooManyErrors,
    WrongAnswers,
)
from raftchaos.model.resolved import ResolvedProbe
from raftchaos.records.record import INTEGER

_MOSTLY: Final = 0.5
"""The share of a window in which the service must have been observed to serve requests."""
_ENDED: Final = 2
"""The number of consecutive good measurements that show that a burst has ended."""
_LAG: Final = 3_000
"""The time that a sample may take to reach the leader."""
_JITTER: Final = 1_000
"""The time by which a response may be slower than usual without indicating that the service stalled."""
_HANDOVER: Final = 5_000
"""The time, beyond the tolerated outage, for which samples may be missing when another node takes over a probe."""

_BESIDE: Final = 3
"""The factor on alpha in the final tests. It is affordable because few errors remain without the worst burst."""
_ALIKE: Final = 0.05
"""The significance level at which the baseline must have had fewer errors than the window."""

_CHANCE: Final = 0.001
"""A healthy streak with a p-value below this proves that the service has recovered."""
_LUCKY: Final = 0.1
"""A healthy streak with a p-value of at most this suggests a recovery, so no breach is reported."""
_HALF: Final = 0.05
"""The accepted probability that a service appears healthy although half of it is down."""
_STEADY: Final = 7_000
"""The duration of the healthy streak that a healthy service needs. A shorter one could miss that half of it is down."""
_TELLING: Final = 100
"""The number of measurements that suffices to decide whether intermittent failures have stopped."""

_SPEAKS: Final = 10_000
"""The longest time that one second of traffic covers if no further requests follow."""
_ROOM: Final = 0.1
"""The relative margin above the minimum throughput that still counts, and so can make up for a slow second."""
_TOGETHER: Final = 5
"""The number of seconds over which throughput is summed, because sparse requests arrive unevenly."""
_MIN_OUTAGE_MEASUREMENTS: Final = 2
"""The fewest failed measurements in an outage that is a breach. A single late response is not enough."""


class Standing(NamedTuple):
    """Whether a service currently meets an objective."""

    holds: bool | None
    """Whether the objective is met, or None if that is not decided yet."""
    observation: Observation | None = None
    """The reason why the objective is not met or not decided. None if it is met."""
    known: bool = True
    """False if the objective is not met only because it could not be measured."""
    since_ms: int = 0
    """The time since which the objective is known to be met."""
    ill_ms: int = 0
    """The last time at which the objective was observed not to be met, or 0 if that never happened."""
    broke: tuple[int, int] = (0, 0)
    """If the objective is not met, the start and end of the period on which that conclusion rests."""
    few: bool = False
    """Whether further samples may still change the result."""


class Promise:
    """An objective of a probe, evaluated over the measurements of one window."""

    _in_a_row = 2
    """The number of consecutive failed measurements that can prove a breach before the window has ended."""
    _clearly_ms = 1
    """The margin by which an outage must exceed the tolerated length to be a breach."""
    _lately_ms = INTEGER
    """The age at which the last measurement no longer describes the present."""
    _stood_ms = 0
    """The most by which a response was slower than the slowest one of the baseline, less the jitter."""
    _usual_ms = 0
    """The longest response time in the baseline."""

    def __init__(
        self, probe: ResolvedProbe, allowed_share: float, max_coverage_ms: int, alpha: float = RISK, timeout_ms: int = 0
    ) -> None:
        """Start with no measurements.

        Args:
            probe: The probe that the objective belongs to.
            allowed_share: The share of requests that may be bad.
            max_coverage_ms: The longest time that one measurement covers, not including `timeout_ms`.
            alpha: The accepted probability of reporting a breach although the objective is met.
            timeout_ms: The timeout of the probe.
        """
        self._name = probe.name
        self.share = allowed_share
        self._risk = alpha
        self.hiccup_ms = 1000 * probe.hiccup_seconds
        self._healthy = max(HEALTHY, probe.success_threshold)
        self.seen = Stretch(allowed_share, max_coverage_ms + timeout_ms, self.hiccup_ms, timeout_ms)
        self._past = (0.0, 0.0)
        """The (total, bad) requests of the baseline."""
        self._faults = False

    def compare(self, baseline: Sequence[Answer]) -> None:
        """Record that the faults have begun, and the measurements that preceded them."""
        self._faults = True
        completed = [measurement for measurement in baseline if not measurement.open]
        total = sum(measurement.asked for measurement in completed)
        bad = sum(measurement.bad for measurement in completed)
        self._past = (total, bad)

    def take(self, measurement: Answer, interval: tuple[int, int] = ALWAYS) -> None:
        """Record the next measurement, which began in `interval`."""
        self.seen.take(measurement, interval)

    def take_late(self, measurement: Answer) -> None:
        """Count requests that lie only partly within the window.

        If any of them is bad, the preceding good measurement no longer covers any time.
        """
        self.seen.count(measurement)
        if measurement.bad:
            self.seen.last_ms = 0

    @property
    def really_seen(self) -> Stretch:
        """The statistics that are shown to the user."""
        return self.seen

    # ---- Breaches

    def broken(self, until_ms: int, *, has_ended: bool) -> Observation | None:
        """Return the evidence that the objective is certainly breached, or None.

        Args:
            until_ms: The time of the evaluation.
            has_ended: Whether the window has ended, so that tests for a fixed sample size may be used.
        """
        if outage := self.away(until_ms, has_ended=has_ended):
            return outage
        return self._too_many_errors() if self._too_many(has_ended=has_ended) else None

    def away(self, until_ms: int, *, has_ended: bool = True) -> Observation | None:
        """Return the evidence that an outage was certainly longer than tolerated, or None."""
        outage = self.seen.outage(until_ms)
        if self._too_long(outage, has_ended=has_ended):
            return OutageTooLong(self._error_count(), outage.about_ms)
        return None

    def broke(self, until_ms: int) -> tuple[int, int]:
        """Return the start and end of the period in which the breach arose. A start of 0 means the window's start.

        For an outage, the period ends when the outage exceeded the tolerated length. Otherwise it is the whole window.
        """
        outage = self.seen.outage(until_ms)
        if outage.least_ms <= self.hiccup_ms:
            return 0, until_ms
        start_ms = 0 if self.seen.first_ms is None else outage.since_ms
        return start_ms, outage.first_ms + self.hiccup_ms

    def _too_long(self, outage: Outage, *, has_ended: bool) -> bool:
        """Return whether an outage exceeded the tolerated length and cannot be explained by random errors."""
        min_measurements = _MIN_OUTAGE_MEASUREMENTS if has_ended else self._in_a_row
        if outage.answers < min_measurements or outage.least_ms < self.hiccup_ms + self._clearly_ms:
            return False
        # An outage can begin at any measurement, so each position gets a fraction of alpha (a union bound). While the
        # number of measurements is still unknown, the fractions are 1/n², whose sum is finite.
        alpha_fraction = _BESIDE * outage.answers / self.seen.answers if has_ended else (1 + self.seen.asked) ** -2
        baseline_total, baseline_bad = self._past
        baseline_rate = (baseline_bad + 0.5) / (baseline_total + 1)  # The Krichevsky-Trofimov estimator.
        return chance(min(self.share, baseline_rate), outage.asked, outage.bad) < self._risk * alpha_fraction

    def _too_many(self, *, has_ended: bool) -> bool:
        """Return whether the errors outside the worst burst significantly exceed the objective and the baseline."""
        total, bad = self._beside(self.seen.widest)
        baseline_total, baseline_bad = self._past
        if not has_ended or chance(self.share, total, bad) >= _BESIDE * self._risk:
            return False
        # Test whether the baseline had more good requests than the window's error rate would explain.
        return not baseline_bad or chance(1 - bad / total, baseline_total, baseline_total - baseline_bad) < _ALIKE

    # ---- Inconclusive results

    def doubt(self, until_ms: int, window_ms: int, *, is_one_shot: bool) -> Observation | None:
        """Return why the objective is not certain to have been met, or None if it is certain.

        Args:
            until_ms: The time of the evaluation.
            window_ms: The length of the window.
            is_one_shot: Whether the window follows a one-shot fault. The service may then be unobserved for as long
                as it may be down.
        """
        stats = self.seen
        if stats.first_ms is None:
            return NoGoodAnswer(self._error_count()) if stats.answers else NoAnswerInTime(self._name)

        covered_ms = stats.seen_ms(until_ms)
        bad_share = stats.bad / max(stats.asked, 1)
        # The time taken up by errors that the objective allows does not have to be covered.
        required_coverage = _MOSTLY * (1 - bad_share if bad_share <= self.share else 1)
        excused_ms = self.hiccup_ms if is_one_shot else 0
        if covered_ms < required_coverage * window_ms and window_ms - covered_ms >= excused_ms:
            return self.maybe_away(until_ms, is_one_shot=False) or SeenTooBriefly(self._name, covered_ms, window_ms)

        # If the baseline was lost with the node that probed, the usual spacing of the measurements is unknown.
        baseline_is_lost = not self._past[0]
        gap_ms = stats.gap_ms
        if not gap_ms and baseline_is_lost and stats.unasked_ms > _LAG:
            gap_ms = stats.unasked_ms
        if gap_ms and (stats.bad or (baseline_is_lost and gap_ms > self.hiccup_ms + _HANDOVER)):
            return AnswersMissing(self._name, gap_ms, self._error_count() if stats.bad else None)

        # In a short window, the length of a burst is known only if good measurements followed it.
        burst_has_ended = window_ms > self.hiccup_ms or stats.good >= _ENDED
        possible_outage = self.maybe_away(until_ms, is_one_shot=is_one_shot)
        return possible_outage or self.maybe_too_many(burst_has_ended=burst_has_ended)

    def maybe_too_many(self, *, burst_has_ended: bool = True) -> Observation | None:
        """Return the evidence that the share of bad requests may be too high, or None.

        The worst burst is disregarded if it has ended and the window has several good requests.
        """
        total = self.seen.asked
        bad = self.seen.bad
        if burst_has_ended and total - bad > _ENDED:
            total, bad = self._beside(self.seen.burst)
        return None if self._kept(total, bad) else self._too_many_errors()

    def maybe_away(self, until_ms: int, *, is_one_shot: bool = True) -> Observation | None:
        """Return the evidence that an outage may have been longer than tolerated, or None.

        After a one-shot fault the outage is the only evidence, so the whole time between two good responses counts.
        """
        outage = self.seen.outage(until_ms)
        upper_bound_ms = max(self.seen.most_ms(until_ms), self.seen.failing_ms, self._stood_ms)
        outage_ms = upper_bound_ms if is_one_shot else max(outage.about_ms, self.seen.failing_ms)
        if outage_ms <= self.hiccup_ms:
            return None
        return OutageMaybeTooLong(self._name, outage.least_ms, upper_bound_ms, self.hiccup_ms)

    # ---- Current health

    @property
    def down(self) -> bool:
        """Whether the last measurement was not served."""
        return self.seen.present(0).answers > 0

    def troubled(self, now_ms: int) -> bool:
        """Return whether the raw numbers exceed the objective, whether or not that is significant."""
        stats = self.seen
        return stats.outage(now_ms).about_ms > self.hiccup_ms or stats.bad > max(1, self.share * stats.asked)

    def standing(self, now_ms: int) -> Standing:
        """Return whether the service is healthy now."""
        stats = self.seen
        is_serving = now_ms - stats.last_ms <= self._lately_ms and not stats.present(now_ms).answers
        is_within_share = self._kept(stats.asked, stats.bad) if self._faults else stats.bad <= self.share * stats.asked
        has_long_streak = (
            stats.good >= self._healthy
            and now_ms - stats.good_ms >= _STEADY
            and stats.by_chance(failure_rate=0.5) < _HALF
        )
        if is_serving and has_long_streak and (is_within_share or (stats.luck < _CHANCE and stats.as_promised)):
            had_significant_errors = chance(self.share, *stats.others) < self._risk
            if had_significant_errors or stats.outage(now_ms).least_ms > self.hiccup_ms:
                return Standing(True, since_ms=max(stats.good_ms, stats.back_ms), ill_ms=stats.ill_ms)
            return Standing(True, since_ms=stats.back_ms)

        needs_more_samples = stats.answers < _TELLING
        if stats.luck > _LUCKY and (breach := self.broken(now_ms, has_ended=True)):
            return Standing(False, breach, ill_ms=stats.ill_ms, broke=self.broke(now_ms), few=needs_more_samples)
        if stats.bad > 1 or (stats.bad and has_long_streak):
            return Standing(None, self._too_many_errors(), few=needs_more_samples)
        return Standing(None, TooFewGoodAnswers(self._name, stats.good), few=needs_more_samples)

    # ---- Counts

    def _kept(self, total: float, bad: float) -> bool:
        """Return whether no request was bad, or so few that one more would also be allowed.

        The margin ensures that a pass never depends on a single request.
        """
        return bad <= 0 or bad + 1 <= self.share * total

    def _beside(self, burst: tuple[float, float]) -> tuple[float, float]:
        """Return the (total, bad) requests outside a burst."""
        burst_bad, burst_total = burst
        return self.seen.asked - burst_total, self.seen.bad - burst_bad

    def _error_count(self) -> ErrorCount:
        """Return the counts on which a breach or an inconclusive result rests."""
        return WrongAnswers(self._name, self.seen.asked, self.seen.bad, self.seen.last_failure)

    def _too_many_errors(self) -> TooManyErrors:
        within_limit = self.seen.bad <= self.share * self.seen.asked
        return TooManyErrors(self._error_count(), self.share, too_close_to_tell=within_limit)


class OfAnswers(Promise):
    """The objective of a probe that sends one request at a time."""

    def __init__(self, probe: ResolvedProbe, allowed_share: float) -> None:
        # The next request follows within the probe's interval, or after the previous one has timed out.
        super().__init__(
            probe, allowed_share, int(2000 * probe.interval_seconds), timeout_ms=int(1000 * probe.timeout_seconds)
        )
        self._in_a_row = probe.failure_threshold
        self._lately_ms = int(2000 * probe.interval_seconds) + _LAG

    def compare(self, baseline: Sequence[Answer]) -> None:
        super().compare(baseline)
        self._usual_ms = max((measurement.end_ms - measurement.begin_ms for measurement in baseline), default=0)

    def take(self, measurement: Answer, interval: tuple[int, int] = ALWAYS) -> None:
        super().take(measurement, interval)
        duration_ms = measurement.end_ms - measurement.begin_ms
        self._stood_ms = max(self._stood_ms, duration_ms - self._usual_ms - _JITTER)
        if not measurement.bad:
            # A service that responds slowly but correctly produces measurements less often.
            self._lately_ms = max(self._lately_ms, 2 * duration_ms + _LAG)


class OfRequests(Promise):
    """The objective for the errors or the latency of traffic, which is measured in whole seconds.

    Traffic has enough requests for a sequential test, which can prove a breach before the window has ended.
    """

    _clearly_ms = 2_000

    def __init__(self, probe: ResolvedProbe, allowed_share: float, alpha: float, latency_limit_ms: float = 0) -> None:
        """Start with no measurements. If `latency_limit_ms` is not 0, requests that take that long are also bad."""
        super().__init__(probe, allowed_share, _SPEAKS // 2, alpha)
        self._below_ms = latency_limit_ms
        self.seen.grain_ms = 1000
        self._breach = Breach(allowed_share, alpha, max(1, probe.hiccup_seconds))

    def compare(self, baseline: Sequence[Answer]) -> None:
        super().compare(baseline)
        busy_starts_ms = [measurement.begin_ms for measurement in baseline if measurement.asked]
        if len(busy_starts_ms) > 1:
            span_ms = busy_starts_ms[-1] - busy_starts_ms[0]
            self.seen.rate = 1000 * self._past[0] / (span_ms + 1000)
            # A second of traffic covers the time until two more requests, or two more busy seconds, were expected.
            two_requests_ms = int(1000 + 2000 / self.seen.rate) if self.seen.rate else _SPEAKS
            two_busy_seconds_ms = 2 * span_ms // (len(busy_starts_ms) - 1)
            self.seen.speaks_ms = min(_SPEAKS, two_busy_seconds_ms, two_requests_ms)

    def take(self, measurement: Answer, interval: tuple[int, int] = ALWAYS) -> None:
        self._breach.see(measurement.asked, measurement.bad)
        # A second without requests is covered by the previous measurement.
        if measurement.asked:
            super().take(measurement, interval)

    def _too_many(self, *, has_ended: bool) -> bool:
        return super()._too_many(has_ended=has_ended or self._breach.refuted)

    def _error_count(self) -> ErrorCount:
        mostly_slow = self.seen.failed * 2 < self.seen.bad
        if self._below_ms and mostly_slow:
            return SlowRequests(self._name, self.seen.asked, self.seen.bad, self._below_ms)
        return FailedRequests(self._name, self.seen.asked, self.seen.bad)


class OfThroughput(OfRequests):
    """The objective that more than a minimum number of requests per second succeed.

    The shortfall in each block of `_THROUGHPUT_BLOCK_SECONDS` is treated as a share of bad requests, so that the tests
    for errors apply to it. Blocks are too coarse for outages and request counts, which a second objective therefore
    takes from the individual seconds.
    """

    def __init__(self, probe: ResolvedProbe, min_rate: float, alpha: float) -> None:
        super().__init__(probe, _ROOM / (1 + _ROOM), alpha)
        self._breach = Breach(self.share, alpha, ceil(max(1, probe.hiccup_seconds) / _TOGETHER))
        self._bound = min_rate
        self._succeeded = 0.0
        self._seconds = 0
        self._last: list[float] = []
        self._real = OfRequests(probe, self.share, alpha)

    @property
    def really_seen(self) -> Stretch:
        return self._real.seen

    def compare(self, baseline: Sequence[Answer]) -> None:
        Promise.compare(self, baseline)
        self._real.compare(baseline)

    def away(self, until_ms: int, *, has_ended: bool = True) -> Observation | None:
        return self._real.away(until_ms, has_ended=has_ended) or super().away(until_ms, has_ended=has_ended)

    def maybe_away(self, until_ms: int, *, is_one_shot: bool = True) -> Observation | None:
        possible_outage = self._real.maybe_away(until_ms, is_one_shot=is_one_shot)
        return possible_outage or super().maybe_away(until_ms, is_one_shot=is_one_shot)

    def take(self, measurement: Answer, interval: tuple[int, int] = ALWAYS) -> None:
        self._real.take(measurement, interval)
        self._last.append(measurement.asked - measurement.bad)
        if len(self._last) < _TOGETHER:
            return
        succeeded = sum(self._last)
        self._last = []
        self._succeeded += succeeded
        shortfall = max(0.0, 1 - succeeded / (self._bound * (1 + _ROOM) * _TOGETHER))
        # A block with any success is not an outage, so at most half of it counts as bad.
        bad_share = min(shortfall, 0.5) if succeeded else 1.0
        begin_ms = measurement.end_ms - 1000 * _TOGETHER
        Promise.take(self, Answer(begin_ms, measurement.end_ms, FULL, FULL * bad_share), interval)
        self._breach.see(FULL, FULL * shortfall)
        self._seconds += _TOGETHER

    def take_late(self, measurement: Answer) -> None:
        self._real.take_late(measurement)  # The shortfall already includes these requests.

    def _error_count(self) -> ErrorCount:
        return LowThroughput(self._name, self._succeeded / max(self._seconds, 1), self._bound)

    def _kept(self, total: float, bad: float) -> bool:
        return bad <= self.share * total  # The headroom already provides a margin.


def promises(probe: ResolvedProbe, asserted_share: float | None, alpha: float) -> list[Promise]:
    """Return new objectives for a probe, in the order of the counts in its samples.

    Args:
        probe: The probe.
        asserted_share: The share of errors that an assertion about the probe allows. It replaces the default share.
        alpha: The significance level for a traffic probe, which its objectives divide evenly (Bonferroni correction).
    """
    if probe.type != "traffic":
        allowed_share = probe.expect.get("errorShareBelow", ERROR_SHARE)
        if asserted_share is not None and allowed_share == ERROR_SHARE:
            allowed_share = asserted_share
        return [OfAnswers(probe, allowed_share)]
    expect = TrafficProbe.of(probe).expect
    error_share = expect.error_share_below
    latency = expect.latency
    min_rate = expect.requests_per_second_above
    alpha /= sum(limit is not None for limit in (error_share, latency, min_rate))
    objectives: list[Promise] = []
    if error_share is not None:
        objectives.append(OfRequests(probe, error_share, alpha))
    if latency is not None:
        objectives.append(OfRequests(probe, 1 - latency.for_share, alpha, latency.below_ms))
    if min_rate is not None:
        objectives.append(OfThroughput(probe, min_rate, alpha))
    return objectives
