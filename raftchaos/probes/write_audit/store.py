"""The interface of the data stores that a write audit can use, and a connection pool for their clients.

A *write audit* writes numbered records and reads them back after the faults, to detect lost or duplicated writes. Its
*load* is the stream of writes, which are sent at a constant rate.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from typing import Final, NamedTuple

from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.spec.write_audit import parse_store_url
from raftchaos.model.state.probe_failures import MAX_TEXT_BYTES, StoreFailure
from raftchaos.probes.base import ProbeAccess
from raftchaos.probes.service_client import ServiceClient

RECORD_TTL_SECONDS: Final = 86_400
"""The time for which records are kept, if the store supports expiry."""
MAX_CONNECTIONS: Final = 10
"""The maximum number of connections from one load to a store. This is a typical pool size."""
_MAX_MESSAGE_BYTES: Final = 64 * 1024  # This is small because all loads share the memory of one process.
_MAX_RECORD_DIGITS: Final = 9


class StoreResponseError(Exception):
    """A store responded with an error or violated its protocol. The message may quote the store."""

    def __init__(self, message: str) -> None:
        super().__init__("".join(letter if letter.isprintable() else " " for letter in message[:MAX_TEXT_BYTES]))


class StoreOperationError(Exception):
    """A write or read failed, and the cause is already classified as a `StoreFailure`."""

    def __init__(self, failure: StoreFailure, status: int = 0) -> None:
        super().__init__(failure)
        self.failure = failure
        self.status = status
        """The HTTP status of the response, or 0 if there is none."""


def parse_record_number(digits: bytes) -> int:
    """Parse the number of a record, or raise StoreResponseError.

    The number of digits is limited, because a store could otherwise exhaust this process's memory by returning a
    million very long numbers.
    """
    if len(digits) > _MAX_RECORD_DIGITS or not digits.isdigit():
        raise StoreResponseError("the store contains a record that no load has written")
    return int(digits)


class Store(ABC):
    """A client that writes or reads the numbered records of one write audit.

    The methods have no timeouts; callers apply their own. Every method may raise StoreResponseError,
    StoreOperationError, ProbeUnavailableError, OSError or ValueError.
    """

    preserves_order = True
    """Whether `read` returns the records in the order in which they were written."""
    reads_all_records = True
    """Whether `read` is guaranteed to see all records, not just one page of them."""

    def __init__(self, url: str, load: LoadParameters, audit_id: str, access: ProbeAccess) -> None:
        self.url = url
        self.load = load
        self.audit_id = audit_id
        self.client = ServiceClient(access)
        self.unreadable_records: dict[int, StoreFailure] = {}
        """The records that the last `read` omitted although they may exist, each with the store's error."""

    async def prepare(self) -> None:  # noqa: B027 - Only HTTP stores need a preparation.
        """Do the work before a write that is not part of its latency, such as a login."""

    @abstractmethod
    async def write(self, number: int) -> int:
        """Write a record without retrying, and wait until the store confirms it.

        Returns:
            The HTTP status, or 0 if the store does not use HTTP.
        """

    @abstractmethod
    async def read(self, last_number: int) -> list[int]:
        """Return the numbers of the stored records. Records above `last_number` may be omitted.

        A number appears once for each copy of its record. If there are more than two copies, an implementation may
        report only two.
        """

    @abstractmethod
    async def close(self) -> None:
        """Close all connections."""

    async def tls_context(self) -> ssl.SSLContext:
        """Return the TLS context with the certificates that the load trusts."""
        return await self.client.tls_context(self.load)


class StoreConnection(NamedTuple):
    """A connection to a store."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def read_exactly(self, count: int, extra_limit: int = 0) -> bytes:
        """Read `count` bytes. Raise StoreResponseError if `count` exceeds `_MAX_MESSAGE_BYTES + extra_limit`."""
        if not 0 <= count <= _MAX_MESSAGE_BYTES + extra_limit:
            raise StoreResponseError(
                f"the server announced a message of {count} bytes, expected at most {_MAX_MESSAGE_BYTES + extra_limit}"
            )
        try:
            return await self.reader.readexactly(count)
        except asyncio.IncompleteReadError:
            raise ConnectionError("the connection ended without a response") from None


class PooledStore(Store):
    """A store client with a pool of TCP connections. If one connection fails, all idle ones are closed."""

    def __init__(self, url: str, load: LoadParameters, audit_id: str, access: ProbeAccess) -> None:
        super().__init__(url, load, audit_id, access)
        url_parts = parse_store_url(url)
        if url_parts is None:
            raise ValueError("expected the URL of a Redis, PostgreSQL or Kafka server")
        self.url_parts = url_parts
        self._idle_connections: list[StoreConnection] = []
        self._pool_slots = asyncio.Semaphore(MAX_CONNECTIONS)

    @abstractmethod
    async def open_ready_connection(self, cleanup: contextlib.ExitStack) -> StoreConnection:
        """Open a connection with `connect`, and perform the handshake that makes it ready for requests."""

    async def connect(self, host: str, port: int, cleanup: contextlib.ExitStack) -> StoreConnection:
        """Open a TCP connection, which is aborted when `cleanup` exits."""
        connection = StoreConnection(*await self.client.open_stream(host, port))
        cleanup.callback(connection.writer.transport.abort)
        return connection

    @contextlib.asynccontextmanager
    async def pooled_connection(self) -> AsyncIterator[StoreConnection]:
        """Borrow a connection from the pool. It returns to the pool only if the block raises no error."""
        async with self._pool_slots:
            with contextlib.ExitStack() as cleanup:
                cleanup.callback(self._abort_idle_connections)
                if self._idle_connections:
                    connection = self._idle_connections.pop()
                    cleanup.callback(connection.writer.transport.abort)
                else:
                    connection = await self.open_ready_connection(cleanup)
                yield connection
                cleanup.pop_all()
                self._idle_connections.append(connection)

    async def close(self) -> None:
        self._abort_idle_connections()

    def _abort_idle_connections(self) -> None:
        # Abort each connection before dropping it, because a writer that is garbage-collected while open emits a
        # warning.
        for connection in self._idle_connections:
            connection.writer.transport.abort()
        self._idle_connections.clear()
