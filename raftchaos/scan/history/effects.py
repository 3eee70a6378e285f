"""The effect of a request: the rows, messages, mails and other writes that it makes permanent.

The usual effect is what all normal sends agree on, including the work after the response, and without what the idle
service writes. The checks of data compare the effect of a trial with it.

A client cannot know what became of a commit that got no reply. The scan often can, because it has chosen the fault.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from raftchaos.proxy.results.calls import Assignment, Call, CallKind, CallOutcome, ValueKind
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.sequences import sequences_in
from raftchaos.scan.history.writes import may_manage_queue, stored_writes, surely_writes, transactions
from raftchaos.scan.model.profiles import (
    WARM_SENDS,
    Background,
    CallKey,
    KnownWrite,
    RequestProfile,
    Sample,
    UsualWrite,
    call_key,
)
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.transactions import Transaction, may_write, split_transactions


def with_effect(profile: RequestProfile, samples: Sequence[Sample], background: Background) -> RequestProfile:
    """Return a profile with the effect that its last samples agree on, and with all writes that are known."""
    warm_samples = samples[-WARM_SENDS:]
    writes_per_send = [profile.own_calls(_writes_of(sample), background) for sample in warm_samples]
    delays_per_send = list(map(seconds_after_response, warm_samples))
    effect = []
    # A worker waits for jobs with a blocking call, which ends regularly even if it has taken nothing from the queue.
    regular_writes = (
        write for write in filter(profile.distinct_call, writes_per_send[-1]) if write.kind is not CallKind.BLOCKING
    )
    for key in dict.fromkeys(map(call_key, regular_writes)):
        namesakes_per_send = [[write for write in writes if call_key(write) == key] for writes in writes_per_send]
        if not all(namesakes_per_send):
            continue
        row_counts = set(map(_count_rows, namesakes_per_send))
        usual = UsualWrite(
            example=namesakes_per_send[-1][0],
            count=min(map(len, namesakes_per_send)),
            rows=row_counts.pop() if len(row_counts) == 1 else None,
            has_request_data=all(any(write.has_request_data for write in writes) for writes in namesakes_per_send),
            seconds_after_response=max((delays[key] for delays in delays_per_send if key in delays), default=None),
            fixed_rows=frozenset.intersection(*map(_row_digests, namesakes_per_send)),
            fixed_values=frozenset.intersection(*map(values_of, namesakes_per_send)),
        )
        effect.append(usual)
    all_calls = [*background.calls, *(call for sample in samples for call in sample.calls)]
    sequences = sequences_in([profile.own_calls(sample.calls, background) for sample in warm_samples])
    return with_known_writes(replace(profile, effect=tuple(effect), sequences=sequences), all_calls)


def _writes_of(sample: Sample) -> list[Call]:
    writes = stored_writes(sample.calls)
    return [write for write in writes if not may_manage_queue(write) or (write.ended_at or 0.0) <= sample.responded_at]


def with_known_writes(profile: RequestProfile, calls: Iterable[Call]) -> RequestProfile:
    """Return a profile that also knows the writes among some calls, which were made without faults."""
    writes = {
        KnownWrite(call_key(call), call.updated_columns, call.rows_changed != 0) for call in calls if may_write(call)
    }
    return replace(profile, known_writes=profile.known_writes | writes)


def _row_digests(writes: Sequence[Call]) -> frozenset[str]:
    return frozenset(change.row_digest for write in writes for change in write.changes if change.row_digest)


def values_of(writes: Sequence[Call]) -> frozenset[Assignment]:
    """Return the values that some writes assign, other than times."""
    assignments = (assignment for write in writes for change in write.changes for assignment in change.assignments)
    return frozenset(assignment for assignment in assignments if assignment.kind is not ValueKind.TIME)


def _count_rows(writes: Sequence[Call]) -> int | None:
    counts = [write.rows_changed for write in writes if write.rows_changed is not None]
    return sum(counts) if len(counts) == len(writes) else None


def seconds_after_response(sample: Sample) -> dict[CallKey, float]:
    """Return, for each write that became permanent only after the response, how long that took."""
    delays: dict[CallKey, float] = {}
    for final_call, writes in transactions(sample.calls):
        delay = (final_call.ended_at or sample.watched_until) - sample.responded_at
        for key in (call_key(write) for write in writes if delay > 0 and not may_manage_queue(write)):
            delays[key] = max(delay, delays.get(key, 0.0))
    return delays


@dataclass(frozen=True)
class Effects:
    """The writing transactions of one send, by their results."""

    committed: tuple[Transaction, ...]
    failed: tuple[Transaction, ...]
    unknown: tuple[Transaction, ...]

    @classmethod
    def of(cls, history: History) -> Effects:
        """Return the effects of a trial's request."""
        own_ids = {call.id for call in history.calls}
        transactions = split_transactions(history.trace or history.calls)
        own = [each for each in transactions if any(write.id in own_ids for write in each.attempted_writes)]
        selected = _selected_ids_by_connection(history)
        results = [(each, _is_committed(each, history, selected)) for each in own]
        return cls(
            committed=tuple(each for each, is_committed in results if is_committed),
            failed=tuple(each for each, is_committed in results if is_committed is False),
            unknown=tuple(each for each, is_committed in results if is_committed is None),
        )

    @property
    def stored(self) -> list[Call]:
        """The writes that are permanent, and that changed something."""
        return [write for transaction in self.committed for write in transaction.writes if write.rows_changed != 0]

    @property
    def may_have_stored(self) -> bool:
        """Whether any write is permanent, or may be."""
        return bool(self.stored or self.unknown)

    def missing(self, profile: RequestProfile) -> Counter[CallKey]:
        """Count the writes of the usual effect that were certainly not committed, or that changed no row."""
        writes = (write for transaction in (*self.committed, *self.unknown) for write in transaction.writes)
        usual_counts = Counter({write.key: write.count for write in profile.effect})
        return usual_counts - count_calls(write for write in writes if write.rows_changed != 0)


