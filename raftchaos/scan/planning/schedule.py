"""The order in which the trials of a scan run. Whenever a scan stops, it has done its most valuable part.

The trials at commits and outside writes come first, then one reset, one outage and one held call for each dependency,
and then the rest from mild to heavy. So a single failure may follow a heavier fault, after which a slow recovery could
be a circuit breaker. If that happens, the service is restarted, and the failure is tried again.
"""

from __future__ import annotations

import itertools
from collections import Counter, deque
from collections.abc import Sequence
from enum import IntEnum, auto
from typing import Final, NamedTuple

from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.scan.history.effects import normal_transactions
from raftchaos.scan.history.transactions import Transaction
from raftchaos.scan.model.profiles import RequestKind, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.trials import Preparation, Procedure, Stage, Trial
from raftchaos.scan.planning import repetitions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.shared_calls import fails_housekeeping_call

_FIRST_HELD_CALLS: Final = 8
"""The held calls of a request that keep their turn. They take a timeout each if the service cannot overlap them."""
_MAX_OVERLAPPING_TRIALS: Final = 24
"""The number of trials whose calls are held at once. Each needs two faults, and a session allows 64."""


class _Priority(IntEnum):
    """The groups of trials, from the first to the last. An outside write counts as a commit."""

    COMMIT = auto()
    """A commit fails. This takes milliseconds, unless the request is a step of a flow."""
    RETRY = auto()
    """The request comes again after a failed commit, or after its success. That shows the most for each run."""
    RACE = auto()
    """A second copy or a worker overtakes the request."""
    COMMIT_OF_STEP = auto()
    OTHER_REPETITION = auto()
    FIRST_RESET = auto()
    """A finding shows its first trial. One at a single call has a line of code, which an outage often lacks."""
    FIRST_OUTAGE = auto()
    FIRST_HELD_CALL = auto()
    """Each dependency gets these three early, since all requests usually share its client and its timeout."""
    CRASH = auto()
    OTHER = auto()


_REPETITION_PRIORITIES: Final = {
    Procedure.REDELIVER: _Priority.RETRY,
    Procedure.RACE: _Priority.RACE,
    Procedure.COMMIT_LATE: _Priority.RACE,
    Procedure.CRASH: _Priority.CRASH,
}


class _Rank(NamedTuple):
    """The key by which trials are sorted. Those with the same rank keep the order in which they were planned."""

    is_last: bool
    is_deferred: bool
    """Whether the trial is slow, or unlikely to show anything new."""
    priority: _Priority
    stage: Stage
    is_housekeeping: bool
    position: tuple[int, ...]
    """The order among the trials that repeat a request."""


