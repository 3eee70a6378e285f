"""A connection to Redis: which answer belongs to which command, and the errors that faults give in its words.

A command that a fault refuses never reaches the server; its error waits until all earlier commands are answered. In a
transaction the rest follows from it as it does at a server: EXEC is refused, and nothing was done.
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
_QUEUED: Final = 100  # commands of a transaction that a fault which begins in it can refuse
_AMENDED: Final = 256 * 1024  # bytes of an answer about the state of the server; INFO has 5 KB
_ENDS: Final = ("exec", "discard", "reset")
_SUBSCRIBES: Final = ("subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe")
_UNCOUNTED: Final = ("monitor", "sync", "psync", "client")
"""After them answers cannot be told apart by their number; of `client` only with `reply`."""

_LISTENS: Final = "unread_subscribed"

_NOTABLE: Final = frozenset(name.encode() for name in ("multi", *_ENDS, *_SUBSCRIBES, *_UNCOUNTED))
"""Commands after which something is different."""
_NAME: Final = re.compile(rb"[a-z][a-z_.]{1,31}")


class Own(NamedTuple):
    """An answer that is not the server's."""

    data: bytes
    instead: bool = False
    """The server answers, too: this takes the place of that."""
    amend: Callable[[bytes], bytes] | None = None
    """If set, it is made of the server's whole answer."""


class Redis(Spoken):
    """Both directions of one connection."""

    __slots__ = ("_answers", "_commands", "_due", "_held", "_queued", "_spoilt")

    protocol: ClassVar[str] = "redis"

    def __init__(self, pipes: Pipes) -> None:
        self._commands = CommandReader()
        self._answers = AnswerReader()
        super().__init__(pipes, self._commands)
        self._due: deque[int | Own] = deque()  # what the client still gets: so many answers of the server, or ours
        self._spoilt: bool | None = None  # in a transaction: whether a command of it was refused; None: in none
        self._queued: list[RedisCommand] = []  # of the transaction, before a fault began
        self._held = b""  # of an answer that is to be amended

    @property
    def unfinished(self) -> bool:
        return super().unfinished or bool(self._spoilt) or any(type(one) is Own for one in self._due)

    def full(self, direction: int) -> bool:
        return direction == UPSTREAM and len(self._due) >= limits.PROXY_PIPELINE

    def untouched(self, direction: int) -> int:
        return (self._commands if direction == UPSTREAM else self._answers).skip - 1

    def passed(self, direction: int, count: int) -> None:
        (self._commands if direction == UPSTREAM else self._answers).skip -= count

    def overhear(self, direction: int, data: bytes) -> None:
        if direction == DOWNSTREAM:
            if self._due and self._answers.single(data):
                self._answered(failed=data[0] == 0x2D)  # -
                return
            for answer in self._answers.feed(data):
                if answer.ends and not answer.pushed:
                    self._answered(failed=answer.failed)
        elif (name := self._commands.single(data)) and name not in _NOTABLE and self._spoilt is None:
            self.timed.asked(_shown(name))
            self._owe()
        else:
            self.follow_requests(data)

    # ---- under faults

    def exchange(self, request: RedisCommand, now: float, out: list[Command]) -> bytes | None:
        if request.name == "exec" and (aborted := self._aborted()):
            self._spoilt = None
            self._queued = []
            self._due.append(Own(aborted, instead=True))
            self.timed.asked("EXEC")
            return _DISCARD
        if request.name in ("multi", *_ENDS) or (error := self.refused(request)) is None:
            return None
        self._spoilt = None if self._spoilt is None else True
        self._due.append(Own(error))
        self.timed.asked(_shown(request.name.encode()))
        return b""

    def _aborted(self) -> bytes:
        """The error with which the transaction ends; b"" if it succeeds. A server asks again whether it can do what it
        has queued."""
        if self._spoilt:
            return _REFUSED
        error = next(filter(None, map(self.refused, self._queued)), None)
        return b"" if error is None else _BECAUSE + error[1:]

    def _instead(self, own: Own, data: bytes, *, ends: bool) -> bytes:
        """What the client gets for a piece of the server's answer."""
        if own.amend is None:
            return own.data if ends else b""
        self._held += data
        if len(self._held) > _AMENDED:
            raise Unreadable
        if not ends:
            return b""
        whole = self._held
        self._held = b""
        return own.amend(whole)

    def settled(self, now: float, out: list[Command]) -> None:
        self.pipes.emit(DOWNSTREAM, None, b"".join(self._own()), now, out)

    def say(self, data: bytes, now: float, out: list[Command]) -> None:
        # together, as they came
        said = []
        length = 0
        try:
            for piece in self._answers.feed(data):
                due = self._due[0] if self._due else 0
                own = due if type(due) is Own and not piece.pushed else None
                said.append(piece.data if own is None else self._instead(own, piece.data, ends=piece.ends))
                length += len(piece.data)
                if piece.ends and not piece.pushed:
                    self._answered(failed=piece.failed or (own is not None and own.amend is None))
                    said += self._own()
        finally:
            self.pass_on(DOWNSTREAM, b"".join(said), now, out, length=length)

    def _own(self) -> list[bytes]:
        """Our answers whose turn it is."""
        found = []
        while self._due and type(own := self._due[0]) is Own and not own.instead:
            self._due.popleft()
            self.timed.answered(failed=True)
            found.append(own.data)
        return found

    # ---- state

    def take(self, request: RedisCommand) -> None:
        name = request.name
        if name in _UNCOUNTED and (name != "client" or request.argument.lower() == "reply"):
            raise Unreadable if name == "client" else Unreadable(_LISTENS)
        if name in _SUBSCRIBES:  # in RESP2 messages come like answers; in RESP3 nothing answers it
            raise Unreadable(_LISTENS)
        if name == "multi":
            self._spoilt = False
        elif name in _ENDS:
            self._spoilt = None
            self._queued = []
        elif self._spoilt is not None and not self.toxics and len(self._queued) < _QUEUED:
            self._queued.append(RedisCommand(name[:33], request.argument[:1024]))
        if name:
            self.timed.asked(_shown(name.encode()))
        if self.toxics and (amended := self.amended(request)) is not None:
            self._due.append(Own(b"", instead=True, amend=amended))
        elif name:  # else it was an empty line
            self._owe()

    def _owe(self) -> None:
        """The server owes one more answer."""
        if self._due and type(count := self._due[-1]) is int:
            self._due[-1] = count + 1
        else:
            self._due.append(1)

    def _answered(self, *, failed: bool) -> None:
        """The server has answered."""
        if not self._due:
            raise Unreadable
        self.timed.answered(failed=failed)
        due = self._due.popleft()
        if type(due) is int and due > 1:
            self._due.appendleft(due - 1)


def _shown(name: bytes) -> str:
    """The name of a command, given in small letters, as Redis writes it."""
    return _capitals(name[:33])


@lru_cache(maxsize=512)
def _capitals(name: bytes) -> str:
    return name.upper().decode() if _NAME.fullmatch(name) else REST
