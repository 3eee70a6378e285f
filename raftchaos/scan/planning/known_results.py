"""Recognizes a trial whose result is known, because an earlier one was the same experiment.

If a call has failed once and the request has not made it again, a lasting failure would have met nothing else. That is
no guess about similar code: the trace shows that both faults select the same calls. Likewise, a second copy that has
waited for a lock of the first would wait there again wherever else the first is held while it has that lock. And a
reset that has cut off a whole Redis transaction, which its client had sent at once, would do so at any of its commands.

The checks then judge the earlier history. The trial runs after all if one of them sees a new weakness, in a replay, and
with `--verify`, which sees more than the trace does.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from msgspec import structs

from raftchaos.common.records.record import pack
from raftchaos.proxy.results.calls import Call, CallOutcome, CallProtocol
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.writes import resource_of, stored_writes
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.transactions import may_write, split_transactions
from raftchaos.scan.model.trials import Preparation, Trial
from raftchaos.scan.planning.paths import selected_calls

_MAX_CALLS: Final = 200_000
"""The limit on the calls in all kept histories. This many take about 80 MB."""
_LOCK_HANDOVER_SECONDS: Final = 0.25
"""The time after a commit within which a call ends if it has waited for that transaction's lock.

A call that is merely slow ends at a time that is unrelated to the commit.
"""


class KnownResults:
    """Keeps the histories that can stand for other trials of the same kind."""

    def __init__(self) -> None:
        self._histories: defaultdict[bytes, list[History]] = defaultdict(list)
        self._cut_transactions: defaultdict[tuple[str, str], list[History]] = defaultdict(list)
        """The histories in which a reset has cut off a Redis transaction, by request and dependency."""
        self._call_count = 0

    def remember(self, history: History) -> None:
        """Keep a history if its trace is complete, and if the service has recovered at once."""
        key = _key_without_position(history.trial)
        is_complete = history.gap is None and history.has_response
        has_recovered = not (history.recovery.needs_restart or history.recovery.failed_requests)
        if key is not None and is_complete and has_recovered and self._call_count < _MAX_CALLS:
            self._histories[key].append(history)
            self._call_count += len(history.trace) + len(history.later_calls)
            if _cut_off_calls(history):
                self._cut_transactions[history.trial.request, history.trial.dependency].append(history)

    def forget(self, trial: Trial) -> None:
        """Drop the histories of a trial and of similar trials, as when the trial turns out to have done damage."""
        if (key := _key_without_position(trial)) is not None:
            self._histories.pop(key, None)
            self._cut_transactions.pop((trial.request, trial.dependency), None)

    def history_of(self, trial: Trial, usual_calls: Sequence[Call] = ()) -> History | None:
        """Return the history that a trial would have, or None if it has to run.

        Args:
            usual_calls: The calls of a send without faults.
        """
        key = _key_without_position(trial)
        if key is None:
            return None
        is_same_experiment = _meets_same_lock if trial.procedure is ProcedureName.RACE else _selects_same_calls
        for history in self._histories.get(key, ()):
            if is_same_experiment(trial, history):
                return replace(history, trial=trial)
        if trial.has_fault("reset_peer"):
            for history in self._cut_transactions.get((trial.request, trial.dependency), ()):
                selected = selected_calls(trial, history.trace)
                is_cut_off = len(selected) == 1 and selected[0] in _cut_off_calls(history)
                # A fault that counts calls may have met another transaction, such as one of a reconnecting client.
                if is_cut_off and _selected_commands(trial, history.trace) == _selected_commands(trial, usual_calls):
                    return _with_fault_at(selected[0], replace(history, trial=trial))
        return None


def _selected_commands(trial: Trial, calls: Sequence[Call]) -> list[str]:
    """Return the names of the calls in the transaction that the fault of a trial would meet first."""
    for target in selected_calls(trial, calls)[:1]:
        for transaction in split_transactions(calls):
            if target in transaction.calls:
                return [call.name for call in transaction.calls]
    return []


def _cut_off_calls(history: History) -> list[Call]:
    """Return the unanswered commands of the Redis transaction that a single reset has hit after EXEC had been sent."""
    affected = [call for call in history.trace if call.fault_ids]
    if not history.trial.has_fault("reset_peer") or len(affected) != 1:
        return []
    (hit,) = affected
    transaction = next((each for each in split_transactions(history.trace) if hit in each.calls), None)
    if hit.protocol is not CallProtocol.REDIS or transaction is None or transaction.commit is None:
        return []
    return [call for call in transaction.calls if call.outcome is CallOutcome.CONNECTION_LOST]


def _with_fault_at(target: Call, history: History) -> History:
    """Return a history whose only fault is attributed to `target`, where the checks of another trial expect it."""
    fault_ids = next(call.fault_ids for call in history.trace if call.fault_ids)

    def moved(calls: Iterable[Call]) -> tuple[Call, ...]:
        return tuple(structs.replace(call, fault_ids=fault_ids if call.id == target.id else ()) for call in calls)

    return replace(history, calls=moved(history.calls), trace=moved(history.trace))


def _selects_same_calls(trial: Trial, history: History) -> bool:
    selected = selected_calls(trial, history.trace)
    has_met_faults = bool(selected) and all(call.fault_ids for call in selected)
    return has_met_faults and selected == selected_calls(history.trial, history.trace)


def _meets_same_lock(trial: Trial, history: History) -> bool:
    """Return whether a race would repeat an earlier one, because the second copy would wait for the same lock.

    The two races then differ only in where the first copy is held while it has that lock. The second copy must not have
    stored anything before it waits. Between the two hold points, the first copy must do nothing that the second could
    see.
    """
    assert history.hold is not None, "the race has taken effect"
    released_at = history.hold.released_at
    held = history.affected_calls[0]
    second_calls = [call for call in history.trace if call.id > held.id and call.started_at < released_at]
    done = [call for call in second_calls if (call.ended_at or math.inf) < released_at]
    first_calls = [call for call in history.trace if call not in second_calls]
    target = next(iter(selected_calls(trial, first_calls)), None)
    transaction = next((each for each in split_transactions(first_calls) if held in each.calls), None)
    if transaction is None or transaction.commit is None or target not in transaction.calls:
        return False
    commit = transaction.commit
    handover_end = (commit.ended_at or 0.0) + _LOCK_HANDOVER_SECONDS
    waiting = [call for call in second_calls if commit.started_at <= (call.ended_at or 0.0) <= handover_end]
    start, end = sorted((held.id, target.id))
    before = [call for call in transaction.calls if call.id < start]
    between = [call for call in first_calls if start <= call.id < end]
    if target.id < held.id and _claims(between) & _claims(waiting):  # Only the same statement needs the same lock.
        digests = {call.digest for call in waiting}
        before = [call for call in before if call.digest in digests and (call.takes_lock or call.rows_changed)]
    is_visible = _claims(between) & _claims(done) or _claims(call for call in between if call not in transaction.calls)
    return bool(_claims(waiting) & _claims(before)) and not is_visible and not stored_writes(done)


def _claims(calls: Iterable[Call]) -> set[tuple[str, str]]:
    """Return the tables and other resources that some calls write or lock."""
    return {resource_of(call) for call in calls if may_write(call) or call.takes_lock}


def _key_without_position(trial: Trial) -> bytes | None:
    """Return a value that is equal for trials that differ only in the calls that their fault selects.

    Return None unless the trial is a race, or a plain send with a single fault.
    """
    if trial.procedure is ProcedureName.RACE:
        return pack((trial.request, trial.dependency))
    is_plain = trial.procedure is ProcedureName.SEND and trial.preparation is Preparation.NONE and not trial.context
    if not is_plain or len(trial.faults) != 1:
        return None
    (fault,) = trial.faults
    parameters = dict(fault.parameters)
    if parameters.pop("call", {}).get("name") != trial.call:
        return None
    return pack((trial.site, fault.type, parameters))
