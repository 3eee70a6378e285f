"""The protocol filter for Redis, which pairs replies with commands and injects error replies.

A command that a fault rejects never reaches the server. The filter sends the error to the client after the replies to
all earlier commands. If the rejected command is part of a transaction, the whole transaction must fail, as it would on
a real server. The filter therefore sends DISCARD to the server in place of EXEC, and replies to the client with
EXECABORT.

Before a fault judges a connection's commands, it may ask the server a *query* on that connection. The filter holds the
client's commands until the answer has arrived.

Methods do no I/O: they append instructions, such as "send these bytes", to the list `out`.
"""

import re
from collections import deque
from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from typing import ClassVar, Final

from msgspec import Struct

from raftchaos.common import limits
from raftchaos.measurements.call_units import CallUnit
from raftchaos.measurements.operations import OTHER_OPERATIONS
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command
from raftchaos.proxy.protocols.base import SessionState
from raftchaos.proxy.protocols.redis import misses, scripts, unblocking
from raftchaos.proxy.protocols.redis.calls import describe_command
from raftchaos.proxy.protocols.redis.codec import CommandReader, RedisCommand, ReplyReader
from raftchaos.proxy.protocols.redis.message_scripts import ScriptSourceReader, runs_message_script
from raftchaos.proxy.protocols.redis.results import ResultReader
from raftchaos.proxy.protocols.redis.subscriptions import (
    SUBSCRIPTION_COMMANDS,
    ExpectedConfirmations,
    SubscriberReplyReader,
)
from raftchaos.proxy.protocols.redis.toxic import RedisToxic, ReplyRewrite
from raftchaos.proxy.protocols.redis.writes import queue_of, read_write
from raftchaos.proxy.protocols.request_response import (
    ProtocolError,
    RequestEdit,
    RequestFragment,
    RequestResponseFilter,
)
from raftchaos.proxy.results.calls import CallKind
from raftchaos.proxy.results.coverage import SUBSCRIBED_COUNTER
from raftchaos.proxy.toxics.call_tracker import ReplyQueue
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.pipeline import Pipeline
from raftchaos.proxy.toxics.toxic import Toxic

_DISCARD_COMMAND: Final = b"*1\r\n$7\r\nDISCARD\r\n"
_EXEC_COMMAND: Final = b"*1\r\n$4\r\nEXEC\r\n"
_EXECABORT_PREVIOUS_ERRORS: Final = b"-EXECABORT Transaction discarded because of previous errors.\r\n"
_EXECABORT_PREFIX: Final = b"-EXECABORT Transaction discarded because of: "
_MAX_QUEUED_COMMANDS: Final = 100
"""The maximum number of commands that the filter remembers for one transaction.

The filter remembers commands so that a fault that starts in the middle of a transaction can still reject them at EXEC.
"""
_MAX_REWRITTEN_REPLY_BYTES: Final = 256 * 1024
"""The maximum size of a reply that a fault can rewrite.

A longer reply is relayed unchanged. For comparison, a reply to INFO is about 5 KB.
"""
_QUERY_TIMEOUT_SECONDS: Final = 1.0  # After this time, held commands are judged without the server's answer.
_LOGIN_COMMANDS: Final = ("auth", "hello")
_MAX_NAME_LENGTH: Final = 33
"""The length to which command names are truncated.

It is one more than `_COMMAND_NAME` allows, so that a name that is too long is still invalid after truncation.
"""
_MAX_ARGUMENT_LENGTH: Final = 1024
_ERROR_TYPE: Final = ord("-")
_TRANSACTION_END_COMMANDS: Final = ("exec", "discard", "reset")
_TRANSACTION_COMMANDS: Final = frozenset({"multi", *_TRANSACTION_END_COMMANDS})
_UNPAIRED_REPLY_COMMANDS: Final = ("monitor", "sync", "psync", "client")
"""Commands after which the server no longer sends exactly one reply per command.

Of the CLIENT subcommands, only CLIENT REPLY has this effect.
"""

_STATE_CHANGING_COMMANDS: Final = frozenset(
    name.encode()
    for name in ("hello", "watch", "unwatch", *_TRANSACTION_COMMANDS, *SUBSCRIPTION_COMMANDS, *_UNPAIRED_REPLY_COMMANDS)
)
"""Commands that change the state of the connection. They must not take the shortcut in `parse_passively`."""
_COMMAND_NAME: Final = re.compile(rb"[a-z][a-z_.]{1,31}")


