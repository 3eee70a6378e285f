"""Chooses the statements that make the transactions of a MySQL connection read-only, and that undo this.

`SET TRANSACTION READ ONLY` covers the next transaction, so the server itself refuses a function that writes. A
procedure or a query of several statements may span several transactions. For these the session is made read-only, and
restored ahead of the client's next command. A connection that ends takes both settings with it.

MySQL cannot change the access mode of an open transaction. One that began before the fault stays writable, and is
refused only what its keywords reveal. One that outlasts the fault has written nothing, and is started anew with its
isolation level and savepoints.
"""

import re
from collections import deque
from collections.abc import Sequence
from typing import Final

from raftchaos.proxy.protocols.mysql.codec import STATUS_IN_TRANSACTION, STATUS_READ_ONLY_TRANSACTION

SET_READ_ONLY: Final = b"SET TRANSACTION READ ONLY"
_MAX_SAVEPOINTS: Final = 100
_MAX_CHARACTERISTICS: Final = 2  # A transaction has an isolation level and an access mode.
_NEEDS_NO_MODE: Final = re.compile(
    r"(?:show|get|use|commit|rollback|savepoint|release|unlock|prepare|deallocate|xa)\b|set [^(]*\Z"
    r"|start transaction\b.*\bread only"
)
_SPANS_TRANSACTIONS: Final = re.compile(r"call\b|execute\b|begin not atomic\b")
_READS_DIAGNOSTICS: Final = re.compile(
    r"(?:show (?:count\(\*\) )?(?:warnings|errors)|get (?:current )?diagnostics)\b"
    r"|select (?:@@(?:session\.)?(?:warning|error)_count|row_count\(\))\Z"
)
_UNKNOWN_FUNCTION: Final = re.compile(
    r"""(?:\b(?!(?:count|sum|min|max|avg|coalesce|ifnull|if|now|lower|upper|concat|cast|in|exists|and|or|not)\()"""
    r"""\w++|"")\("""
)
"""The call of a function that may be a stored one. A built-in that is not listed only makes a verdict inconclusive."""


def may_hide_write(texts: Sequence[str]) -> bool:
    """Return whether statements may write although their keywords do not say so.

    An empty sequence stands for an unknown statement, and an empty text for the part of a query that is not read.
    """
    if not texts or not all(texts):
        return True
    return any(_SPANS_TRANSACTIONS.match(text) or _UNKNOWN_FUNCTION.search(text) for text in texts)


class ReadOnlyMode:
    """The access mode that the proxy has set on one connection."""

    def __init__(self, *, is_mariadb: bool) -> None:
        self._variable = b"tx_read_only" if is_mariadb else b"transaction_read_only"
        self._status = 0
        self._has_set_transaction = False
        self._has_set_session = False
        self._savepoints: deque[bytes] = deque(maxlen=_MAX_SAVEPOINTS)
        self._characteristics: deque[bytes] = deque(maxlen=_MAX_CHARACTERISTICS)  # The client's SET TRANSACTION.
        self._are_characteristics_used = False  # Whether the transaction to which they apply has begun.
        self.is_writable = False
        """Whether a transaction is open that could not be made read-only."""

    @property
    def is_set(self) -> bool:
        """Whether anything has to be undone."""
        return self._has_set_transaction or self._has_set_session

    def before_command(
        self, sql: bytes, texts: Sequence[str] | None, *, is_active: bool, is_pipelined: bool
    ) -> list[bytes]:
        """Return the statements to execute ahead of a command.

        Args:
            texts: The `Statement.text` of each statement in `sql`, or None if the command executes nothing.
            is_active: Whether the fault is active.
            is_pipelined: Whether earlier commands are unanswered, so that it is unknown if a transaction is open.
        """
        if texts and len(texts) == 1 and _READS_DIAGNOSTICS.match(texts[0]):
            return []  # Any added statement would clear the warnings.
        if self._are_characteristics_used and not (is_pipelined or self._status & STATUS_IN_TRANSACTION):
            self._characteristics.clear()
        added = []
        if self._has_set_session:
            self._has_set_session = False
            added.append(b"SET SESSION %s = @raftchaos_read_only" % self._variable)
        # A wrong guess about the transaction would commit what the client rolls back, or lose what it writes.
        if not (is_active or is_pipelined):
            return added + self._restart_transaction()
        if texts is None:
            return added
        self._track_statement(sql, texts[0] if len(texts) == 1 else "")
        if not is_active or (texts and all(map(_NEEDS_NO_MODE.match, texts))):
            return added
        if is_pipelined or not self._status & STATUS_IN_TRANSACTION:
            added.append(SET_READ_ONLY)
        if len(texts) != 1 or _SPANS_TRANSACTIONS.match(texts[0]):
            self._has_set_session = True
            added.append(b"SET @raftchaos_read_only = @@session.%s, SESSION %s = 1" % (self._variable, self._variable))
        return added

    def _track_statement(self, sql: bytes, text: str) -> None:
        """Remember what is needed to start the client's transaction anew. `text` is "" for several statements."""
        if text.startswith("set transaction "):
            if self._are_characteristics_used:
                self._characteristics.clear()
            self._are_characteristics_used = False
            self._characteristics.append(sql)
        elif not text.startswith("set "):
            self._are_characteristics_used = True
        if text.startswith("savepoint"):
            self._savepoints.append(sql)
        elif text.startswith("start transaction") and "read only" in text:
            self._has_set_transaction = False  # The client's own read-only transaction has to stay so.

    def _restart_transaction(self) -> list[bytes]:
        if not self._has_set_transaction:
            return []
        self._has_set_transaction = False
        if self.is_writable:
            return []
        # COMMIT also discards an access mode that no transaction has used.
        restart = [b"START TRANSACTION", *self._savepoints] if self._status & STATUS_IN_TRANSACTION else []
        return [b"COMMIT AND NO CHAIN NO RELEASE", *self._characteristics, *restart]

    def on_set_response(self, *, failed: bool) -> None:
        """Handle the response to `SET_READ_ONLY`, which fails if a transaction is open."""
        if not failed:
            self._has_set_transaction = True
        elif not self._has_set_transaction:
            self.on_status(STATUS_IN_TRANSACTION)

    def on_status(self, status: int) -> None:
        """Handle the status flags at the end of a response."""
        self._status = status
        self.is_writable = bool(status & STATUS_IN_TRANSACTION) and not status & STATUS_READ_ONLY_TRANSACTION
        if not status & STATUS_IN_TRANSACTION:
            self._savepoints.clear()
