"""The order in which the trials of requests run. Whenever a scan stops, it has done its most valuable part.

The phases follow each other. Within a phase, a flow gets a trial at the nearest step that has one, so that a
single run serves many. At one step, the trials that store nothing come first, because the step can then be sent again.
"""

from __future__ import annotations

import itertools
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from enum import IntEnum, auto
from typing import Any, Final, NamedTuple

from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol
from raftchaos.scan.history.effects import normal_transactions
from raftchaos.scan.history.writes import is_outside_write
from raftchaos.scan.model.profiles import RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import DATA_KINDS, Transaction, returns_data
from raftchaos.scan.model.trials import Impact, Pair, Phase, Preparation, ProcedureName, Trial
from raftchaos.scan.planning import repetitions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.paths import can_share_run, closes_connections, faulted_call

_MAX_OVERLAPPING_TRIALS: Final = 24
"""The number of trials whose calls are held at once. Each needs two faults, and a session allows 64."""


class _Group(IntEnum):
    """The groups of trials, from the first to the last."""

    COMMIT_POINT = auto()
    POSSIBLE_COMMIT_POINT = auto()
    """The call may only read, as a SELECT of a function, keep a cache or a job queue in order, or send a mail later."""
    CRASH = auto()
    CALL_BEFORE_DEPENDENCIES = auto()
    """Without a restart, a slow recovery after a heavier fault could not be told from a circuit breaker."""
    FIRST_RESET = auto()
    """A finding shows its first trial. One at a single call has a line of code, which an outage often lacks."""
    FIRST_OUTAGE = auto()
    FIRST_SLOW_FAULT = auto()
    """A dependency hangs or fails over."""
    NEIGHBORS = auto()
    TWO_USERS = auto()
    CALL = auto()
    SLOW_CALL = auto()
    """The trial needs a run of its own, or takes seconds, as when it waits for the work that follows a response."""
    COLD_CALL = auto()
    """The trial needs a restart."""
    OPTIONAL = auto()


_PHASES: Final = {
    _Group.COMMIT_POINT: Phase.COMMIT_POINTS,
    _Group.POSSIBLE_COMMIT_POINT: Phase.COMMIT_POINTS,
    _Group.CRASH: Phase.COMMIT_POINTS,
    _Group.FIRST_RESET: Phase.DEPENDENCIES,
    _Group.FIRST_OUTAGE: Phase.DEPENDENCIES,
    _Group.FIRST_SLOW_FAULT: Phase.DEPENDENCIES,
    _Group.NEIGHBORS: Phase.PAIRS,
    _Group.TWO_USERS: Phase.PAIRS,
}


class _Rank(NamedTuple):
    """The key by which the trials of one group are sorted."""

    is_plain: bool
    """Whether the trial sends its request only once. Races and retries find the most."""
    turn: int
    """The position among the request's repetitions or optional trials, so that each gets one before any gets two."""
    request: int
    stores_data: bool
    is_outage: bool
    """Whether the trial may break a pool, whose recovery takes a send that succeeds."""
    keeps_connection: bool
    """Such trials follow each other, because the request must be verified before a trial closes their connection."""
    call: int
    impact: Impact
    is_error_reply: bool


class _Queue(NamedTuple):
    """The key of the trials that are postponed together."""

    group: _Group
    request: str
    dependency: str
    pair: Pair | None


