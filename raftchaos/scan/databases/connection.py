"""A connection to a database server, and the SQL in which PostgreSQL and MySQL differ.

The drivers block, so all methods except `abort` belong in a thread.
"""

import contextlib
import socket
from abc import ABC, abstractmethod
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, Final

from raftchaos.common.network.address import parse_address, unix_socket_name
from raftchaos.proxy.results.calls import DatabaseLogin
from raftchaos.scan.databases.cells import Column
from raftchaos.scan.model.rows import UnreadReason

STATEMENT_SECONDS: Final = 3
"""The time after which the server cancels a statement."""
MAX_VALUE_BYTES: Final = 128
"""The length above which the server returns a value's hash, so that large texts and files take no memory here."""
_CONNECT_SECONDS: Final = 3.0
_RESPONSE_SECONDS: Final = 2.0 * STATEMENT_SECONDS
"""The timeout for a response. Only a server that hangs, or a pooler without a free connection, takes this long."""


class LoginFailed(Exception):
    """The server cannot be reached, or has refused the login. The message is that of the server or the driver."""

    def __init__(self, reason: UnreadReason, message: str) -> None:
        super().__init__(message)
        self.reason = reason


class ConnectionLost(Exception):
    """The connection has ended, or the server has not responded in time."""


class QueryProblem(Enum):
    """The cause of an error that leaves the connection usable."""

    LOCKED = auto()
    TIMED_OUT = auto()
    FORBIDDEN = auto()
    OTHER = auto()


class QueryFailed(Exception):
    """The server has answered a statement with an error."""

    def __init__(self, problem: QueryProblem, message: str) -> None:
        super().__init__(message)
        self.problem = problem


@dataclass(frozen=True, kw_only=True)
class TableDefinition:
    """A table as the server's catalog describes it, with the SQL expressions that read it."""

    name: str
    """The name as a statement of the service would have it, without quotes."""
    source: str
    """The expression that follows FROM."""
    columns: tuple[Column, ...]
    values: tuple[str, ...]
    """For each column, the expression for its text."""
    key_positions: tuple[int, ...]
    """The positions of the columns of the primary key, if there is one."""
    serial_key: str | None
    """The quoted name of an indexed column of whole numbers that is highest in the newest rows."""
    version: str
    """The expression for a text that differs between any two different rows, or versions of one row."""
    checksum: str
    """The expression for a number that changes with the row. It is cheaper than `version`."""
    checksum_bytes: str = "0"
    """The expression for the size of the long values that `checksum` must read."""
    storage_id: str | None = None
    """An ID that changes when the server rewrites the table, after which earlier versions mean nothing."""
    has_row_security: bool = False
    can_be_locked: bool = True


class Connection(ABC):
    """A session that changes no data, and no setting that a pooler could hand on to the service."""

    def __init__(self) -> None:
        self._socket: socket.socket | None = None
        """A duplicate of the driver's socket, with which another thread can end the connection."""
        self._is_aborted = False

    def open(self, address: str, login: DatabaseLogin, password: str | None) -> None:
        """Connect to `HOST:PORT` or `unix:PATH`, and log in. Raises `LoginFailed`."""
        try:
            stream = _connect(address)
        except OSError as error:
            raise LoginFailed(UnreadReason.UNREACHABLE, str(error)) from None
        self._socket = stream.dup()
        if self._is_aborted:
            self.abort()
        try:
            self._log_in(stream, login, password, _RESPONSE_SECONDS)
        except BaseException:
            self.abort()
            stream.close()
            self._socket.close()
            self._socket = None
            raise

    def abort(self) -> None:
        """End the session at once, which releases its locks, and interrupts a thread that waits for the server."""
        self._is_aborted = True
        if (stream := self._socket) is not None:
            with contextlib.suppress(OSError):  # The connection has ended already.
                stream.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Log out, and release the socket. This waits for no response."""
        if self._socket is not None:
            self._log_out()
            self.abort()
            self._socket.close()
            self._socket = None

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        """Run a block in a read-only transaction, whose statements all see the same rows."""
        try:
            self._begin()
            yield
        except QueryFailed:
            self.execute("ROLLBACK")
            raise
        self.execute("ROLLBACK")

    @abstractmethod
    def _log_in(self, stream: socket.socket, login: DatabaseLogin, password: str | None, timeout: float) -> None:
        """Hand a socket to the driver, which may wait `timeout` seconds for each response. Raises `LoginFailed`."""

    @abstractmethod
    def _log_out(self) -> None:
        """Close the driver's connection, even if it is broken."""

    @abstractmethod
    def _begin(self) -> None:
        """Begin the transaction of `transaction`."""

    @abstractmethod
    def execute(self, statement: str) -> Sequence[Any]:
        """Run a statement, and return its rows. Like all further methods, raise `QueryFailed` or `ConnectionLost`."""

    @abstractmethod
    def select(self, query: str) -> Sequence[Any]:
        """Run a SELECT within a `transaction`, with limits on its time and on its waits for locks."""

    @abstractmethod
    def select_joined(self, expression: str, source: str) -> list[str]:
        """Return an expression's value for each row.

        The values travel as one text for speed, so none may have a space.
        """

    @abstractmethod
    def is_replica(self) -> bool:
        """Return whether the server only repeats the changes of another one."""

    @abstractmethod
    def count_free_connections(self) -> int:
        """Return the number of further connections that the server would allow this user."""

    @abstractmethod
    def commit_marker(self) -> Hashable | None:
        """Return a value that stays the same as long as nothing is committed, or None if the server has none."""

    @abstractmethod
    def catalog_version(self) -> Hashable:
        """Return a value that changes when a table or a column is added. It is much cheaper than `tables`."""

    @abstractmethod
    def tables(self) -> list[TableDefinition]:
        """Return the user's tables, with those first that need no schema in their names."""

    @abstractmethod
    def lock(self, tables: Sequence[TableDefinition], seconds: float) -> None:
        """Begin a transaction with a shared lock on some tables. The server ends it after `seconds` of silence."""


def _connect(address: str) -> socket.socket:
    path = unix_socket_name(address)
    if path is None:
        stream = socket.create_connection(parse_address(address), _CONNECT_SECONDS)
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        return stream
    stream = socket.socket(socket.AF_UNIX)
    try:
        stream.settimeout(_CONNECT_SECONDS)
        stream.connect(path)
    except OSError:
        stream.close()
        raise
    return stream
