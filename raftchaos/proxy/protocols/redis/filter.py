"""The protocol filter for Redis, which pairs replies with commands and injects error replies.

A command that a fault rejects never reaches the server. The filter sends the error to the client after the replies to
all earlier commands. If the rejected command is part of a transaction, the whole transaction must fail, as it would on
a real server. The filter therefore sends DISCARD to the server in place of EXEC, and replies to the client with
EXECABORT.

A *toxic* is the state and behavior of one fault on one connection. UPSTREAM is the direction from the client to the
server, and DOWNSTREAM the opposite. Methods do no I/O: they append instructions, such as "send these bytes", to the
list `out`.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import ClassVar, Final, NamedTuple

from raftchaos import limits
from raftchaos.core.stats.operations import OTHER_OPERATIONS
from raftchaos.model.state.call_units import CallUnit
from raftchaos.model.state.coverage import SUBSCRIBED_COUNTER
from raftchaos.proxy.calls.tracker import ReplyQueue
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM, Command
from raftchaos.proxy.engine.delay_queue import NEVER
from raftchaos.proxy.engine.pipeline import Pipeline
from raftchaos.proxy.engine.toxic import Toxic
from raftchaos.proxy.protocols.redis import unblocking
from raftchaos.proxy.protocols.redis.calls import describe_command
from raftchaos.proxy.protocols.redis.codec import CommandReader, RedisCommand, ReplyReader
from raftchaos.proxy.protocols.request_response import ProtocolError, RequestResponseFilter

_DISCARD_COMMAND: Final = b"*1\r\n$7\r\nDISCARD\r\n"
_EXECABORT_PREVIOUS_ERRORS: Final = b"-EXECABORT Transaction discarded because of previous errors.\r\n"
_EXECABORT_PREFIX: Final = b"-EXECABORT Transaction discarded because of: "
_MAX_QUEUED_COMMANDS: Final = 100
"""The maximum number of commands that the filter remembers for one transaction.

The filter remembers commands so that a fault that starts in the middle of a transaction can still reject them at EXEC.
"""
_MAX_REWRITTEN_REPLY_BYTES: Final = 256 * 1024
"""The maximum size of a reply that a fault can rewrite.

Such replies describe the state of the server. For comparison, a reply to INFO is about 5 KB.
"""
_MAX_NAME_LENGTH: Final = 33
"""The length to which command names are truncated.

It is one more than `_COMMAND_NAME` allows, so that a name that is too long is still invalid after truncation.
"""
_MAX_ARGUMENT_LENGTH: Final = 1024
_ERROR_TYPE: Final = ord("-")
_TRANSACTION_END_COMMANDS: Final = ("exec", "discard", "reset")
_SUBSCRIPTION_COMMANDS: Final = ("subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe")
_UNPAIRED_REPLY_COMMANDS: Final = ("monitor", "sync", "psync", "client")
"""Commands after which the server no longer sends exactly one reply per command.

Of the CLIENT subcommands, only CLIENT REPLY has this effect.
"""

_STATE_CHANGING_COMMANDS: Final = frozenset(
    name.encode() for name in ("multi", *_TRANSACTION_END_COMMANDS, *_SUBSCRIPTION_COMMANDS, *_UNPAIRED_REPLY_COMMANDS)
)
"""Commands that change the state of the connection. They must not take the shortcut in `parse_passively`."""
_COMMAND_NAME: Final = re.compile(rb"[a-z][a-z_.]{1,31}")


class InjectedReply(NamedTuple):
    """A reply that a fault supplies or rewrites."""

    data: bytes
    replaces_reply: bool = False
    """True if this replaces a reply from the server, and False if it answers a command that was not forwarded."""
    rewrite: Callable[[bytes], bytes] | None = None
    """If set, a function that takes the server's complete reply and returns the reply to send instead of `data`."""


