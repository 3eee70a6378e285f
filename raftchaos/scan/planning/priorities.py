"""Rates the trials of requests, so that a scan has done its most valuable trials whenever it stops.

A scan covers all parts of a service before it tests any of them in depth. It proceeds in rounds:

1. Each writing request gets its most promising race and one retry, each pair one race in each order, and each
   dependency one outage (`first_round`). Each flow also gets one restart and one long outage for a job. These trials
   are planned and run as soon as their flow has been learned.
2. Each writing request gets a few further races and retries, and each dependency hangs and fails over. Further restarts
   and long outages follow.
3. The commit points and the pairs get all of their remaining trials.
4. Each other call gets a reset and an error reply.
"""

from collections.abc import Sequence
from enum import IntEnum, auto
from typing import Final, NamedTuple

from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol
from raftchaos.scan.history.effects import normal_transactions
from raftchaos.scan.history.writes import is_outside_write
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import CallKey, RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import DATA_KINDS, Transaction, returns_data
from raftchaos.scan.model.trials import Impact, Preparation, Trial
from raftchaos.scan.planning import after_response, repetitions
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.planning.paths import can_share_run, closes_connections, faulted_call
from raftchaos.scan.results.sites import SiteKind

_TURNS_IN_SECOND_ROUND: Final = 6
"""The number of races and retries that a request has had by the end of the second round."""


class Priority(IntEnum):
    """The priorities of trials, from the first to the last."""

    # ---- The second round
    PROMISING_COMMIT_POINT = auto()
    CALL_BEFORE_DEPENDENCIES = auto()
    """A single failure at a call of a service that cannot be restarted.

    It precedes the heavier faults, after which a slow recovery could not be told from an open circuit breaker.
    """
    FIRST_RESET = auto()
    """The first reset of a single call at a dependency.

    It precedes the outage, because a finding shows its first trial, and only a single call has a line of code.
    """
    FIRST_OUTAGE = auto()
    FIRST_SLOW_FAULT = auto()
    """A dependency hangs or fails over."""
    AFTER_RESPONSE = auto()
    """The service is restarted after a step, or the dependency of a job is down for long."""
    # ---- The third round
    COMMIT_POINT = auto()
    NEIGHBORS = auto()
    TWO_USERS = auto()
    POSSIBLE_COMMIT_POINT = auto()
    """A fault at a call that may not be a commit point.

    The call may only read (as the SELECT of a function may), maintain a cache or a job queue, or send a mail after the
    response.
    """
    CRASH = auto()
    # ---- The fourth round
    CALL = auto()
    SLOW_CALL = auto()
    """The trial needs a run of its own, or takes seconds, as when it waits for the work that follows a response."""
    COLD_CALL = auto()
    """The trial needs a restart."""
    OPTIONAL = auto()

    @property
    def round_number(self) -> int:
        """The round in which a trial runs, unless the first round has chosen it."""
        if self < Priority.COMMIT_POINT:
            return 2
        return 3 if self < Priority.CALL else 4

    @property
    def site_kind(self) -> SiteKind:
        """The kind of site for whose coverage a trial counts."""
        return _SITE_KINDS.get(self, SiteKind.CALL)


_SITE_KINDS: Final = {
    Priority.PROMISING_COMMIT_POINT: SiteKind.COMMIT_POINT,
    Priority.COMMIT_POINT: SiteKind.COMMIT_POINT,
    Priority.POSSIBLE_COMMIT_POINT: SiteKind.COMMIT_POINT,
    Priority.CRASH: SiteKind.COMMIT_POINT,
    Priority.FIRST_RESET: SiteKind.DEPENDENCY,
    Priority.FIRST_OUTAGE: SiteKind.DEPENDENCY,
    Priority.FIRST_SLOW_FAULT: SiteKind.DEPENDENCY,
    Priority.AFTER_RESPONSE: SiteKind.EVENT,
    Priority.NEIGHBORS: SiteKind.PAIR,
    Priority.TWO_USERS: SiteKind.PAIR,
}


class Rank(NamedTuple):
    """The key by which the trials of one priority are sorted."""

    is_plain: bool
    """Whether the trial sends its request only once. Races and retries find the most."""
    turn: int
    """The position among the request's repetitions or optional trials.

    Sorting by it gives each request one such trial before any request gets two.
    """
    request_position: int
    stores_data: bool = False
    """Whether the request has stored anything before its fault.

    Trials that store nothing come first, because their step can be sent again in the same run.
    """
    is_outage: bool = False
    """Whether the trial may break a pool, whose recovery takes a send that succeeds."""
    keeps_connection: bool = False
    """Whether the trial leaves its connection open.

    Such trials run one after the other, because the request must be verified before another trial closes that
    connection.
    """
    call_position: int = 0
    impact: Impact = Impact.SINGLE_FAILURE
    is_error_reply: bool = False


