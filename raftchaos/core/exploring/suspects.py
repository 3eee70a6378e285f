"""Narrows failed trials down to the sets of faults that deserve a paired test.

A failed trial usually had several faults. Triage ranks their subsets by posterior odds, and gives the likeliest cause a
*diagnostic trial*, in which it is tried alone. A set that fails alone and has high odds is nominated for a paired test.
Triage proves nothing by itself.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from raftchaos import limits
from raftchaos.core.exploring.history import History
from raftchaos.core.exploring.routes import Routes
from raftchaos.core.exploring.sets import Bans, Field, parts, within
from raftchaos.core.exploring.table import Dealt
from raftchaos.core.tickets import Result
from raftchaos.model.weak_spots import Faults

_MAX_PENDING_FAILURES: Final = 32
_MIN_ODDS_TO_DIAGNOSE: Final = 0.02
_MIN_ODDS_TO_TEST: Final = 5.0
_MAX_ODDS: Final = 1e4
_ABANDONED_TEST_DISCOUNT: Final = 0.05
_PASSED_DIAGNOSTIC_DISCOUNT: Final = 0.3
_MAX_DIAGNOSTICS_PER_FAILURE: Final = 12
_MAX_ABANDONED_TESTS_PER_SET: Final = 3
_BACKGROUND_RATE_MARGIN: Final = 0.05
_MAX_BACKGROUND_RATE: Final = 0.6

# Trials grow slowly with each success, and shrink with each failure that no small set explains.
_INITIAL_TRIAL_SIZE: Final = 6.0
_TRIAL_SIZE_INCREASE: Final = 0.01
_TRIAL_SIZE_DECREASE: Final = 0.5


@dataclass(slots=True)
class _Failure:
    """A failed trial that has not been explained yet."""

    odd: bool
    """Whether the response was only suspicious: it resembled an error."""
    best: Faults | None = None
    questions: int = 0
    passed: Counter[Faults] = field(default_factory=Counter)
    """The number of diagnostic trials in which each set did not reproduce the failure."""


class Suspects:
    """The unexplained failures of one endpoint, keyed by the faults that touched the request."""

    def __init__(self, space: Field, history: History, call_graph: Routes) -> None:
        self._field = space
        self._history = history
        self._routes = call_graph
        self._failures: dict[Faults, _Failure] = {}
        self._asking: set[Faults] = set()
        self._certain: set[Faults] = set()  # These wait for their paired tests.
        self._unread: set[Faults] = set()  # The diagnostics of these have finished since `nominate` last ran.
        self.cleared: dict[Faults, int] = {}
        """The number of paired tests of each set that ended without a finding."""
        self.room = _INITIAL_TRIAL_SIZE
        """The number of faults that a trial may have."""

    @property
    def sets(self) -> set[Faults]:
        """The likeliest cause of each unexplained failure."""
        return {failure.best or touched for touched, failure in self._failures.items()}

    def see(self, touched: Faults, failed: bool, suspicious: bool, background_rate: float) -> None:
        """Record a trial's outcome. `background_rate` is the share of requests that fail without faults."""
        if not failed and not suspicious:
            self.room = min(limits.EXPLORE_DRAWN, self.room + _TRIAL_SIZE_INCREASE + background_rate)
        elif touched in self._failures:
            self._failures[touched].passed.pop(touched, None)
            self._failures[touched].odd = suspicious
        else:
            self._failures[touched] = _Failure(suspicious)
            if len(self._failures) > _MAX_PENDING_FAILURES:
                del self._failures[max(self._failures, key=len)]

    def think(self, under_test: Bans, background_rate: float) -> list[tuple[Faults, bool]]:
        """Reassess all failures, and return the sets to test, each with whether its responses were only suspicious."""
        self._unread.clear()
        if not self._failures:
            return []
        space = self._field
        max_set_size = space.exploration.at_once
        assumed_rate = min(_MAX_BACKGROUND_RATE, _BACKGROUND_RATE_MARGIN + background_rate)
        unexplained_trials = self._history.without([*space.broken.sets, *under_test.sets])
        nominations = []
        for touched, failure in list(self._failures.items()):
            if under_test.hit(touched):
                failure.best = next(faults for faults in under_test.sets if within(faults, touched))
            elif space.broken.hit(touched) or (failure.odd and space.odd.hit(touched)):
                del self._failures[touched]
            elif failure.best not in self._asking:
                odds, failure.best = self._explain(touched, failure, unexplained_trials, assumed_rate)
                if odds >= _MIN_ODDS_TO_TEST and failure.best == touched and not self._for_everybody(touched):
                    nominations.append((touched, failure.odd))
                elif odds < _MIN_ODDS_TO_DIAGNOSE or self._answered(touched, failure):
                    del self._failures[touched]
                    if odds < _MIN_ODDS_TO_DIAGNOSE and len(touched) > max_set_size:
                        self.room = max(max_set_size, min(self.room, len(touched) + 1) - _TRIAL_SIZE_DECREASE)
        self._certain = {faults for faults, _ in nominations}
        return nominations

    def _answered(self, touched: Faults, failure: _Failure) -> bool:
        """Return whether further diagnostic trials would reveal nothing about a failure."""
        cause = failure.best or touched
        return failure.questions >= _MAX_DIAGNOSTICS_PER_FAILURE or self._for_everybody(cause)

    def _for_everybody(self, faults: Faults) -> bool:
        """Return whether a set has only global faults, which need a randomization test instead of a paired test."""
        return self._field.everybody.issuperset(faults)

    def _explain(self, touched: Faults, failure: _Failure, mask: int, background_rate: float) -> tuple[float, Faults]:
        """Return the highest odds among the subsets of `touched`, and the subset that has them."""
        best_odds = 0.0
        best_subset = touched
        for subset in parts(touched, 1 if self._field.exploration.at_once == 1 else limits.EXPLORE_AT_ONCE):
            abandoned_tests = self.cleared.get(subset, 0)
            if abandoned_tests >= _MAX_ABANDONED_TESTS_PER_SET:
                continue
            odds = min(_MAX_ODDS, self._history.odds(subset, mask, background_rate))
            odds *= _ABANDONED_TEST_DISCOUNT**abandoned_tests
            odds *= _PASSED_DIAGNOSTIC_DISCOUNT ** failure.passed[subset]
            if odds > best_odds and (subset == touched or self._routes.possible(subset)):
                best_odds = odds
                best_subset = subset
        return best_odds, best_subset

    def questions(self, global_fault: int | None, under_test: Bans) -> Iterable[Faults]:
        """Yield the sets that need a diagnostic trial under this global fault, and mark each as in flight."""
        for failure in self._failures.values():
            cause = failure.best
            if not cause or cause in self._asking or cause in self._certain or cause in self._unread:
                continue
            if self._field.turn_of(cause) == global_fault and not under_test.hit(cause):
                self._asking.add(cause)
                yield cause

    def answered(self, trial: Dealt) -> None:
        """Count a closed diagnostic trial toward each failure that its set is suspected of."""
        self._asking.discard(trial.faults)
        if trial.ended is None:
            return
        self._unread.add(trial.faults)
        passed = trial.ended.result is Result.SERVED or trial.touched != trial.faults
        for failure in self._failures.values():
            if failure.best == trial.faults:
                failure.questions += 1
                failure.passed[trial.faults] += passed

    def clear(self, faults: Faults) -> None:
        """Record that a paired test of this set ended without a finding."""
        self.cleared[faults] = self.cleared.get(faults, 0) + 1
        self._failures.pop(faults, None)

    def forget(self, fault: int) -> None:
        """Drop all failures that involve this fault."""
        self._failures = {touched: failure for touched, failure in self._failures.items() if fault not in touched}
