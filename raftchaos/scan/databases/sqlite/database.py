"""Follows the writing transactions of one SQLite file, and carries out their faults.

The rows are read after each transaction. Meanwhile, every step that would change or lock the file waits in the
supervisor. So the reading shows that one transaction, and the service never finds the file locked by the scan.
"""

import asyncio
import contextlib
import errno
import logging
import sqlite3
from collections.abc import Callable, Collection, Hashable, Sequence
from typing import Final, NoReturn, Protocol

import psutil
from msgspec.structs import replace

from raftchaos.capture.messages import SqliteEvent, SqliteStep
from raftchaos.common import limits
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome
from raftchaos.scan.databases.reader import LockFailed, Writer
from raftchaos.scan.databases.sqlite.faults import Method, ReactionToBusy, TransactionFault
from raftchaos.scan.databases.sqlite.reading import SqliteReader, Tables
from raftchaos.scan.databases.sqlite.writers import WritingThreads
from raftchaos.scan.databases.sqlite.writes import blank_call, writes_between
from raftchaos.scan.model.rows import UnreadReason
from raftchaos.scan.model.sqlite import COMMIT, EMPTY_TRANSACTION, UNKNOWN_WRITE

_MAX_SILENCE_SECONDS: Final = 1.5
"""The longest pause between a transaction's requests for the lock. A busy handler asks again within a second."""
_MAX_FAILED_READINGS: Final = 3
_MAX_REMEMBERED: Final = 1_000
"""The number of processes, and of kinds of write, that are remembered."""

log = logging.getLogger(__name__)


class CallLog(Protocol):
    """The calls of all SQLite databases that have not been added to the trace yet."""

    sought_values: Collection[str]

    def add(self, calls: Sequence[Call], connection: int | None = None) -> list[Call]:
        """Add the new calls of one transaction, and return them with their IDs and their connection."""

    def update(self, call: Call) -> None:
        """Replace a call that has been added."""

    def note_lost_call(self) -> None:
        """Record that the trace lacks a transaction."""


