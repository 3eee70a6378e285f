"""Reads the rows before a request, and tells later what has changed since."""

from typing import Self

from raftchaos.scan.databases.reader import RowReader
from raftchaos.scan.databases.snapshots import Snapshot, changes_between
from raftchaos.scan.model.rows import RowChanges


class RowWatch:
    """A snapshot of the rows, and the reader that has taken it. Without a reader, no rows are read."""

    def __init__(self, reader: RowReader | None, first_snapshot: Snapshot) -> None:
        self._reader = reader
        self._first_snapshot = first_snapshot

    @classmethod
    async def start(cls, reader: RowReader | None) -> Self:
        """Take the first snapshot."""
        return cls(reader, {} if reader is None else await reader.snapshot())

    async def changes(self) -> RowChanges:
        """Return all changes since the first snapshot."""
        if self._reader is None or not self._first_snapshot:
            return RowChanges()
        return changes_between(self._first_snapshot, await self._reader.snapshot())
