"""The databases of one PostgreSQL or MySQL server: when the scan logs in to them, and when it gives way.

The scan's connection must not change what the service experiences:

- It logs in only after the service has made a successful call, and again after each loss of the connection. After a
  restart of MySQL, the first full login fills the server's cache of passwords. Clients that cannot do that themselves
  are locked out until then, and the scan must not hide that outage.
- It does not stay if the server has few connections to spare, and leaves when the server refuses one of the service.
- It leaves when the service drops or copies a database, which PostgreSQL refuses while another session is in it.
"""

import asyncio
import contextlib
import logging
import re
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from raftchaos.common import limits
from raftchaos.common.system.threads import DedicatedThread
from raftchaos.proxy.results.calls import LOGIN_CALL, Call, CallKind, CallOutcome, CallProtocol, DatabaseLogin
from raftchaos.scan.databases.connection import Connection, ConnectionLost, LoginFailed, QueryFailed, TableDefinition
from raftchaos.scan.databases.passwords import Passwords
from raftchaos.scan.databases.reader import LockFailed
from raftchaos.scan.databases.snapshots import TableSnapshot
from raftchaos.scan.databases.tables import TableReader
from raftchaos.scan.inputs.plan import RowsNotice, ScanNotice
from raftchaos.scan.model.rows import UnreadReason
from raftchaos.scan.proxies.tracer import now
lazy from raftchaos.scan.databases.mysql import MySqlConnection
lazy from raftchaos.scan.databases.postgresql import PostgreSqlConnection

_MIN_FREE_CONNECTIONS: Final = 10
"""The free connections that a server needs for the scan to stay. Many pools open ten, but only under load."""
_MAX_FAILURES: Final = 3
"""The number of readings in a row that may fail. Each may have waited for a timeout."""
_MAX_MESSAGE_LENGTH: Final = 200
_DATABASE_COMMAND: Final = re.compile(r"(?i)\s*(?:DROP|CREATE|ALTER)\s+DATABASE\b")
_LONG_NUMBER: Final = re.compile(r"\d{3,}")
"""A number in the name of a table, which the names of calls replace with `N`."""


log = logging.getLogger(__name__)


class ServerAddress(NamedTuple):
    """The addresses of a server that gets faults."""

    direct: str
    """The address at which this machine reaches it without the proxy."""
    aliases: tuple[str, ...]
    """The addresses under which the settings of the service may name it."""


@dataclass
class _Session:
    """The scan's access to one database."""

    login: DatabaseLogin
    password: str | None = field(default=None, repr=False)
    has_logged_in: bool = False
    connection: Connection | None = None
    reader: TableReader | None = None
    disconnected_at: float = 0.0
    """The time of the latest disconnection. The scan logs in again only after a later call of the service succeeds."""
    failure_count: int = 0
    unread_reason: UnreadReason | None = None
    """The reason why the scan has given up on the database for good, or None."""


class _NamedTable(NamedTuple):
    session: _Session
    catalog_name: str


