"""Real database servers, a service's connection through a proxy, and the scan's reader beside it."""

import contextlib
import itertools
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pymysql

from raftchaos.scan.databases.passwords import Passwords
from raftchaos.scan.databases.scanned_databases import ScannedDatabases
from raftchaos.scan.databases.server import ServerAddress
from raftchaos.scan.databases.snapshots import TableSnapshot
from raftchaos.scan.inputs.plan import ScanNotice
from raftchaos.scan.model.settings import password_variable
from raftchaos.scan.model.trace import Trace
from tests.applications.installation import install_server
from tests.support.proxy.recording_proxy import RecordingProxy
from tests.support.services import real_servers

DEPENDENCY = "p"
"""The name that a `RecordingProxy` has."""
PASSWORD = "s3cret-Pw"
_ACCOUNT_NUMBERS = itertools.count(1)


class SqlClient:
    """A connection in autocommit mode."""

    def __init__(self, connection: Any) -> None:
        self.connection = connection

    def __call__(self, *statements: str) -> list[tuple[Any, ...]]:
        """Run statements, and return the rows of the last one."""
        with self.connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            return list(cursor.fetchall()) if cursor.description else []

    def close(self) -> None:
        with contextlib.suppress(pymysql.Error):  # It is closed already.
            self.connection.close()


@dataclass(frozen=True)
class SqlServer:
    """A running server. All users except its administrator need a password."""

    kind: str
    port: int

    @property
    def is_postgresql(self) -> bool:
        return self.kind == "postgresql"

    def connect(self, user: str | None = None, database: str | None = None, port: int | None = None) -> SqlClient:
        """Log in, by default as the administrator."""
        options = {"host": "127.0.0.1", "port": port or self.port, "password": PASSWORD if user else ""}
        if self.is_postgresql:
            names = {"user": user or "shop", "dbname": database or "postgres"}
            return SqlClient(psycopg.connect(**options, **names, autocommit=True, sslmode="disable"))
        names = {"user": user or "root", "database": database}
        return SqlClient(pymysql.connect(**options, **names, autocommit=True, ssl_disabled=True))

    def administer(self, *statements: str, database: str | None = None) -> list[tuple[Any, ...]]:
        with contextlib.closing(self.connect(database=database)) as administrator:
            return administrator(*statements)

    def create_account(self) -> str:
        """Create a user who owns a database of the same name, and return that name."""
        name = f"app{next(_ACCOUNT_NUMBERS)}"
        if self.is_postgresql:
            self.administer(
                f"CREATE USER {name} CREATEDB PASSWORD '{PASSWORD}'", f"CREATE DATABASE {name} OWNER {name}"
            )
        else:
            user = f"CREATE USER {name} IDENTIFIED BY '{PASSWORD}'"
            self.administer(user, f"CREATE DATABASE {name}", f"GRANT ALL ON {name}.* TO {name}")
        return name

    def sessions_of(self, user: str) -> list[int]:
        """Return the IDs of a user's sessions, with the oldest first."""
        query = f"SELECT id FROM information_schema.processlist WHERE user = '{user}' ORDER BY id"
        if self.is_postgresql:
            query = f"SELECT pid FROM pg_stat_activity WHERE usename = '{user}' ORDER BY backend_start"
        return [session for (session,) in self.administer(query)]

    def end_session(self, session: int) -> None:
        self.administer(f"SELECT pg_terminate_backend({session}, 10000)" if self.is_postgresql else f"KILL {session}")

    def numbers(self, count: int) -> str:
        """Return a subquery whose column `n` has the numbers from 1 to `count`."""
        if self.is_postgresql:
            return f"(SELECT generate_series(1, {count}) AS n) AS numbers"
        digits = " UNION ALL ".join(f"SELECT {digit} AS d" for digit in range(10))
        places = range(len(str(count - 1)))
        total = " + ".join(f"{10**place} * p{place}.d" for place in places)
        tables = ", ".join(f"({digits}) AS p{place}" for place in places)
        return f"(SELECT 1 + {total} AS n FROM {tables} WHERE {total} < {count} ORDER BY 1) AS numbers"


@contextlib.contextmanager
def sql_server(kind: str, folder: Path) -> Iterator[SqlServer]:
    """Run `postgresql`, `mariadb` or `mysql`."""
    if kind == "postgresql":
        running = real_servers.postgres(
            logins="host all shop 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256"
        )
    elif kind == "mariadb":
        running = real_servers.mariadb(folder, "--skip-name-resolve", "--character-set-server=utf8mb4")
    else:
        running = real_servers.mysql(folder, install_server("mysql"))
    with running as port:
        yield SqlServer(kind, port)


class ReadService:
    """A service that has logged in through a proxy, and the reader that has learned of it from the trace."""

    def __init__(
        self, server: SqlServer, account: str, port: int, settings: Sequence[Mapping[str, str]], password: str | None
    ) -> None:
        self.server = server
        self.account = account
        self.notices: list[ScanNotice] = []
        self.proxy = RecordingProxy(port)
        self.proxy.record()
        self._clients: list[SqlClient] = []
        address = ServerAddress(f"127.0.0.1:{port}", (f"127.0.0.1:{port}",))
        passwords = Passwords(lambda: settings, {password_variable(address.direct): password} if password else None)
        self.rows = ScannedDatabases(lambda _: address, passwords, self.notices.append)
        self.run = self.connect()
        """Runs statements of the service."""

    def connect(self, database: str | None = None) -> SqlClient:
        """Open a further connection of the service."""
        self._clients.append(self.server.connect(self.account, database or self.account, self.proxy.port))
        return self._clients[-1]

    def pass_on_trace(self) -> None:
        recorded = self.proxy.take()
        self.rows.observe(Trace(recorded.calls, () if recorded.client is None else (recorded.client,)))

    async def tables(self) -> dict[str, TableSnapshot]:
        """Return a snapshot, by the names of the tables."""
        self.pass_on_trace()
        return {name: table for (_, name), table in (await self.rows.snapshot()).items()}

    async def close(self) -> None:
        await self.rows.close()
        for client in self._clients:
            client.close()
        self.proxy.close()


@contextlib.asynccontextmanager
async def read_service(
    server: SqlServer,
    account: str | None = None,
    *,
    port: int | None = None,
    settings: Sequence[Mapping[str, str]] = (),
    password: str | None = PASSWORD,
) -> AsyncIterator[ReadService]:
    """Provide a service, by default with a new account. `port` is that of a pooler, and `password` the given one."""
    service = ReadService(server, account or server.create_account(), port or server.port, settings, password)
    try:
        yield service
    finally:
        await service.close()
