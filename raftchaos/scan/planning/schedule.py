"""The order in which the trials of a scan run."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from enum import IntEnum, auto
from typing import Final

from raftchaos.scan.history.effects import normal_transactions
from raftchaos.scan.history.essential_writes import essential_writes
from raftchaos.scan.planning import repetitions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.learning import RequestKind, call_key
from raftchaos.scan.planning.shared_calls import fails_housekeeping_call
from raftchaos.scan.planning.trials import Preparation, Procedure, Stage, Trial

_FIRST_COMMAND_TRIALS: Final = 4
"""The trials of a command for one dependency and stage that keep their turn, so that each stage gets some time."""
_FIRST_HELD_CALLS: Final = 8
"""The same for the held calls of a request, which take a timeout each if the service cannot overlap them."""
_MAX_OVERLAPPING_TRIALS: Final = 24
"""The number of trials whose calls are held at once. Each needs two faults, and a session allows 64."""


class _Priority(IntEnum):
    """The groups of trials, from the first to the last."""

    QUICK_FAILURE = auto()
    REPETITION = auto()
    CRASH = auto()
    COMMIT_OF_STEP = auto()
    OTHER = auto()


class Schedule:
    """Chooses among the pending trials of requests."""

    def __init__(self, knowledge: Knowledge) -> None:
        self._knowledge = knowledge
        self._turns: dict[bytes, int] = {}
        """The position of each trial among those with the same request, dependency and stage."""
        self._similar_trials: Counter[tuple[str, str, Stage]] = Counter()
        self._groups: dict[bytes, int] = {}
        """Held calls overlap only within a group."""
        self._housekeeping_trials: set[bytes] = set()
        self._commit_trials: set[bytes] = set()
        self._positions: dict[bytes, int] = {}
        """The order of the trials that repeat a request."""
        self._fatal_targets: set[tuple[str, str]] = set()

    def next_batch(self, pending: Sequence[Trial]) -> list[Trial]:
        """Return the next trial, or several whose held calls may overlap."""
        for trial in pending:
            if trial.key not in self._turns:
                similar = (trial.request, trial.dependency, trial.stage)
                self._turns[trial.key] = self._similar_trials[similar]
                self._similar_trials[similar] += 1
                if trial.is_repetition:
                    if trial.key not in self._positions:
                        for other in repetitions.in_order(self._knowledge.profiles[trial.request]):
                            self._positions.setdefault(other.key, len(self._positions))
                    continue
                if fails_housekeeping_call(trial, self._knowledge):
                    self._housekeeping_trials.add(trial.key)
                if _interrupts_commit_of_step(trial, self._knowledge):
                    self._commit_trials.add(trial.key)
        first = min(pending, key=self._rank)
        if first.stage is not Stage.HELD_CALL:
            return [first]
        overlapping = [
            trial
            for trial in pending
            if self._rank(trial) == self._rank(first) and self._groups.get(trial.key) == self._groups.get(first.key)
        ]
        return sorted(overlapping, key=self._launch_rank)[:_MAX_OVERLAPPING_TRIALS]

    def separate(self, batch: Sequence[Trial]) -> None:
        """Keep trials that have disturbed each other apart: by dependency or, if they have only one, in two halves."""
        dependencies = list(dict.fromkeys(trial.dependency for trial in batch))
        first_group = 1 + max(self._groups.values(), default=0)
        for position, trial in enumerate(batch):
            part = dependencies.index(trial.dependency) if len(dependencies) > 1 else 2 * position // len(batch)
            self._groups[trial.key] = first_group + part

    def postpone_similar(self, trial: Trial) -> None:
        """Run the other trials of this request and dependency last, because this one has left the service broken."""
        self._fatal_targets.add((trial.request, trial.dependency))

    def _rank(self, trial: Trial) -> tuple[bool, bool, _Priority, Stage, int]:
        """Order trials by stage, but put those last that are slow or unlikely to show anything new.

        Each trial of a step costs runs of its flow, so time is often short. Those at its commits therefore come first.
        Only the single failures of other requests precede them, which are quick and must meet no open circuit breaker.
        """
        profile = self._knowledge.profiles[trial.request]
        turn = self._turns[trial.key]
        if profile.is_command:
            is_deferred = turn >= _FIRST_COMMAND_TRIALS
        else:
            is_deferred = trial.stage is Stage.HELD_CALL and turn >= _FIRST_HELD_CALLS
        is_housekeeping = trial.key in self._housekeeping_trials
        # Single failures keep their turn, since a slow recovery is excused once a circuit breaker may have opened.
        is_deferred |= is_housekeeping and trial.stage is Stage.LASTING_FAILURE
        is_fatal = (trial.request, trial.dependency) in self._fatal_targets
        is_step = profile.kind is RequestKind.STEP
        needs_restart = trial.preparation is Preparation.RESTART or (trial.procedure is Procedure.CRASH and not is_step)
        # A mere duplicate may break the user's invariant, which ends the scan.
        is_last = needs_restart or (trial.is_repetition and self._knowledge.has_invariant)
        position = self._positions.get(trial.key, int(is_housekeeping))
        return (is_last, is_deferred or is_fatal, self._priority(trial, is_step=is_step), trial.stage, position)

    def _priority(self, trial: Trial, *, is_step: bool) -> _Priority:
        if trial.is_repetition:
            return _Priority.CRASH if trial.procedure is Procedure.CRASH else _Priority.REPETITION
        if not is_step and trial.stage is Stage.SINGLE_FAILURE:
            return _Priority.QUICK_FAILURE
        return _Priority.COMMIT_OF_STEP if trial.key in self._commit_trials else _Priority.OTHER

    def _launch_rank(self, trial: Trial) -> tuple[int, int]:
        """Order trials so that held calls block as few of the later launches as possible.

        Each request and dependency gets one trial before any gets a second, since a pool may have few connections.
        Later calls are held first, because a request can still reach its earlier calls then, but not the reverse.
        """
        dependencies = list(dict.fromkeys(name for name, _ in self._knowledge.profiles[trial.request].all_calls))
        return (self._turns[trial.key], -dependencies.index(trial.dependency))


def _interrupts_commit_of_step(trial: Trial, knowledge: Knowledge) -> bool:
    """Return whether a step's call fails that begins the writes of an essential transaction, or commits them."""
    profile = knowledge.profiles[trial.request]
    if profile.kind is not RequestKind.STEP or trial.stage not in (Stage.SINGLE_FAILURE, Stage.LASTING_FAILURE):
        return False
    essential_keys = {write.key for write in essential_writes(profile, knowledge.working_profiles)}
    transactions = (
        each for each in normal_transactions(profile) if not essential_keys.isdisjoint(map(call_key, each.writes))
    )
    calls = (call for each in transactions for call in (each.writes[0], each.commit) if call)
    return (trial.dependency, trial.call) in map(call_key, calls)
