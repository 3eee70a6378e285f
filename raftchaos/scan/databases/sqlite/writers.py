"""Tells the threads that only write in the background, such as a heartbeat's, from those that serve requests."""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Final

from raftchaos.scan.model.sqlite import TransactionSelector

_MAX_THREADS: Final = 1_000


@dataclass
class _Writer:
    transactions: int = 0
    names: set[str] = field(default_factory=set)


class WritingThreads:
    """What the threads of a service have written to one database.

    Args:
        is_background: Returns whether the idle service makes the write with some name.
    """

    def __init__(self, is_background: Callable[[str], bool]) -> None:
        self._is_background = is_background
        self._writers: dict[int, _Writer] = {}
        """The threads by their IDs. The one that has written last is last."""

    def note_transaction(self, thread: int, names: Collection[str]) -> None:
        """Take into account that a thread has committed the writes with these names."""
        if not names:
            return
        writer = self._writers.pop(thread, None) or _Writer()
        writer.transactions += 1
        writer.names.update(names)
        self._writers[thread] = writer
        if len(self._writers) > _MAX_THREADS:
            del self._writers[next(iter(self._writers))]

    def is_bystander(self, thread: int | None, selector: TransactionSelector) -> bool:
        """Return whether a thread has only written in the background, in a service that keeps such threads apart.

        A request may begin with the same writes as the idle service. So the thread must have made more of them.
        """
        writer = None if thread is None else self._writers.get(thread)
        if writer is None or writer.transactions <= len(selector.earlier):
            return False
        if not writer.names.isdisjoint(selector.writes) or not all(map(self._is_background, writer.names)):
            return False
        return not any(map(self._does_both, self._writers.values()))

    def _does_both(self, writer: _Writer) -> bool:
        """Return whether a thread has made background writes and others, as that of an event loop or a pool does."""
        return set(map(self._is_background, writer.names)) == {False, True}