class InjectedReply(Struct, frozen=True):
    """A reply that a fault supplies or rewrites."""

    data: bytes
    replaces_reply: bool = False
    """True if this replaces a reply from the server, and False if it answers a command that was not forwarded."""
    rewrite: ReplyRewrite | None = None
    """If set, the function that supplies the reply instead of `data`."""
    is_query: bool = False
    """Whether the server answers a query of the proxy, so that the client must not receive any of the reply."""


class RedisFilter(RequestResponseFilter):
    """Tracks the commands, replies and transaction state of one Redis connection."""

    __slots__ = (
        "_asking_toxics",
        "_awaiting_calls",
        "_command_reader",
        "_expected_replies",
        "_fault_began_at",
        "_held_data",
        "_held_until",
        "_latest_client_subcommand",
        "_library_name",
        "_library_version",
        "_queued_commands",
        "_queued_script",
        "_redis_toxics",
        "_reply_buffer",
        "_reply_reader",
        "_results",
        "_script_sources",
        "_transaction_failed",
        "_unanswered_queries",
        "_unblock_at",
        "_unblock_reply",
        "_uses_resp3",
        "_watched_key",
        "delayed_count",
    )

    protocol: ClassVar[str] = "redis"
    call_unit = CallUnit.COMMANDS
    inspects_requests = True

    def __init__(self, pipeline: Pipeline) -> None:
        self._command_reader = CommandReader()
        self._reply_reader = ReplyReader()
        super().__init__(pipeline, self._command_reader)
        # The replies that the client is waiting for, in order. An integer n stands for n ordinary server replies.
        self._expected_replies: deque[int | InjectedReply | ExpectedConfirmations] = deque()
        # Whether a command of the open transaction was rejected, or None outside a transaction.
        self._transaction_failed: bool | None = None
        # The commands of the open transaction that the client sent while no fault was active.
        self._queued_commands: list[RedisCommand] = []
        # If the open transaction has a script that was made read-only: its toxic, and the rewrite of its result.
        self._queued_script: tuple[RedisToxic, ReplyRewrite] | None = None
        # The start of a reply that will be rewritten, or None if the reply has turned out to be too long.
        self._reply_buffer: bytes | None = b""
        self._redis_toxics: list[RedisToxic] = []
        self._asking_toxics: list[RedisToxic] = []  # The toxics that may still have queries.
        self._unanswered_queries = 0
        self._held_data = b""  # The client's bytes that wait for the answers to queries.
        self._latest_client_subcommand: str | None = None
        self._awaiting_calls = ReplyQueue()
        self._results = ResultReader(self.calls)
        self._watched_key: str | None = None  # The first key of the latest WATCH that is still in force.
        self._uses_resp3 = False
        self._script_sources = ScriptSourceReader()
        self._library_name = b""
        self._library_version = b""
        self._fault_began_at = 0.0
        # The error that the blocked command gets when the server has closed. It is set when the proxy half-closes.
        self._unblock_reply = b""
        self._held_until = NEVER
        self._unblock_at = NEVER  # The time of the next step of unblocking.
        self.delayed_count = 0

    @property
    def session_state(self) -> SessionState:
        in_call = self.command_timer.pending_requests or self._command_reader.buffer
        in_transaction = self._transaction_failed is not None or self._watched_key is not None
        return SessionState.IN_USE if in_call or in_transaction else SessionState.IDLE

    @property
    def has_pending_work(self) -> bool:
        return (
            super().has_pending_work
            or bool(self._transaction_failed or self._queued_script or self._held_data)
            or any(type(reply) is InjectedReply for reply in self._expected_replies)
        )

    def is_full(self, direction: int) -> bool:
        return direction == UPSTREAM and (
            len(self._expected_replies) >= limits.MAX_PIPELINED_REQUESTS or self._held_data != b""
        )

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
        self._results = ResultReader(self.calls)

    def report_request(self, request: RedisCommand, data: bytes, now: float) -> None:
        if request.name:  # An empty line gets no reply.
            name = _display_name(request.name.encode())
            description = describe_command(name, data, in_transaction=self._transaction_failed is not None)
            self._awaiting_calls.append(self.calls.begin(description, now, data))
            if runs_message_script(request):
                self._mark_as_message()

    def _report_fragment(self, fragment: RequestFragment, now: float) -> None:
        super()._report_fragment(fragment, now)
        if self._script_sources.feed(fragment.request, fragment.data):
            self._mark_as_message()

    @property
    def is_between_requests(self) -> bool:
        return self._command_reader.is_between_commands

    def inspect_request(self, data: bytes, *, is_complete: bool) -> None:
        call = self.calls.current[UPSTREAM]
        if call is not None and call.description.kind is CallKind.WRITE and call.write is None:
            call.write = read_write(data)
        if call is not None and call.description.is_message:
            call.destinations = queue_of(data)

    def _mark_as_message(self) -> None:
        """Record that the script of the current call adds a message, unless the call only loads it."""
        call = self.calls.current[UPSTREAM]
        if call is not None and call.description.kind is CallKind.UNKNOWN:
            call.description = call.description._replace(kind=CallKind.WRITE, is_message=True)

    # ---- Fault injection

    def intercept_request(self, request: RedisCommand, now: float, out: list[Command]) -> bytes | RequestEdit | None:
        name = request.name
        if name in _TRANSACTION_COMMANDS:
            return self._intercept_exec(request) if name == "exec" else None
        if (error := self.injected_error(request)) is not None:
            return self._reject(request, error)
        if name in misses.LOOKUP_COMMANDS and any(toxic.hides_key(request) for toxic in self._redis_toxics):
            self.on_request_forwarded(request)
            return misses.with_absent_key
        return self._intercept_script(request) if name in scripts.WRITABLE_SCRIPT_COMMANDS else None

    def _reject(self, request: RedisCommand, error: bytes) -> bytes:
        """Answer a command with an error, and return what the server receives instead, which is nothing."""
        if self._transaction_failed is not None:
            self._transaction_failed = True
        self._expected_replies.append(InjectedReply(error))
        self.command_timer.on_request(_display_name(request.name.encode()))
        return b""

    def _intercept_script(self, request: RedisCommand) -> bytes | RequestEdit | None:
        """Let the toxics reject a script, or have the server run it read-only (see `scripts`)."""
        in_transaction = self._transaction_failed is not None
        for toxic in self._redis_toxics:
            action = toxic.intercept_script(request, can_run_read_only=toxic.refuses_all_writes or not in_transaction)
            if isinstance(action, bytes):
                return self._reject(request, action)
            if action is not None:
                if in_transaction:
                    self._queued_script = toxic, action
                self._expect_rewritten_reply(request.name.upper(), action)
                return scripts.make_read_only
        return None

    def _intercept_exec(self, request: RedisCommand) -> bytes | None:
        if error := self._exec_error(request):
            self._end_transaction()
            self._expected_replies.append(InjectedReply(error, replaces_reply=True))
            self.command_timer.on_request("EXEC")
            return _DISCARD_COMMAND
        if self._queued_script is None:
            return None
        _, translate = self._queued_script
        self._end_transaction()
        self._expect_rewritten_reply("EXEC", partial(scripts.translate_transaction, translate))
        return _EXEC_COMMAND

    def _exec_error(self, request: RedisCommand) -> bytes:
        """Return the error with which EXEC must fail, or b"" if it may proceed.

        A real server checks the queued commands again at EXEC. Likewise, the active toxics can now reject the commands
        that were queued before their faults started. EXEC itself is rejected only if a fault selects it as a call.
        """
        # Once the fault of a read-only script has ended, later writes of the transaction would succeed without it.
        if self._transaction_failed or (self._queued_script is not None and self._queued_script[0] not in self.toxics):
            return _EXECABORT_PREVIOUS_ERRORS
        key = None if self._transaction_failed is None else self._watched_key
        if key is not None and any(toxic.reports_conflict(key) for toxic in self._redis_toxics):
            return b"_\r\n" if self._uses_resp3 else b"*-1\r\n"
        call = self.calls.current[UPSTREAM]
        commands = [*self._queued_commands, request] if call is not None and call.selected_by else self._queued_commands
        error = next(filter(None, map(self._queued_command_error, commands)), None)
        return b"" if error is None else _EXECABORT_PREFIX + error[1:]

    def _queued_command_error(self, command: RedisCommand) -> bytes | None:
        error = self.injected_error(command)
        if error is not None or command.name not in scripts.WRITABLE_SCRIPT_COMMANDS:
            return error
        actions = (toxic.intercept_script(command, can_run_read_only=False) for toxic in self._redis_toxics)
        return next((action for action in actions if isinstance(action, bytes)), None)

    def _expect_rewritten_reply(self, display_name: str, rewrite: ReplyRewrite) -> None:
        self._expected_replies.append(InjectedReply(b"", replaces_reply=True, rewrite=rewrite))
        self.command_timer.on_request(display_name)

    def _replace_fragment(self, injected_reply: InjectedReply, data: bytes, *, is_last: bool) -> bytes:
        """Return the bytes that the client receives in place of a fragment of the server's reply."""
        if injected_reply.rewrite is None:
            return injected_reply.data if is_last else b""
        limit = limits.MAX_REWRITE_BYTES if injected_reply.is_query else _MAX_REWRITTEN_REPLY_BYTES
        reply = (self._reply_buffer or b"") + data
        if self._reply_buffer is None or len(reply) > limit:
            self._reply_buffer = b"" if is_last else None
            return b"" if injected_reply.is_query else reply
        self._reply_buffer = b"" if is_last else reply
        return injected_reply.rewrite(reply) if is_last else b""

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
                if self.calls.is_active and not fragment.is_push:
                    self._results.feed(self._awaiting_calls.oldest(), reply_data, is_last=fragment.is_last)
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

    # ---- Toxics and timers

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        previous_toxics = self._redis_toxics
        self._redis_toxics = [toxic for toxic in toxics if isinstance(toxic, RedisToxic)]
        self._asking_toxics = [] if self._unblock_reply else self._redis_toxics
        super().set_toxics(toxics, now, out)
        if not self._unblock_reply and any(toxic not in previous_toxics for toxic in self._redis_toxics):
            self._fault_began_at = now
            self._begin_unblocking(now, out)

    def _schedule_unblocking(self, at: float) -> None:
        self._unblock_at = at
        self.delayed_count = int(self.next_deadline() != NEVER)

    def _hold_until(self, at: float) -> None:
        self._held_until = at
        self.delayed_count = int(self.next_deadline() != NEVER)

    def next_deadline(self) -> float:
        return min(self._held_until, self._unblock_at)

    def send_due(self, now: float, out: list[Command]) -> None:
        if now >= self._held_until:
            self._release_held_data(now, out)
        if now < self._unblock_at:
            return
        if self._unblock_reply:
            self._finish_unblocking(now, out)
        else:
            self._begin_unblocking(now, out)

    def flush_partial(self, direction: int, now: float, out: list[Command]) -> None:
        if direction == UPSTREAM:
            self._release_held_data(now, out)
        else:  # The server has closed the connection.
            self._held_data = b""
            self._hold_until(NEVER)
            self._finish_unblocking(now, out)
        if not self.is_unparsable:
            super().flush_partial(direction, now, out)

    # ---- Queries

    def _on_client_data(self, data: bytes, now: float, out: list[Command]) -> None:
        if self._held_data:
            self._held_data += data
        elif not self._asking_toxics or (offset := self._query_offset(data)) is None:
            super()._on_client_data(data, now, out)
        else:
            super()._on_client_data(data[:offset], now, out)
            self._send_queries(now, out)
            self._held_data = data[offset:]
            self._hold_until(now + _QUERY_TIMEOUT_SECONDS)

    def _query_offset(self, data: bytes) -> int | None:
        """Return the position in the client's bytes at which queries can be inserted, or None if none can be now."""
        self._asking_toxics = [toxic for toxic in self._asking_toxics if toxic.has_queries]
        latest_name = self.command_timer.latest_name
        modifies_next_command = latest_name == "ASKING" or (
            latest_name == "CLIENT" and self._latest_client_subcommand == "caching"
        )
        if (
            not (self._asking_toxics and self._command_reader.is_between_commands)
            or modifies_next_command
            or self._transaction_failed is not None
            or self._reply_reader.accepts_only_subscriptions
        ):
            return None
        offset = 0
        for fragment in CommandReader().feed(data):
            if fragment.request is not None and fragment.request.name not in _LOGIN_COMMANDS:
                return offset
            offset += len(fragment.data)
        return None

    def _send_queries(self, now: float, out: list[Command]) -> None:
        latest_name = self.command_timer.latest_name
        self.calls.current[UPSTREAM] = None
        for toxic in self._asking_toxics:
            for query in toxic.take_queries():
                rewrite = partial(self._on_query_reply, query.on_reply)
                self._expected_replies.append(InjectedReply(b"", replaces_reply=True, rewrite=rewrite, is_query=True))
                self._unanswered_queries += 1
                self.command_timer.on_request("")
                if self.calls.is_active:
                    self._awaiting_calls.append(None)
                self.pipeline.emit(UPSTREAM, None, query.command, now, out)
        self.command_timer.latest_name = latest_name
        self._asking_toxics = []

    def _on_query_reply(self, on_reply: Callable[[bytes], None], reply: bytes) -> bytes:
        on_reply(reply)
        self._unanswered_queries -= 1
        if self._held_data and not self._unanswered_queries:
            self._hold_until(self.command_timer.now)
        return b""

    def _release_held_data(self, now: float, out: list[Command]) -> None:
        if data := self._held_data:
            self._held_data = b""
            self._hold_until(NEVER)
            self.on_data(UPSTREAM, data, now, out)

    # ---- Blocked commands (see `unblocking`)

    def _begin_unblocking(self, now: float, out: list[Command]) -> None:
        """Half-close the connection to the server if a toxic refuses the command that is blocked there."""
        self._schedule_unblocking(NEVER)
        pending_requests = self.command_timer.pending_requests
        if not any(
            name in unblocking.WAITING_COMMANDS and at <= self._fault_began_at for name, at, _ in pending_requests
        ):
            return
        name, requested_at, _ = pending_requests[0]
        if name not in unblocking.WAITING_COMMANDS or now < requested_at + unblocking.BLOCKED_AFTER_SECONDS:
            self._schedule_unblocking(now + unblocking.BLOCKED_AFTER_SECONDS)
        elif error := next(filter(None, (toxic.unblock(name.lower()) for toxic in self._redis_toxics)), None):
            self._unblock_reply = error
            self._asking_toxics = []
            if self._command_reader.is_between_commands:
                self.pipeline.emit(UPSTREAM, None, unblocking.EMPTY_COMMAND, now, out)
            self.pipeline.input_ended[UPSTREAM] = True
            self._schedule_unblocking(now + unblocking.SERVER_CLOSE_TIMEOUT_SECONDS)

    def _finish_unblocking(self, now: float, out: list[Command]) -> None:
        """Send the error unless the server has answered the command after all, and close the connection."""
        self._schedule_unblocking(NEVER)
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
        if name in _UNPAIRED_REPLY_COMMANDS and (name != "client" or request.first_argument.lower() == "reply"):
            if name == "client":
                raise ProtocolError
            raise ProtocolError(SUBSCRIBED_COUNTER)
        if name in SUBSCRIPTION_COMMANDS:
            self._expect_confirmations(request)
            return
        if name == "client":
            self._latest_client_subcommand = request.first_argument[:_MAX_NAME_LENGTH].lower()
            if self._latest_client_subcommand == "setinfo":
                self._record_client_library(request.options)
        self._track_session(request)
        if name == "multi":
            self._transaction_failed = False
        elif name in _TRANSACTION_END_COMMANDS:
            self._end_transaction()
        elif (
            self._transaction_failed is not None
            and not self.toxics
            and len(self._queued_commands) < _MAX_QUEUED_COMMANDS
        ):
            self._queued_commands.append(
                RedisCommand(name[:_MAX_NAME_LENGTH], request.first_argument[:_MAX_ARGUMENT_LENGTH])
            )
        if name:
            self.command_timer.on_request(_display_name(name.encode()))
        # A fault can rewrite the reply to a query about the server's state, such as INFO.
        if self.toxics and (rewrite := self.injected_state(request)) is not None:
            self._expected_replies.append(InjectedReply(b"", replaces_reply=True, rewrite=rewrite))
        elif name:  # An empty line gets no reply.
            self._expect_server_reply()

    def _track_session(self, request: RedisCommand) -> None:
        """Record whether the client watches keys, and which version of the protocol it has chosen."""
        if request.name in ("watch", "unwatch") and self._transaction_failed is None:
            self._watched_key = request.first_argument if request.name == "watch" else None
        elif request.name == "reset" or (request.name == "hello" and request.first_argument):
            self._uses_resp3 = request.first_argument == "3"

    def _end_transaction(self) -> None:
        self._watched_key = None
        self._transaction_failed = None
        self._queued_commands = []
        self._queued_script = None

    def _expect_confirmations(self, request: RedisCommand) -> None:
        """Record that the server receives a command that changes subscriptions (see `subscriptions`)."""
        if self._transaction_failed is not None:
            raise ProtocolError  # The confirmations would overflow the array with which EXEC replies.
        if not isinstance(self._reply_reader, SubscriberReplyReader):
            self._reply_reader = SubscriberReplyReader(self._reply_reader, self._expected_replies)
        self.command_timer.on_request(_display_name(request.name.encode()))
        self._expected_replies.append(ExpectedConfirmations(request.name.encode(), request.word_count - 1))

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
