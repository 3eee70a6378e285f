"""Narrows failed trials down to the sets of faults that probably caused the failures.

A *trial* is one request with a chosen set of faults. Each fault is injected by a proxy, and `reached_faults` are the
faults whose proxies the request reached. A *weak spot* is a minimal set of faults that breaks the service. A *global
fault* affects all requests while it is active.

A failed trial usually had several faults. Triage ranks their subsets by the posterior odds of being a weak spot, and
tries the likeliest subset alone in a *diagnostic trial*. If requests fail with only that set and its odds are high, the
set is *nominated* for a *paired test*. That statistical test confirms a weak spot by comparing the set with its
subsets. Triage proves nothing by itself.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from raftchaos import limits
from raftchaos.core.explore.call_graph import CallGraph
from raftchaos.core.explore.fault_sets import FaultSetIndex, SearchSpace, is_subset, subsets
from raftchaos.core.explore.messages import ResponseClass
from raftchaos.core.explore.outcome_history import OutcomeHistory
from raftchaos.core.explore.trial_tracker import Trial
from raftchaos.model.explore.findings import FaultSet

_MAX_PENDING_FAILURES: Final = 32
_MIN_ODDS_TO_DIAGNOSE: Final = 0.02
_MIN_ODDS_TO_TEST: Final = 5.0
_MAX_ODDS: Final = 1e4
_ABANDONED_TEST_DISCOUNT: Final = 0.05
"""The factor by which a set's odds are multiplied for each of its paired tests that ended without a finding."""
_PASSED_DIAGNOSTIC_DISCOUNT: Final = 0.3
"""The factor by which a set's odds are multiplied for each diagnostic trial that did not reproduce the failure."""
_MAX_DIAGNOSTICS_PER_FAILURE: Final = 12
_MAX_ABANDONED_TESTS_PER_SET: Final = 3
_BACKGROUND_RATE_MARGIN: Final = 0.05
"""The amount added to the measured failure rate without faults (the *background rate*) when odds are computed."""
_MAX_BACKGROUND_RATE: Final = 0.6

# The number of faults per trial grows slowly with each success, and shrinks with each failure that no small set
# explains.
_INITIAL_TRIAL_SIZE: Final = 6.0
_TRIAL_SIZE_INCREASE: Final = 0.01
_TRIAL_SIZE_DECREASE: Final = 0.5


@dataclass(slots=True)
class _PendingFailure:
    """A failed trial that has not been explained yet."""

    suspicious: bool
    """Whether the response merely resembled an error, and did not count as a definite failure."""
    likeliest_cause: FaultSet | None = None
    diagnostic_count: int = 0
    passed: Counter[FaultSet] = field(default_factory=Counter)
    """The number of diagnostic trials in which each set did not reproduce the failure."""


