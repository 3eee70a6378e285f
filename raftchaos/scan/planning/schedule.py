"""The order of the pending trials of requests, and their division into batches.

A batch consists of the best trial and of those that can share its runs: the trials with the same priority at the other
steps of its flow. All queues are heaps from which finished trials are removed lazily, so a choice takes the same time
however many trials are pending.
"""

import heapq
import itertools
from collections import Counter, defaultdict
from collections.abc import Container, Hashable, Sequence
from typing import Final, NamedTuple

from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.paths import can_share_run
from raftchaos.scan.planning.priorities import Priorities, Priority, Rank
from raftchaos.scan.results.sites import SiteKind

_MAX_OVERLAPPING_TRIALS: Final = 24
"""The number of trials whose calls are held at once. Each needs two faults, and a session allows 64."""
_MAX_TRIALS_PER_QUEUE: Final = 40
"""The most trials that one request and dependency have in a batch. Each batch ends with a send without faults."""


class _Urgency(NamedTuple):
    """The part of the order that all trials of a batch have in common."""

    may_end_scan: bool
    """Whether the trial may break the user's invariant, as by a duplicate or an unfinished job.

    No trial can run after that, so such trials come last.
    """
    is_postponed: bool
    priority: Priority


class _Entry(NamedTuple):
    """A trial in a heap. Its number is unique, so trials themselves are never compared."""

    urgency: _Urgency
    rank: Rank
    number: int
    trial: Trial


class _HeldCallEntry(NamedTuple):
    """A trial in a heap of those that may overlap.

    They are ordered so that held calls block as few of the later launches as possible. Each request and dependency gets
    one trial before any gets a second, since a pool may have few connections. Later calls are held first, because a
    request can still reach its earlier calls then, but not the reverse.
    """

    priority: Priority
    launch_order: tuple[int, int]
    number: int
    trial: Trial


