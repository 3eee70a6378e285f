"""The SQLite databases of a service, and the session that shows them as dependencies beside the proxies."""

import bisect
import importlib.util
import itertools
import os
from collections.abc import Callable, Collection, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.capture.messages import SqliteEvent, SqliteStep
from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.proxy.results.calls import Call, CallKind, CallProtocol, ProxyClient
from raftchaos.scan.databases.sqlite.faults import TransactionFault
from raftchaos.scan.model.profiles import CallKey
from raftchaos.scan.model.sqlite import HOLD_FAULT, selector_of_transaction
from raftchaos.scan.model.trace import Trace, TrialFault
from raftchaos.scan.proxies.session import ScanEnded, ScanSession
from raftchaos.scan.proxies.tracer import now
lazy from raftchaos.scan.databases.sqlite.database import SqliteDatabase

_MAX_DATABASES: Final = 16
"""The number of SQLite files whose rows are kept in memory.

Further ones get no faults, and are reported as untested.
"""
_MAX_UNDELIVERED_CALLS: Final = 50_000
_MAX_REMEMBERED_IDS: Final = 100_000
_FIRST_CONNECTION: Final = 2**40
"""The first connection number for SQLite, above any that a proxy uses. Each transaction counts as a connection."""
_COVERAGE_TABLE: Final = "coverage_schema"
"""The table that marks a database of coverage.py, which writes from within the service. Such a file is ignored."""


def can_read_sqlite() -> bool:
    """Return whether this build of Python has the module `sqlite3`. Without it, the databases stay untested."""
    return importlib.util.find_spec("_sqlite3") is not None


class _CallLog:
    """The `CallLog` of all SQLite databases. Its IDs are provisional until `CallIds` merges in the proxies' calls."""

    def __init__(self) -> None:
        self.sought_values: Collection[str] = ()
        self.dropped_calls = 0
        self._ids = itertools.count()
        self._connections = itertools.count(_FIRST_CONNECTION)
        self._undelivered: dict[int, Call] = {}

    def add(self, calls: Sequence[Call], connection: int | None = None) -> list[Call]:
        connection = connection or next(self._connections)
        added: list[Call] = []
        for call in calls:
            previous_name = call.previous_name if call.kind is CallKind.COMMIT else ""
            if added and not previous_name:
                previous_name = added[-1].name
            added.append(replace(call, id=next(self._ids), connection=connection, previous_name=previous_name))
            self.update(added[-1])
        return added

    def update(self, call: Call) -> None:
        if len(self._undelivered) < _MAX_UNDELIVERED_CALLS:
            self._undelivered[call.id] = call
        else:
            self.note_lost_call()

    def note_lost_call(self) -> None:
        self.dropped_calls += 1

    def take(self, until: float) -> list[Call]:
        """Remove and return the calls that have started by some time."""
        calls = [call for call in self._undelivered.values() if call.started_at <= until]
        for call in calls:
            del self._undelivered[call.id]
        return calls


class SqliteDatabases:
    """The databases that a captured service writes once it has started.

    Args:
        name_of: Returns the name of the dependency for a path. Files that replace each other may share one.
        on_database: Is called with the name and the database whenever one becomes `current`.
    """

    def __init__(self, name_of: Callable[[str], str], on_database: Callable[[str, SqliteDatabase], None]) -> None:
        self.is_following = False
        """Whether transactions are followed. Before the service listens, they are only its migrations."""
        self.has_lease: Callable[[], bool] = lambda: False
        self.background_calls: Callable[[], Collection[CallKey]] = lambda: ()
        """Returns the calls that the service is known to make while it is idle."""
        self.calls = _CallLog()
        self.current: dict[str, SqliteDatabase] = {}
        """The databases whose transactions are in the trace, by name.

        If files share a name, the latest in use counts.
        """
        self._name_of = name_of
        self._on_database = on_database
        self._databases: dict[str, SqliteDatabase] = {}
        """The followed databases by their paths, the oldest first."""
        self._ignored_paths: set[str] = set()

    @property
    def followed_paths(self) -> set[str]:
        """The paths of the databases of which the trace has all transactions."""
        return {path for path, each in self._databases.items() if each.has_transactions and not each.is_unreadable}

    @property
    def unreadable_paths(self) -> set[str]:
        """The paths of the databases that the service writes, but that the scan cannot read."""
        return {path for path, database in self._databases.items() if database.is_unreadable}

    async def handle(self, event: SqliteEvent) -> int | None:
        """Return the error with which a step of SQLite fails, or None once it may proceed."""
        path = os.fsdecode(event.database)
        if path not in self._databases:
            is_new = self.is_following and event.step is SqliteStep.LOCK and path not in self._ignored_paths
            if not is_new or not self._has_room():
                return None
            name = self._name_of(path)
            self._databases[path] = SqliteDatabase(
                name, path, self.calls, lambda: self.has_lease(), lambda write: (name, write) in self.background_calls()
            )
        database = self._databases[path]
        error_number = await database.handle(event)
        if _COVERAGE_TABLE in (database.tables or ()):
            self._databases.pop(path, None)
            self._ignored_paths.add(path)
        elif database.has_transactions and self.current.get(database.name) is not database:
            self.current[database.name] = database
            self._on_database(database.name, database)
        return error_number

    def _has_room(self) -> bool:
        if len(self._databases) >= _MAX_DATABASES:
            self._databases = {path: each for path, each in self._databases.items() if os.path.exists(path)}
        return len(self._databases) < _MAX_DATABASES

    async def catch_up(self) -> None:
        """Wait until the transactions that have ended so far are among the `calls`."""
        for database in list(self._databases.values()):
            await database.catch_up()


