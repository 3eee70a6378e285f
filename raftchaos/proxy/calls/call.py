"""The description of a call, and its state while it is in progress."""

import hashlib
import re
from enum import Enum, auto
from typing import Any, Final, NamedTuple, Protocol

from raftchaos.proxy.calls.destinations import is_message_body, recipient_in_body
from raftchaos.proxy.calls.value_search import ValueSearch
from raftchaos.proxy.calls.writes import Access, Write
from raftchaos.proxy.commands import DOWNSTREAM
from raftchaos.proxy.results.calls import CallKind, CallOutcome, CallProtocol, ConstraintViolation, DatabaseLogin
from raftchaos.proxy.wire.http1 import RequestHead

_CONTENT_HASH_BYTES: Final = 16
_NO_ACCESS: Final = Access()
_IDEMPOTENCY_FIELD: Final = re.compile(rb'dempotency_?[Kk]ey(?:=|": ?")([^"&\s]{1,255})')
"""The end of a field such as `idempotency_key` in JSON, a form or a query, where some HTTP APIs take that key."""


class RowCount(Enum):
    """The meaning of the count in the reply to a write."""

    EXACT = auto()
    ONLY_IF_ZERO = auto()
    """An upsert reports inserted and updated rows alike, and MySQL counts some of them twice."""
    MEANINGLESS = auto()
    """The count covers only a part of the call, such as the outer statement of a WITH."""

    def rows_changed(self, count: int) -> int | None:
        """Return the number of changed rows that a reported count proves, or None."""
        return count if self is RowCount.EXACT or (self is RowCount.ONLY_IF_ZERO and count == 0) else None


class CallDescription(NamedTuple):
    """The properties of a call that are known when it begins. `raftchaos.proxy.results.calls` explains the fields."""

    protocol: CallProtocol
    name: str
    kind: CallKind
    is_idempotent: bool | None = False
    in_transaction: bool = False
    idempotency_key: bytes = b""
    head: RequestHead | None = None
    """The head of an HTTP request, which the parameter `match` may refer to."""
    reply_direction: int | None = DOWNSTREAM
    """The direction of the reply, or None if there is none. It is UPSTREAM for a consumer's acknowledgment."""
    sql: bytes = b""
    """The start of an SQL statement, with its literals."""
    is_message: bool = False
    commits: bool = False
    session: bytes = b""


class CallFault(Protocol):
    """A fault, as far as the calls that it selects or affects know it."""

    trial_id: str | None


class CallObserver(Protocol):
    """A toxic that follows the calls that it has selected."""

    def on_reply_complete(self, call: ActiveCall, now: float) -> None:
        """Handle that the proxy has the whole reply."""

    def on_call_end(self, call: ActiveCall) -> None:
        """Handle that the client has the reply, or will never get it."""


class ActiveCall:
    """A call on one connection. All times are CLOCK_BOOTTIME seconds."""

    __slots__ = (
        "access",
        "affected_by",
        "client_library",
        "connection",
        "content_hash",
        "description",
        "destinations",
        "ended_at",
        "further_writes",
        "has_failed",
        "has_matched_rows",
        "has_rolled_back",
        "has_unknown_fate",
        "id",
        "is_reply_complete",
        "login",
        "outcome",
        "previous_name",
        "reads_recipient",
        "rows_changed",
        "selected_by",
        "started_at",
        "status",
        "takes_lock",
        "toxics",
        "undelivered_bytes",
        "value_search",
        "violation",
        "write",
    )

    def __init__(
        self, call_id: int, connection: int, description: CallDescription, previous_name: str, now: float
    ) -> None:
        self.id = call_id
        self.connection = connection
        self.description = description
        self.previous_name = previous_name
        self.client_library = b""
        self.login: DatabaseLogin | None = None
        self.started_at = now
        self.ended_at: float | None = None
        self.outcome = CallOutcome.PENDING
        self.content_hash = hashlib.blake2b(digest_size=_CONTENT_HASH_BYTES)
        """The hash of the request so far. Filters leave out what differs in a repetition, such as a sequence number."""
        self.value_search: ValueSearch | None = None
        self.is_reply_complete = False
        """Whether the proxy has the whole reply. The client may not have it yet."""
        self.undelivered_bytes = 0
        """The number of bytes of the reply that faults are holding or have dropped."""
        self.has_failed = False
        """Whether the reply is an error."""
        self.status: int | None = None
        self.rows_changed: int | None = None
        self.has_matched_rows = False
        self.write: Write | None = None
        self.destinations: list[bytes] = []
        self.reads_recipient = False
        """Whether a recipient in the rest of the content replaces the destinations."""
        self.further_writes: tuple[Write, ...] = ()
        self.access = _NO_ACCESS
        self.violation: ConstraintViolation | None = None
        self.takes_lock = False
        self.has_rolled_back = False
        self.has_unknown_fate = False
        self.selected_by: list[CallFault] = []
        """The faults whose parameter `call` selects this call."""
        self.affected_by: list[CallFault] = []
        """The faults that have acted on this call, with or without selecting it."""
        self.toxics: dict[CallObserver, Any] = {}
        """For each `CallToxic` that has selected this call, the toxic that acts on the bytes of the call."""

    def add_content(self, data: bytes) -> None:
        """Hash and search the next part of the request."""
        self.content_hash.update(data)
        is_without_key = self.description.head is not None and not self.description.idempotency_key
        if is_without_key and (field := _IDEMPOTENCY_FIELD.search(data)):
            self.description = self.description._replace(idempotency_key=field[1])
        if self.reads_recipient and (recipient := recipient_in_body(data)):
            self.destinations = [recipient]
            self.reads_recipient = False
            self.description = self.description._replace(is_message=is_message_body(data))
        if self.value_search is not None:
            self.value_search.feed(data)
