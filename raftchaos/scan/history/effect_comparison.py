"""The comparison that follows every trial with a single send: which usual writes are missing, and which are repeated.

It reads the trace, and not the kind of fault. So a reset, an error reply, an outage, the first send after a start and a
forced cache miss are judged alike. For the trials that send a request twice, see `serializability`.

After a reconnect or a failover, it covers a request without later work, which could belong to another send. A failover
also needs a first send that succeeds. Calls cannot be attributed while requests overlap, as in a saturation and with
held calls. A writing request that gets over a held call therefore has that trial again, alone. So does one
that may have continued after its transaction had timed out.
"""

from collections.abc import Iterator, Sequence, Set
from typing import NamedTuple

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome, CallProtocol, ValueKind, WriteOperation
from raftchaos.scan.history.effects import Effects, count_calls, values_of
from raftchaos.scan.history.requests import History
from raftchaos.scan.history.writes import is_job, is_outside_write, resource_of, stored_writes
from raftchaos.scan.model.names import has_verb
from raftchaos.scan.model.profiles import SETUP_KINDS, CallKey, RequestProfile, UsualWrite, call_key
from raftchaos.scan.model.protocols import traits_of


class Repetition(NamedTuple):
    """A write that has taken effect more often than in any normal send."""

    write: Call
    times_sent: int
    is_acknowledged: bool
    """Whether the service knew that the first attempt had succeeded. Otherwise it has not got that reply."""
    is_certain: bool
    """Whether it was the same write. One with other content may also report the failure, or reverse the first."""


