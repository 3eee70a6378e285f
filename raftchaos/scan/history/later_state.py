"""The state of a request's data and of its job, after a fault that followed the response.

A run is watched from the response until the service has settled. Its changes mean something only beside those of a
normal run, which is watched in the same way:

- A value *was right* if the normal run leaves it alone.
- The job's *work* is what the normal run writes and changes.
- Any other new value may record that the job has failed, whatever its words are.
"""

from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from enum import StrEnum
from functools import cached_property
from typing import Final

from msgspec.structs import replace

from raftchaos.common.records.record import Count, Finite, Record, Text, Texts
from raftchaos.proxy.results.calls import Assignment, Call, CallProtocol, ValueKind
from raftchaos.scan.history.classifier import Classifier, is_query, tables_used_by, tables_written_by
from raftchaos.scan.history.writes import is_job
from raftchaos.scan.model.names import has_verb
from raftchaos.scan.model.outcomes import Outcome
from raftchaos.scan.model.profiles import Background, CallKey, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.roles import Role
from raftchaos.scan.model.rows import CellChange, CellKind
from raftchaos.scan.model.transactions import may_write

WHOLE: Final = "*"
"""The column of a change that concerns the existence of a row, or the status of a response."""
LOGIN_STATUSES: Final = (401, 403, 419, 440)
"""The statuses with which services ask for a new login, or refuse the token of an old session."""
_INVALID_INPUT_STATUSES: Final = (400, 422)
"""Some services take a token whose signature no longer fits for invalid input."""
_MIN_PAUSE_SHARE: Final = 0.8
"""Two pauses count as equal if the shorter one has this share of the other. The time of a start varies as much."""


class ValueChange(Record, frozen=True, omit_defaults=True):
    """A value of a row or of a response that differs between the moment before the fault and the settled state."""

    source: Text
    """The name of a table, or of a reading step."""
    is_row: bool
    cell: CellChange
    """The old and the new value. `cell.column` is a column of the table, a JSON path, or `WHOLE`."""
    is_loss: bool = False
    """Whether data is gone, and not merely different."""
    counts: tuple[Count, Count] | None = None
    """The number of values in a list before and after, if they differ."""

    @property
    def key(self) -> tuple[str, str]:
        return (self.source, self.cell.column)

    @property
    def is_time(self) -> bool:
        return CellKind.TIME in (self.cell.after.kind, self.cell.before and self.cell.before.kind)

    @property
    def is_in_new_row(self) -> bool:
        return self.is_row and (self.cell.before is None or (self.cell.column == WHOLE and not self.is_loss))

    @property
    def is_of_collection(self) -> bool:
        """Whether a table or a list has gained or lost members."""
        return self.counts is not None or (self.is_row and self.cell.column == WHOLE)

    @property
    def is_refusal(self) -> bool:
        """Whether a read has got a status with which services refuse the token of an old session."""
        is_status = not self.is_row and self.cell.column == WHOLE
        return is_status and self.cell.after.text in map(str, (*LOGIN_STATUSES, *_INVALID_INPUT_STATUSES))

    def has_same_result(self, other: ValueChange) -> bool:
        """Return whether two runs have changed a value in the same way."""
        is_same_amount = self.cell.difference is not None and self.cell.difference == other.cell.difference
        return self.key == other.key and (self.cell.after == other.cell.after or is_same_amount)


class FlowResult(StrEnum):
    """The result of the user's flow after a fault."""

    NO_FLOW = "no_flow"
    PASSED = "passed"
    FAILED = "failed"
    GAVE_UP = "gave_up"
    """Its own timeout has ended it while the scan kept it waiting."""
    LOGGED_OUT = "logged_out"
    """A restart has ended its session, so neither its result nor its reads say anything about the data."""


class Stop(StrEnum):
    """The way in which the service has ended in a restart."""

    SIGNAL = "stop signal"
    KILL = "kill"
    """It was killed at once, or because it did not end after its stop signal."""


class FailedStep(Record, frozen=True):
    """A step after the fault that did not get its usual response."""

    name: Text
    outcome: Outcome


class NewEntries(Record, frozen=True, omit_defaults=True):
    """The entries that a run has left in brokers, beyond those of a normal run."""

    waiting: Count = 0
    failed: Count = 0