class SqliteDatabase:
    """A file that the service writes. It is also the `Database` from which trials take their snapshots.

    Args:
        has_lease: Returns whether faults may still act.
        is_background: Returns whether the idle service makes the write with some name.
    """

    def __init__(
        self, name: str, path: str, calls: CallLog, has_lease: Callable[[], bool], is_background: Callable[[str], bool]
    ) -> None:
        self.name = name
        self.path = path
        self.faults: list[TransactionFault] = []
        """The active faults, and the reverted holds whose transactions may still end."""
        self.tables: Tables | None = None
        """The latest reading, or None if that has failed."""
        self.first_tables: Tables | None = None
        """The reading before the first transaction in the trace, or None while there is no such transaction."""
        self._calls = calls
        self._has_lease = has_lease
        self._reader = SqliteReader(path)
        self._failed_readings = 0
        self._turn = asyncio.Lock()
        """The lock that handles SQLite's steps in their order, and makes them wait while the rows are read."""
        self._locking_threads: dict[int, int] = {}
        """The thread of each process that was last allowed to ask for the write lock."""
        self._writing_process: int | None = None
        self._writers = WritingThreads(is_background)
        self._latest_writes: dict[str, Call] = {}
        self._latest_writers: dict[str, Writer] = {}
        self._reactions: dict[Hashable, ReactionToBusy] = {}
        """The known reaction of each transaction to "busy", by `TransactionFault.transaction`."""

    @property
    def has_transactions(self) -> bool:
        """Whether a transaction has been added to the trace."""
        return self.first_tables is not None

    @property
    def is_unreadable(self) -> bool:
        """Whether the scan has given up reading the file."""
        return self._failed_readings >= _MAX_FAILED_READINGS

    async def handle(self, event: SqliteEvent) -> int | None:
        """Return the error with which a step fails, or None once it may proceed."""
        async with self._turn:
            if event.step is SqliteStep.UNLOCK:
                await self._end_transaction(event)
                return None
            if event.step is SqliteStep.MAINTENANCE:
                return None
            if event.step is SqliteStep.UNANSWERED:
                self._note_unanswered(event)
                return None
            if event.step is SqliteStep.LOCK:
                await self._read_between_transactions()
                fault = self._fault_at_lock(event)
            else:
                self._writing_process = event.process
                fault = self._fault_at_write(event)
        return None if fault is None or self.is_unreadable else await self._apply(fault, event)

    async def catch_up(self) -> None:
        """Wait until the steps so far have been handled."""
        async with self._turn:
            pass

    @property
    def unread_reason(self) -> UnreadReason | None:
        """The reason why the rows are no longer read, or None."""
        return UnreadReason.FAILED if self.is_unreadable else None

    async def snapshot(self) -> Tables:
        """Return the committed rows. There are no tables if they cannot be read now."""
        async with self._turn:
            await self._read_between_transactions()
            return self.tables or {}

    def writer_of(self, write: str) -> Writer | None:
        """Return the thread that has last made the write with some name, or None if none is known."""
        return self._latest_writers.get(write)

    def lock(self, tables: Collection[str], seconds: float) -> NoReturn:
        """Raise `LockFailed`. No race is possible within a trigger, since SQLite has only one writer at a time."""
        raise LockFailed(f"the SQLite database {self.name} has no locks on tables")

    async def close(self) -> None:
        """Do nothing, since no connection outlasts a reading."""

    def revert(self, fault: TransactionFault, now: float) -> None:
        """End a fault, and forget those whose transactions can no longer go on."""
        fault.reverted.set()
        # No rival follows a single refusal. If the usual writes were still made, the request has not given up.
        if fault.refusals == 1 and fault.usual_commits == 0:
            self._note_reaction(fault, ReactionToBusy.GIVES_UP)
        self.faults = [each for each in self.faults if not each.reverted.is_set() or _may_resume(each, now)]

    # ---- Reading

    async def _read_between_transactions(self) -> None:
        """Read what other programs have written, unless a commit of the service may be visible but not yet reported."""
        if self._writing_process is None or not psutil.pid_exists(self._writing_process):
            self._writing_process = None
            await self._read()

    async def _read(self) -> None:
        if self.is_unreadable:
            return
        try:
            self.tables = await asyncio.to_thread(self._reader.read)
            self._failed_readings = 0
        except (sqlite3.Error, OSError) as error:
            self.tables = None
            self._failed_readings += 1
            level = logging.WARNING if self.is_unreadable else logging.DEBUG
            log.log(level, "Could not read the SQLite database %s, so it gets no faults: %s", self.name, error)

    # ---- Faults

    def _fault_at_lock(self, event: SqliteEvent) -> TransactionFault | None:
        """Return the hold that keeps a thread from the write lock, if there is one."""
        holds = [fault for fault in self.faults if fault.is_hold and not fault.has_ended]
        own_holds = [hold for hold in holds if _is_asking_again(hold, event)]
        for own_hold in own_holds:
            own_hold.target = event
        hold = next((hold for hold in own_holds if not hold.reverted.is_set()), None)
        if hold is None:
            hold = self._start_due_hold(holds, event)
        if hold is not None and hold.refuses_lock and self._has_lease():
            return hold
        if len(self._locking_threads) >= _MAX_REMEMBERED:
            del self._locking_threads[next(iter(self._locking_threads))]
        self._locking_threads[event.process] = event.thread
        return hold if hold is not None and hold.method is Method.DELAY_LOCK else None

    def _start_due_hold(self, holds: Sequence[TransactionFault], event: SqliteEvent) -> TransactionFault | None:
        """Let the first hold that is due take the transaction which asks for the lock, and return that hold."""
        for hold in holds:
            if self._takes(hold, event):
                hold.method = hold.choose_hold(self._reactions.get(hold.transaction))
                hold.target = event
                return hold
        return None

    def _takes(self, fault: TransactionFault, event: SqliteEvent) -> bool:
        """Return whether a fault is to choose the transaction of a step."""
        return fault.is_due and not self._writers.is_bystander(event.thread, fault.selector)

    def _note_reaction(self, hold: TransactionFault, reaction: ReactionToBusy) -> None:
        """Remember how the transaction of a hold reacts to "busy". A known `WAITS` is never replaced."""
        if self._reactions.get(hold.transaction) is not ReactionToBusy.WAITS:
            self._reactions[hold.transaction] = reaction

    def _fault_at_write(self, event: SqliteEvent) -> TransactionFault | None:
        for fault in self.faults:
            if fault.method is Method.KEEP_LOCK and self._is_target(fault, event.process):
                return fault
        failure = next((fault for fault in self.faults if not fault.is_hold and self._takes(fault, event)), None)
        if failure is not None:
            failure.method = Method.DISK_FULL
            failure.target = event
        return failure

    def _is_target(self, fault: TransactionFault, process: int) -> bool:
        """Return whether the current transaction of a process is the one that a hold has chosen."""
        if not fault.is_hold or fault.target is None or fault.has_ended:
            return False
        return fault.target.thread == self._locking_threads.get(process)

    async def _apply(self, fault: TransactionFault, event: SqliteEvent) -> int | None:
        if fault.reverted.is_set() or not self._has_lease():
            return None
        if fault.method is Method.DISK_FULL:
            self._report_failure(fault, event)
            return errno.ENOSPC
        if fault.refuses_lock:
            fault.refusals += 1
            if fault.refusals > 1 and not fault.calls:  # A second request shows that it waits.
                self._report_hold(fault, event)
            return errno.EAGAIN
        if not fault.calls:
            self._report_hold(fault, event)
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(fault.reverted.wait(), limits.MAX_SQLITE_WAIT)
            fault.target = replace(event, at=SystemClock.boot())
        return None

    def _note_unanswered(self, event: SqliteEvent) -> None:
        """Withdraw the faults of a step that went on without the scan's answer, and mark the trace as incomplete."""
        self._calls.note_lost_call()
        for fault in self.faults:
            if fault.target is not None and fault.target.id == event.id:
                self._withdraw(fault)
                fault.refusals = 0

    def _usual_write(self, name: str, event: SqliteEvent) -> Call:
        write = self._latest_writes.get(name) or blank_call(name, CallKind.WRITE)
        return replace(write, proxy=self.name, started_at=event.at, ended_at=event.at)

    def _report_hold(self, hold: TransactionFault, event: SqliteEvent) -> None:
        """Add the usual write of a held transaction as a pending call. Its real writes replace that when it ends."""
        writes = hold.selector.writes
        held = replace(
            self._usual_write(hold.call_name if hold.call_name in writes else writes[0], event),
            ended_at=None,
            outcome=CallOutcome.PENDING,
            rows_changed=None,
            fails_if_locked=hold.method is not Method.BUSY,
            fault_ids=(hold.id,),
        )
        hold.calls = self._calls.add([held])

    def _report_failure(self, failure: TransactionFault, event: SqliteEvent) -> None:
        """Add the writes that a failed transaction usually makes, since it leaves no trace in the rows."""
        writes = [self._usual_write(name, event) for name in failure.selector.writes]
        commit = replace(self._commit(event), outcome=CallOutcome.ERROR, fault_ids=(failure.id,))
        failure.calls = self._calls.add([*writes, commit])

    def _withdraw(self, fault: TransactionFault) -> None:
        """Take a fault out of the trace, since it has not acted on its own transaction."""
        for call in fault.calls:
            blank = blank_call(EMPTY_TRANSACTION, CallKind.CONTROL)
            times = {"started_at": call.started_at, "ended_at": call.started_at}
            self._calls.update(replace(blank, id=call.id, proxy=call.proxy, connection=call.connection, **times))
        fault.calls = []

    # ---- The end of a transaction

    async def _end_transaction(self, event: SqliteEvent) -> None:
        has_written = self._writing_process == event.process
        self._writing_process = None
        holds = [fault for fault in self.faults if self._is_target(fault, event.process)]
        thread = self._locking_threads.pop(event.process, None)
        before = self.tables
        await self._read()
        if before is None or self.tables is None:
            if self.has_transactions:
                self._calls.note_lost_call()
            return
        if self.first_tables is None:
            self.first_tables = before
        has_failed = self._end_failures(event)
        writes = writes_between(before, self.tables, self._calls.sought_values)
        is_incomplete = any(table.limit is not None for table in self.tables.values())
        if has_written and is_incomplete and not writes and not has_failed:
            writes = [blank_call(UNKNOWN_WRITE, CallKind.WRITE)]
        writes = [replace(write, proxy=self.name, started_at=event.at, ended_at=event.at) for write in writes]
        if len(self._latest_writes) < _MAX_REMEMBERED:
            self._latest_writes.update((write.name, write) for write in writes)
            if thread is not None:
                self._latest_writers.update((write.name, Writer(event.process, thread)) for write in writes)

        names = {write.name for write in writes}
        self._note_transaction(thread, names)
        for hold in holds:
            self._end_hold(hold, names, event)
        if effective_holds := [hold for hold in holds if hold.calls]:
            self._complete_held_transaction(effective_holds, writes, event)
        elif writes:
            self._calls.add([*writes, self._commit(event)])
        elif not has_failed:
            empty = blank_call(EMPTY_TRANSACTION, CallKind.CONTROL)
            empty = replace(empty, proxy=self.name, started_at=event.at, ended_at=event.at)
            self._calls.add([empty, self._commit(event)])

    def _note_transaction(self, thread: int | None, names: set[str]) -> None:
        """Tell the faults that a thread has ended a transaction, whose writes have these names."""
        for fault in self.faults:
            if not names.isdisjoint(fault.selector.writes) and self._writers.is_bystander(thread, fault.selector):
                fault.has_missed = True
        if thread is not None:
            self._writers.note_transaction(thread, names)
        for fault in self.faults:
            if not self._writers.is_bystander(thread, fault.selector):
                fault.note_transaction(names)
            if not fault.is_hold and fault.calls and not fault.reverted.is_set():
                self._check_target(fault, names, thread)

    def _commit(self, event: SqliteEvent) -> Call:
        return replace(blank_call(COMMIT, CallKind.COMMIT), proxy=self.name, started_at=event.at, ended_at=event.at)

    def _end_failures(self, event: SqliteEvent) -> bool:
        """Mark the failure of the ending transaction as ended, and return whether there was one."""
        for fault in self.faults:
            if not fault.is_hold and fault.target and fault.target.process == event.process and not fault.has_ended:
                fault.has_ended = True
                return True
        return False

    def _check_target(self, failure: TransactionFault, names: set[str], thread: int | None) -> None:
        """Withdraw a failure if another thread then makes its usual writes. The same thread has only tried again."""
        assert failure.target is not None, "the fault has taken effect"
        if names.issuperset(failure.selector.writes) and thread != failure.target.thread:
            self._withdraw(failure)

    def _end_hold(self, hold: TransactionFault, names: set[str], event: SqliteEvent) -> None:
        hold.has_ended = True
        if not names.isdisjoint(hold.selector.writes):
            if hold.refusals:
                self._note_reaction(hold, ReactionToBusy.WAITS)
        elif names:
            self._withdraw(hold)
            # The thread may have given up, and gone on to record its error. Then only a rival makes the usual writes.
            if hold.method is Method.BUSY and hold.usual_commits <= 1:
                self._note_reaction(hold, ReactionToBusy.UNCLEAR)

    def _complete_held_transaction(
        self, holds: Sequence[TransactionFault], writes: Sequence[Call], event: SqliteEvent
    ) -> None:
        """Add the real writes of a held transaction, and those of its usual ones that have changed no row."""
        held = [hold.calls[0] for hold in holds]
        remaining = {
            name: replace(self._usual_write(name, event), rows_changed=0, has_matched_rows=False)
            for name in holds[0].selector.writes
        }
        remaining |= {write.name: write for write in writes}
        last_name = list(remaining)[-1]
        for call in held:
            completed = replace(
                remaining.pop(call.name, call),
                id=call.id,
                connection=held[0].connection,
                started_at=call.started_at,
                ended_at=event.at,
                outcome=CallOutcome.ANSWERED,
                fails_if_locked=call.fails_if_locked,
                fault_ids=call.fault_ids,
            )
            self._calls.update(completed)
        commit = replace(self._commit(event), previous_name=last_name)
        self._calls.add([*remaining.values(), commit], held[0].connection)


def _may_resume(fault: TransactionFault, now: float) -> bool:
    """Return whether the transaction of a reverted hold may yet end."""
    if fault.target is None or not (fault.is_hold and fault.calls) or fault.has_ended:
        return False
    return now - fault.target.at < limits.MAX_SQLITE_WAIT


def _is_asking_again(hold: TransactionFault, event: SqliteEvent) -> bool:
    target = hold.target
    return target is not None and target.thread == event.thread and event.at - target.at < _MAX_SILENCE_SECONDS
