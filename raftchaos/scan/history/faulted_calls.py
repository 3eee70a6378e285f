"""The call that a fault has hit: which of several with its name it was, and whether the service has noticed."""

from raftchaos.common.records.record import Count, Record, Texts
from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.scan.history.effects import names_of
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.profiles import CallKey, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import split_transactions


class CallPosition(Record, frozen=True, omit_defaults=True):
    """The place of a call among several of the same name."""

    total: Count
    """How many such calls a normal send makes."""
    number: Count | None = None
    """Its position among those, from 1, if the fault has selected only this one."""
    committed_writes: Texts = ()
    """For a COMMIT, the names of the writes of its transaction."""


def position_of_fault(history: History, profile: RequestProfile) -> CallPosition | None:
    """Return which call of its name the fault of a trial has hit first, or None if the request has only one."""
    trial = history.trial
    namesakes = [call for call in profile.last_calls if call_key(call) == (trial.dependency, trial.call)]
    hit_calls = [call for call in history.affected_calls if call_key(call) == (trial.dependency, trial.call)]
    if len(namesakes) <= 1 or not hit_calls:
        return None
    committed_writes = _writes_committed_by(hit_calls[0], history)
    # The later step of a pair makes other calls than usual when it comes first.
    is_usual_order = trial.pair is None or trial.request == trial.pair.earlier
    number = _selected_number(namesakes, history) if is_usual_order else None
    return CallPosition(len(namesakes), number, committed_writes)


def _writes_committed_by(call: Call, history: History) -> tuple[str, ...]:
    if call.kind is not CallKind.COMMIT:
        return ()
    transactions = (transaction for transaction in split_transactions(history.trace) if call in transaction.calls)
    return next((names_of(transaction.writes) for transaction in transactions), ())


def _selected_number(namesakes: list[Call], history: History) -> int | None:
    """Return the position of the first call that the fault selects, unless it selects all of them."""
    selector = history.trial.faults[0].parameters.get("call", {})
    if selector.keys() <= {"name"}:
        return None
    candidates = [call for call in namesakes if selector.get("after", call.previous_name) == call.previous_name]
    index = selector.get("number", 1) - 1
    return namesakes.index(candidates[index]) + 1 if index < len(candidates) else None


def ignored_conflict(history: History) -> CallKey | None:
    """Return the write at which a deadlock has aborted a transaction, if the service has only gone on to its COMMIT."""
    if not history.affected_calls:
        return None
    aborted = history.affected_calls[0]
    deadlock = traits_of(aborted.protocol).write_conflict
    fault = history.trial.faults[0]
    if deadlock is None or fault.type != deadlock.type or not deadlock.parameters.items() <= fault.parameters.items():
        return None
    later_calls = [call for call in history.trace if call.id > aborted.id and call.connection == aborted.connection]
    boundary_kinds = (CallKind.BEGIN, CallKind.COMMIT, CallKind.ROLLBACK)
    next_boundary = next((call.kind for call in later_calls if call.kind in boundary_kinds), None)
    is_retried = any(call.digest == aborted.digest for call in later_calls)
    return call_key(aborted) if next_boundary is CallKind.COMMIT and not is_retried else None
