"""The supervisor's handling of the system calls by which SQLite begins and ends a writing transaction.

The locked byte of a file tells what SQLite is doing (https://www.sqlite.org/lockingv3.html, and
https://www.sqlite.org/walformat.html#locks). That needs nothing from the program, whose SQLite is often built in.

The supervisor decides nothing, and so has no fault that could outlast a scan. It asks its client, and lets the call
proceed if the client neither answers nor renews its lease, and at the latest after `limits.MAX_SQLITE_WAIT`.
"""

import fcntl
import os
import struct
import time
from collections.abc import Callable
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.capture.messages import SqliteAnswer, SqliteEvent, SqliteStep
from raftchaos.capture.notifications import Notifications, SuspendedCall, SystemCall, process_of
from raftchaos.common import limits

_FLOCK: Final = struct.Struct("h6xqq")
"""The type, the start and the length in a `struct flock`."""
_PENDING_BYTE: Final = 0x4000_0000
_WRITE_LOCK: Final = (fcntl.F_WRLCK, _PENDING_BYTE + 1, 1)
_WRITE_UNLOCK: Final = (fcntl.F_UNLCK, _PENDING_BYTE, 2)
_EXCLUSIVE_LOCKS: Final = ((fcntl.F_WRLCK, _PENDING_BYTE, 1), (fcntl.F_WRLCK, _PENDING_BYTE + 2, 510))
_WAL_WRITE_LOCK: Final = (fcntl.F_WRLCK, 120, 1)
_WAL_WRITE_UNLOCK: Final = (fcntl.F_UNLCK, 120, 1)
_WAL_INDEX_SUFFIX: Final = "-shm"
_JOURNAL_SUFFIXES: Final = ("-journal", "-wal")
_IS_INITIALIZED_OFFSET: Final = 12
"""The position of the flag `isInit` in the header of a WAL index."""
_MAX_TRANSACTIONS: Final = 4096
"""A process that is refused a lock, or is killed, never releases it."""


class _Transaction(NamedTuple):
    """The state of a process that has asked for the write lock of a database."""

    locked_file: str
    has_written: bool = False


class _Query(NamedTuple):
    call: SuspendedCall
    event: SqliteEvent
    asked_at: float


