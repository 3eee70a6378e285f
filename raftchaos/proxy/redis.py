"""The protocol filter for Redis, which pairs replies with commands and injects error replies.

A command that a fault rejects never reaches the server, and its error is sent once all earlier commands have their
replies. Within a transaction, the consequence is the same as on a real server: EXEC fails with EXECABORT and nothing is
executed. To achieve that, the filter sends DISCARD in place of EXEC.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable
from functools import lru_cache
from typing import ClassVar, Final, NamedTuple

from raftchaos import limits
from raftchaos.core.measures.operations import REST
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Command
from raftchaos.proxy.pipes import Pipes
from raftchaos.proxy.resp import AnswerReader, CommandReader, RedisCommand
from raftchaos.proxy.spoken import Spoken, Unreadable

_DISCARD: Final = b"*1\r\n$7\r\nDISCARD\r\n"
_REFUSED: Final = b"-EXECABORT Transaction discarded because of previous errors.\r\n"
_BECAUSE: Final = b"-EXECABORT Transaction discarded because of: "
_QUEUED: Final = 100
"""The number of queued commands that are remembered, so that a fault that starts mid-transaction can reject them."""
_AMENDED: Final = 256 * 1024
"""The limit on a reply about the server's state that a fault rewrites. A reply to INFO has about 5 KB."""
_MAX_NAME_LENGTH: Final = 33
"""One more than the longest valid command name, so that a truncated name stays invalid."""
_MAX_ARGUMENT_LENGTH: Final = 1024
_ERROR_TYPE: Final = ord("-")
_ENDS: Final = ("exec", "discard", "reset")
_SUBSCRIBES: Final = ("subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe")
_UNCOUNTED: Final = ("monitor", "sync", "psync", "client")
"""Commands after which replies no longer pair up with commands. For CLIENT, this applies only to CLIENT REPLY."""

_LISTENS: Final = "unread_subscribed"

_NOTABLE: Final = frozenset(name.encode() for name in ("multi", *_ENDS, *_SUBSCRIBES, *_UNCOUNTED))
"""Commands that change the state of the connection, and therefore need the full parser."""
_NAME: Final = re.compile(rb"[a-z][a-z_.]{1,31}")


class Own(NamedTuple):
    """A reply that a fault supplies or rewrites."""

    data: bytes
    instead: bool = False
    """Whether the server sends a reply as well, which this one replaces."""
    amend: Callable[[bytes], bytes] | None = None
    """If set, computes the reply from the server's complete reply."""


