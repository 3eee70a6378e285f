"""The interface through which a scan reads the rows of its databases."""

from collections.abc import Collection, Mapping
from contextlib import AbstractAsyncContextManager
from typing import NamedTuple, Protocol

from raftchaos.scan.databases.broker import BrokerEntries
from raftchaos.scan.databases.snapshots import Snapshot, TableSnapshot
from raftchaos.scan.model.rows import UnreadReason


class LockFailed(Exception):
    """The tables could not be locked in time, or the lock has ended before it was released."""


class Writer(NamedTuple):
    """A thread of the service that runs SQLite."""

    process: int
    thread: int


class RowReader(Protocol):
    """The databases of a scan. A database that cannot be read raises no error, but is missing from the snapshots."""

    async def snapshot(self) -> Snapshot:
        """Return the committed rows of all readable databases. Every wait for a server or a lock is bounded."""
        ...

    async def broker_entries(self, dependency: str) -> BrokerEntries | None:
        """Return the entries of a Redis that may be jobs, or None if they cannot be read."""
        ...

    def writer_of(self, dependency: str, write: str) -> Writer | None:
        """Return the thread that has last made the write with some name, or None unless that was in SQLite."""
        ...

    def lock(self, dependency: str, tables: Collection[str], seconds: float) -> AbstractAsyncContextManager[None]:
        """Return a context in which the service can read some tables, but waits if it updates their rows.

        The lock is a fault. The server itself ends it after `seconds`, or after the scan's lease if this process is
        frozen.

        Args:
            tables: Their names as in a `Snapshot`.

        Raises:
            LockFailed: On entering or leaving the context.
        """
        ...


class Database(Protocol):
    """The rows behind one dependency. `ScannedDatabases` makes one `RowReader` of all of them."""

    @property
    def unread_reason(self) -> UnreadReason | None:
        """The reason why some or all of the rows are not read, or None."""
        ...

    async def snapshot(self) -> Mapping[str, TableSnapshot]:
        """Return the tables by their names, or none if they cannot be read now. Must not block the event loop."""
        ...

    def writer_of(self, write: str) -> Writer | None:
        """Return the thread that `RowReader.writer_of` describes."""
        ...

    def lock(self, tables: Collection[str], seconds: float) -> AbstractAsyncContextManager[None]:
        """Return the context that `RowReader.lock` describes."""
        ...

    async def close(self) -> None:
        """Release the connections and the files."""
        ...