class EffectComparison:
    """The effect of one send under faults, beside the usual effect of its request and the `essential` part of that."""

    def __init__(self, history: History, profile: RequestProfile, essential: Sequence[UsualWrite] = ()) -> None:
        self.history = history
        self.profile = profile
        self.essential = essential
        self._first_failures = history.affected_calls[:1]
        self.effects = Effects.of(history)
        self.shortfall = self.effects.missing(profile)
        self.missing = [write for write in essential if write.key in self.shortfall]
        self.absent = [write for write in essential if self.shortfall[write.key] >= write.count]
        """The essential writes that are missing altogether, and not only in part."""
        self.later_writes = list(filter(self._follows_failure, self.effects.stored))
        self.failed_transactions = [each for each in self.effects.failed if any(call.fault_ids for call in each.calls)]
        lost_writes = (write for each in self.failed_transactions if each.commit for write in each.attempted_writes)
        self._failed_calls = [*history.affected_calls, *lost_writes]

    def _follows_failure(self, call: Call) -> bool:
        """Return whether a call follows the first failed one. An outage may have closed only idle connections."""
        return all(call.id > failure.id for failure in self._first_failures)

    @property
    def is_meaningful(self) -> bool:
        """Whether the trial `is_comparable`, and has sent the request only once."""
        return self.history.trial.traces_one_send and self.is_comparable

    @property
    def is_comparable(self) -> bool:
        """Whether the trace is that of one send, from which the usual effect can be expected.

        After a forged reply, such as a miss, a service may rightly do less, unless that has only come from a cache.
        """
        trial = self.history.trial
        if not trial.traces_one_send:
            has_later_work = any(write.seconds_after_response is not None for write in self.profile.effect)
            is_alone = trial.traits.ends_with_lone_send and not has_later_work
            return is_alone and self.history.has_all_calls and bool(self.history.trace)
        further_calls = [call for call in self.history.calls if not self.profile.distinct_call(call)]
        reads_source = any(call.kind is CallKind.READ and call.proxy != trial.dependency for call in further_calls)
        is_real = not trial.only_for or trial.context or (reads_source and any(map(self._is_refill, further_calls)))
        return self.history.has_all_calls and bool(is_real)

    def _is_refill(self, call: Call) -> bool:
        is_set = call.protocol is CallProtocol.REDIS and call.kind is CallKind.WRITE and not call.is_message
        return is_set and self.history.trial.only_for is not None

    def has_failed(self, usual: Call) -> bool:
        """Return whether a usual call has met the fault: itself, by its COMMIT, or for lack of a connection."""
        trial = self.history.trial
        is_cut_off = not trial.call or any(call.kind in SETUP_KINDS for call in self._failed_calls)
        return usual.proxy == trial.dependency if is_cut_off else call_key(usual) in map(call_key, self._failed_calls)

    def has_reaction_among(self, writes: Sequence[Call]) -> bool:
        """Return whether one of some writes follows the failure, and is neither usual nor a retry, as a refund."""
        surplus = count_calls(writes) - count_calls(self.profile.last_calls)
        earlier_digests = {write.digest for write in writes if not self._follows_failure(write)}
        return any(
            call_key(write) in surplus and write.digest not in earlier_digests and not self._is_refill(write)
            for write in writes
            if write.proxy != self.history.trial.dependency or not self.profile.distinct_call(write)
        )

    def has_usual_content(self, write: Call) -> bool:
        """Return whether a write is a statement of a normal send, with each value on which all of those agree."""
        namesakes = [call for call in self.profile.last_calls if call_key(call) == call_key(write)]
        if any(call.digest == write.digest for call in namesakes):
            return True
        usual = next((usual for usual in self.profile.effect if usual.key == call_key(write)), None)
        if usual is None or not write.changes or all(call.statement != write.statement for call in namesakes):
            return False
        fixed_columns = {value.column for value in usual.fixed_values}
        return all(value in usual.fixed_values for value in values_of([write]) if value.column in fixed_columns)

    def is_repaired(self, missing_writes: Set[CallKey]) -> bool:
        """Return whether the later steps of the flow make all of some missing writes."""
        return self.history.repair is not None and bool(missing_writes) and missing_writes <= self.history.repair.writes

    def is_surplus_deleted(self, write: Call, surplus_count: int) -> bool:
        """Return whether the later steps of the flow delete the rows that some repetitions of a write have added."""
        if self.history.repair is None or write.rows_changed is None or write.further_changes or write.change is None:
            return False
        surplus = ((write.proxy, write.change.table), surplus_count * write.rows_changed)
        return write.change.operation is WriteOperation.INSERT and surplus in self.history.repair.deleted_rows

    def is_made_up_later(self) -> bool:
        """Return whether the missing writes are made up for after the trial.

        Either later steps of the flow make them, or they are updates or deletions without data of the request, such as
        a clean-up, and a later send has changed more rows than usual.
        """
        if self.is_repaired({write.key for write in self.missing}):
            return True
        usual_rows = {write.key: write.rows for write in self.missing if write.rows is not None}
        later = (write for write in stored_writes(self.history.later_calls) if call_key(write) in usual_rows)
        is_sweep = all(_is_mark(write.example) and not write.has_request_data for write in self.missing)
        return is_sweep and any((write.rows_changed or 0) > usual_rows[call_key(write)] for write in later)

    def has_mark_among(self, calls: Sequence[Call]) -> bool:
        """Return whether any of `calls` updates or deletes rows in a table that the request has written before."""
        records = (write for write in self.effects.stored if not (_is_mark(write) and self._follows_failure(write)))
        return not set(map(resource_of, records)).isdisjoint(map(resource_of, filter(_is_mark, calls)))

    def writes_of_failed_job(self) -> list[Call]:
        """Return the outside writes that later work has made before a failed call, unless that has been made again."""
        # A client that retries without a pause makes thousands of calls, so each name is looked up only once.
        later_calls = (call for call in self.history.calls if not call.fault_ids and self._follows_failure(call))
        if any(map(self.has_failed, {call_key(call): call for call in later_calls}.values())):
            return []
        later_writes = (write for write in self.effects.stored if write.started_at > self.history.responded_at)
        sent = (write for write in later_writes if is_outside_write(write) and not is_job(write))
        last_failure_id = max((failure.id for failure in self.history.affected_calls), default=None)
        return [] if last_failure_id is None else [write for write in sent if write.id < last_failure_id]

    def repetitions(self) -> Iterator[Repetition]:
        """Yield the outside writes, and the writes without a reply, that were made again after a failure."""
        unconfirmed = [write for each in self.effects.committed if each.calls[-1].fault_ids for write in each.writes]
        stored = self.effects.stored
        for write in stored:
            normal = self.profile.distinct_call(write)
            if normal is None or not (write in unconfirmed or is_outside_write(write)):
                continue
            others = [other for other in stored if other is not write and _adds_to(write, other)]
            repeat = next((attempt for attempt in self._further_attempts(write) if attempt in others), None)
            # A repetition may have new content, such as a fresh ID. It then shows only in the number of writes.
            identical_count = 1 + sum(other.digest == write.digest for other in others)
            surplus = max(identical_count - normal.max_repetitions, 1 + len(others) - normal.max_count)
            if repeat is None or surplus <= 0:
                continue
            if write in unconfirmed:
                has_unknown_key = write.is_idempotent and _has_same_key(write, repeat) is None
                is_certain = not (has_unknown_key or self._replaces(write, repeat))
                yield Repetition(write, 1 + surplus, is_acknowledged=False, is_certain=is_certain)
            elif not is_job(write) or repeat.started_at < self.history.responded_at:
                # A job that is enqueued again after the response may be a worker's own retry.
                is_alike = repeat.destinations == write.destinations and self._starts_over(repeat)
                is_certain = repeat.digest == write.digest or is_alike
                yield Repetition(write, 1 + surplus, is_acknowledged=True, is_certain=is_certain)

    def _replaces(self, write: Call, repeat: Call) -> bool:
        """Return whether a retry has first deleted rows of the table, which may be those of the first attempt."""
        retry = (other for other in self.effects.stored if other.connection == repeat.connection)
        later = (change for other in retry if write.id < other.id < repeat.id for change in other.changes)
        deleted = {change.table for change in later if change.operation is WriteOperation.DELETE}
        return any(each.operation is WriteOperation.INSERT and each.table in deleted for each in write.changes)

    def _further_attempts(self, write: Call) -> list[Call]:
        """Return the calls that repeat a write after a failure.

        These are the later calls with the same name and content or, if there are none, the next call with the same
        name.

        Other calls of that name do other work, such as claiming the next job once the first is found to be taken.
        """
        failure_ids = [call.id for call in self.history.affected_calls if call.id >= write.id]
        namesakes = [
            call
            for call in self.history.calls
            if call_key(call) == call_key(write) and any(call.id > failure_id for failure_id in failure_ids)
            if call.outcome in (CallOutcome.ANSWERED, CallOutcome.ERROR) and not call.fault_ids
        ]
        if write.is_idempotent and any(_has_same_key(write, call) for call in namesakes):
            return []
        return [call for call in namesakes if call.digest == write.digest] or namesakes[:1]

    def _starts_over(self, repeat: Call) -> bool:
        """Return whether the failed call was made again after a repeated write.

        That shows a retry of the whole work, since an error handler would not make the failed call again.
        """
        # Calls of one name may have any purpose if they go to a single endpoint, as in JSON-RPC.
        failed = [call for call in self._failed_calls if call.is_message or call_key(call) != call_key(repeat)]
        purposes = {_purpose_of(call) for call in failed if call.kind in (CallKind.READ, CallKind.WRITE)}
        return any(call.id > repeat.id and _purpose_of(call) in purposes for call in self.history.calls)