class DatabaseServer:
    """The `Database` of a PostgreSQL or MySQL dependency. It has one connection to each database of the service."""

    def __init__(
        self,
        dependency: str,
        protocol: CallProtocol,
        locate: Callable[[str], ServerAddress | None],
        passwords: Passwords,
        on_notice: Callable[[ScanNotice], None],
    ) -> None:
        self._dependency = dependency
        self._protocol = protocol
        self._locate = locate
        self._passwords = passwords
        self._on_notice = on_notice
        self._sessions: dict[DatabaseLogin, _Session] = {}
        self._refused_passwords: set[tuple[str, str | None]] = set()
        """The users and the passwords that the server has refused. Further attempts could lock the account."""
        self._tables: dict[str, _NamedTable] = {}
        self._served_at = 0.0
        """The start of the latest call of the service that the server has carried out."""
        self._was_asked = False
        self._is_closed = False
        self._reading_lock = asyncio.Lock()
        self._readings: set[asyncio.Task[Mapping[str, TableSnapshot]]] = set()

    @property
    def unread_reason(self) -> UnreadReason | None:
        sessions = self._sessions.values()
        if not self._was_asked:
            return UnreadReason.NOT_NEEDED
        read_databases = {each.login.database for each in sessions if each.has_logged_in and not each.unread_reason}
        reasons = (each.unread_reason for each in sessions if each.login.database not in read_databases)
        return next(filter(None, reasons), None if read_databases else UnreadReason.UNKNOWN_LOGIN)

    def observe(self, logins: Iterable[DatabaseLogin], calls: Iterable[Call]) -> None:
        """Take note of the service's logins and of its latest calls to this server."""
        for login in logins:
            if login.database is not None and login not in self._sessions:
                self._sessions[login] = _Session(login)
        for call in calls:
            if call.outcome is CallOutcome.ANSWERED and call.kind is not CallKind.CONNECT and not call.fault_ids:
                self._served_at = max(self._served_at, call.started_at)
            is_refused = call.name == LOGIN_CALL and call.outcome is CallOutcome.ERROR and not call.fault_ids
            if is_refused or _DATABASE_COMMAND.match(call.statement):
                self._give_way(call.started_at)

    def _give_way(self, since: float) -> None:
        for session in self._sessions.values():
            if self._reading_lock.locked() and session.connection is not None:
                session.connection.abort()  # The thread that uses it must end before it can be closed.
            else:
                _disconnect(session, since)

    def writer_of(self, write: str) -> None:
        """Return None, since a server does not show the threads of its clients."""

    async def close(self) -> None:
        self._is_closed = True
        self._give_way(now())
        await asyncio.gather(*self._readings)
        self._give_way(now())

    # ---- Readings

    async def snapshot(self) -> Mapping[str, TableSnapshot]:
        self._was_asked = True
        # A thread cannot be cancelled, so a reading continues without its caller, and the next one waits for it.
        reading = asyncio.create_task(self._read_databases())
        self._readings.add(reading)
        reading.add_done_callback(self._readings.discard)
        return await asyncio.shield(reading)

    async def _read_databases(self) -> Mapping[str, TableSnapshot]:
        named_snapshots: list[tuple[_NamedTable, TableSnapshot]] = []
        read_databases = set()
        async with self._reading_lock:
            for session in list(self._sessions.values()):
                if session.unread_reason is not None or session.login.database in read_databases or self._is_closed:
                    continue
                named_snapshots += [
                    (_NamedTable(session, name), table) for name, table in (await self._read(session)).items()
                ]
                if session.unread_reason is None:  # Otherwise, another user of the same database gets a turn.
                    read_databases.add(session.login.database)
        names = _names_in_calls([named for named, _ in named_snapshots])
        self._tables = {name: named for name, (named, _) in zip(names, named_snapshots, strict=True)}
        return {name: table for name, (_, table) in zip(names, named_snapshots, strict=True)}

    async def _read(self, session: _Session) -> Mapping[str, TableSnapshot]:
        try:
            if session.reader is None and self._served_at > session.disconnected_at:
                await self._connect(session)
            if session.reader is None:
                return {}
            tables = await _in_thread(session.reader.read)
        except LoginFailed as error:
            _disconnect(session, now())
            was_reachable = error.reason is UnreadReason.UNREACHABLE and session.has_logged_in
            is_temporary = was_reachable or error.reason is UnreadReason.FAILED
            self._note_failure(session, error.reason, str(error), is_final=not is_temporary)
            return {}
        except ImportError as error:
            message = f"{error}. Install raftchaos again with its dependencies"
            self._note_failure(session, UnreadReason.NO_DRIVER, message, is_final=True)
            return {}
        except (ConnectionLost, QueryFailed) as error:
            if isinstance(error, ConnectionLost) or session.reader is None:
                _disconnect(session, now())
            self._note_failure(session, UnreadReason.FAILED, str(error), is_final=False)
            return {}
        except TypeError, ValueError, IndexError:
            # Other servers speak these protocols too, and may answer a query of the catalog with anything.
            log.debug("a response of %s is unusable", self._dependency, exc_info=True)
            self._note_failure(session, UnreadReason.UNSUPPORTED, "its response has an unknown form", is_final=True)
            return {}
        session.failure_count = 0
        return tables

    def _note_failure(self, session: _Session, reason: UnreadReason, message: str, *, is_final: bool) -> None:
        log.debug("the rows of %s were not read: %s", self._dependency, message)
        session.failure_count += 1
        if not self._is_closed and (is_final or session.failure_count >= _MAX_FAILURES):
            _disconnect(session, now())
            session.unread_reason = reason
            server = self._locate(self._dependency)
            address = None if server is None else server.aliases[0]
            detail = message[:_MAX_MESSAGE_LENGTH] or None
            self._on_notice(RowsNotice(self._dependency, session.login, reason, detail, address))

    # ---- Logins

    async def _connect(self, session: _Session) -> None:
        address = self._locate(self._dependency)
        if address is None:
            raise LoginFailed(UnreadReason.UNREACHABLE, "")
        connection = await self._log_in(session, address)
        await _in_thread(_check_server, connection)
        session.reader = TableReader(connection)
        if not session.has_logged_in:
            session.has_logged_in = True
            self._on_notice(RowsNotice(self._dependency, session.login))

    async def _log_in(self, session: _Session, address: ServerAddress) -> Connection:
        user = session.login.user
        passwords = [session.password]
        if not session.has_logged_in:
            passwords = await asyncio.to_thread(self._passwords.candidates, self._dependency, address.aliases, user)
        failure = LoginFailed(UnreadReason.NO_PASSWORD if passwords == [None] else UnreadReason.LOGIN_REFUSED, "")
        for password in passwords:
            if (user, password) in self._refused_passwords or self._is_closed:
                continue
            session.password = password
            connection = await _in_thread(_new_connection, self._protocol)
            session.connection = connection
            try:
                await _in_thread(connection.open, address.direct, session.login, password)
            except LoginFailed as error:
                if error.reason not in (UnreadReason.NO_PASSWORD, UnreadReason.LOGIN_REFUSED):
                    raise
                self._refused_passwords.add((user, password))
                failure = error
            else:
                return connection
        raise failure

    # ---- The lock

    @contextlib.asynccontextmanager
    async def lock(self, tables: Collection[str], seconds: float) -> AsyncIterator[None]:
        # The lock has a connection of its own, since the server ends the whole session when the time is over.
        session, definitions = self._find_lockable(tables)
        connection = _new_connection(self._protocol)
        try:
            async with self._reading_lock:
                address = self._locate(self._dependency)
                if address is None or session.connection is None:
                    raise LockFailed("the scan has no connection to the database")
                # A session that is still alive shows that the server has not been restarted.
                await _abortable(session.connection, session.connection.execute, "SELECT 1")
            await _abortable(connection, connection.open, address.direct, session.login, session.password)
            async with _leased_lock(connection, definitions, seconds):
                yield
        except (LoginFailed, ConnectionLost, QueryFailed) as error:
            raise LockFailed(str(error)) from None
        finally:
            connection.close()

    def _find_lockable(self, names: Collection[str]) -> tuple[_Session, list[TableDefinition]]:
        if not names or any(name not in self._tables for name in names):
            raise LockFailed("a table is missing from the latest reading")
        tables = [self._tables[name] for name in sorted(names)]
        session = tables[0].session
        if session.reader is None or any(table.session is not session for table in tables):
            raise LockFailed("the scan has no connection that reaches all of the tables")
        catalog = session.reader.definitions
        definitions = [catalog.get(table.catalog_name) for table in tables]
        lockable = [definition for definition in definitions if definition is not None and definition.can_be_locked]
        if len(lockable) < len(tables):
            raise LockFailed("a table has been dropped, or its storage engine has no locks for rows")
        return session, lockable