class _FirstTrials(NamedTuple):
    """The priorities that go only to the first trial of a kind, and that have been assigned already."""

    kinds: set[tuple[str, Priority, ProcedureName]]
    """The dependency, the priority and the procedure of each trial that stands for a whole dependency."""
    senders: dict[CallKey, str]
    """For each outside write that follows a response, the request in which it counts as a commit point."""


class Priorities:
    """Gives each trial its priority and its rank, which never change afterward.

    Some priorities go only to the first trial of a kind, so they depend on the trials that were added before.

    Args:
        can_restart: Whether a restart can undo the damage of a heavy fault. If not, the quick failures precede those.
    """

    def __init__(self, knowledge: Knowledge, *, can_restart: bool = True) -> None:
        self._knowledge = knowledge
        self.can_restart = can_restart
        self._priorities: dict[bytes, Priority] = {}
        self._ranks: dict[bytes, Rank] = {}
        self._request_positions: dict[str, int] = {}
        self._transactions: dict[str, list[Transaction]] = {}
        self._turns: dict[str, dict[bytes, int]] = {}
        self._first = _FirstTrials(kinds=set(), senders={})

    def add(self, trials: Sequence[Trial]) -> None:
        """Assign a priority and a rank to each of the trials that has none yet."""
        new_trials = [trial for trial in trials if trial.key not in self._priorities]
        if len(self._request_positions) < len(self._knowledge.profiles):
            self._request_positions = {name: position for position, name in enumerate(self._knowledge.profiles)}
        for trial in sorted(new_trials, key=self._is_poor_example):
            self._priorities[trial.key] = self._find_priority(trial, self._first)
            self._ranks[trial.key] = self._find_rank(trial)

    def priority_of(self, trial: Trial) -> Priority:
        """Return the priority of a trial.

        A trial that was never added, such as a prerequisite, is rated on the spot. This does not use up a priority that
        goes only to the first trial of a kind.
        """
        if trial.key in self._priorities:
            return self._priorities[trial.key]
        return self._find_priority(trial, _FirstTrials(set(self._first.kinds), dict(self._first.senders)))

    def rank_of(self, trial: Trial) -> Rank:
        """Return the rank of a trial that has been added."""
        return self._ranks[trial.key]

    def _is_poor_example(self, trial: Trial) -> tuple[bool, bool]:
        """Return a sort key for the trials that compete to be the first of their kind.

        It prefers a standalone request, which is cheaper, and a read or a write, which has a line in the user's code.
        """
        profile = self._knowledge.profiles[trial.request]
        call = profile.all_calls.get((trial.dependency, trial.call))
        return (not profile.is_concurrent, call is not None and not (call.is_regular and call.kind in DATA_KINDS))

    def _find_priority(self, trial: Trial, first: _FirstTrials) -> Priority:
        if trial.is_optional:
            return Priority.OPTIONAL
        if trial.pair is not None:
            return Priority.TWO_USERS if trial.pair.is_of_two_users else Priority.NEIGHBORS
        if trial.follows_response:
            return Priority.AFTER_RESPONSE
        if trial.preparation is Preparation.RESTART:
            return Priority.COLD_CALL
        if trial.procedure is ProcedureName.CRASH:
            return Priority.CRASH
        profile = self._knowledge.profiles[trial.request]
        call = faulted_call(trial, profile)
        transaction = self._transaction_of(call, profile) if call is not None and call.name == trial.call else None
        if trial.is_repetition:
            return self._priority_of_repetition(trial, call, transaction)
        first_call = call if transaction is None else transaction.writes[0]
        is_later_work = first_call is not None and first_call.started_at > profile.last_responded_at
        is_sure = transaction is not None and _surely_commits(transaction, profile)
        if is_sure and transaction is not None and _interrupts_commit(trial, call, transaction):
            if not is_later_work:  # A batch job has no races and no retries, so these are its best trials.
                return Priority.PROMISING_COMMIT_POINT if profile.is_batch_job else Priority.COMMIT_POINT
            if _is_first_sender(trial, transaction, first):
                return Priority.POSSIBLE_COMMIT_POINT
        if not self.can_restart and profile.is_concurrent and trial.impact is Impact.SINGLE_FAILURE:
            return Priority.CALL_BEFORE_DEPENDENCIES
        if (priority := _priority_for_dependency(trial, first)) is not None:
            return priority
        return Priority.CALL if can_share_run(trial, profile) and not is_later_work else Priority.SLOW_CALL

    def _priority_of_repetition(self, trial: Trial, call: Call | None, transaction: Transaction | None) -> Priority:
        profile = self._knowledge.profiles[trial.request]
        if trial.procedure is ProcedureName.CONFLICT and call is not None and _has_conflict_at_commit_too(call):
            return Priority.CALL
        if transaction is not None and not _surely_commits(transaction, profile):
            return Priority.POSSIBLE_COMMIT_POINT
        is_promising = self._turn_of(trial) < _TURNS_IN_SECOND_ROUND
        return Priority.PROMISING_COMMIT_POINT if is_promising else Priority.COMMIT_POINT

    def _find_rank(self, trial: Trial) -> Rank:
        profile = self._knowledge.profiles[trial.request]
        if trial.pair is not None:  # The trials of one pair are planned in the order of their promise.
            return Rank(is_plain=False, turn=0, request_position=self._request_positions[trial.pair.earlier])
        if trial.follows_response:
            turn = after_response.turn_of(trial, self._knowledge)
            return Rank(is_plain=True, turn=turn, request_position=self._request_positions[trial.request])
        call = faulted_call(trial, profile)
        return Rank(
            is_plain=not trial.is_repetition,
            turn=self._turn_of(trial),
            request_position=self._request_positions[trial.request],
            stores_data=call is not None and self._commits_before_fault(trial, call),
            is_outage=trial.impact is Impact.OUTAGE,
            keeps_connection=not closes_connections(trial),
            call_position=0 if call is None else call.id,
            impact=trial.impact,
            is_error_reply=not trial.has_fault("reset_peer"),
        )

    def _turn_of(self, trial: Trial) -> int:
        profile = self._knowledge.profiles[trial.request]
        if trial.is_optional:
            calls = sorted(profile.calls_to(trial.dependency), key=lambda call: call.kind not in DATA_KINDS)
            return [call.name for call in calls].index(trial.call)
        if not trial.is_repetition:
            return 0
        if profile.name not in self._turns:
            in_order = repetitions.in_order(profile, self._knowledge)
            self._turns[profile.name] = {other.key: turn for turn, other in enumerate(in_order)}
        turns = self._turns[profile.name]
        return turns.get(trial.key, len(turns))

    def _commits_before_fault(self, trial: Trial, call: Call) -> bool:
        """Return whether a request has stored anything by the time at which its call fails."""
        reaches_server = trial.has_fault("lose_reply")
        last_executed_id = call.id if reaches_server else call.id - 1
        transactions = self._transactions_of(self._knowledge.profiles[trial.request])
        commits = (transaction.commit for transaction in transactions)
        return any(commit is not None and commit.id <= last_executed_id for commit in commits)

    def _transaction_of(self, call: Call, profile: RequestProfile) -> Transaction | None:
        return next((transaction for transaction in self._transactions_of(profile) if call in transaction.calls), None)

    def _transactions_of(self, profile: RequestProfile) -> list[Transaction]:
        if profile.name not in self._transactions:
            self._transactions[profile.name] = normal_transactions(profile) if profile.writes else []
        return self._transactions[profile.name]


