"""Estimates how long the pending trials of a scan will take.

Each trial has a first guess, which is multiplied by the ratio of measured to guessed time among the finished trials of
its kind (a ratio estimator). A trial that has reused an earlier result counts as taking no time. Confirming findings is
not included.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Final, NamedTuple

from raftchaos.scan.model.cases import AnyTrial
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.paths import can_share_run

_SEND_OVERHEAD_SECONDS: Final = 0.08
"""The time for switching faults and reading the trace."""
_SENDS_WHEN_ALONE: Final = 3
"""The number of sends for a trial that runs alone: its own, and a health check before and after it."""
_SLOW_SECONDS: Final = 1.0
"""The estimated duration above which it is worth finding out whether a trial will be skipped."""
_OUTLIER_FACTOR: Final = 10.0
"""The multiple of its expected time at which a trial's measured time is capped.

Any more is usually spent on damage that an earlier trial has done.
"""
_LASTING_FAILURES_RUN: Final = 0.1
"""The share of lasting failures that need a run. Most have the result of a single failure."""


class Cost(NamedTuple):
    """The first guess of a trial's duration."""

    kind: Hashable
    """A value that is equal for trials whose guesses are wrong by a similar factor."""
    seconds: float
    max_total_seconds: float = math.inf
    """The time after which the workload skips all further trials of this kind."""


class Pace[TrialT: AnyTrial]:
    """The measured pace of each kind of trial. `is_skipped` tells whether a trial would be left out by now."""

    def __init__(self, cost_of: Callable[[TrialT], Cost], is_skipped: Callable[[TrialT], bool]) -> None:
        self._cost_of = cost_of
        self._is_skipped = is_skipped
        self._costs: dict[bytes, Cost] = {}
        self._measured_seconds: defaultdict[Hashable, float] = defaultdict(float)
        self._guessed_seconds: defaultdict[Hashable, float] = defaultdict(float)

    def note(self, trials: Sequence[TrialT], seconds: float) -> None:
        """Record the time that some trials have taken together."""
        for cost in map(self._cost, trials):
            # The first guess counts like one measurement, so that a single outlier does not decide.
            measured = self._measured_seconds.setdefault(cost.kind, cost.seconds)
            ratio = max(1.0, measured / self._guessed_seconds.setdefault(cost.kind, cost.seconds))
            self._measured_seconds[cost.kind] += min(seconds / len(trials), _OUTLIER_FACTOR * ratio * cost.seconds)
            self._guessed_seconds[cost.kind] += cost.seconds

    def seconds_for(self, trials: Iterable[TrialT]) -> float:
        """Return the time that trials are expected to take."""
        ratios = {kind: self._measured_seconds[kind] / seconds for kind, seconds in self._guessed_seconds.items()}
        totals: defaultdict[Hashable, float] = defaultdict(float)
        for trial in trials:
            cost = self._cost(trial)
            is_time_up = totals[cost.kind] > cost.max_total_seconds
            if not (is_time_up or (cost.seconds > _SLOW_SECONDS and self._is_skipped(trial))):
                totals[cost.kind] += cost.seconds * ratios.get(cost.kind, 1.0)
        return sum(totals.values())

    def _cost(self, trial: TrialT) -> Cost:
        if trial.key not in self._costs:
            self._costs[trial.key] = self._cost_of(trial)
        return self._costs[trial.key]


def request_cost(trial: Trial, knowledge: Knowledge, waiting_seconds: float) -> Cost:
    """Return the first guess for a trial of a request, given the time that it spends on waits and starts."""
    profile = knowledge.profiles[trial.request]
    if can_share_run(trial, profile) and not knowledge.has_invariant:
        send_count = 2 if trial.is_repetition else 1
        seconds = send_count * (profile.seconds + _SEND_OVERHEAD_SECONDS)
    else:
        run_seconds = sum(step.seconds + _SEND_OVERHEAD_SECONDS for step in knowledge.sent_with(profile))
        seconds = _SENDS_WHEN_ALONE * run_seconds
    if trial.impact is Impact.LASTING_FAILURE and not (waiting_seconds or knowledge.has_invariant):
        seconds *= _LASTING_FAILURES_RUN
    return Cost((trial.procedure, trial.impact, trial.preparation, profile.kind), seconds + waiting_seconds)
