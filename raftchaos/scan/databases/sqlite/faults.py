"""The state of a fault that is meant for one transaction of a request.

A transaction has a name only once it is committed, which is too late for a fault. So the fault waits for the
transactions that usually precede its own, and takes the next one. It passes over the threads that only write in the
background, but another writer may still slip in between. The fault is therefore *withdrawn* if the rows then show that
it has met another transaction, and the trial does not count.
"""

import asyncio
from collections.abc import Collection, Hashable
from enum import Enum, auto

from raftchaos.capture.messages import SqliteEvent
from raftchaos.proxy.results.calls import Call
from raftchaos.scan.model.sqlite import HOLD_FAULT, TransactionSelector
from raftchaos.scan.model.trace import TrialFault


class Method(Enum):
    """The way in which a fault acts on its transaction."""

    DISK_FULL = auto()
    """The first write of the transaction fails."""
    BUSY = auto()
    """The transaction is refused the write lock, and waits in SQLite's busy handler without any lock or mutex."""
    BUSY_ONCE = auto()
    """The transaction is refused the write lock once, to learn whether it waits. No competing request is sent."""
    KEEP_LOCK = auto()
    """The transaction is suspended at its first write, so that another request really finds the database locked."""
    DELAY_LOCK = auto()
    """The transaction is suspended when it asks for the lock, so that another request really gets there first.

    It keeps a mutex of SQLite meanwhile, which stops the other threads of its process.
    """


class ReactionToBusy(Enum):
    """The behavior of a transaction that is refused the write lock, as far as earlier holds have shown it."""

    WAITS = auto()
    GIVES_UP = auto()
    UNCLEAR = auto()
    """The hold was ended by another transaction: a background job's, or one that records the request's error."""


class TransactionFault:
    """A trial's fault at a SQLite database."""

    def __init__(self, fault: TrialFault, selector: TransactionSelector) -> None:
        self.id = fault.id
        self.selector = selector
        self.is_hold = fault.type == HOLD_FAULT
        self.call_name: str = fault.parameters["call"]["name"]
        self.method: Method | None = None
        """The way in which the fault acts, or None until it has chosen a transaction."""
        self.target: SqliteEvent | None = None
        """The latest step of the chosen transaction, or None until one is chosen."""
        self.refusals = 0
        self.usual_commits = 0
        """The number of transactions that have made any of the selector's writes since the fault chose its target."""
        self.has_ended = False
        """Whether the chosen transaction has ended."""
        self.has_missed = False
        """Whether it has passed over its own transaction, whose thread had only written in the background before."""
        self.calls: list[Call] = []
        """The calls that stand for the chosen transaction in the trace.

        There are none unless the fault has taken effect.
        """
        self.reverted = asyncio.Event()
        self._awaited = list(selector.earlier)

    @property
    def transaction(self) -> Hashable:
        """A value that is equal for all faults at the same transaction."""
        return self.selector._replace(has_rival=False)

    @property
    def is_due(self) -> bool:
        """Whether the fault is to take the next transaction."""
        return self.target is None and not (self._awaited or self.has_missed or self.reverted.is_set())

    @property
    def refuses_lock(self) -> bool:
        """Whether its transaction is to get "busy" when it next asks for the write lock."""
        return self.method is Method.BUSY or (self.method is Method.BUSY_ONCE and self.refusals == 0)

    def note_transaction(self, names: Collection[str]) -> None:
        """Take into account that a transaction has ended, whose writes have these names."""
        if self.target is not None and any(name in self.selector.writes for name in names):
            self.usual_commits += 1
        if self._awaited and self._awaited[0] in (None, *names):
            del self._awaited[0]

    def choose_hold(self, reaction: ReactionToBusy | None) -> Method:
        """Return how to hold a transaction, depending on whether it waits for a lock.

        A transaction that does not wait would fail because of the injected "busy" alone, although it may never have a
        rival.
        """
        if reaction is ReactionToBusy.UNCLEAR:
            return Method.BUSY_ONCE
        if reaction is not ReactionToBusy.GIVES_UP:
            return Method.BUSY
        return Method.KEEP_LOCK if self.selector.can_keep_lock else Method.DELAY_LOCK
