"""The order in which the trials of a scan run."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftchaos.core.scan import matrix
from raftchaos.core.scan.checks import CHECKS
from raftchaos.core.scan.knowledge import Knowledge
from raftchaos.core.scan.trials import Stage, Trial
from raftchaos.model.scan.results import CheckName, NotReached, NotReachedReason

MAX_ATTEMPTS: Final = 3
"""How often a trial is run if its faults do not take effect, for example because a background call takes them."""
_MAX_TRIALS: Final = 2000
"""The number of trials that a scan plans. Its default time budget does not suffice for more."""
_FIRST_COMMAND_TRIALS: Final = 4
"""The trials of a command for one dependency and stage that keep their turn, so that each stage gets some time."""
_MAX_OVERLAPPING_TRIALS: Final = 24
"""The number of trials whose calls are held at once. Each needs two faults, and a session allows 64."""


@dataclass(eq=False)
class PlannedTrial:
    """A trial, and the checks that have asked for it. It has none if only the matrix needs it."""

    trial: Trial
    checks: list[CheckName] = field(default_factory=list)
    is_deferred: bool = False
    """Whether the trial runs only after the others, if there is time."""
    attempts: int = 0
    group: int = 0
    """Held calls overlap only within a group."""


class Schedule:
    """The trials that have not finished yet."""

    def __init__(self, knowledge: Knowledge) -> None:
        self._knowledge = knowledge
        self._planned: dict[bytes, PlannedTrial] = {}
        self._similar_trials: Counter[tuple[str, str, Stage]] = Counter()
        self._last_group = 0
        self._fatal_targets: set[tuple[str, str]] = set()
        self.pending: list[PlannedTrial] = []
        self.impossible: dict[NotReached, None] = {}
        """The checks that cannot be made, as an ordered set."""

    @property
    def planned_count(self) -> int:
        return len(self._planned)

    def next_batch(self) -> list[PlannedTrial]:
        """Return the next trial, or several whose held calls may overlap, or none at the end of the scan.

        The trials stay pending until `finish` is called for them.
        """
        if not self.pending:
            self._plan()
        if not self.pending:
            return []
        first = min(self.pending, key=self._rank)
        if first.trial.stage is not Stage.HELD_CALL:
            return [first]
        overlapping = [
            planned
            for planned in self.pending
            if self._rank(planned) == self._rank(first) and planned.group == first.group
        ]
        return self._in_launch_order(overlapping)[:_MAX_OVERLAPPING_TRIALS]

    def finish(self, planned: PlannedTrial) -> None:
        self.pending.remove(planned)

    def separate(self, batch: Sequence[PlannedTrial]) -> None:
        """Keep trials that have disturbed each other apart: by dependency or, if they have only one, in two halves."""
        dependencies = list(dict.fromkeys(planned.trial.dependency for planned in batch))
        for position, planned in enumerate(batch):
            part = dependencies.index(planned.trial.dependency) if len(dependencies) > 1 else 2 * position // len(batch)
            planned.group = self._last_group + 1 + part
        self._last_group = max((planned.group for planned in batch), default=self._last_group)

    def postpone_similar(self, trial: Trial) -> None:
        """Run the other trials of this request and dependency last, because this one has left the service broken."""
        self._fatal_targets.add((trial.request, trial.dependency))

    def _rank(self, planned: PlannedTrial) -> tuple[bool, Stage]:
        trial = planned.trial
        return (planned.is_deferred or (trial.request, trial.dependency) in self._fatal_targets, trial.stage)

    def _plan(self) -> None:
        for profile in self._knowledge.working_profiles:
            for check in CHECKS:
                for dependency in profile.dependencies:
                    for item in check.plan(profile, dependency, self._knowledge):
                        if isinstance(item, Trial):
                            self._add(item, check.name)
                        else:
                            self.impossible[NotReached(item, check.name, profile.name, dependency)] = None
            for trial in matrix.plan(profile, self._knowledge):
                self._add(trial, None)

    def _add(self, trial: Trial, check: CheckName | None) -> None:
        if trial.key not in self._planned:
            if len(self._planned) >= _MAX_TRIALS:
                self.impossible[NotReached(NotReachedReason.TOO_MANY_CALLS, check, trial.request, trial.dependency)] = (
                    None
                )
                return
            similar = (trial.request, trial.dependency, trial.stage)
            self._similar_trials[similar] += 1
            is_slow = not self._knowledge.profiles[trial.request].is_concurrent
            is_deferred = is_slow and self._similar_trials[similar] > _FIRST_COMMAND_TRIALS
            self._planned[trial.key] = PlannedTrial(trial, is_deferred=is_deferred)
            self.pending.append(self._planned[trial.key])
        checks = self._planned[trial.key].checks
        if check is not None and check not in checks:
            checks.append(check)

    def _in_launch_order(self, held_trials: Iterable[PlannedTrial]) -> list[PlannedTrial]:
        """Order trials so that held calls block as few of the later launches as possible.

        Each request and dependency gets one trial before any gets a second, since a pool may have few connections.
        Later calls are held first, because a request can still reach its earlier calls then, but not the reverse.
        """
        turns: Counter[tuple[str, str]] = Counter()
        ranks: dict[PlannedTrial, tuple[int, int]] = {}
        for planned in held_trials:
            trial = planned.trial
            position = self._knowledge.profiles[trial.request].dependencies.index(trial.dependency)
            ranks[planned] = (turns[trial.request, trial.dependency], -position)
            turns[trial.request, trial.dependency] += 1
        return sorted(ranks, key=ranks.__getitem__)
