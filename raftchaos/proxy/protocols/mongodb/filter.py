"""The protocol filter for MongoDB, which pairs replies with commands and lets toxics change both.

The filter answers no command itself: it sends the server a substitute and changes the reply, which keeps replies in
order.

A driver's monitor keeps a *stream* open: one hello, to which the server replies whenever its role changes, and at least
every ten seconds. When a toxic begins or ceases to change hellos, the filter inserts a reply into that stream. See
https://specifications.readthedocs.io/en/latest/server-discovery-and-monitoring/server-monitoring/.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import ClassVar, Final, NamedTuple

from raftchaos.common import limits
from raftchaos.measurements.call_units import CallUnit
from raftchaos.proxy.calls.call import ActiveCall
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, CloseMode, Command
from raftchaos.proxy.protocols.base import SessionState
from raftchaos.proxy.protocols.mongodb import codec
from raftchaos.proxy.protocols.mongodb.address_rewrite import REPLICA_SET_MARKER, announced_members
from raftchaos.proxy.protocols.mongodb.calls import MongoDbCommand, changed_documents, is_error, read_violation
from raftchaos.proxy.protocols.mongodb.codec import Document, Message, MessageSplitter
from raftchaos.proxy.protocols.mongodb.writes import read_access, read_write
from raftchaos.proxy.protocols.request_response import ProtocolError, RequestFragment, RequestResponseFilter
from raftchaos.proxy.results.calls import CallKind
from raftchaos.proxy.results.coverage import MissCause
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.pipeline import Pipeline
from raftchaos.proxy.toxics.toxic import Toxic

STREAM_POLL_SECONDS: Final = 0.05
"""How often a stream checks whether a command on another connection has changed the imitated role of the server."""
_MAX_PENDING_REPLIES: Final = 32 * limits.MAX_PIPELINED_REQUESTS
"""The number of pending replies at which parsing stops. Backpressure normally pauses reading long before."""
_ERROR_MARKER: Final = b"\x02errmsg\0"


class CommandChange(NamedTuple):
    """A fault's decision about one command."""

    rewrite_reply: Callable[[Document, Document], Document]
    """A function that takes the server's reply and its latest reply to hello, and returns the reply for the client."""
    substitute: Document | None = None
    """The command that the server gets instead, or None if it gets the original."""


class MongoDbToxic(Toxic):
    """The base class of toxics that act on MongoDB commands."""

    __slots__ = ()

    protocol = "mongodb"

    @property
    def may_change_hello_later(self) -> bool:
        """Whether `change_hello` may begin to return changes without any event on this connection."""
        return False

    def change_command(self, command: MongoDbCommand, now: float) -> CommandChange | None:
        """Return the change to a command, or None to leave it as it is."""
        return None

    def change_hello(self, hello: Document) -> Document | None:
        """Return the reply to send in place of the server's reply to hello, or None to keep that."""
        return None


class _PendingReply(NamedTuple):
    """A reply that the client is waiting for."""

    response_to: int
    is_hello: bool
    is_stream: bool
    call: ActiveCall | None = None
    change: CommandChange | None = None
    is_continuation: bool = False
    """Whether an earlier reply has already answered the command."""


class _RequestParser:
    """Adapts a `MessageSplitter` to the `RequestParser` interface."""

    __slots__ = ("buffer", "max_bytes", "splitter")

    def __init__(self) -> None:
        self.max_bytes = codec.INSPECTED_BYTES
        self.splitter = MessageSplitter(lambda: self.max_bytes)
        self.buffer = b""

    def feed(self, data: bytes) -> Iterator[RequestFragment]:
        self.buffer = b""
        for fragment, is_first in self.splitter.feed(data):
            yield RequestFragment(fragment, self._parse(fragment) if is_first else None)
        self.buffer = self.splitter.buffer

    def _parse(self, fragment: bytes) -> MongoDbCommand:
        command = MongoDbCommand(codec.parse_message(fragment, self.max_bytes))
        opcode = command.message.opcode
        # Since MongoDB 5.1, servers accept no other command than hello in an OP_QUERY.
        if opcode != codec.OP_MSG and not (opcode == codec.OP_QUERY and command.is_hello):
            raise ProtocolError
        return command