class Schedule:
    """The queues of the pending trials.

    Args:
        can_restart: Whether a restart can undo the damage of a heavy fault. If not, the quick failures precede those.
    """

    def __init__(self, knowledge: Knowledge, *, can_restart: bool = True) -> None:
        self._knowledge = knowledge
        self._can_restart = can_restart
        self.is_short_of_time = False
        """Whether the pairs precede the remaining dependencies. They take less time, and find damage to data."""
        self._queues: defaultdict[_Queue, list[Trial]] = defaultdict(list)
        """The trials of each queue, with the next one at the end."""
        self._groups: dict[bytes, _Group] = {}
        self._ranks: dict[bytes, _Rank] = {}
        self._transactions: dict[str, list[Transaction]] = {}
        self._turns: dict[bytes, int] = {}
        self._first_trials: set[tuple[str, _Group, ProcedureName]] = set()
        """The kinds of trial that each dependency gets in the second phase."""
        self._first_senders: dict[tuple[str, str], str] = {}
        """For each outside write that follows a response, the request in which the first phase interrupts it."""
        self._rounds: dict[bytes, int] = {}
        """Held calls overlap only within a round."""
        self._fatal_targets: set[tuple[str, str]] = set()

    def next_batch(
        self, pending: dict[bytes, Trial], distance: Callable[[Trial], Any] = lambda trial: 0
    ) -> list[Trial]:
        """Return the next trial, or several whose held calls may overlap.

        Args:
            pending: At least one trial, by its key. Those that are new since the previous call come last.
            distance: Returns a key that sorts trials by the work that it takes to reach their requests now.
        """
        self._add_new(pending)
        for queue, trials in list(self._queues.items()):
            while trials and trials[-1].key not in pending:
                trials.pop()
            if not trials:
                del self._queues[queue]
        first = min(
            (trials[-1] for trials in self._queues.values()),
            key=lambda trial: (self._priority(trial), distance(trial), self._ranks[trial.key]),
        )
        return self._overlapping_with(first, pending) if first.impact is Impact.HELD_CALL else [first]

    def phase_of(self, trial: Trial) -> Phase:
        """Return the phase of a pending trial."""
        self._add_new({trial.key: trial})
        return _PHASES.get(self._groups[trial.key], Phase.CALLS)

    def separate(self, batch: Sequence[Trial]) -> None:
        """Keep trials that have disturbed each other apart: by dependency or, if they have only one, in two halves."""
        dependencies = list(dict.fromkeys(trial.dependency for trial in batch))
        first_round = 1 + max(self._rounds.values(), default=0)
        for position, trial in enumerate(batch):
            part = dependencies.index(trial.dependency) if len(dependencies) > 1 else 2 * position // len(batch)
            self._rounds[trial.key] = first_round + part

    def postpone_similar(self, trial: Trial) -> None:
        """Run the other trials of this request and dependency last, because this one has left the service broken."""
        self._fatal_targets.add((trial.request, trial.dependency))

    def _priority(self, trial: Trial) -> tuple[bool, bool, bool, _Group]:
        # A mere duplicate may break the user's invariant, which ends the scan.
        may_end_scan = trial.is_repetition and self._knowledge.has_invariant
        # The second phase has only one trial of each kind, and without it the dependency would stay untested.
        is_unique = self._can_restart and _PHASES.get(self._groups[trial.key]) is Phase.DEPENDENCIES
        is_postponed = (trial.request, trial.dependency) in self._fatal_targets and not is_unique
        return (may_end_scan, is_postponed, self._is_overtaken_by_pairs(trial), self._groups[trial.key])

    def _is_overtaken_by_pairs(self, trial: Trial) -> bool:
        is_before_dependencies = _PHASES.get(self._groups[trial.key]) in (Phase.COMMIT_POINTS, Phase.PAIRS)
        return self.is_short_of_time and not is_before_dependencies

    # ---- New trials

    def _add_new(self, pending: dict[bytes, Trial]) -> None:
        keys = list(itertools.takewhile(lambda key: key not in self._groups, reversed(pending)))
        trials = [pending[key] for key in reversed(keys)]
        positions = {name: position for position, name in enumerate(self._knowledge.profiles)} if trials else {}
        for trial in sorted(trials, key=self._is_poor_example):
            self._groups[trial.key] = self._group_of(trial)
            self._ranks[trial.key] = self._rank_of(trial, positions[trial.request])
        for trial in trials:
            self._queues[_Queue(self._groups[trial.key], trial.request, trial.dependency, trial.pair)].append(trial)
        for queue in self._queues.values() if trials else ():
            queue.sort(key=lambda trial: self._ranks[trial.key], reverse=True)

    def _is_poor_example(self, trial: Trial) -> tuple[bool, bool]:
        """Prefer a standalone request, which is cheaper, and a call with data, which has a line in the user's code."""
        profile = self._knowledge.profiles[trial.request]
        call = profile.all_calls.get((trial.dependency, trial.call))
        return (not profile.is_concurrent, call is not None and not (call.is_regular and call.kind in DATA_KINDS))

    def _group_of(self, trial: Trial) -> _Group:
        profile = self._knowledge.profiles[trial.request]
        if trial.is_optional:
            return _Group.OPTIONAL
        if trial.pair is not None:
            return _Group.TWO_USERS if trial.pair.is_of_two_users else _Group.NEIGHBORS
        if trial.preparation is Preparation.RESTART:
            return _Group.COLD_CALL
        if trial.procedure is ProcedureName.CRASH:
            return _Group.CRASH
        call = faulted_call(trial, profile)
        transactions = self._transactions_of(profile) if call is not None and call.name == trial.call else []
        transaction = next((each for each in transactions if call in each.calls), None)
        is_sure = transaction is None or _surely_commits(transaction, profile)
        if trial.procedure is ProcedureName.CONFLICT and call is not None and _has_conflict_at_commit_too(call):
            return _Group.CALL
        if trial.is_repetition:
            return _Group.COMMIT_POINT if is_sure else _Group.POSSIBLE_COMMIT_POINT
        first_call = call if transaction is None else transaction.writes[0]
        is_later_work = first_call is not None and first_call.started_at > profile.last_responded_at
        if is_sure and transaction is not None and _interrupts_commit(trial, call, transaction):
            if not is_later_work:
                return _Group.COMMIT_POINT
            # Usually one kind of job sends the mails of all requests, and each trial waits seconds for its retry.
            is_outside = any(map(is_outside_write, transaction.writes))
            if (
                is_outside
                and self._first_senders.setdefault((trial.dependency, trial.call), profile.name) == profile.name
            ):
                return _Group.POSSIBLE_COMMIT_POINT
        if not self._can_restart and profile.is_concurrent and trial.impact is Impact.SINGLE_FAILURE:
            return _Group.CALL_BEFORE_DEPENDENCIES
        group = _group_if_first(trial)
        # The slow faults that do not overlap are planned only once for each client of the dependency.
        is_of_client = group is _Group.FIRST_SLOW_FAULT and trial.impact is Impact.SLOW
        if group is not None and (is_of_client or (trial.dependency, group, trial.procedure) not in self._first_trials):
            self._first_trials.add((trial.dependency, group, trial.procedure))
            return group
        return _Group.CALL if can_share_run(trial, profile) and not is_later_work else _Group.SLOW_CALL

    def _rank_of(self, trial: Trial, request_position: int) -> _Rank:
        profile = self._knowledge.profiles[trial.request]
        if trial.is_repetition and trial.key not in self._turns:
            for turn, other in enumerate([*repetitions.in_order(profile, self._knowledge), trial]):
                self._turns.setdefault(other.key, turn)
        if trial.is_optional:
            calls = sorted(profile.calls_to(trial.dependency), key=lambda each: each.kind not in DATA_KINDS)
            self._turns[trial.key] = [each.name for each in calls].index(trial.call)
        call = faulted_call(trial, profile)
        commits = [each.commit.id for each in self._transactions_of(profile) if each.commit is not None]
        # The server carries out a call whose reply is lost.
        last_id = -1 if call is None else call.id - (not trial.has_fault("lose_reply"))
        return _Rank(
            is_plain=not trial.is_repetition,
            turn=self._turns.get(trial.key, 0),
            request=request_position,
            stores_data=any(commit_id <= last_id for commit_id in commits),
            is_outage=trial.impact is Impact.OUTAGE,
            keeps_connection=not closes_connections(trial),
            call=0 if call is None else call.id,
            impact=trial.impact,
            is_error_reply=not trial.has_fault("reset_peer"),
        )

    def _transactions_of(self, profile: RequestProfile) -> list[Transaction]:
        if profile.name not in self._transactions:
            self._transactions[profile.name] = normal_transactions(profile) if profile.writes else []
        return self._transactions[profile.name]

    # ---- Held calls

    def _overlapping_with(self, first: Trial, pending: dict[bytes, Trial]) -> list[Trial]:
        """Return the trials of a round of held calls. Further ones take no further time, whatever their phase is.

        They are ordered so that held calls block as few of the later launches as possible. Each request and dependency
        gets one trial before any gets a second, since a pool may have few connections. Later calls are held first,
        because a request can still reach its earlier calls then, but not the reverse.
        """
        counts: Counter[tuple[str, str]] = Counter()
        launch_ranks: dict[bytes, tuple[int, int]] = {}
        for trial in pending.values():
            is_in_round = self._rounds.get(trial.key) == self._rounds.get(first.key)
            if (
                trial.impact is Impact.HELD_CALL
                and is_in_round
                and self._priority(trial)[1] == self._priority(first)[1]
            ):
                dependencies = self._knowledge.profiles[trial.request].dependencies
                counts[trial.request, trial.dependency] += 1
                position = dependencies.index(trial.dependency)
                launch_ranks[trial.key] = (counts[trial.request, trial.dependency], -position)
        chosen = sorted(launch_ranks, key=lambda key: (self._groups[key], launch_ranks[key]))[:_MAX_OVERLAPPING_TRIALS]
        return [pending[key] for key in sorted(chosen, key=launch_ranks.__getitem__)]


