"""Schedules global faults, and tests whether one of them breaks the service by itself.

A *global fault* cannot be limited to single requests, so it affects all of them. The scheduler alternates between
*phases* with one global fault and phases with none, each of random length.

If requests start to fail under a global fault alone, its phase ends at once and a *randomization test* begins. Each
block of that test has several short periods, of which one is chosen at random to have the fault. This confirms the weak
spot while exposing all requests for only a few seconds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from msgspec import Struct

from raftchaos.core.exploring.chance import Chance
from raftchaos.core.exploring.contests import Tally
from raftchaos.core.exploring.table import Dealt
from raftchaos.core.judging.duel import enough, lineup
from raftchaos.core.tickets import Result
from raftchaos.model.weak_spots import Exploration

_PROPAGATION_MS: Final = 750
"""The time until a change of the global fault has reached all nodes."""
_MAX_PHASE_MS: Final = 20_000
_MAX_TOTAL_ACTIVE_MS: Final = 300_000
"""The longest time for which one global fault is active, summed over all phases."""
_DEFAULT_DRAIN_MS: Final = 500
_MAX_DRAIN_MS: Final = 9_000
_DEFAULT_OVERDUE_MS: Final = 5_000

# A CUSUM detector ends a phase when the failures exceed the expected number by the threshold.
_ALARM_THRESHOLD: Final = 3.0
_ALARM_RATE_MARGIN: Final = 0.04
_ALARM_BACKGROUND_FACTOR: Final = 1.5
_OVERDUE_ASSIGNMENTS_FOR_ALARM: Final = 3
"""The trials of one or two assignments may simply have been lost."""

_PERIODS_PER_BLOCK: Final = 8
_MAX_PERIOD_MS: Final = 10_000.0
_PERIOD_GAP_MS: Final = 300
_MAX_TEST_BLOCKS: Final = 8
_MIN_GROWTH_PER_BLOCK: Final = 1.5
"""A test is abandoned when its e-value falls below half of what this growth per block would give."""
_MAX_ABANDONED_TESTS: Final = 2
_NOISY_TEST_WEIGHT: Final = 0.25
"""The weight of an abandoned test in which requests also failed without the fault, as on a busy machine."""


class Trial(Struct, array_like=True):
    """The test of one global fault by itself, as it is checkpointed for the next leader."""

    fault: int
    endpoint: str
    number: int
    period_ms: float
    tallies: tuple[Tally, Tally]
    """The requests with the fault, and those without it."""
    money: float = 1.0
    blocks: int = 0

    @property
    def won(self) -> bool:
        """Whether the fault is proven to break the service."""
        return self.money >= enough(self.number)

    @property
    def lost(self) -> bool:
        """Whether the test should be abandoned without a finding."""
        lags_behind = self.money < 0.5 * _MIN_GROWTH_PER_BLOCK**self.blocks
        return not self.won and (lags_behind or self.blocks >= _MAX_TEST_BLOCKS)


class Schedule(Struct, array_like=True):
    """The state of the scheduler that is checkpointed for the next leader."""

    active_ms: dict[int, float] = {}
    acquitted: dict[int, float] = {}
    """The weighted number of each fault's tests that ended without a finding."""
    trial: Trial | None = None