def _selected_ids_by_connection(history: History) -> dict[int, list[int]]:
    """Return the sorted IDs of the calls that the trial's fault has selected. A retry storm has thousands of them."""
    key = (history.trial.dependency, history.trial.call)
    ids: dict[int, list[int]] = {}
    for call in history.trace or history.calls:
        if call.fault_ids and call_key(call) == key:
            ids.setdefault(call.connection, []).append(call.id)
    return {connection: sorted(selected) for connection, selected in ids.items()}


def _is_committed(transaction: Transaction, history: History, selected: Mapping[int, Sequence[int]]) -> bool | None:
    """Return whether the writes of a transaction are permanent, or None if the trace does not show that.

    `selected` has the calls that the trial's fault has selected. It also cuts off those that are pipelined with them.
    """
    trial = history.trial
    commit = transaction.commit
    if transaction.has_unknown_fate:
        return None
    if commit is None or transaction.is_aborted or commit.outcome is CallOutcome.ERROR:
        return False
    if commit.outcome is CallOutcome.ANSWERED:
        return True
    selected_ids = selected.get(commit.connection, ())
    if trial.loses_reply and commit.id in selected_ids:
        return True
    is_behind_reset = bool(selected_ids) and selected_ids[0] <= commit.id
    # An outage begins before the send, so a commit that it affects has never reached the server.
    is_behind_reset |= not trial.call and bool(commit.fault_ids)
    return False if trial.has_fault("reset_peer") and is_behind_reset else None


def count_calls(calls: Iterable[Call]) -> Counter[CallKey]:
    """Count calls by their dependencies and names."""
    return Counter(map(call_key, calls))


def count_distinct_writes(writes: Iterable[Call]) -> Counter[CallKey]:
    """Count writes by their dependencies and names. Those that share an idempotency key count as one."""
    distinct = {(call_key(write), write.idempotency_key_digest or write.id): write for write in writes}
    return count_calls(distinct.values())


def names_of(calls: Iterable[Call]) -> tuple[str, ...]:
    """Return the distinct names of some calls, in order."""
    return tuple(dict.fromkeys(call.name for call in calls))


def normal_transactions(profile: RequestProfile) -> list[Transaction]:
    """Return the transactions in which a request writes when no fault is active."""
    return [each for each in profile.transactions if each.commit is not None and each.writes]


def left_behind(history: History, profile: RequestProfile) -> list[Call]:
    """Return what a failed request has stored, if that is only a part of its usual writes."""
    effects = Effects.of(history)
    is_partial = history.has_failed and history.trial.sends_once and profile.writes and effects.missing(profile)
    return [write for write in effects.stored if surely_writes(write, profile)] if is_partial else []


def has_abandoned_transaction(history: History) -> bool:
    """Return whether the request has left an SQL transaction open on a connection that the service keeps."""
    own_ids = {call.id for call in history.calls}
    calls = (*history.trace, *history.later_calls)
    for transaction in split_transactions(calls):
        last = transaction.calls[-1]
        if not transaction.is_open or not transaction.attempted_writes or not traits_of(last.protocol).is_sql:
            continue
        if last.id in own_ids and last.connection not in history.closed_connections:
            return True
    return False