class LaterState(Record, frozen=True, kw_only=True, omit_defaults=True):
    """The observations of one run, from the response of its request until the service has settled."""

    changes: tuple[ValueChange, ...] = ()
    writes: tuple[Call, ...] = ()
    """The confirmed writes since the job's first call, without those of the idle service and those to Redis."""
    answered_reads: Texts = ()
    """The reading steps whose responses were compared."""
    dependent_reads: Texts = ()
    """The reading steps that call the dependency of an outage. An open circuit breaker may still hide their data."""
    read_stores: Texts = ()
    """The dependencies whose rows or entries were compared."""
    revisited_tables: Texts = ()
    """The tables that the service has used by itself since a restart, as when it looks for unfinished work."""
    new_entries: NewEntries = NewEntries()
    is_job_active: bool = False
    """Whether the job was still making calls when the scan stopped waiting."""
    flow_result: FlowResult = FlowResult.NO_FLOW
    last_read: Text | None = None
    """The last reading step that the flow has sent after the fault."""
    failed_step: FailedStep | None = None
    """The first step after the fault that did not get its usual response."""
    may_have_login: bool = False
    stop: Stop | None = None
    """How the service has ended, or None if there was no restart."""
    fault_began_at: Finite = 0.0
    fault_ended_at: Finite = 0.0
    settled_at: Finite = 0.0
    """When the service had settled. Like the other times of this record, it is on the clock of the calls."""

    @property
    def pause_seconds(self) -> float:
        """How long the flow was kept waiting."""
        return self.settled_at - self.fault_began_at

    def without(self, keys: Collection[tuple[str, str]]) -> LaterState:
        """Return the state without the changes that have some keys."""
        return replace(self, changes=tuple(change for change in self.changes if change.key not in keys))


def is_essential(write: Call, profile: RequestProfile, classifier: Classifier) -> bool:
    """Return whether a write may be the purpose of a job, unlike a query, a log or a metric."""
    return not (is_query(write.name) or classifier.classify(write, profile).role.is_incidental)