class Turns:
    """The state machine of the phases, and of the randomization tests that interrupt them."""

    def __init__(self, state: Schedule, rng: Chance, exploration: Exploration) -> None:
        self.schedule = state
        self.turn: int | None = None
        """The global fault that is active now, if any."""
        self._chance = rng
        self._promise = exploration.error_share
        # Before a switch, the trials in flight get this much time to finish.
        self._open_ms = min(_MAX_DRAIN_MS, exploration.late_ms or _DEFAULT_DRAIN_MS)
        self._overdue_ms = (exploration.late_ms or _DEFAULT_OVERDUE_MS) + _PROPAGATION_MS
        self._began_ms = self._steady_ms = self._until_ms = self._now_ms = 0.0
        # This holds the time of the next switch, and the global fault that follows it.
        self._closing: tuple[float, int | None] | None = None
        self._excess: dict[str, float] = {}
        self._periods: list[list[Dealt]] = []
        self._drawn = 0

    def steady(self, now_ms: float) -> bool:
        """Return whether a request that starts now is certain to stay within the current phase."""
        return now_ms >= self._steady_ms and self._closing is None and self.schedule.trial is None

    def spent(self, fault: int) -> bool:
        """Return whether a global fault has used up its time or its tests, and gets no more phases."""
        return (
            self.schedule.active_ms.get(fault, 0) >= _MAX_TOTAL_ACTIVE_MS
            or self.schedule.acquitted.get(fault, 0) >= _MAX_ABANDONED_TESTS
        )

    def unsettle(self, now_ms: float) -> None:
        """Postpone the steady part of the phase, because a node lacks the active global fault."""
        self._steady_ms = max(self._steady_ms, now_ms + _PROPAGATION_MS / 2)

    def step(self, now_ms: float, waiting: list[int], has_work: Callable[[int | None], bool]) -> bool:
        """Advance to `now_ms`, and return whether the phase changed, which invalidates the trials in flight.

        Args:
            now_ms: The search's current time.
            waiting: The global faults that need further phases.
            has_work: Returns whether there is work under a given global fault, or under none.
        """
        if self.turn is not None:
            self.schedule.active_ms[self.turn] = self.schedule.active_ms.get(self.turn, 0) + now_ms - self._now_ms
        self._now_ms = now_ms
        if self.schedule.trial is not None:
            self._try(now_ms, self.schedule.trial)
        elif self._closing is not None:
            switch_ms, next_fault = self._closing
            if now_ms >= switch_ms:
                self._change(now_ms, next_fault)
                return True
        elif self.turn is not None:
            if now_ms >= self._until_ms or self.turn not in waiting:
                self._closing = now_ms + self._open_ms, None
        elif waiting and now_ms >= self._steady_ms and (now_ms >= self._until_ms or not has_work(None)):
            self._closing = now_ms + self._open_ms, waiting[self._chance.below(len(waiting))]
        return False

    def _change(self, now_ms: float, global_fault: int | None) -> None:
        self.turn = global_fault
        self._closing = None
        self._excess = {}
        self._began_ms = now_ms
        # The end of a fault takes longer to settle, because the service must reconnect.
        self._steady_ms = now_ms + _PROPAGATION_MS * (2 if global_fault is None else 1)
        self._until_ms = now_ms + _MAX_PHASE_MS / 2 + self._chance.below(_MAX_PHASE_MS // 2)

    def alarms(self, endpoint: str, requests: int, failed: int, background_rate: float) -> bool:
        """Count requests that had only the active global fault, and return whether too many of them fail."""
        if self.turn is None or self.schedule.trial is not None:
            return False
        expected_rate = self._promise + _ALARM_RATE_MARGIN + _ALARM_BACKGROUND_FACTOR * background_rate
        excess = self._excess.get(endpoint, 0.0) + failed - expected_rate * requests
        self._excess[endpoint] = max(0.0, excess)
        return excess >= _ALARM_THRESHOLD

    def hanging(self, now_ms: float, in_flight: Iterable[Dealt]) -> str | None:
        """Return an endpoint whose trials with only the active global fault do not finish, if there is one."""
        if self.turn is None or self.schedule.trial is not None:
            return None
        issue_times: dict[str, set[float]] = {}
        for trial in in_flight:
            if trial.faults == (self.turn,) and not trial.ended and now_ms - trial.dealt_ms > self._overdue_ms:
                issue_times.setdefault(trial.endpoint, set()).add(trial.dealt_ms)
        return next((name for name, times in issue_times.items() if len(times) >= _OVERDUE_ASSIGNMENTS_FOR_ALARM), None)

    def stop(self, now_ms: float) -> None:
        """End the current phase at once, even if a previous leader started it."""
        self._change(now_ms, None)
        self._periods = []
        self._until_ms = self._steady_ms

    def accuse(self, now_ms: float, fault: int, endpoint: str, test_number: int, min_period_ms: float) -> None:
        """End the current phase at once, and start a randomization test of its fault."""
        time_to_failure_ms = min(now_ms - self._began_ms, self._open_ms + _PROPAGATION_MS)
        period_ms = min(_MAX_PERIOD_MS, max(min_period_ms, time_to_failure_ms))
        self.schedule.trial = Trial(fault, endpoint, test_number, period_ms, (Tally((fault,)), Tally(())))
        self.stop(now_ms)

    def watch(self, now_ms: float, trial: Dealt) -> None:
        """Add a new trial to the current period of the randomization test, if one is running at its endpoint."""
        test = self.schedule.trial
        if test and self._periods and trial.endpoint == test.endpoint and now_ms < self._until_ms - _PERIOD_GAP_MS:
            self._periods[-1].append(trial)

    def _try(self, now_ms: float, test: Trial) -> None:
        """Start the next period when the current one is over, and observe the block once all its trials are closed."""
        if now_ms >= self._until_ms - _PERIOD_GAP_MS:
            self.turn = None
        if now_ms < self._until_ms:
            return
        if len(self._periods) < _PERIODS_PER_BLOCK:
            if not self._periods:
                self._drawn = self._chance.below(_PERIODS_PER_BLOCK)
            self.turn = test.fault if len(self._periods) == self._drawn else None
            self._periods.append([])
            self._until_ms = now_ms + test.period_ms + _PERIOD_GAP_MS
        elif all(trial.closed for period in self._periods for trial in period):
            self._observe_block(test)

    def _observe_block(self, test: Trial) -> None:
        with_fault_arm, without_fault_arm = test.tallies
        excess_failure_rates = []
        for index, period in enumerate(self._periods):
            arm = with_fault_arm if index == self._drawn else without_fault_arm
            outcomes = [trial.ended for trial in period if trial.ended]
            failures = 0
            for outcome in outcomes:
                failed = outcome.result in (Result.FAILED, Result.LATE)
                arm.add(outcome, failed)
                failures += failed
            excess_failure_rates.append(max(0.0, failures / max(1, len(outcomes)) - self._promise))
        test.money *= lineup(excess_failure_rates, self._drawn)
        test.blocks += 1
        self._periods = []

    def close(self, now_ms: float, test: Trial) -> None:
        """End a randomization test that has become significant or futile."""
        if test.lost:
            weight = _NOISY_TEST_WEIGHT if test.tallies[1].failed else 1.0
            self.schedule.acquitted[test.fault] = self.schedule.acquitted.get(test.fault, 0) + weight
        self.schedule.trial = None
        self._change(now_ms, None)