class CallIds:
    """Numbers the calls of the proxies and of SQLite in one sequence. Without SQLite calls, no ID changes."""

    def __init__(self) -> None:
        self._next_proxy_id = 0
        self._positions: list[int] = []
        """For each SQLite call, the least ID that a proxy gives to a later call."""
        self._forgotten_count = 0
        self._sqlite_ids: dict[int, int] = {}

    def merge(self, proxy_calls: Sequence[Call], sqlite_calls: Sequence[Call]) -> tuple[Call, ...]:
        """Return both kinds of call with their final IDs, in that order."""
        if not sqlite_calls and not self._positions:
            self._next_proxy_id = max([self._next_proxy_id, *(call.id + 1 for call in proxy_calls)])
            return tuple(proxy_calls)
        for call in sorted([*proxy_calls, *sqlite_calls], key=lambda call: (call.started_at, call.id)):
            if call.protocol is not CallProtocol.SQLITE:
                self._next_proxy_id = max(self._next_proxy_id, call.id + 1)
            elif call.id not in self._sqlite_ids:
                self._sqlite_ids[call.id] = self._shifted(self._next_proxy_id)
                self._positions.append(self._next_proxy_id)
        calls = [replace(call, id=self._shifted(call.id)) for call in proxy_calls]
        calls += [replace(call, id=self._sqlite_ids[call.id]) for call in sqlite_calls]
        while len(self._positions) > _MAX_REMEMBERED_IDS:
            del self._positions[0]
            del self._sqlite_ids[next(iter(self._sqlite_ids))]
            self._forgotten_count += 1
        return tuple(sorted(calls, key=lambda call: call.id))

    def _shifted(self, proxy_id: int) -> int:
        return proxy_id + self._forgotten_count + bisect.bisect_right(self._positions, proxy_id)


class SqliteSession:
    """A `ScanSession` that also has the transactions of SQLite databases, and carries out their faults.

    Those faults act only while this process answers the supervisor, and only within a lease after an exchange.

    Args:
        has_ended: Returns whether the scan is known to have lost its faults.
    """

    def __init__(self, session: ScanSession, databases: SqliteDatabases, has_ended: Callable[[], bool]) -> None:
        self._session = session
        self._databases = databases
        self._ids = CallIds()
        self._faults: dict[str, tuple[SqliteDatabase, TransactionFault]] = {}
        self._lease_end = 0.0
        databases.has_lease = lambda: now() < self._lease_end and not has_ended()

    async def exchange(self, faults: Sequence[TrialFault], sought_values: Sequence[str] = ()) -> Trace:
        """Make exactly these faults active, and return the trace since the previous exchange."""
        databases = self._databases
        names = databases.current.keys()
        own_faults = [fault for fault in faults if fault.proxy in names and not _only_spreads_calls(fault)]
        for fault in own_faults:
            if selector_of_transaction(fault) is None:
                raise UsageError(f"the SQLite database {fault.proxy} cannot get the fault {fault.type}")
        requested_at = now()
        try:
            trace = await self._session.exchange([fault for fault in faults if fault.proxy not in names], sought_values)
        except ScanEnded:
            self._switch_faults(())
            raise
        self._lease_end = requested_at + limits.SCAN_LEASE
        await databases.catch_up()
        reported_faults = [fault for _, fault in self._faults.values()]
        self._switch_faults(own_faults)
        databases.calls.sought_values = tuple(sought_values)

        # A later call may follow one that the proxies have not yet reported.
        calls = [call for call in databases.calls.take(until=requested_at) if call.proxy in databases.current]
        affected = {
            fault.id: int(any(each.started_at <= requested_at for each in fault.calls)) for fault in reported_faults
        }
        dropped_calls = databases.calls.dropped_calls
        databases.calls.dropped_calls = 0
        return replace(
            trace,
            calls=self._ids.merge(trace.calls, calls),
            clients=(*trace.clients, *(ProxyClient(name, CallProtocol.SQLITE) for name in databases.current)),
            affected=trace.affected | affected,
            dropped_calls=trace.dropped_calls + dropped_calls,
            effective_faults=(*trace.effective_faults, *(fault_id for fault_id, count in affected.items() if count)),
        )

    def _switch_faults(self, faults: Sequence[TrialFault]) -> None:
        for fault_id in self._faults.keys() - {fault.id for fault in faults}:
            database, reverted = self._faults.pop(fault_id)
            database.revert(reverted, now())
        for fault in faults:
            if fault.id not in self._faults and (selector := selector_of_transaction(fault)) is not None:
                database = self._databases.current[fault.proxy]
                database.faults.append(TransactionFault(fault, selector))
                self._faults[fault.id] = (database, database.faults[-1])


def _only_spreads_calls(fault: TrialFault) -> bool:
    """Return whether a fault delays all calls to make those of a burst overlap. The readings already do that."""
    return fault.type == HOLD_FAULT and "name" not in fault.parameters.get("call", {"name": ""})
