"""Schedules global faults, and tests whether one of them breaks the service by itself.

This module is part of the *search* for sets of faults that break a service. A *trial* is a request whose outcome the
search tracks. A *global fault* cannot be limited to single requests, so it affects all of them. The scheduler
alternates between *phases* with one global fault and phases with none, each of random length.

If requests that have only the global fault start to fail, the phase ends at once and a *randomization test* begins. The
test runs in *blocks*. Each block consists of several short *periods*, and the fault is active in only one of them,
chosen at random. The test can thus confirm that the fault breaks the service, although the fault is active for only a
few seconds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from msgspec import Struct

from raftchaos.core.evaluation.paired_test import randomization_e_value, rejection_threshold
from raftchaos.core.explore.confirmation import ArmCounts
from raftchaos.core.explore.messages import ResponseClass
from raftchaos.core.explore.rng import SeededRandom
from raftchaos.core.explore.trial_tracker import Trial
from raftchaos.model.explore.findings import Exploration

_PROPAGATION_MS: Final = 750
"""The time until a change of the global fault has reached all nodes."""
_MAX_PHASE_MS: Final = 20_000
_MAX_TOTAL_ACTIVE_MS: Final = 300_000
"""The longest time for which one global fault is active, summed over all phases."""
_DEFAULT_DRAIN_MS: Final = 500
"""The time that trials in flight get to finish before the phase changes, if the experiment sets no latency limit."""
_MAX_DRAIN_MS: Final = 9_000
_DEFAULT_OVERDUE_MS: Final = 5_000
"""The time after which a trial counts as hanging, if the experiment sets no latency limit."""

# A CUSUM (cumulative sum) detector ends a phase when there are `_ALARM_THRESHOLD` more failures than expected. The
# expected failure rate is the sum of the tolerated rate, a margin, and a multiple of the rate without faults.
_ALARM_THRESHOLD: Final = 3.0
_ALARM_RATE_MARGIN: Final = 0.04
_ALARM_BACKGROUND_FACTOR: Final = 1.5
_OVERDUE_ASSIGNMENTS_FOR_ALARM: Final = 3
"""The number of assignments (batches of trials) that must be overdue before an endpoint counts as hanging.

One or two assignments may simply have been lost.
"""

_PERIODS_PER_BLOCK: Final = 8
_MAX_PERIOD_MS: Final = 10_000.0
_PERIOD_GAP_MS: Final = 300
"""The time between two periods of a block, in which no global fault is active."""
_MAX_TEST_BLOCKS: Final = 8
_MIN_GROWTH_PER_BLOCK: Final = 1.5
"""The factor by which each block should multiply a test's evidence (`e_value`).

A test is abandoned if its evidence is less than half of what this growth would have produced.
"""
_MAX_ABANDONED_TESTS: Final = 2
_NOISY_TEST_WEIGHT: Final = 0.25
"""How much an abandoned test counts toward `_MAX_ABANDONED_TESTS` if requests also failed without the fault."""


class RandomizationTest(Struct, array_like=True):
    """The state of the test of one global fault. It is checkpointed so that the cluster's next leader can continue."""

    fault: int
    endpoint: str
    number: int
    """The test's position among all statistical tests of the search, which determines its rejection threshold."""
    period_ms: float
    arms: tuple[ArmCounts, ArmCounts]
    """The counts of the requests with the fault, and of those without it."""
    e_value: float = 1.0
    blocks: int = 0
    """The number of completed blocks."""

    @property
    def is_significant(self) -> bool:
        """Whether the fault is proven to break the service."""
        return self.e_value >= rejection_threshold(self.number)

    @property
    def is_futile(self) -> bool:
        """Whether the test should be abandoned without a finding."""
        lags_behind = self.e_value < 0.5 * _MIN_GROWTH_PER_BLOCK**self.blocks
        return not self.is_significant and (lags_behind or self.blocks >= _MAX_TEST_BLOCKS)


class GlobalFaultState(Struct, array_like=True):
    """The part of the scheduler's state that is checkpointed for the cluster's next leader."""

    active_ms: dict[int, float] = {}
    """The total time for which each global fault has been active."""
    abandoned_tests: dict[int, float] = {}
    """The weighted number of each fault's tests that ended without a finding."""
    test: RandomizationTest | None = None