class FailureTriage:
    """The unexplained failures of one endpoint, keyed by the `reached_faults` of the failed trial."""

    def __init__(self, space: SearchSpace, history: OutcomeHistory, call_graph: CallGraph) -> None:
        self._space = space
        self._history = history
        self._call_graph = call_graph
        self._failures: dict[FaultSet, _PendingFailure] = {}
        self._in_flight: set[FaultSet] = set()
        self._nominated: set[FaultSet] = set()  # These sets wait for their paired tests.
        # The sets whose diagnostic trials have finished since `nominate` last ran.
        self._unevaluated: set[FaultSet] = set()
        self.abandoned_tests: dict[FaultSet, int] = {}
        """The number of paired tests of each set that ended without a finding."""
        self.max_trial_size = _INITIAL_TRIAL_SIZE
        """The maximum number of faults in a trial."""

    @property
    def suspects(self) -> set[FaultSet]:
        """The likeliest cause of each unexplained failure."""
        return {failure.likeliest_cause or reached_faults for reached_faults, failure in self._failures.items()}

    def record(self, reached_faults: FaultSet, failed: bool, is_suspicious: bool, background_rate: float) -> None:
        """Record a trial's outcome. `background_rate` is the share of requests that fail without faults."""
        if not failed and not is_suspicious:
            self.max_trial_size = min(
                limits.MAX_TRIAL_FAULTS, self.max_trial_size + _TRIAL_SIZE_INCREASE + background_rate
            )
        elif reached_faults in self._failures:
            self._failures[reached_faults].passed.pop(reached_faults, None)
            self._failures[reached_faults].suspicious = is_suspicious
        else:
            self._failures[reached_faults] = _PendingFailure(is_suspicious)
            if len(self._failures) > _MAX_PENDING_FAILURES:
                del self._failures[max(self._failures, key=len)]

    def nominate(self, under_test: FaultSetIndex, background_rate: float) -> list[tuple[FaultSet, bool]]:
        """Reassess all failures, and return the sets that deserve a paired test.

        Each set is returned with a flag that is True if its responses only resembled errors.

        Args:
            under_test: The sets whose paired tests are already running.
            background_rate: The share of requests that fail without faults.
        """
        self._unevaluated.clear()
        if not self._failures:
            return []
        space = self._space
        # `at_once` is the maximum number of faults in a weak spot.
        max_set_size = space.exploration.at_once
        assumed_background_rate = min(_MAX_BACKGROUND_RATE, _BACKGROUND_RATE_MARGIN + background_rate)
        # This bit mask selects the past trials that no known weak spot and no set under test can explain.
        unexplained_trials = self._history.untouched_by([*space.weak_spots.sets, *under_test.sets])
        nominations = []
        for reached_faults, failure in list(self._failures.items()):
            if under_test.matches(reached_faults):
                failure.likeliest_cause = next(
                    faults for faults in under_test.sets if is_subset(faults, reached_faults)
                )
            elif space.weak_spots.matches(reached_faults) or (
                failure.suspicious and space.suspicious_sets.matches(reached_faults)
            ):
                del self._failures[reached_faults]
            elif failure.likeliest_cause not in self._in_flight:
                odds, failure.likeliest_cause = self._likeliest_cause(
                    reached_faults, failure, unexplained_trials, assumed_background_rate
                )
                if (
                    odds >= _MIN_ODDS_TO_TEST
                    and failure.likeliest_cause == reached_faults
                    and not self._is_purely_global(reached_faults)
                ):
                    nominations.append((reached_faults, failure.suspicious))
                elif odds < _MIN_ODDS_TO_DIAGNOSE or self._is_exhausted(reached_faults, failure):
                    del self._failures[reached_faults]
                    if odds < _MIN_ODDS_TO_DIAGNOSE and len(reached_faults) > max_set_size:
                        self.max_trial_size = max(
                            max_set_size, min(self.max_trial_size, len(reached_faults) + 1) - _TRIAL_SIZE_DECREASE
                        )
        self._nominated = {faults for faults, _ in nominations}
        return nominations

    def _is_exhausted(self, reached_faults: FaultSet, failure: _PendingFailure) -> bool:
        """Return whether further diagnostic trials would reveal nothing about a failure."""
        cause = failure.likeliest_cause or reached_faults
        return failure.diagnostic_count >= _MAX_DIAGNOSTICS_PER_FAILURE or self._is_purely_global(cause)

    def _is_purely_global(self, faults: FaultSet) -> bool:
        """Return whether all faults of a set are global. A paired test cannot examine such a set."""
        return self._space.global_faults.issuperset(faults)

    def _likeliest_cause(
        self, reached_faults: FaultSet, failure: _PendingFailure, mask: int, background_rate: float
    ) -> tuple[float, FaultSet]:
        """Return the highest odds among the subsets of `reached_faults`, and the subset that has those odds.

        `mask` is a bit mask that selects the past trials to take into account.
        """
        best_odds = 0.0
        best_subset = reached_faults
        for subset in subsets(
            reached_faults, 1 if self._space.exploration.at_once == 1 else limits.MAX_WEAK_SPOT_FAULTS
        ):
            abandoned_tests = self.abandoned_tests.get(subset, 0)
            if abandoned_tests >= _MAX_ABANDONED_TESTS_PER_SET:
                continue
            odds = min(_MAX_ODDS, self._history.posterior_odds(subset, mask, background_rate))
            odds *= _ABANDONED_TEST_DISCOUNT**abandoned_tests
            odds *= _PASSED_DIAGNOSTIC_DISCOUNT ** failure.passed[subset]
            if odds > best_odds and (subset == reached_faults or self._call_graph.is_feasible(subset)):
                best_odds = odds
                best_subset = subset
        return best_odds, best_subset

    def take_diagnostics(self, global_fault: int | None, under_test: FaultSetIndex) -> Iterable[FaultSet]:
        """Yield the sets that need a diagnostic trial while `global_fault` is active, and mark each as in flight."""
        for failure in self._failures.values():
            cause = failure.likeliest_cause
            if not cause or cause in self._in_flight or cause in self._nominated or cause in self._unevaluated:
                continue
            if self._space.global_fault_in(cause) == global_fault and not under_test.matches(cause):
                self._in_flight.add(cause)
                yield cause

    def on_diagnostic_closed(self, trial: Trial) -> None:
        """Record the result of a diagnostic trial in each failure whose likeliest cause the trial examined."""
        self._in_flight.discard(trial.faults)
        if trial.outcome is None:
            return
        self._unevaluated.add(trial.faults)
        passed = trial.outcome.result is ResponseClass.SERVED or trial.reached_faults != trial.faults
        for failure in self._failures.values():
            if failure.likeliest_cause == trial.faults:
                failure.diagnostic_count += 1
                failure.passed[trial.faults] += passed

    def on_test_abandoned(self, faults: FaultSet) -> None:
        """Record that a paired test of this set ended without a finding."""
        self.abandoned_tests[faults] = self.abandoned_tests.get(faults, 0) + 1
        self._failures.pop(faults, None)

    def drop_failures_with(self, fault: int) -> None:
        """Drop all failures that involve this fault."""
        self._failures = {
            reached_faults: failure for reached_faults, failure in self._failures.items() if fault not in reached_faults
        }
