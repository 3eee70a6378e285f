"""Groups the calls of a trace into transactions, by following the state of each connection as its server does.

It needs the whole trace, since the COMMIT of a poller looks like that of the request. A query that calls any function
but the common built-in ones may write. A view or a trigger that writes is not seen.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from raftchaos.proxy.results.calls import Call, CallKind, CallOutcome, CallProtocol
from raftchaos.scan.model.names import method_of

DATA_KINDS: Final = frozenset({CallKind.READ, CallKind.WRITE, CallKind.UNKNOWN})
"""The kinds of call that may read or write data, and that are not meant to wait."""
_WRITING_KINDS: Final = frozenset({CallKind.WRITE, CallKind.UNKNOWN})


def may_write(call: Call) -> bool:
    """Return whether a call writes, or does not show what it does, as a Redis script or SQL's CALL."""
    return call.kind in _WRITING_KINDS or (not call.is_idempotent and call.kind is CallKind.BLOCKING)


def returns_data(call: Call) -> bool:
    """Return whether a call reads. That includes a SELECT which may also write, because it calls a function."""
    return call.kind is CallKind.READ or (call.kind is CallKind.UNKNOWN and method_of(call.name) == "SELECT")


@dataclass(eq=False)
class Transaction:
    """Calls that take effect together. A write outside of a transaction forms one of its own."""

    calls: list[Call] = field(default_factory=list)
    writes: list[Call] = field(default_factory=list)
    """The writes that were neither rejected nor undone by a rollback to a savepoint."""
    commit: Call | None = None
    """The call that makes the writes permanent if it succeeds: COMMIT, one that `commits`, or the single write."""
    is_open: bool = True
    """Whether no call has ended it. The trace does not show whether its connection was closed while idle."""
    is_aborted: bool = False
    """Whether PostgreSQL answers COMMIT by rolling back, because a statement has failed."""
    has_unknown_fate: bool = False
    is_guarded: bool = False
    """Whether it began with Redis's WATCH, so that it fails if another client has changed what it read."""
    savepoints: list[int] = field(default_factory=list)
    """The number of writes at each savepoint. The trace has no names, so a rollback is taken to mean the latest."""

    @property
    def is_explicit(self) -> bool:
        """Whether it is more than a single write."""
        return self.commit is None or self.commit.kind is CallKind.COMMIT or self.commit.commits

    @property
    def attempted_writes(self) -> list[Call]:
        """All of its writes, whatever became of them."""
        return list(filter(may_write, self.calls))

    def add(self, call: Call) -> None:
        """Apply the next call of the transaction's connection."""
        self.calls.append(call)
        self.has_unknown_fate |= call.has_unknown_fate
        name = call.name.upper()
        if call.kind is CallKind.COMMIT or call.commits:
            self.commit = call
            self.is_open = False
            self.writes += filter(may_write, [call])
        elif call.kind is CallKind.ROLLBACK or call.has_rolled_back or _resets_session(call):
            self.is_open = False
        elif call.outcome is CallOutcome.ERROR:
            self.is_aborted |= call.protocol is CallProtocol.POSTGRESQL
        elif may_write(call):
            self.writes.append(call)
        elif name == "WATCH":
            self.is_guarded = True
        elif name == "SAVEPOINT":
            self.savepoints.append(len(self.writes))
        elif name == "RELEASE":
            del self.savepoints[-1:]
        elif name == "ROLLBACK" and not self.has_unknown_fate:
            del self.writes[max(self.savepoints, default=0) :]
            self.is_aborted = False


def split_transactions(calls: Iterable[Call]) -> list[Transaction]:
    """Return the transactions among some calls, in the order in which they begin."""
    result: list[Transaction] = []
    latest: dict[tuple[str, int | str], Transaction] = {}
    for call in calls:
        # A transaction of MongoDB belongs to a session, which may use any connection.
        is_mongodb = call.protocol is CallProtocol.MONGODB
        session = (call.proxy, call.session if is_mongodb else call.connection)
        current = latest.get(session)
        is_outside = (call.kind in DATA_KINDS or call.kind is CallKind.BLOCKING) and not call.in_transaction
        if current is not None and is_outside and not current.is_guarded and not is_mongodb:
            current.is_open = False  # The server says so, as after a statement that commits implicitly.
        if is_outside and may_write(call):
            result.append(Transaction([call], [call], call, is_open=False, has_unknown_fate=call.has_unknown_fate))
        elif current is not None and (current.is_open or _repeats_commit(call, current)):
            current.add(call)
        elif call.in_transaction or call.kind in (CallKind.BEGIN, CallKind.COMMIT) or call.name.upper() == "WATCH":
            latest[session] = Transaction()
            latest[session].add(call)
            result.append(latest[session])
    return result


def _repeats_commit(call: Call, transaction: Transaction) -> bool:
    """Return whether a MongoDB driver asks again for a commit that was not confirmed."""
    is_unconfirmed = transaction.commit is not None and transaction.commit.outcome is not CallOutcome.ANSWERED
    return bool(call.session) and call.kind is CallKind.COMMIT and is_unconfirmed


def _resets_session(call: Call) -> bool:
    if call.protocol is CallProtocol.MYSQL:
        return call.name == "RESET" or call.kind is CallKind.HANDSHAKE
    return call.protocol is CallProtocol.REDIS and call.name.upper() in ("RESET", "UNWATCH")