class GlobalFaultScheduler:
    """The state machine of the phases, and of the randomization tests that interrupt them."""

    def __init__(self, state: GlobalFaultState, rng: SeededRandom, exploration: Exploration) -> None:
        self.state = state
        self.active: int | None = None
        """The global fault that is active now, if any."""
        self._rng = rng
        # A fault is allowed to raise the failure rate by this much.
        self._tolerance = exploration.error_share
        # Before the phase changes, the trials in flight get this much time to finish. `late_ms` is the latency limit.
        self._drain_ms = min(_MAX_DRAIN_MS, exploration.late_ms or _DEFAULT_DRAIN_MS)
        self._overdue_ms = (exploration.late_ms or _DEFAULT_OVERDUE_MS) + _PROPAGATION_MS
        # A phase is *steady* once its change of the global fault has taken full effect. `_until_ms` is the end of the
        # current phase, or of the current period during a test.
        self._phase_started_ms = self._steady_from_ms = self._until_ms = self._now_ms = 0.0
        # The time of the next phase change, and the global fault of the new phase.
        self._pending_switch: tuple[float, int | None] | None = None
        # For each endpoint, the cumulative number of failures in excess of the expected number.
        self._cusum: dict[str, float] = {}
        # The trials of each period of the current block.
        self._periods: list[list[Trial]] = []
        self._faulty_period = 0

    def is_steady(self, now_ms: float) -> bool:
        """Return whether a request that starts now is certain to stay within the current phase."""
        return now_ms >= self._steady_from_ms and self._pending_switch is None and self.state.test is None

    def is_exhausted(self, fault: int) -> bool:
        """Return whether a global fault has used up its time or its tests, and gets no more phases."""
        return (
            self.state.active_ms.get(fault, 0) >= _MAX_TOTAL_ACTIVE_MS
            or self.state.abandoned_tests.get(fault, 0) >= _MAX_ABANDONED_TESTS
        )

    def on_node_out_of_sync(self, now_ms: float) -> None:
        """Delay the time at which the phase counts as steady, because a node has not activated the global fault yet."""
        self._steady_from_ms = max(self._steady_from_ms, now_ms + _PROPAGATION_MS / 2)

    def advance(self, now_ms: float, waiting_faults: list[int], has_work: Callable[[int | None], bool]) -> bool:
        """Advance to `now_ms`, and return whether the phase changed. A change invalidates the trials in flight.

        Args:
            now_ms: The search's current time.
            waiting_faults: The global faults that need further phases.
            has_work: Returns whether the search needs trials while the given global fault is active. None stands for no
                global fault.
        """
        if self.active is not None:
            self.state.active_ms[self.active] = self.state.active_ms.get(self.active, 0) + now_ms - self._now_ms
        self._now_ms = now_ms
        if self.state.test is not None:
            self._advance_test(now_ms, self.state.test)
        elif self._pending_switch is not None:
            switch_ms, next_fault = self._pending_switch
            if now_ms >= switch_ms:
                self._switch(now_ms, next_fault)
                return True
        elif self.active is not None:
            if now_ms >= self._until_ms or self.active not in waiting_faults:
                self._pending_switch = now_ms + self._drain_ms, None
        elif waiting_faults and now_ms >= self._steady_from_ms and (now_ms >= self._until_ms or not has_work(None)):
            self._pending_switch = now_ms + self._drain_ms, waiting_faults[self._rng.below(len(waiting_faults))]
        return False

    def _switch(self, now_ms: float, global_fault: int | None) -> None:
        self.active = global_fault
        self._pending_switch = None
        self._cusum = {}
        self._phase_started_ms = now_ms
        # Removing a fault takes longer to have its full effect than injecting it, because the service must reconnect.
        self._steady_from_ms = now_ms + _PROPAGATION_MS * (2 if global_fault is None else 1)
        self._until_ms = now_ms + _MAX_PHASE_MS / 2 + self._rng.below(_MAX_PHASE_MS // 2)

    def detect_failures(self, endpoint: str, requests: int, failed: int, background_rate: float) -> bool:
        """Count requests that had only the active global fault, and return whether too many of them failed.

        `background_rate` is the endpoint's failure rate without faults.
        """
        if self.active is None or self.state.test is not None:
            return False
        expected_rate = self._tolerance + _ALARM_RATE_MARGIN + _ALARM_BACKGROUND_FACTOR * background_rate
        excess = self._cusum.get(endpoint, 0.0) + failed - expected_rate * requests
        self._cusum[endpoint] = max(0.0, excess)
        return excess >= _ALARM_THRESHOLD

    def find_hanging_endpoint(self, now_ms: float, in_flight: Iterable[Trial]) -> str | None:
        """Return an endpoint at which trials hang although they have only the active global fault, or None."""
        if self.active is None or self.state.test is not None:
            return None
        # The trials of one assignment share an issue time, so the distinct times count the overdue assignments.
        issue_times: dict[str, set[float]] = {}
        for trial in in_flight:
            if trial.faults == (self.active,) and not trial.outcome and now_ms - trial.issued_ms > self._overdue_ms:
                issue_times.setdefault(trial.endpoint, set()).add(trial.issued_ms)
        return next((name for name, times in issue_times.items() if len(times) >= _OVERDUE_ASSIGNMENTS_FOR_ALARM), None)

    def end_phase(self, now_ms: float) -> None:
        """End the current phase at once, even if a previous leader of the cluster started it."""
        self._switch(now_ms, None)
        self._periods = []
        self._until_ms = self._steady_from_ms

    def start_test(self, now_ms: float, fault: int, endpoint: str, test_number: int, min_period_ms: float) -> None:
        """End the current phase at once, and start a randomization test of its fault."""
        time_to_failure_ms = min(now_ms - self._phase_started_ms, self._drain_ms + _PROPAGATION_MS)
        period_ms = min(_MAX_PERIOD_MS, max(min_period_ms, time_to_failure_ms))
        self.state.test = RandomizationTest(
            fault, endpoint, test_number, period_ms, (ArmCounts((fault,)), ArmCounts(()))
        )
        self.end_phase(now_ms)

    def on_trial_issued(self, now_ms: float, trial: Trial) -> None:
        """Add a new trial to the current period, if a randomization test is running at the trial's endpoint."""
        test = self.state.test
        if test and self._periods and trial.endpoint == test.endpoint and now_ms < self._until_ms - _PERIOD_GAP_MS:
            self._periods[-1].append(trial)

    def _advance_test(self, now_ms: float, test: RandomizationTest) -> None:
        """Start the next period when the current one is over. Evaluate the block once all its trials have finished."""
        if now_ms >= self._until_ms - _PERIOD_GAP_MS:
            self.active = None
        if now_ms < self._until_ms:
            return
        if len(self._periods) < _PERIODS_PER_BLOCK:
            if not self._periods:
                self._faulty_period = self._rng.below(_PERIODS_PER_BLOCK)
            self.active = test.fault if len(self._periods) == self._faulty_period else None
            self._periods.append([])
            self._until_ms = now_ms + test.period_ms + _PERIOD_GAP_MS
        elif all(trial.closed for period in self._periods for trial in period):
            self._observe_block(test)

    def _observe_block(self, test: RandomizationTest) -> None:
        with_fault_arm, without_fault_arm = test.arms
        excess_failure_rates = []
        for index, period in enumerate(self._periods):
            arm = with_fault_arm if index == self._faulty_period else without_fault_arm
            outcomes = [trial.outcome for trial in period if trial.outcome]
            failures = 0
            for outcome in outcomes:
                failed = outcome.result in (ResponseClass.FAILED, ResponseClass.LATE)
                arm.add(outcome, failed)
                failures += failed
            excess_failure_rates.append(max(0.0, failures / max(1, len(outcomes)) - self._tolerance))
        test.e_value *= randomization_e_value(excess_failure_rates, self._faulty_period)
        test.blocks += 1
        self._periods = []

    def conclude_test(self, now_ms: float, test: RandomizationTest) -> None:
        """End a randomization test that has proven the fault harmful, or that is being abandoned."""
        if test.is_futile:
            _, without_fault_arm = test.arms
            weight = _NOISY_TEST_WEIGHT if without_fault_arm.failed else 1.0
            self.state.abandoned_tests[test.fault] = self.state.abandoned_tests.get(test.fault, 0) + weight
        self.state.test = None
        self._switch(now_ms, None)