class Redis(Spoken):
    """Tracks the commands, replies and transaction state of one Redis connection."""

    __slots__ = ("_answers", "_commands", "_due", "_held", "_queued", "_spoilt")

    protocol: ClassVar[str] = "redis"

    def __init__(self, pipes: Pipes) -> None:
        self._commands = CommandReader()
        self._answers = AnswerReader()
        super().__init__(pipes, self._commands)
        # The replies that the client is waiting for, in order. An integer stands for that many from the server.
        self._due: deque[int | Own] = deque()
        self._spoilt: bool | None = None  # None outside a transaction.
        self._queued: list[RedisCommand] = []  # The commands that were queued while no fault was active.
        self._held = b""  # The start of a reply that will be rewritten.

    @property
    def unfinished(self) -> bool:
        return super().unfinished or bool(self._spoilt) or any(type(reply) is Own for reply in self._due)

    def full(self, direction: int) -> bool:
        return direction == UPSTREAM and len(self._due) >= limits.PROXY_PIPELINE

    def untouched(self, direction: int) -> int:
        reader = self._commands if direction == UPSTREAM else self._answers
        return reader.skip - 1

    def passed(self, direction: int, count: int) -> None:
        reader = self._commands if direction == UPSTREAM else self._answers
        reader.skip -= count

    def overhear(self, direction: int, data: bytes) -> None:
        if direction == DOWNSTREAM:
            if self._due and self._answers.single(data):
                self._answered(failed=data[0] == _ERROR_TYPE)
                return
            for fragment in self._answers.feed(data):
                if fragment.ends and not fragment.pushed:
                    self._answered(failed=fragment.failed)
        elif (name := self._commands.single(data)) and name not in _NOTABLE and self._spoilt is None:
            self.timed.asked(_shown(name))
            self._owe()
        else:
            self.follow_requests(data)

    # ---- Fault injection

    def exchange(self, request: RedisCommand, now: float, out: list[Command]) -> bytes | None:
        if request.name == "exec" and (exec_error := self._aborted()):
            self._spoilt = None
            self._queued = []
            self._due.append(Own(exec_error, instead=True))
            self.timed.asked("EXEC")
            return _DISCARD
        if request.name in ("multi", *_ENDS) or (error := self.refused(request)) is None:
            return None
        if self._spoilt is not None:
            self._spoilt = True
        self._due.append(Own(error))
        self.timed.asked(_shown(request.name.encode()))
        return b""

    def _aborted(self) -> bytes:
        """Return the error with which EXEC must fail, or b"" if it may proceed.

        Like a real server, the filter checks the queued commands again at this point.
        """
        if self._spoilt:
            return _REFUSED
        error = next(filter(None, map(self.refused, self._queued)), None)
        return b"" if error is None else _BECAUSE + error[1:]

    def _instead(self, injected: Own, data: bytes, *, is_last: bool) -> bytes:
        """Return the bytes that the client receives in place of a fragment of the server's reply."""
        if injected.amend is None:
            return injected.data if is_last else b""
        self._held += data
        if len(self._held) > _AMENDED:
            raise Unreadable
        if not is_last:
            return b""
        reply = self._held
        self._held = b""
        return injected.amend(reply)

    def settled(self, now: float, out: list[Command]) -> None:
        self.pipes.emit(DOWNSTREAM, None, b"".join(self._own()), now, out)

    def say(self, data: bytes, now: float, out: list[Command]) -> None:
        # The output is collected so that replies that arrived together are sent together.
        output = []
        length = 0
        try:
            for fragment in self._answers.feed(data):
                expected = self._due[0] if self._due else 0
                injected = expected if type(expected) is Own and not fragment.pushed else None
                output.append(
                    fragment.data if injected is None else self._instead(injected, fragment.data, is_last=fragment.ends)
                )
                length += len(fragment.data)
                if fragment.ends and not fragment.pushed:
                    self._answered(failed=fragment.failed or (injected is not None and injected.amend is None))
                    output += self._own()
        finally:
            self.pass_on(DOWNSTREAM, b"".join(output), now, out, length=length)

    def _own(self) -> list[bytes]:
        """Remove and return the injected replies at the front of the queue that wait for nothing from the server."""
        replies = []
        while self._due and type(injected := self._due[0]) is Own and not injected.instead:
            self._due.popleft()
            self.timed.answered(failed=True)
            replies.append(injected.data)
        return replies

    # ---- Connection state

    def take(self, request: RedisCommand) -> None:
        name = request.name
        if name in _UNCOUNTED and (name != "client" or request.argument.lower() == "reply"):
            raise Unreadable if name == "client" else Unreadable(_LISTENS)
        if name in _SUBSCRIBES:
            # In RESP2, published messages look like replies. In RESP3, the command gets no regular reply.
            raise Unreadable(_LISTENS)
        if name == "multi":
            self._spoilt = False
        elif name in _ENDS:
            self._spoilt = None
            self._queued = []
        elif self._spoilt is not None and not self.toxics and len(self._queued) < _QUEUED:
            self._queued.append(RedisCommand(name[:_MAX_NAME_LENGTH], request.argument[:_MAX_ARGUMENT_LENGTH]))
        if name:
            self.timed.asked(_shown(name.encode()))
        if self.toxics and (rewrite := self.amended(request)) is not None:
            self._due.append(Own(b"", instead=True, amend=rewrite))
        elif name:  # An empty line gets no reply.
            self._owe()

    def _owe(self) -> None:
        """Record that one more reply is expected from the server."""
        if self._due and type(count := self._due[-1]) is int:
            self._due[-1] = count + 1
        else:
            self._due.append(1)

    def _answered(self, *, failed: bool) -> None:
        """Record the end of a reply from the server."""
        if not self._due:
            raise Unreadable
        self.timed.answered(failed=failed)
        expected = self._due.popleft()
        if type(expected) is int and expected > 1:
            self._due.appendleft(expected - 1)


def _shown(name: bytes) -> str:
    """Return the name under which a lowercase command appears in statistics, such as SET."""
    return _capitals(name[:_MAX_NAME_LENGTH])


@lru_cache(maxsize=512)
def _capitals(name: bytes) -> str:
    return name.upper().decode() if _NAME.fullmatch(name) else REST