class RedisFilter(RequestResponseFilter):
    """Tracks the commands, replies and transaction state of one Redis connection."""

    __slots__ = (
        "_awaiting_calls",
        "_command_reader",
        "_deadline",
        "_expected_replies",
        "_fault_began_at",
        "_library_name",
        "_library_version",
        "_queued_commands",
        "_reply_buffer",
        "_reply_reader",
        "_transaction_failed",
        "_unblock_reply",
        "delayed_count",
    )

    protocol: ClassVar[str] = "redis"
    call_unit = CallUnit.COMMANDS

    def __init__(self, pipeline: Pipeline) -> None:
        self._command_reader = CommandReader()
        self._reply_reader = ReplyReader()
        super().__init__(pipeline, self._command_reader)
        # The replies that the client is waiting for, in order. An integer n stands for n ordinary server replies.
        self._expected_replies: deque[int | InjectedReply] = deque()
        # Whether a command of the open transaction was rejected, or None outside a transaction.
        self._transaction_failed: bool | None = None
        # The commands of the open transaction that the client sent while no fault was active.
        self._queued_commands: list[RedisCommand] = []
        self._reply_buffer = b""  # The start of a reply that will be rewritten.
        self._awaiting_calls = ReplyQueue()
        self._library_name = b""
        self._library_version = b""
        self._fault_began_at = 0.0
        # The error that the blocked command gets when the server has closed. It is set when the proxy half-closes.
        self._unblock_reply = b""
        self._set_deadline(NEVER)

    @property
    def has_pending_work(self) -> bool:
        return (
            super().has_pending_work
            or bool(self._transaction_failed)
            or any(type(reply) is InjectedReply for reply in self._expected_replies)
        )

    def is_full(self, direction: int) -> bool:
        return direction == UPSTREAM and len(self._expected_replies) >= limits.MAX_PIPELINED_REQUESTS

    def skippable_bytes(self, direction: int) -> int:
        """Return how many bytes may bypass the filter: the rest of the current value, except its last byte."""
        reader = self._command_reader if direction == UPSTREAM else self._reply_reader
        return reader.remaining_bytes - 1

    def on_skipped(self, direction: int, count: int) -> None:
        reader = self._command_reader if direction == UPSTREAM else self._reply_reader
        reader.remaining_bytes -= count

    def parse_passively(self, direction: int, data: bytes) -> None:
        if direction == DOWNSTREAM:
            if self._expected_replies and self._reply_reader.is_single_reply(data):
                self._on_reply_complete(failed=data[0] == _ERROR_TYPE)
                return
            for fragment in self._reply_reader.feed(data):
                if fragment.is_last and not fragment.is_push:
                    self._on_reply_complete(failed=fragment.is_error)
        elif (
            (name := self._command_reader.read_single(data))
            and name not in _STATE_CHANGING_COMMANDS
            and self._transaction_failed is None
        ):
            self.command_timer.on_request(_display_name(name))
            self._expect_server_reply()
        else:
            self.observe_requests(data)

    # ---- Calls

    def start_reporting_calls(self) -> None:
        self._awaiting_calls = ReplyQueue(self.command_timer.pending_count)

    def report_request(self, request: RedisCommand, data: bytes, now: float) -> None:
        if request.name:  # An empty line gets no reply.
            name = _display_name(request.name.encode())
            description = describe_command(name, data, in_transaction=self._transaction_failed is not None)
            self._awaiting_calls.append(self.calls.begin(description, now, data))

    # ---- Fault injection

    def intercept_request(self, request: RedisCommand, now: float, out: list[Command]) -> bytes | None:
        if request.name == "exec" and (exec_error := self._exec_error(request)):
            self._transaction_failed = None
            self._queued_commands = []
            self._expected_replies.append(InjectedReply(exec_error, replaces_reply=True))
            self.command_timer.on_request("EXEC")
            return _DISCARD_COMMAND
        if request.name in ("multi", *_TRANSACTION_END_COMMANDS) or (error := self.injected_error(request)) is None:
            return None
        if self._transaction_failed is not None:
            self._transaction_failed = True
        self._expected_replies.append(InjectedReply(error))
        self.command_timer.on_request(_display_name(request.name.encode()))
        return b""

    def _exec_error(self, request: RedisCommand) -> bytes:
        """Return the error with which EXEC must fail, or b"" if it may proceed.

        A real server checks the queued commands again at EXEC. Likewise, the active toxics can now reject the commands
        that were queued before their faults started. EXEC itself is rejected only if a fault selects it as a call.
        """
        if self._transaction_failed:
            return _EXECABORT_PREVIOUS_ERRORS
        call = self.calls.current[UPSTREAM]
        commands = [*self._queued_commands, request] if call is not None and call.selected_by else self._queued_commands
        error = next(filter(None, map(self.injected_error, commands)), None)
        return b"" if error is None else _EXECABORT_PREFIX + error[1:]

    def _replace_fragment(self, injected_reply: InjectedReply, data: bytes, *, is_last: bool) -> bytes:
        """Return the bytes that the client receives in place of a fragment of the server's reply."""
        if injected_reply.rewrite is None:
            return injected_reply.data if is_last else b""
        self._reply_buffer += data
        if len(self._reply_buffer) > _MAX_REWRITTEN_REPLY_BYTES:
            raise ProtocolError
        if not is_last:
            return b""
        reply = self._reply_buffer
        self._reply_buffer = b""
        return injected_reply.rewrite(reply)

    def after_client_data(self, now: float, out: list[Command]) -> None:
        output: list[bytes] = []
        self._add_injected_replies(output, now, out)
        self.pipeline.emit(DOWNSTREAM, None, b"".join(output), now, out)

    def on_server_data(self, data: bytes, now: float, out: list[Command]) -> None:
        # The output is collected so that replies that arrived together are sent together.
        output: list[bytes] = []
        received_bytes = 0
        try:
            for fragment in self._reply_reader.feed(data):
                expected_reply = self._expected_replies[0] if self._expected_replies else 0
                injected_reply = (
                    expected_reply if type(expected_reply) is InjectedReply and not fragment.is_push else None
                )
                reply_data = (
                    fragment.data
                    if injected_reply is None
                    else self._replace_fragment(injected_reply, fragment.data, is_last=fragment.is_last)
                )
                self._add_output(output, reply_data, now, out, is_push=fragment.is_push)
                received_bytes += len(fragment.data)
                if fragment.is_last and not fragment.is_push:
                    failed = fragment.is_error or (injected_reply is not None and injected_reply.rewrite is None)
                    self._on_reply_complete(failed=failed)
                    self.calls.complete(self._awaiting_calls.pop(), now, failed=failed)
                    self._add_injected_replies(output, now, out)
        finally:
            self.forward(DOWNSTREAM, b"".join(output), now, out, length=received_bytes)

    def _add_output(
        self, output: list[bytes], data: bytes, now: float, out: list[Command], *, is_push: bool = False
    ) -> None:
        """Collect a part of the next reply in `output`. If calls are reported, emit it at once, under its own call."""
        if self.calls.is_active:
            self.calls.current[DOWNSTREAM] = None if is_push else self._awaiting_calls.oldest()
            self.pipeline.emit(DOWNSTREAM, None, data, now, out)
        else:
            output.append(data)

    def _add_injected_replies(self, output: list[bytes], now: float, out: list[Command]) -> None:
        """Output the injected replies at the front of the queue that do not depend on a server reply."""
        while (
            self._expected_replies
            and type(injected_reply := self._expected_replies[0]) is InjectedReply
            and not injected_reply.replaces_reply
        ):
            self._expected_replies.popleft()
            self.command_timer.on_response(failed=True)
            self._add_output(output, injected_reply.data, now, out)
            self.calls.complete(self._awaiting_calls.pop(), now, failed=True)

    # ---- Blocked commands (see `unblocking`)

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        previous_toxics = self.toxics
        super().set_toxics(toxics, now, out)
        if not self._unblock_reply and any(toxic not in previous_toxics for toxic in self.toxics):
            self._fault_began_at = now
            self._begin_unblocking(now, out)

    def _set_deadline(self, deadline: float) -> None:
        self._deadline = deadline
        self.delayed_count = int(deadline != NEVER)

    def next_deadline(self) -> float:
        return self._deadline

    def send_due(self, now: float, out: list[Command]) -> None:
        if now < self._deadline:
            return
        if self._unblock_reply:
            self._finish_unblocking(now, out)
        else:
            self._begin_unblocking(now, out)

    def flush_partial(self, direction: int, now: float, out: list[Command]) -> None:
        super().flush_partial(direction, now, out)
        if direction == DOWNSTREAM:  # The server has closed the connection.
            self._finish_unblocking(now, out)

    def _begin_unblocking(self, now: float, out: list[Command]) -> None:
        """Half-close the connection to the server if a toxic refuses the command that is blocked there."""
        self._set_deadline(NEVER)
        pending_requests = self.command_timer.pending_requests
        if not any(
            name in unblocking.WAITING_COMMANDS and at <= self._fault_began_at for name, at, _ in pending_requests
        ):
            return
        name, requested_at, _ = pending_requests[0]
        if name not in unblocking.WAITING_COMMANDS or now < requested_at + unblocking.BLOCKED_AFTER_SECONDS:
            self._set_deadline(now + unblocking.BLOCKED_AFTER_SECONDS)
        elif error := self.injected_error(unblocking.BlockedCommand(name.lower())):
            self._unblock_reply = error
            if self._command_reader.is_between_commands:
                self.pipeline.emit(UPSTREAM, None, unblocking.EMPTY_COMMAND, now, out)
            self.pipeline.input_ended[UPSTREAM] = True
            self._set_deadline(now + unblocking.SERVER_CLOSE_TIMEOUT_SECONDS)

    def _finish_unblocking(self, now: float, out: list[Command]) -> None:
        """Send the error unless the server has answered the command after all, and close the connection."""
        self._set_deadline(NEVER)
        if not self._unblock_reply:
            return
        pending_requests = self.command_timer.pending_requests
        oldest_name = pending_requests[0][0] if pending_requests else ""
        if oldest_name in unblocking.WAITING_COMMANDS and self._reply_reader.is_between_replies:
            self.on_data(DOWNSTREAM, self._unblock_reply, now, out)
        self._unblock_reply = b""
        self.pipeline.input_ended[DOWNSTREAM] = True

    # ---- Connection state

    def on_request_forwarded(self, request: RedisCommand) -> None:
        """Record that the server receives this command.

        Raises:
            ProtocolError: After this command, replies can no longer be paired with commands.
        """
        name = request.name
        if name in _UNPAIRED_REPLY_COMMANDS and (name != "client" or request.argument.lower() == "reply"):
            if name == "client":
                raise ProtocolError
            raise ProtocolError(SUBSCRIBED_COUNTER)
        if name in _SUBSCRIPTION_COMMANDS:
            # A subscription breaks the pairing of replies with commands. In RESP2, published messages look like
            # replies. In RESP3, the command gets no regular reply.
            raise ProtocolError(SUBSCRIBED_COUNTER)
        if name == "client" and request.argument.lower() == "setinfo":
            self._record_client_library(request.options)
        if name == "multi":
            self._transaction_failed = False
        elif name in _TRANSACTION_END_COMMANDS:
            self._transaction_failed = None
            self._queued_commands = []
        elif (
            self._transaction_failed is not None
            and not self.toxics
            and len(self._queued_commands) < _MAX_QUEUED_COMMANDS
        ):
            self._queued_commands.append(RedisCommand(name[:_MAX_NAME_LENGTH], request.argument[:_MAX_ARGUMENT_LENGTH]))
        if name:
            self.command_timer.on_request(_display_name(name.encode()))
        # A fault can rewrite the reply to a query about the server's state, such as INFO.
        if self.toxics and (rewrite := self.injected_state(request)) is not None:
            self._expected_replies.append(InjectedReply(b"", replaces_reply=True, rewrite=rewrite))
        elif name:  # An empty line gets no reply.
            self._expect_server_reply()

    def _record_client_library(self, options: tuple[bytes, ...]) -> None:
        """Record an attribute of CLIENT SETINFO. Clients send the name of the library and its version in any order."""
        match options:
            case (attribute, name) if attribute.lower() == b"lib-name":
                self._library_name = name
            case (attribute, version) if attribute.lower() == b"lib-ver":
                self._library_version = version
        if self._library_name:
            self.calls.client_library = b" ".join(filter(None, (self._library_name, self._library_version)))

    def _expect_server_reply(self) -> None:
        """Record that one more reply is expected from the server."""
        if self._expected_replies and type(count := self._expected_replies[-1]) is int:
            self._expected_replies[-1] = count + 1
        else:
            self._expected_replies.append(1)

    def _on_reply_complete(self, *, failed: bool) -> None:
        """Record the end of a reply from the server."""
        if not self._expected_replies:
            raise ProtocolError
        self.command_timer.on_response(failed=failed)
        expected_reply = self._expected_replies.popleft()
        if type(expected_reply) is int and expected_reply > 1:
            self._expected_replies.appendleft(expected_reply - 1)


def _display_name(name: bytes) -> str:
    """Return the name under which a lowercase command appears in statistics, such as SET."""
    return _uppercase_name(name[:_MAX_NAME_LENGTH])


@lru_cache(maxsize=512)
def _uppercase_name(name: bytes) -> str:
    return name.upper().decode() if _COMMAND_NAME.fullmatch(name) else OTHER_OPERATIONS