class Schedule:
    """The queues of the pending trials."""

    def __init__(self, knowledge: Knowledge, priorities: Priorities) -> None:
        self._knowledge = knowledge
        self._priorities = priorities
        self._numbers = itertools.count()
        self._all_trials: list[_Entry] = []
        self._shared: defaultdict[Hashable, defaultdict[Hashable, list[_Entry]]] = defaultdict(
            lambda: defaultdict(list)
        )
        """The queues of trials that share runs: by `_batch_key`, and then by request, dependency and pair."""
        self._held_calls: defaultdict[Hashable, list[_HeldCallEntry]] = defaultdict(list)
        """The trials that may overlap, by their `_batch_key`."""
        self._held_call_counts: Counter[tuple[str, str]] = Counter()
        self._separations: dict[bytes, int] = {}
        """The group of each trial that `separate` has moved, by its key. Only trials of one group may share a batch."""
        self._fatal_targets: set[tuple[str, str]] = set()

    def add(self, trials: Sequence[Trial]) -> None:
        """Add trials that have become pending."""
        self._priorities.add(trials)
        for trial in trials:
            self._push(trial)

    def next_batch(self, pending: Container[bytes]) -> list[Trial]:
        """Return the best trials that can run together, the best first. `pending` has the key of at least one."""
        while self._all_trials[0].trial.key not in pending:
            heapq.heappop(self._all_trials)
        best = self._all_trials[0].trial
        if best.impact is Impact.HELD_CALL:
            return self._overlapping_trials(best, pending)
        key = self._batch_key(best)
        if key is None:
            return [best]
        entries = []
        for queue in self._shared[key].values():
            entries += self._peek(queue, _MAX_TRIALS_PER_QUEUE, key, pending)
        return [entry.trial for entry in sorted(entries)]

    def separate(self, trials: Sequence[Trial]) -> None:
        """Split trials that have interfered with each other into groups that never share a batch.

        They are split by dependency or, if they all have the same, into two halves.
        """
        dependencies = list(dict.fromkeys(trial.dependency for trial in trials))
        part_numbers: defaultdict[int, int] = defaultdict(lambda: next(self._numbers))
        for position, trial in enumerate(trials):
            part = dependencies.index(trial.dependency) if len(dependencies) > 1 else 2 * position // len(trials)
            self._separations[trial.key] = part_numbers[part]
        self.add(trials)

    def postpone_similar(self, trial: Trial) -> None:
        """Run the other trials of this request and dependency last, because this one has left the service broken."""
        if (trial.request, trial.dependency) in self._fatal_targets:
            return
        self._fatal_targets.add((trial.request, trial.dependency))
        trials = {entry.trial.key: entry.trial for entry in sorted(self._all_trials)}
        self._all_trials.clear()
        self._shared.clear()
        self._held_calls.clear()
        self._held_call_counts.clear()
        for waiting in trials.values():
            self._push(waiting)

    def _push(self, trial: Trial) -> None:
        entry = _Entry(self._urgency(trial), self._priorities.rank_of(trial), next(self._numbers), trial)
        heapq.heappush(self._all_trials, entry)
        key = self._batch_key(trial)
        if trial.impact is Impact.HELD_CALL:
            self._held_call_counts[trial.request, trial.dependency] += 1
            turn = self._held_call_counts[trial.request, trial.dependency]
            position = self._knowledge.profiles[trial.request].all_dependencies.index(trial.dependency)
            held_call = _HeldCallEntry(entry.urgency.priority, (turn, -position), entry.number, trial)
            heapq.heappush(self._held_calls[key], held_call)
        elif key is not None:
            heapq.heappush(self._shared[key][trial.request, trial.dependency, trial.pair], entry)

    def _urgency(self, trial: Trial) -> _Urgency:
        priority = self._priorities.priority_of(trial)
        # A dependency has only one trial of each kind, and would stay untested without it.
        is_indispensable = self._priorities.can_restart and priority.site_kind is SiteKind.DEPENDENCY
        return _Urgency(
            may_end_scan=(trial.is_repetition or trial.follows_response) and self._knowledge.has_invariant,
            is_postponed=(trial.request, trial.dependency) in self._fatal_targets and not is_indispensable,
            priority=priority,
        )

    def _batch_key(self, trial: Trial) -> Hashable | None:
        """Return a value that is equal for trials that may be in one batch, or None if a trial runs alone."""
        urgency = self._urgency(trial)
        separation = self._separations.get(trial.key)
        profile = self._knowledge.profiles[trial.request]
        # More held calls in a batch take no more time, so their priority is ignored.
        if trial.impact is Impact.HELD_CALL:
            # If writing requests overlapped, a broken invariant could not be charged to one of them.
            is_alone = self._knowledge.has_invariant and profile.writes
            return (urgency.is_postponed, separation, trial.key if is_alone else None)
        # The user's verification and a replay need each trial by itself.
        if separation is not None or self._knowledge.has_invariant or self._knowledge.is_replay:
            return None
        if trial.pair is not None:
            return (urgency, profile.flow)
        if urgency.priority is Priority.FIRST_OUTAGE or not can_share_run(trial, profile):
            return None  # The first outage of a dependency runs alone, because it first fills the pool.
        # The copies of a step need a run of its flow, even if a standalone request has replaced it.
        needs_flow = not profile.is_concurrent or (trial.is_repetition and profile.flow is not None)
        return (urgency, needs_flow, profile.flow if needs_flow else profile.name)

    def _overlapping_trials(self, best: Trial, pending: Container[bytes]) -> list[Trial]:
        key = self._batch_key(best)
        entries = self._peek(self._held_calls[key], _MAX_OVERLAPPING_TRIALS, key, pending)
        entries.sort(key=lambda entry: (entry.launch_order, entry.number))
        return [entry.trial for entry in entries]

    def _peek[EntryT: (_Entry, _HeldCallEntry)](
        self, heap: list[EntryT], count: int, key: Hashable, pending: Container[bytes]
    ) -> list[EntryT]:
        """Return the best entries of a heap, and remove those on the way that are finished or have another key now."""
        entries: dict[bytes, EntryT] = {}
        while heap and len(entries) < count:
            entry = heapq.heappop(heap)
            if entry.trial.key in pending and self._batch_key(entry.trial) == key:
                entries.setdefault(entry.trial.key, entry)
        for entry in entries.values():
            heapq.heappush(heap, entry)
        return list(entries.values())