def _is_first_sender(trial: Trial, transaction: Transaction, first: _FirstTrials) -> bool:
    """Return whether a trial's request is the first that causes some outside write after its response.

    Usually one kind of job sends the mails of all requests, and each trial waits seconds for its retry.
    """
    if not any(map(is_outside_write, transaction.writes)):
        return False
    return first.senders.setdefault((trial.dependency, trial.call), trial.request) == trial.request


def _priority_for_dependency(trial: Trial, first: _FirstTrials) -> Priority | None:
    """Return the priority of a trial that is the first of its kind at its dependency, or None for any other trial."""
    if trial.impact is Impact.SINGLE_FAILURE and trial.has_fault("reset_peer"):
        priority = Priority.FIRST_RESET
    elif trial.impact is Impact.OUTAGE:
        priority = Priority.FIRST_OUTAGE
    elif trial.traits.runs_early:
        priority = Priority.FIRST_SLOW_FAULT
    else:
        return None
    kind = (trial.dependency, priority, trial.procedure)
    # The slow faults that do not overlap are planned only once for each client of the dependency.
    is_of_client = priority is Priority.FIRST_SLOW_FAULT and trial.impact is Impact.SLOW
    if kind in first.kinds and not is_of_client:
        return None
    first.kinds.add(kind)
    return priority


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