@dataclass(frozen=True)
class StateComparison:
    """The state after a fault, beside that of a normal run of the same request."""

    actual: LaterState
    usual: LaterState
    profile: RequestProfile
    classifier: Classifier
    background: Background

    # ---- The work of the job

    @cached_property
    def missing_writes(self) -> list[Call]:
        """An example of each essential write of the normal run that has come too rarely."""
        usual_counts = Counter(map(call_key, self.usual.writes))
        actual_counts = Counter(map(call_key, self.actual.writes))
        # The one normal run may also have done what earlier runs had left.
        learned_counts = {write.key: write.count for write in self.profile.effect}
        examples = {call_key(write): write for write in reversed(self.usual.writes)}
        return [
            examples[key]
            for key, count in usual_counts.items()
            if actual_counts[key] < min(count, learned_counts.get(key, 1))
            and is_essential(examples[key], self.profile, self.classifier)
        ]

    @cached_property
    def missing_changes(self) -> list[ValueChange]:
        """The changes of the normal run's responses that have not happened. Rows show their work in the writes."""
        actual_keys = {change.key for change in self.actual.changes}
        usual = (change for change in self.usual.changes if change.source in self.actual.answered_reads)
        return [change for change in usual if not change.is_time and change.key not in actual_keys]

    @property
    def is_work_undone(self) -> bool:
        return bool(self.missing_writes or self.missing_changes)

    # ---- What remains of undone work

    @cached_property
    def new_values(self) -> list[ValueChange]:
        """The values that have appeared or changed otherwise than in the normal run.

        A restart resets counters and the like, so only the reads that normally show the job's work count then.
        """
        gains = [change for change in self.actual.changes if change.cell.after.kind is not CellKind.EMPTY]
        if self.actual.stop is not None:
            reads_of_job = {change.source for change in self.usual.changes}
            gains = [change for change in gains if change.is_row or change.source in reads_of_job]
        return [change for change in gains if not any(map(change.has_same_result, self.usual.changes))]

    @property
    def has_record(self) -> bool:
        """Whether the run has stored or sent anything unusual. Statements stand in for rows that were not read."""
        return bool(self.new_values or self.actual.new_entries.failed or self._unusual_writes)

    @property
    def has_certain_record(self) -> bool:
        """Whether something unusual can only be due to the job's failure.

        A text that the job normally stores may differ in each run, and a start may write to a table of its own.
        """
        random_keys = {change.key for change in self.usual.changes if _may_be_random(change)}
        values = [change for change in self.new_values if not (change.key in random_keys and _may_be_random(change))]
        writes = self._unusual_writes
        if self.actual.stop is not None:
            own_tables = _tables_written_by((*self.profile.calls_until_response, *self.usual.writes))
            values = [change for change in values if not change.is_row or change.source in own_tables]
            writes = [write for write in writes if not own_tables.isdisjoint(_tables_written_by([write]))]
        return bool(values or writes or self.actual.new_entries.failed)

    @property
    def has_added_data(self) -> bool:
        """Whether the run has left an unusual value, row or failed job. Unlike `has_record`, a loss does not count."""
        return bool(self.actual.new_entries.failed) or not all(change.is_loss for change in self.new_values)

    @property
    def has_new_state(self) -> bool:
        """Whether a state or a flag has a value that the normal run does not give it."""
        gains = (change for change in self.new_values if not change.is_loss)
        return any(change.cell.after.kind in (CellKind.STATE, CellKind.FLAG) for change in gains)

    @cached_property
    def _unusual_writes(self) -> list[Call]:
        usual_writes = set(map(self._content_of, self.usual.writes))
        return [write for write in self.actual.writes if self._content_of(write) not in usual_writes]

    def _content_of(self, write: Call) -> tuple[CallKey, frozenset[Assignment]]:
        if write.proxy in self.actual.read_stores:
            return call_key(write), frozenset()
        assignments = (assignment for change in write.changes for assignment in change.assignments)
        return call_key(write), frozenset(each for each in assignments if each.kind is not ValueKind.TIME)

    @property
    def is_queued(self) -> bool:
        """Whether the job may still be tried again: it is active, in a broker, or in a table that the service polls."""
        if self.actual.new_entries.failed:
            return False
        if self.actual.is_job_active or self.actual.new_entries.waiting:
            return True
        polled_tables = self.classifier.queues.union(
            tables_used_by(self.background.calls), self.actual.revisited_tables
        )
        is_polled = not self._unfinished_tables.isdisjoint(table.lower() for table in polled_tables)
        return is_polled and not self.has_new_state

    @property
    def waiting_table(self) -> str | None:
        """A table in which the request has left a row that still waits for the job. A periodic task may find it."""
        return min(self._unfinished_tables & _tables_written_by(self.profile.calls_until_response), default=None)

    @cached_property
    def _unfinished_tables(self) -> set[str]:
        """The tables in which the job has not updated or deleted what it normally does."""
        actual_keys = {change.key for change in self.actual.changes}
        unchanged_rows = (change for change in self.usual.changes if change.is_row and change.key not in actual_keys)
        writes = (write for write in self.missing_writes if not has_verb(write.name, "INSERT"))
        return _tables_written_by(writes).union(change.source for change in unchanged_rows if not change.is_in_new_row)

    @property
    def unread_store(self) -> str | None:
        """A dependency that may keep the job, and whose content is unknown.

        The request has written to it. It is a database or a broker, or the idle service calls it, as it would a queue.
        """
        for write in filter(may_write, self.profile.calls_until_response):
            is_store = traits_of(write.protocol).is_database or write.protocol is CallProtocol.REDIS or is_job(write)
            if (is_store or self.background.uses(write.proxy)) and write.proxy not in self.actual.read_stores:
                return write.proxy
        return None

    # ---- Data that was right

    @cached_property
    def wrong_changes(self) -> list[ValueChange]:
        """The changes to data that was correct before the fault. Losses come first, and responses before rows.

        While work is undone, that explains a failure of the flow, and any new value may be its record. Only a loss is
        wrong then, and only in a row or a response without such a record.
        """
        changes = [change for change in self.actual.changes if self._was_right(change) and self._is_data(change)]
        if self.is_work_undone:
            with_record = {change.source for change in self.new_values if not (change.is_loss or change.is_time)}
            changes = [change for change in changes if change.is_loss and change.source not in with_record]
        return sorted(changes, key=lambda change: (not change.is_loss, change.is_row))

    def _was_right(self, change: ValueChange) -> bool:
        """Return whether a changed value existed before the fault, and a normal run does not change it.

        If a normal run only adds members to a collection, the loss of a member still counts.
        """
        usual_changes = [other for other in self.usual.changes if other.key == change.key]
        if change.is_loss:
            usual_changes = [other for other in usual_changes if other.is_loss or not other.is_of_collection]
        return not (change.is_in_new_row or usual_changes)

    def _is_data(self, change: ValueChange) -> bool:
        if change.cell.before == change.cell.after:
            # Different times have equal cells, so this is a mere change of a time.
            return False
        column = change.cell.column.rpartition(".")[2]
        role = self.classifier.classify_column(change.source, column).role
        if role not in (Role.DATA, Role.ARBITRARY_NUMBER):
            return False
        if not change.is_row:
            return change.source not in self.actual.dependent_reads
        is_data_table = self.classifier.classify_table(change.source, self.profile).role is Role.DATA
        return is_data_table and change.source not in _tables_written_by(self.background.calls)

    @property
    def depends_on_time(self) -> bool:
        """Whether the passing of time alone may explain the flow's failure, or what looks like a record of the job's.

        Time changes values such as an age, and ends sessions and reservations. Only a normal run that has waited about
        as long rules that out. Writes that never came need no such proof.
        """
        if self.usual.pause_seconds >= _MIN_PAUSE_SHARE * self.actual.pause_seconds:
            return False
        has_flow_failed = self.actual.flow_result is FlowResult.FAILED
        if has_flow_failed and (self.wrong_changes or not self.missing_writes):
            return True
        return bool(self.missing_writes and self.new_values) and not (self.has_new_state or self.is_queued)

    @property
    def is_normal(self) -> bool:
        """Whether the work is done, and no value that was right has changed."""
        return not (self.is_work_undone or self.wrong_changes)


def may_be_work(write: Call, background: Background) -> bool:
    """Return whether a write belongs in `LaterState.writes`. One to a broker does not: it mostly manages queues."""
    is_to_broker = write.protocol in (CallProtocol.REDIS, CallProtocol.AMQP)
    return not is_to_broker and call_key(write) not in background.keys


def _may_be_random(change: ValueChange) -> bool:
    return change.cell.after.kind in (CellKind.OTHER, CellKind.DOCUMENT, CellKind.REFERENCE)


def _tables_written_by(calls: Iterable[Call]) -> set[str]:
    writes = (call for call in calls if traits_of(call.protocol).is_database and (call.changes or call.tables_written))
    return {table.lower() for write in writes for table in tables_written_by(write)}