@contextlib.asynccontextmanager
async def _leased_lock(
    connection: Connection, tables: Sequence[TableDefinition], seconds: float
) -> AsyncIterator[None]:
    """Hold a lock for at most `seconds`. Like the scan's other faults, it expires sooner unless it is renewed."""
    lease_seconds = min(seconds, limits.SCAN_LEASE)
    is_released = asyncio.Event()

    async def renew_until_released() -> None:
        last_renewal_at = now() + seconds - lease_seconds
        while now() + limits.SCAN_RENEWAL_INTERVAL <= last_renewal_at:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(is_released.wait(), limits.SCAN_RENEWAL_INTERVAL)
                return
            await _abortable(connection, connection.execute, "SELECT 1")

    await _abortable(connection, connection.lock, tables, lease_seconds)
    renewal = asyncio.create_task(renew_until_released())
    try:
        yield
        is_released.set()
        await renewal
        # This fails if the server has ended the session, and with it the lock.
        await _abortable(connection, connection.execute, "ROLLBACK")
    finally:
        renewal.cancel()
        await asyncio.gather(renewal, return_exceptions=True)


def _new_connection(protocol: CallProtocol) -> Connection:
    """Return a connection that is not yet open. A scan imports only the driver that it needs."""
    if protocol is CallProtocol.POSTGRESQL:
        return PostgreSqlConnection()
    return MySqlConnection()


def _check_server(connection: Connection) -> None:
    """Raise `LoginFailed` if the scan should not stay connected to a server."""
    with connection.transaction():
        is_replica = connection.is_replica()
        free_count = connection.count_free_connections()
    if is_replica:
        raise LoginFailed(UnreadReason.REPLICA, "")
    if free_count < _MIN_FREE_CONNECTIONS:
        raise LoginFailed(UnreadReason.FEW_CONNECTIONS, "")


def _disconnect(session: _Session, since: float) -> None:
    if session.connection is not None:
        session.connection.close()
    session.connection = None
    session.reader = None
    session.disconnected_at = max(session.disconnected_at, since)


def _names_in_calls(tables: Sequence[_NamedTable]) -> list[str]:
    """Return the name that calls give each table. Tables that would share one get full names, which no call has."""
    names = [_LONG_NUMBER.sub("N", table.catalog_name.lower()) for table in tables]
    counts = Counter(names)
    return [
        name if counts[name] == 1 else f"{table.session.login.database}.{table.catalog_name}"
        for name, table in zip(names, tables, strict=True)
    ]


async def _in_thread[T](function: Callable[..., T], *arguments: object) -> T:
    return await DedicatedThread("the access to a database").run(function, *arguments)


async def _abortable(connection: Connection, function: Callable[..., object], *arguments: object) -> None:
    """Call a function that uses a connection in a thread. A cancellation ends the connection, and so the thread."""
    work = asyncio.create_task(_in_thread(function, *arguments))
    try:
        await asyncio.shield(work)
    except asyncio.CancelledError:
        connection.abort()
        await asyncio.gather(work, return_exceptions=True)
        raise
