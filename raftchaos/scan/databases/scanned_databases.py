"""All databases of a scan behind one `RowReader`. The servers among them are learned from the trace."""

import asyncio
from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager

from msgspec.structs import replace

from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.scan.databases.broker import BrokerEntries, BrokerRefused, read_entries
from raftchaos.scan.databases.passwords import Passwords
from raftchaos.scan.databases.reader import Database, LockFailed, Writer
from raftchaos.scan.databases.server import DatabaseServer, ServerAddress
from raftchaos.scan.databases.snapshots import Snapshot, TableSnapshot
from raftchaos.scan.inputs.plan import ScanNotice
from raftchaos.scan.model.rows import DatabaseAccess, LimitedTable, TableKey, TableLimit, UnreadReason
from raftchaos.scan.model.trace import Trace, TrialFault
from raftchaos.scan.proxies.session import ScanSession


class ScannedDatabases:
    """The `RowReader` of a scan. It logs in to a server at the first snapshot after the service has done so."""

    def __init__(
        self,
        locate: Callable[[str], ServerAddress | None],
        passwords: Passwords,
        on_notice: Callable[[ScanNotice], None],
        *,
        is_enabled: bool = True,
    ) -> None:
        """Take `locate`, which returns the addresses of a dependency, or None if the dependency gets no faults."""
        self._locate = locate
        self._passwords = passwords
        self._on_notice = on_notice
        self._is_enabled = is_enabled
        self._databases: dict[str, Database] = {}
        self._servers: dict[str, DatabaseServer] = {}
        self._unread_reasons: dict[str, UnreadReason] = {}
        """The reason why each dependency without a `Database` is not read."""
        self._refusing_brokers: set[str] = set()
        self._limits: dict[TableKey, TableLimit] = {}
        self.rows_before_first_write: dict[TableKey, TableSnapshot] = {}
        """The rows of each SQLite database just before the write through which the scan has learned of it."""

    def add(self, dependency: str, database: Database) -> None:
        """Include a database in all further snapshots, unless the user has turned reading off."""
        if self._is_enabled:
            self._databases[dependency] = database
        else:
            self._unread_reasons[dependency] = UnreadReason.TURNED_OFF

    def watch(self, session: ScanSession) -> ScanSession:
        """Return a session that shows its trace to `observe`, and passes it on without the logins."""
        return _WatchedSession(session, self)

    def observe(self, trace: Trace) -> None:
        """Learn the servers, their logins and their latest calls from a part of the trace."""
        for client in trace.clients:
            name = client.proxy
            if client.protocol is CallProtocol.MONGODB:
                self._unread_reasons[name] = UnreadReason.UNSUPPORTED
            elif client.protocol in (CallProtocol.POSTGRESQL, CallProtocol.MYSQL):
                if name not in self._servers:
                    server = DatabaseServer(name, client.protocol, self._locate, self._passwords, self._on_notice)
                    self._servers[name] = server
                    self._passwords.note_server(name, client.protocol)
                    self.add(name, server)
                self._servers[name].observe(client.logins, (call for call in trace.calls if call.proxy == name))

    async def snapshot(self) -> Snapshot:
        snapshot = {}
        for dependency, database in list(self._databases.items()):
            for name, table in (await database.snapshot()).items():
                snapshot[dependency, name] = table
                is_first_limit = (dependency, name) not in self._limits
                if table.limit is not None and (is_first_limit or not table.is_read):
                    self._limits[dependency, name] = table.limit
        return snapshot

    async def broker_entries(self, dependency: str) -> BrokerEntries | None:
        address = self._locate(dependency)
        if address is None or dependency in self._refusing_brokers:
            return None
        try:
            return await read_entries(address.direct, self._passwords.redis_login(address.aliases))
        except BrokerRefused:
            self._refusing_brokers.add(dependency)
            return None

    def writer_of(self, dependency: str, write: str) -> Writer | None:
        return self._databases[dependency].writer_of(write) if dependency in self._databases else None

    def lock(self, dependency: str, tables: Collection[str], seconds: float) -> AbstractAsyncContextManager[None]:
        if dependency not in self._databases:
            raise LockFailed(f"the rows of {dependency} are not read")
        return self._databases[dependency].lock(tables, seconds)

    def accesses(self) -> tuple[DatabaseAccess, ...]:
        """Return for each database whether its rows were read so far."""
        reasons = self._unread_reasons | {name: database.unread_reason for name, database in self._databases.items()}
        limited_tables = [LimitedTable(*key, limit) for key, limit in sorted(self._limits.items())]
        return tuple(
            DatabaseAccess(name, reasons[name], tuple(table for table in limited_tables if table.dependency == name))
            for name in sorted(reasons)
        )

    async def close(self) -> None:
        await asyncio.gather(*(database.close() for database in self._databases.values()))


class _WatchedSession:
    def __init__(self, session: ScanSession, databases: ScannedDatabases) -> None:
        self._session = session
        self._databases = databases

    async def exchange(self, faults: Sequence[TrialFault], sought_values: Sequence[str] = ()) -> Trace:
        trace = await self._session.exchange(faults, sought_values)
        self._databases.observe(trace)
        return replace(trace, clients=tuple(replace(client, logins=()) for client in trace.clients))