def _group_if_first(trial: Trial) -> _Group | None:
    """Return the group that a trial has if it is the first of its kind at its dependency."""
    if trial.impact is Impact.SINGLE_FAILURE and trial.has_fault("reset_peer"):
        return _Group.FIRST_RESET
    if trial.impact is Impact.OUTAGE:
        return _Group.FIRST_OUTAGE
    return _Group.FIRST_SLOW_FAULT if trial.procedure in (ProcedureName.HOLD, ProcedureName.KEEP_SENDING) else None


def _surely_commits(transaction: Transaction, profile: RequestProfile) -> bool:
    """Return whether a transaction stores the request's data, or sends a mail, a job or a call to another service."""
    has_database = any(traits_of(call.protocol).is_database for call in profile.calls)
    return any(
        write.is_message or not (returns_data(write) or (has_database and write.protocol is CallProtocol.REDIS))
        for write in transaction.writes
    )


def _has_conflict_at_commit_too(call: Call) -> bool:
    return call.kind is not CallKind.COMMIT and traits_of(call.protocol).commit_conflict is not None


def _interrupts_commit(trial: Trial, call: Call | None, transaction: Transaction) -> bool:
    """Return whether a commit is reset or loses its reply, or the first write of its transaction is reset.

    Checks compare the reactions to those resets. And a finding at a write can be replayed after a fix has removed
    the transaction.
    """
    if trial.procedure is not ProcedureName.SEND:
        return False
    if trial.has_fault("reset_peer"):
        return call in (transaction.commit, transaction.writes[0])
    return trial.has_fault("lose_reply") and call == transaction.commit
