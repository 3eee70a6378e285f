"""Estimates how long the pending trials of a scan will take.

Each trial has a guess, which is multiplied by the ratio of measured to guessed time among the finished trials of its
kind (a ratio estimator). A kind that has had few trials leans on the ratio of all sends (partial pooling). A trial that
has reused an earlier result counts as taking no time. Confirming findings is not included.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from raftchaos.scan.model.cases import AnyTrial
from raftchaos.scan.model.profiles import RequestProfile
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
    """The guess of a trial's duration."""

    kind: Hashable
    """A value that is equal for trials whose guesses are wrong by a similar factor."""
    seconds: float
    max_count: int | None = None
    """The number of trials of this kind after which the workload skips all further ones, if there is one."""
    send_seconds: float = 0.0
    """The part of `seconds` that is spent on requests, and so depends on the service and the load of the machine."""


@dataclass
class _Totals:
    """The guessed and the measured time of some finished trials."""

    guessed_seconds: float = 0.0
    measured_seconds: float = 0.0
    keys: set[bytes] = field(default_factory=set)

    def add(self, trial: AnyTrial, guessed_seconds: float, measured_seconds: float) -> None:
        self.guessed_seconds += guessed_seconds
        self.measured_seconds += measured_seconds
        self.keys.add(trial.key)

    def ratio(self, prior_ratio: float) -> float:
        """Return the ratio of measured to guessed time. The prior counts like one trial, so no outlier decides."""
        if not self.guessed_seconds:
            return prior_ratio
        count = len(self.keys)
        return (count * self.measured_seconds / self.guessed_seconds + prior_ratio) / (count + 1)


class Pace[TrialT: AnyTrial]:
    """The measured pace of each kind of trial. `is_skipped` tells whether a trial would be left out by now."""

    def __init__(self, cost_of: Callable[[TrialT], Cost], is_skipped: Callable[[TrialT], bool]) -> None:
        self._cost_of = cost_of
        self._is_skipped = is_skipped
        self._by_kind: defaultdict[Hashable, _Totals] = defaultdict(_Totals)
        self._fixed_costs: dict[bytes, Cost] = {}
        self._sends = _Totals()
        """The trials of all kinds that have run, and that consist only of sends."""

    def note(self, trials: Sequence[TrialT], seconds: float) -> None:
        """Record the time that some trials have taken together."""
        for trial in trials:
            cost = self._cost(trial)
            max_seconds = _OUTLIER_FACTOR * max(cost.seconds, self._expected_seconds(cost))
            own_seconds = min(seconds / len(trials), max_seconds)
            self._by_kind[cost.kind].add(trial, cost.seconds, own_seconds)
            if seconds and cost.send_seconds == cost.seconds:
                self._sends.add(trial, cost.seconds, own_seconds)

    def seconds_for(self, trials: Iterable[TrialT]) -> float:
        """Return the time that trials are expected to take."""
        counts = Counter({kind: len(totals.keys) for kind, totals in self._by_kind.items()})
        total_seconds = 0.0
        for trial in trials:
            cost = self._cost(trial)
            seconds = self._expected_seconds(cost)
            is_over_limit = cost.max_count is not None and counts[cost.kind] >= cost.max_count
            if not (is_over_limit or (seconds > _SLOW_SECONDS and self._is_skipped(trial))):
                counts[cost.kind] += 1
                total_seconds += seconds
        return total_seconds

    def _cost(self, trial: TrialT) -> Cost:
        """Return a trial's guess. That of a wait is made anew each time, since other trials reveal the timeouts."""
        cost = self._fixed_costs.get(trial.key) or self._cost_of(trial)
        if cost.send_seconds == cost.seconds:
            self._fixed_costs[trial.key] = cost
        return cost

    def _expected_seconds(self, cost: Cost) -> float:
        prior_seconds = cost.seconds + cost.send_seconds * (self._sends.ratio(1.0) - 1.0)
        return cost.seconds * self._by_kind[cost.kind].ratio(prior_seconds / cost.seconds)


def request_cost(trial: Trial, knowledge: Knowledge, waiting_seconds: float) -> Cost:
    """Return the guess for a trial of a request, given the time that it spends on waits and starts."""
    profile = knowledge.profiles[trial.request]
    if can_share_run(trial, profile) and not knowledge.has_invariant:
        seconds = (2 if trial.is_repetition else 1) * _send_seconds(profile)
    else:
        seconds = _SENDS_WHEN_ALONE * sum(map(_send_seconds, knowledge.sent_with(profile)))
    if trial.impact is Impact.LASTING_FAILURE and not (waiting_seconds or knowledge.has_invariant):
        seconds *= _LASTING_FAILURES_RUN
    kind = (trial.procedure, trial.impact, trial.preparation, profile.kind)
    return Cost(kind, seconds + waiting_seconds, send_seconds=seconds)


def _send_seconds(profile: RequestProfile) -> float:
    return profile.seconds + profile.linger_seconds + _SEND_OVERHEAD_SECONDS