def may_add_row(write: Call) -> bool:
    """Return whether a write may have added a row. An upsert is therefore idempotent only if a retry keeps its key."""
    operations = {change.operation for change in write.changes}
    only_changes_rows = bool(operations) and operations <= {WriteOperation.UPDATE, WriteOperation.DELETE}
    return traits_of(write.protocol).is_database and write.rows_changed != 0 and not only_changes_rows


def _has_same_key(write: Call, repeat: Call) -> bool | None:
    """Return whether two attempts at an idempotent write concern the same row, or None if the trace does not show."""
    if write.digest == repeat.digest or not may_add_row(write):
        return write.digest == repeat.digest
    if len(write.changes) != 1 or len(repeat.changes) != 1:
        return None
    if repeat.rows_changed and repeat.changes[0].is_conditional:
        return False
    keys = {  # In MongoDB, an ID alone selects the document.
        next((test.digest for test in each.conditions if test.column == "_id"), each.changes[0].row_digest)
        for each in (write, repeat)
    }
    return len(keys) == 1 if all(keys) and write.changes[0].row_digest else None  # A batch has no single key.


def _is_mark(call: Call) -> bool:
    return traits_of(call.protocol).is_database and has_verb(call.name, ("UPDATE", "DELETE"))


def _adds_to(write: Call, other: Call) -> bool:
    """Return whether `other` adds to the effect of `write`: it is the same kind of call, without a shared key.

    Two calls with the same idempotency key take effect only once.
    """
    has_same_key = bool(write.idempotency_key_digest) and other.idempotency_key_digest == write.idempotency_key_digest
    # The script that adds a job has the same name as those of a worker.
    return call_key(other) == call_key(write) and other.is_message == write.is_message and not has_same_key


def _purpose_of(call: Call) -> tuple[object, ...]:
    """Return the name of a call and, for a write to a database, its row and its values other than times."""
    if call.change is None:
        return call_key(call)
    values = (each for each in call.change.assignments if each.kind is not ValueKind.TIME)
    return (*call_key(call), call.change.row_digest, *values)