class MongoDbFilter(RequestResponseFilter):
    """Tracks the commands and replies of one connection to a MongoDB server."""

    __slots__ = (
        "_changed_reply_count",
        "_flushed_reply_bytes",
        "_hello",
        "_hello_changed_by",
        "_is_server_closed",
        "_next_poll_at",
        "_on_servers_announced",
        "_pending",
        "_replies",
        "_reply_start",
        "_requests",
        "delayed_count",
    )

    protocol: ClassVar[str] = "mongodb"
    call_unit = CallUnit.COMMANDS

    def __init__(self, pipeline: Pipeline, on_servers_announced: Callable[[Sequence[str]], None]) -> None:
        """Create a filter that reports the members of a replica set, or no addresses if it cannot decode them."""
        self._requests = _RequestParser()
        super().__init__(pipeline, self._requests)
        self._on_servers_announced = on_servers_announced
        self._replies = MessageSplitter(self._reply_bytes_needed)
        self._pending: deque[_PendingReply] = deque()
        self._changed_reply_count = 0  # The number of pending replies that have a `change`.
        self._flushed_reply_bytes = 0  # The number of bytes in `_replies.buffer` that were already relayed.
        self._reply_start = Message(0, 0, codec.OP_MSG)  # The IDs and flags of the reply that is arriving.
        self._hello: Document = {}  # The server's latest successful reply to hello.
        self._hello_changed_by: Toxic | None = None  # The toxic that changed the client's latest reply to hello.
        self._is_server_closed = False
        self._next_poll_at = NEVER
        self.delayed_count = 0

    def _mongodb_toxics(self) -> list[MongoDbToxic]:
        return [toxic for toxic in self.toxics if isinstance(toxic, MongoDbToxic)]

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        super().set_toxics(toxics, now, out)
        # The session and the transaction number may be at the very end of a command.
        needs_whole_commands = self.toxics or self._reports_calls
        self._requests.max_bytes = limits.MAX_REWRITE_BYTES if needs_whole_commands else codec.INSPECTED_BYTES
        self._flush_unneeded_reply(now, out)
        self._update_stream(now, out)

    @property
    def session_state(self) -> SessionState:
        # A transaction of MongoDB does not depend on a connection, and a monitor's hello is always pending.
        in_call = self._requests.buffer or any(not reply.is_hello for reply in self._pending)
        return SessionState.IN_USE if in_call else SessionState.IDLE

    @property
    def has_pending_work(self) -> bool:
        return self._discarding_request or self._changed_reply_count > 0 or self._hello_changed_by is not None

    def is_full(self, direction: int) -> bool:
        return direction == UPSTREAM and len(self._pending) >= limits.MAX_PIPELINED_REQUESTS

    def skippable_bytes(self, direction: int) -> int:
        """Return the rest of the current message, except its last byte, which the filter must see."""
        return (self._requests.splitter if direction == UPSTREAM else self._replies).remaining_bytes - 1

    def on_skipped(self, direction: int, count: int) -> None:
        (self._requests.splitter if direction == UPSTREAM else self._replies).remaining_bytes -= count

    def parse_passively(self, direction: int, data: bytes) -> None:
        if direction == UPSTREAM:
            self.observe_requests(data)
            return
        for fragment, is_first in self._replies.feed(data):
            if is_first:
                self._begin_reply(fragment, may_change=False)
            self._end_reply_if_complete()
        self._flushed_reply_bytes = len(self._replies.buffer)

    # ---- Commands

    def start_reporting_calls(self) -> None:
        """Do nothing, because each pending reply refers to its own call."""

    def report_request(self, request: MongoDbCommand, data: bytes, now: float) -> None:
        if request.is_monitoring:
            self.calls.current[UPSTREAM] = None
            return
        call = self.calls.begin(request.describe(), now, request.content())
        if call is not None and self.calls.is_recorded:
            call.write = read_write(request)
            call.access = read_access(request)
        if not request.expects_reply:
            self.calls.complete(call, now)

    def on_request_forwarded(self, request: MongoDbCommand) -> None:
        self._expect_reply(request, None)

    def _expect_reply(self, command: MongoDbCommand, change: CommandChange | None) -> None:
        if command.is_hello:
            self.calls.client_library = self.calls.client_library or command.client_library
        else:  # The connection belongs to a pool, so its hello does not decide which role the driver assumes.
            self._hello_changed_by = None
        if not command.expects_reply:
            return
        if len(self._pending) >= _MAX_PENDING_REPLIES:
            raise ProtocolError
        is_stream = command.is_hello and bool(command.message.flags & codec.EXHAUST_ALLOWED)
        call = self.calls.current[UPSTREAM]
        self._pending.append(_PendingReply(command.message.id, command.is_hello, is_stream, call, change))
        self._changed_reply_count += change is not None
        self.command_timer.on_request("" if command.is_monitoring else command.name)

    def intercept_request(self, request: MongoDbCommand, now: float, out: list[Command]) -> bytes | None:
        if request.is_hello:
            return None
        for toxic in self._mongodb_toxics():
            if not request.fields:
                toxic.on_unsupported_traffic(MissCause.MONGODB_MESSAGE)
            elif (change := toxic.change_command(request, now)) is not None:
                self.calls.mark_affected(self.calls.current[UPSTREAM], toxic)
                return self._apply_change(request, change)
        return None

    def _apply_change(self, command: MongoDbCommand, change: CommandChange) -> bytes:
        """Return the bytes that the server gets for a changed command."""
        if not command.expects_reply:
            # Like a server that is not the primary, the filter can report an error only by closing the connection.
            self.close_mode = CloseMode.CLOSE
            return b""
        message = command.message._replace(flags=0)
        if change.substitute is None:
            request = codec.encode_request(message)
        else:
            request = codec.encode_message(message, change.substitute)
        self._expect_reply(command, change)
        return request

    def after_client_data(self, now: float, out: list[Command]) -> None:
        if not (self._requests.splitter.remaining_bytes or self._requests.buffer):
            self._discarding_request = False
        self._update_stream(now, out)

    # ---- Replies

    def _may_change_reply(self) -> bool:
        pending = self._pending[0] if self._pending else None
        return pending is not None and (pending.change is not None or (pending.is_hello and bool(self.toxics)))

    def _reply_bytes_needed(self) -> int:
        return limits.MAX_REWRITE_BYTES if self._may_change_reply() else codec.INSPECTED_BYTES

    def unsent_bytes(self, direction: int) -> bytes:
        if direction == UPSTREAM:
            return super().unsent_bytes(direction)
        return self._replies.buffer[self._flushed_reply_bytes :]

    def flush_partial(self, direction: int, now: float, out: list[Command]) -> None:
        if direction == UPSTREAM:
            super().flush_partial(direction, now, out)
        else:
            # After the handshake, only the server's close causes this call. Polling would hold that close back.
            self._is_server_closed = bool(self._hello)
            self._flush_reply(now, out)

    def _flush_unneeded_reply(self, now: float, out: list[Command]) -> None:
        if not self._may_change_reply():
            self._flush_reply(now, out)

    def _flush_reply(self, now: float, out: list[Command]) -> None:
        self.calls.current[DOWNSTREAM] = self._pending[0].call if self._pending else None
        self.forward(DOWNSTREAM, self.unsent_bytes(DOWNSTREAM), now, out)
        self._flushed_reply_bytes = len(self._replies.buffer)

    def on_server_data(self, data: bytes, now: float, out: list[Command]) -> None:
        for fragment, is_first in self._replies.feed(data):
            unsent_part = fragment[self._flushed_reply_bytes :]
            may_change = not self._flushed_reply_bytes
            self._flushed_reply_bytes = 0
            replacement = self._begin_reply(fragment, may_change=may_change) if is_first else None
            self.calls.current[DOWNSTREAM] = self._pending[0].call
            self._end_reply_if_complete()
            self.forward(DOWNSTREAM, replacement or unsent_part, now, out, length=len(unsent_part))
        self._flush_unneeded_reply(now, out)
        self._update_stream(now, out)

    def _begin_reply(self, fragment: bytes, *, may_change: bool) -> bytes | None:
        """Inspect the first fragment of a reply, and return the message to send in its place, or None."""
        message = codec.parse_message(fragment, self._reply_bytes_needed())
        if not self._pending or message.response_to != self._pending[0].response_to:
            raise ProtocolError
        pending = self._pending[0]
        self._reply_start = message._replace(body=b"", sequences=())
        if pending.is_hello and REPLICA_SET_MARKER in message.body and not codec.has_bson():
            self._on_servers_announced(())
        call = pending.call
        is_write_call = call is not None and call.description.kind is CallKind.WRITE
        may_be_error = _ERROR_MARKER in message.body and len(message.body) <= codec.INSPECTED_BYTES
        needs_body = pending.is_hello or pending.change or is_write_call or may_be_error
        is_readable = message.is_complete and not self._replies.remaining_bytes
        reply = codec.decode(message.body) if needs_body and is_readable else None
        changed_reply = None
        if reply is None:
            if pending.change is not None:
                for toxic in self.toxics:
                    toxic.on_unsupported_traffic(MissCause.MONGODB_MESSAGE)
        elif pending.is_hello:
            changed_reply = self._on_hello_reply(reply, may_change=may_change)
        elif pending.change is not None and may_change:
            changed_reply = pending.change.rewrite_reply(reply, self._hello)
        has_failed = reply is not None and is_error(changed_reply or reply)
        if call is not None:
            call.has_failed = call.has_failed or has_failed
            call.violation = read_violation(reply) if has_failed and reply is not None else None
            call.rows_changed = changed_documents(reply) if is_write_call and reply is not None else None
            call.has_matched_rows = reply is not None and "nModified" in reply and bool(reply.get("n"))
        if not pending.is_continuation:
            self.command_timer.on_response(failed=has_failed)
        return None if changed_reply is None else self._encode_reply(message, changed_reply)

    def _encode_reply(self, message: Message, reply: Document) -> bytes:
        if message.flags & codec.MORE_TO_COME and not reply.get("ok"):
            # An error ends a stream. The server would continue it, so the connection cannot be used again.
            self.close_mode = CloseMode.CLOSE
            message = message._replace(flags=0)
        return codec.encode_message(message, reply)

    def _end_reply_if_complete(self) -> None:
        if self._replies.remaining_bytes:
            return
        pending = self._pending.popleft()
        self._changed_reply_count -= pending.change is not None
        self.calls.complete(pending.call, self.command_timer.now)
        if self._reply_start.flags & codec.MORE_TO_COME:
            self._pending.appendleft(
                _PendingReply(self._reply_start.id, pending.is_hello, pending.is_stream, is_continuation=True)
            )

    # ---- Hello

    def _on_hello_reply(self, reply: Document, *, may_change: bool) -> Document | None:
        """Record a reply to hello, and return the reply to send in its place, or None."""
        self._hello_changed_by = None
        if not reply.get("ok"):
            return None
        members = announced_members(reply)
        if members and members != announced_members(self._hello):
            self._on_servers_announced(members)
        self._hello = reply
        if not may_change:
            return None
        self._hello_changed_by, changed_reply = self._changed_hello()
        return changed_reply

    def _changed_hello(self) -> tuple[Toxic, Document] | tuple[None, None]:
        """Return the first toxic that changes the server's latest reply to hello, and the result."""
        for toxic in self._mongodb_toxics():
            if (changed_reply := toxic.change_hello(self._hello)) is not None:
                return toxic, changed_reply
        return None, None

    def _update_stream(self, now: float, out: list[Command]) -> None:
        """Insert a reply into the stream if the role that the client has last seen is not the one to show now."""
        is_open = not (self._is_server_closed or self.close_mode)
        has_stream = is_open and bool(self._hello and self._pending) and self._pending[0].is_stream
        must_poll = has_stream and any(toxic.may_change_hello_later for toxic in self._mongodb_toxics())
        self.delayed_count = int(must_poll)
        self._next_poll_at = now + STREAM_POLL_SECONDS if must_poll else NEVER
        if not has_stream or self._replies.remaining_bytes or self._flushed_reply_bytes:
            return
        toxic, changed_reply = self._changed_hello()
        if toxic is self._hello_changed_by:
            return
        self._hello_changed_by = toxic
        # The inserted reply takes the ID to which it responds, because the server's next reply will respond to that.
        expected_id = self._pending[0].response_to
        message = Message(expected_id, expected_id, codec.OP_MSG, codec.MORE_TO_COME)
        try:
            reply = self._encode_reply(message, changed_reply or self._hello)
        except ProtocolError:
            self.close_mode = CloseMode.RESET  # The driver then asks again.
            return
        self.calls.current[DOWNSTREAM] = None
        self.pipeline.emit(DOWNSTREAM, None, reply, now, out)

    def send_due(self, now: float, out: list[Command]) -> None:
        if now >= self._next_poll_at or self._is_server_closed:
            self._update_stream(now, out)

    def next_deadline(self) -> float:
        return self._next_poll_at