class SqliteLocks:
    """Reports the steps of writing transactions.

    Args:
        send: Sends an event at once, so that the client has it before the program's response.
    """

    def __init__(self, notifications: Notifications, send: Callable[[SqliteEvent], None]) -> None:
        self._notifications = notifications
        self._send = send
        self._transactions: dict[tuple[int, str], _Transaction] = {}
        """By process and database. SQLite lets only one thread of a process ask the kernel for the lock."""
        self._queries: dict[int, _Query] = {}
        """The open queries by ID, oldest first."""
        self._is_client_responsive = True
        self._renewed_at = 0.0

    @property
    def next_deadline(self) -> float | None:
        """The time of the monotonic clock at which `expire_queries` is due, if it is."""
        oldest = next(iter(self._queries.values()), None)
        if oldest is None:
            return None
        lease_end = max(oldest.asked_at, self._renewed_at) + limits.SCAN_LEASE
        return min(lease_end, oldest.asked_at + limits.MAX_SQLITE_WAIT)

    def handle_call(self, call: SuspendedCall) -> None:
        """Report a call if it is a step of SQLite, and let it proceed unless the client must answer first."""
        try:
            event = self._inspect_write(call) if call.system_call is SystemCall.PWRITE else self._inspect_lock(call)
        except OSError, OverflowError, ValueError, struct.error:
            event = None  # The caller is gone or not dumpable, or its arguments are invalid.
        if event is not None:
            self._send(event)
        if event is None or event.step is SqliteStep.UNLOCK:
            self._notifications.proceed(call)
        elif not self._is_client_responsive:
            self._proceed_without_answer(call, event)
        else:
            self._queries[call.id] = _Query(call, event, time.monotonic())

    def handle_answer(self, answer: SqliteAnswer) -> None:
        """Respond to the call that was waiting for an answer."""
        self._is_client_responsive = True
        query = self._queries.pop(answer.id, None)
        if query is None:
            return
        if answer.error_number is None:
            self._notifications.proceed(query.call)
        else:
            self._notifications.finish(query.call, answer.error_number)

    def renew_lease(self) -> None:
        """Let the calls that lack an answer keep waiting."""
        self._renewed_at = time.monotonic()

    def expire_queries(self) -> None:
        """Let all calls proceed once the client has left one unanswered for too long."""
        if (deadline := self.next_deadline) is not None and deadline <= time.monotonic():
            self.disconnect_client()

    def disconnect_client(self) -> None:
        """Let the waiting calls proceed, and all further ones until the client answers again."""
        self._is_client_responsive = False
        for query in self._queries.values():
            self._proceed_without_answer(query.call, query.event)
        self._queries.clear()

    def _proceed_without_answer(self, call: SuspendedCall, event: SqliteEvent) -> None:
        """Let a call proceed, and tell the client, which would otherwise believe that its answer has taken effect."""
        self._send(replace(event, step=SqliteStep.UNANSWERED))
        self._notifications.proceed(call)

    def _inspect_write(self, call: SuspendedCall) -> SqliteEvent | None:
        if not self._transactions:
            return None
        file = os.readlink(_link_of(call))
        if not file.endswith(_JOURNAL_SUFFIXES):
            return None
        return self._first_write(call, process_of(call.thread), file.rpartition("-")[0])

    def _inspect_lock(self, call: SuspendedCall) -> SqliteEvent | None:
        lock = _FLOCK.unpack(self._notifications.read_memory(call, call.third_argument, _FLOCK.size))
        is_of_wal = lock in (_WAL_WRITE_LOCK, _WAL_WRITE_UNLOCK)
        if not is_of_wal and lock not in (_WRITE_LOCK, _WRITE_UNLOCK, *_EXCLUSIVE_LOCKS):
            return None
        file = os.readlink(_link_of(call))
        if is_of_wal and not file.endswith(_WAL_INDEX_SUFFIX):
            return None
        database = file.removesuffix(_WAL_INDEX_SUFFIX) if is_of_wal else file
        process = process_of(call.thread)
        transaction = self._transactions.get((process, database))
        is_in_transaction = transaction is not None and transaction.locked_file == file

        if lock in _EXCLUSIVE_LOCKS:
            if is_in_transaction:
                return self._first_write(call, process, database)
            return _event(call, SqliteStep.MAINTENANCE, process, database)
        if lock in (_WRITE_UNLOCK, _WAL_WRITE_UNLOCK):
            if not is_in_transaction:
                return None
            del self._transactions[process, database]
            return _event(call, SqliteStep.UNLOCK, process, database)
        self._transactions.pop((process, database), None)
        if is_of_wal and _needs_recovery(call):
            return None
        if len(self._transactions) >= _MAX_TRANSACTIONS:
            del self._transactions[next(iter(self._transactions))]
        self._transactions[process, database] = _Transaction(file)
        return _event(call, SqliteStep.LOCK, process, database)

    def _first_write(self, call: SuspendedCall, process: int, database: str) -> SqliteEvent | None:
        transaction = self._transactions.get((process, database))
        if transaction is None or transaction.has_written:
            return None
        self._transactions[process, database] = transaction._replace(has_written=True)
        return _event(call, SqliteStep.WRITE, process, database)


def _link_of(call: SuspendedCall) -> str:
    return f"/proc/{call.thread}/fd/{call.fd}"


def _needs_recovery(call: SuspendedCall) -> bool:
    """Return whether a WAL index is new. The first connection then takes the write lock only to fill it."""
    with open(_link_of(call), "rb", buffering=0) as index:
        return os.pread(index.fileno(), 1, _IS_INITIALIZED_OFFSET) != b"\1"


def _event(call: SuspendedCall, step: SqliteStep, process: int, database: str) -> SqliteEvent:
    return SqliteEvent(
        id=call.id,
        step=step,
        database=os.fsencode(database),
        process=process,
        thread=call.thread,
        at=time.clock_gettime(time.CLOCK_BOOTTIME),
    )