class Schedule:
    """A queue of the pending trials of requests. Each trial is ranked once.

    Args:
        can_restart: Whether a restart can undo the damage of a heavy fault. If not, the quick failures all come first.
    """

    def __init__(self, knowledge: Knowledge, *, can_restart: bool = True) -> None:
        self._can_restart = can_restart
        self._transactions: dict[str, list[Transaction]] = {}
        self._knowledge = knowledge
        self._queue: deque[Trial] = deque()
        self._ranks: dict[bytes, _Rank] = {}
        self._turns: dict[bytes, int] = {}
        """The position of each trial among those with the same request, dependency and stage."""
        self._similar_trials: Counter[tuple[str, str, Stage]] = Counter()
        self._groups: dict[bytes, int] = {}
        """Held calls overlap only within a group."""
        self._positions: dict[bytes, tuple[int, ...]] = {}
        self._first_trials: set[tuple[str, _Priority]] = set()
        """The dependencies whose first reset, outage or held call has been chosen."""
        self._fatal_targets: set[tuple[str, str]] = set()

    def next_batch(self, pending: dict[bytes, Trial]) -> list[Trial]:
        """Return the next trial, or several whose held calls may overlap.

        Args:
            pending: At least one trial, by its key. Those that are new since the previous call come last.
        """
        new_keys = list(itertools.takewhile(lambda key: key not in self._ranks, reversed(pending)))
        if new_keys:
            self._add([pending[key] for key in reversed(new_keys)])
        while self._queue[0].key not in pending:
            self._queue.popleft()
        first = self._queue[0]
        if first.stage is not Stage.HELD_CALL:
            return [first]
        # Further held calls take no further time, whatever their priority is.
        overlapping = [
            trial
            for trial in self._queue
            if trial.stage is Stage.HELD_CALL
            and trial.key in pending
            and self._rank(trial).is_deferred == self._rank(first).is_deferred
            and self._groups.get(trial.key) == self._groups.get(first.key)
        ]
        overlapping.sort(key=lambda trial: (self._rank(trial).priority, self._launch_rank(trial)))
        return sorted(overlapping[:_MAX_OVERLAPPING_TRIALS], key=self._launch_rank)

    def is_first_of_dependency(self, trial: Trial) -> bool:
        """Return whether a trial is the outage or the held call that its dependency gets early."""
        return self._ranks[trial.key].priority in (_Priority.FIRST_OUTAGE, _Priority.FIRST_HELD_CALL)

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
        self._queue = deque(sorted(self._queue, key=self._rank))

    def _add(self, trials: Sequence[Trial]) -> None:
        for trial in trials:
            similar = (trial.request, trial.dependency, trial.stage)
            self._turns[trial.key] = self._similar_trials[similar]
            self._similar_trials[similar] += 1
        # A standalone request is the cheaper choice for the first outage and the first held call.
        for trial in sorted(trials, key=lambda trial: not self._knowledge.profiles[trial.request].is_concurrent):
            self._ranks[trial.key] = self._first_rank(trial)
        self._queue = deque(sorted([*self._queue, *trials], key=self._rank))

    def _rank(self, trial: Trial) -> _Rank:
        rank = self._ranks[trial.key]
        return rank._replace(is_deferred=True) if (trial.request, trial.dependency) in self._fatal_targets else rank

    def _first_rank(self, trial: Trial) -> _Rank:
        profile = self._knowledge.profiles[trial.request]
        priority = self._priority(trial, profile)
        turn = self._turns[trial.key]
        if profile.kind is RequestKind.STEP:
            # A job queue makes the same calls for each job, and each lost job costs a wait of seconds.
            is_minor = not trial.is_repetition and _is_at_minor_redis_call(trial, profile)
            is_deferred = is_minor and not _is_at_first_call_of_name(trial)
        else:
            is_deferred = trial.stage is Stage.HELD_CALL and turn >= _FIRST_HELD_CALLS
        is_housekeeping = not trial.is_repetition and fails_housekeeping_call(trial, self._knowledge)
        is_slow_crash = trial.procedure is Procedure.CRASH and profile.kind is not RequestKind.STEP
        # A mere duplicate may break the user's invariant, which ends the scan.
        may_end_scan = trial.is_repetition and self._knowledge.has_invariant
        return _Rank(
            is_last=trial.preparation is Preparation.RESTART or is_slow_crash or may_end_scan,
            is_deferred=is_deferred or (is_housekeeping and trial.stage is Stage.LASTING_FAILURE),
            priority=priority,
            stage=trial.stage,
            is_housekeeping=is_housekeeping,
            position=self._position(trial, profile) if trial.is_repetition else (),
        )

    def _priority(self, trial: Trial, profile: RequestProfile) -> _Priority:
        if trial.procedure is Procedure.RETRY and trial.has_fault("reset_peer"):
            return _Priority.RETRY
        if profile.kind is RequestKind.STEP and _is_at_minor_redis_call(trial, profile):
            return _Priority.OTHER
        if trial.is_repetition:
            return _REPETITION_PRIORITIES.get(trial.procedure, _Priority.OTHER_REPETITION)
        if profile.name not in self._transactions:
            self._transactions[profile.name] = normal_transactions(profile) if profile.writes else []
        if not self._can_restart and profile.is_concurrent and trial.stage is Stage.SINGLE_FAILURE:
            return _Priority.COMMIT
        if _interrupts_commit(trial, self._transactions[profile.name]):
            return _Priority.COMMIT_OF_STEP if profile.kind is RequestKind.STEP else _Priority.COMMIT
        return self._priority_within_dependency(trial)

    def _priority_within_dependency(self, trial: Trial) -> _Priority:
        """Return an early priority if a trial is the first of its kind at its dependency, and remember that."""
        if trial.stage is Stage.OUTAGE:
            priority = _Priority.FIRST_OUTAGE
        elif trial.procedure is Procedure.HOLD:
            priority = _Priority.FIRST_HELD_CALL
        elif trial.stage is Stage.SINGLE_FAILURE and trial.has_fault("reset_peer"):
            priority = _Priority.FIRST_RESET
        else:
            return _Priority.OTHER
        if (trial.dependency, priority) in self._first_trials or fails_housekeeping_call(trial, self._knowledge):
            return _Priority.OTHER
        self._first_trials.add((trial.dependency, priority))
        return priority

    def _position(self, trial: Trial, profile: RequestProfile) -> tuple[int, ...]:
        """Order the requests from the last to the first, because the early steps of a flow mostly prepare."""
        if trial.key not in self._positions:
            request_position = -len(self._positions)
            for position, other in enumerate([*repetitions.in_order(profile), trial]):
                self._positions.setdefault(other.key, (request_position, position))
        return self._positions[trial.key]

    def _launch_rank(self, trial: Trial) -> tuple[int, int]:
        """Order trials so that held calls block as few of the later launches as possible.

        Each request and dependency gets one trial before any gets a second, since a pool may have few connections.
        Later calls are held first, because a request can still reach its earlier calls then, but not the reverse.
        """
        dependencies = list(dict.fromkeys(name for name, _ in self._knowledge.profiles[trial.request].all_calls))
        return (self._turns[trial.key], -dependencies.index(trial.dependency))


def _is_at_minor_redis_call(trial: Trial, profile: RequestProfile) -> bool:
    """Return whether a quick trial is at a call to Redis beside a database, other than the first job.

    Caches and job queues make dozens of such writes. At a run of the flow each, they would use up the scan's time.
    """
    call = profile.all_calls.get((trial.dependency, trial.call))
    if call is None or call.protocol is not CallProtocol.REDIS or trial.stage is Stage.SLOW or not trial.faults:
        return False
    is_first_job = call.example.is_message and _is_at_first_call_of_name(trial)
    return not is_first_job and any(traits_of(other.protocol).is_database for other in profile.calls)


def _is_at_first_call_of_name(trial: Trial) -> bool:
    return "number" not in trial.faults[0].parameters.get("call", {})


def _interrupts_commit(trial: Trial, transactions: Sequence[Transaction]) -> bool:
    """Return whether a commit is reset or loses its reply, or the first or last write of its transaction is reset.

    Checks compare the reactions to those resets. And a finding at a write can be replayed after a fix has removed
    the transaction.
    """
    if trial.procedure is not Procedure.SEND or not trial.has_fault("reset_peer", "lose_reply"):
        return False
    calls = [each.commit for each in transactions if each.commit is not None]
    if trial.has_fault("reset_peer"):
        calls += [write for each in transactions for write in (each.writes[0], each.writes[-1])]
    return (trial.dependency, trial.call) in map(call_key, calls)
