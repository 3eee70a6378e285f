"""The results of trials with several copies of a request, as far as they make further trials needless."""

import math
from collections import Counter
from typing import Final

from raftchaos.common.records.record import pack
from raftchaos.scan.history.effects import normal_transactions
from raftchaos.scan.history.requests import Blocked, History, SecondCopy, is_accepted
from raftchaos.scan.history.writes import stored_writes
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import Background, RequestProfile, call_key
from raftchaos.scan.model.trials import Trial
from raftchaos.scan.planning.paths import faulted_call

_MAX_MISSES: Final = 2
"""How often the fault of a prerequisite may miss its call, as by hitting a background call, before it is given up."""


class RepetitionResults:
    """The results that the procedures of races, retries and crashes share."""

    def __init__(self) -> None:
        self.findings: set[tuple[str, ProcedureName]] = set()
        """The requests that have a finding, each with the procedure of its trial."""
        self.sequential_requests: set[str] = set()
        """The requests whose copies the service handles one at a time, wherever the first one is held."""
        self.blocked_races: dict[bytes, Blocked] = {}
        """The races that send both requests at once, by their keys, each with what its held call has blocked."""
        self.failed_serial_runs: Counter[str] = Counter()
        """The number of failed serial runs of each request.

        It is reset when a trial is given up for lack of serial runs.
        """
        self._effective_trials: set[bytes] = set()
        self._misses: Counter[bytes] = Counter()
        self._calls_without_cleanup: set[bytes] = set()
        self._later_transactions: set[tuple[str, int]] = set()

    def add(self, history: History, profile: RequestProfile) -> None:
        """Take a run with faults into account."""
        trial = history.trial
        if not history.took_effect:
            self._misses[trial.key] += 1
            if _has_responded_without_call(history) and (transaction := _transaction_of(trial, profile)) is not None:
                self._later_transactions.add(transaction)
            return
        self._effective_trials.add(trial.key)
        is_optional = trial.has_fault("reset_peer") and is_accepted(history.outcome)
        if is_optional or (trial.has_fault("lose_reply") and _stops_at_fault(history)):
            self._calls_without_cleanup.add(_call_of(trial))

    def note_blocked_race(self, history: History, blocked: Blocked) -> None:
        """Let a race send both of its requests at once from now on."""
        trial = history.trial
        self.blocked_races[trial.key] = blocked
        # A suspended transaction of SQLite stops the second copy by itself, which says nothing about other calls.
        is_suspended = any(call.fails_if_locked for call in history.affected_calls)
        if blocked is Blocked.SERVICE and trial.pair is None and not is_suspended:
            self.sequential_requests.add(trial.request)

    def has_been_tried(self, trial: Trial) -> bool:
        """Return whether a trial has taken effect, or has missed so often that others should not wait for it."""
        return trial.key in self._effective_trials or self._misses[trial.key] >= _MAX_MISSES

    def is_in_later_work(self, trial: Trial, profile: RequestProfile) -> bool:
        """Return whether a trial's fault is in a transaction that the response is known not to wait for."""
        return bool(self._later_transactions) and _transaction_of(trial, profile) in self._later_transactions

    def has_nothing_to_clean_up(self, trial: Trial) -> bool:
        """Return whether the call of a trial is optional, or its lost reply has left the same data as a kill would."""
        return _call_of(trial) in self._calls_without_cleanup


def blocked_by_hold(history: History, second: RequestProfile, background: Background) -> Blocked | None:
    """Return what the held call of a race has blocked, or None unless that has kept the second request from any work.

    The trace does not show whether the blocked part of the service is its event loop.
    """
    hold = history.hold
    if hold is None or not history.took_effect:
        return None
    if hold.second_copy is SecondCopy.NOT_STARTED:
        return Blocked.SERVICE
    if hold.second_copy is not SecondCopy.WAITING:
        return None
    own_calls = second.own_calls(history.trace, background)
    second_calls = [call for call in own_calls if history.copies[1].sent_at <= call.started_at < hold.released_at]
    held_connections = {call.connection for call in history.affected_calls}
    is_queued = bool(second_calls) and all(call.connection in held_connections for call in second_calls)
    has_reply = any((call.ended_at or math.inf) < hold.released_at for call in second_calls)
    return Blocked.CONNECTION if is_queued and not has_reply else None


def _transaction_of(trial: Trial, profile: RequestProfile) -> tuple[str, int] | None:
    """Return a trial's request, and the ID in its profile of the first call of the transaction with the fault."""
    call = faulted_call(trial, profile)
    for transaction in normal_transactions(profile):
        if call in transaction.calls:
            return profile.name, transaction.calls[0].id
    return None


def _call_of(trial: Trial) -> bytes:
    """Return a value that is equal for trials whose faults select the same call."""
    selector = trial.faults[0].parameters["call"]
    return pack((trial.site, selector.get("after"), selector.get("number")))


def _has_responded_without_call(history: History) -> bool:
    """Return whether a request has caused the call of its fault, but has succeeded before any such call had ended."""
    namesakes = [call for call in history.trace if call_key(call) == (history.trial.dependency, history.trial.call)]
    ends = [call.ended_at or math.inf for call in namesakes]
    return history.outcome.is_good and bool(ends) and min(ends) > history.responded_at


def _stops_at_fault(history: History) -> bool:
    """Return whether the first copy has failed, and has stored nothing after its fault."""
    if len(history.copies) == 1:
        return False
    fault_at = history.affected_calls[0].started_at
    return not any(fault_at < write.started_at < history.copies[1].sent_at for write in stored_writes(history.trace))
