"""The addresses that nodes of Redis Cluster and sentinels announce, and which answers have them. Pure.

A value that an application has stored may look like an address, so commands and answers are counted, and only the
answer to a question for addresses is changed. Patterns find them in it: its length is all the memory that this takes.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable
from typing import Final

from raftchaos import limits
from raftchaos.proxy.resp import AnswerReader, CommandReader, RedisCommand
from raftchaos.proxy.rewriter import Move, Place, Rewriter
from raftchaos.proxy.spoken import Unreadable

Rewrite = Callable[[bytes, Move], bytes]

_SHORT: Final = 1024  # bytes of a redirection, or of a sentinel's event
_TEXT: Final = rb"\$\d{1,3}\r\n([^\r]*)\r\n"
_FIELD: Final = re.compile(
    rb"(\$\d\d?\r\n(name|ip|endpoint|hostname|port|tls-port|master-host|master-port)\r\n)(?::(\d{1,5})\r\n|%s)" % _TEXT
)
_FIELDS: Final = re.compile(rb"(?:%s){2,8}" % _FIELD.pattern)
_SLOT_OWNER: Final = re.compile(
    rb"(\*[34]\r\n)(?:%s|\$-1\r\n|_\r\n):(\d{1,5})\r\n(\$40\r\n\w{40}\r\n)((?:[*%%][1-9]\r\n(?:%s){1,2})?)"
    % (_TEXT, _FIELD.pattern)
)
_LINES: Final = re.compile(rb"([$=])\d{1,9}\r\n([^\r]*)\r\n")
_NODE: Final = re.compile(rb"(?m)^((?:txt:)?\w{40} )([^ @,\n]{0,255}):(\d{1,5})(@\d+)?(,[^ ,\n]+)?")
_PAIR: Final = re.compile(rb"\*2\r\n%s\$\d\r\n(\d{1,5})\r\n" % _TEXT)
_REDIRECTION: Final = re.compile(rb"(-(?:MOVED \d+|ASK \d+|REDIRECT) )(\S*):(\d{1,5})\r\n")
_EVENT: Final = re.compile(
    rb"([*>][34]\r\n\$[78]\r\np?message\r\n(?:\$\d+\r\n[^\r]*\r\n)?\$\d\d?\r\n([+-][a-z-]+)\r\n)" + _TEXT
)
_SWITCH: Final = re.compile(rb"(\S+) (\S+) (\d{1,5}) (\S+) (\d{1,5})")
_INSTANCE: Final = re.compile(rb"((?:^master|^slave|^sentinel| @) )(\S+) (\S+) (\d{1,5})\b")
_NOTHING: Final = (b"-", b"*0\r", b"*-1\r", b"_")  # answers that a question for addresses may get, too


def _bulk(text: bytes, kind: bytes = b"$") -> bytes:
    return b"%s%d\r\n%s\r\n" % (kind, len(text), text)


def _moved(host: bytes, port: bytes, move: Move) -> tuple[bytes, bytes]:
    new_host, new_port = move((host.decode("latin-1"), int(port)))
    return new_host.encode("latin-1"), b"%d" % new_port


def _with_fields(data: bytes, values: dict[bytes, bytes]) -> bytes:
    """These fields with other values, of the same type; empty ones stay."""

    def field(found: re.Match[bytes]) -> bytes:
        value = values.get(found[2])
        if value is None or not (found[3] or found[4]):
            return found[0]
        return found[1] + (b":%s\r\n" % value if found[3] else _bulk(value))

    return _FIELD.sub(field, data)


def _described(answer: bytes, move: Move) -> bytes:
    """Servers as names and values: CLUSTER SHARDS, and the lists of sentinels."""

    def server(found: re.Match[bytes]) -> bytes:
        said = {field[2]: field[3] or field[4] for field in _FIELD.finditer(found[0])}
        hosts = (said.get(name) for name in (b"endpoint", b"ip", b"master-host"))
        host = next((one for one in hosts if one and one != b"?"), b"")
        port = said.get(b"port") or said.get(b"tls-port") or said.get(b"master-port") or b""
        if not (port.isdigit() and 0 < int(port[:6]) < 65_536):
            return found[0]
        new_host, new_port = _moved(host, port[:6], move)
        values = dict.fromkeys((b"ip", b"endpoint", b"hostname", b"master-host"), new_host)
        values |= dict.fromkeys((b"port", b"tls-port", b"master-port"), new_port)
        return _with_fields(found[0], {**values, b"name": _name(said.get(b"name", b""), port, new_host, new_port)})

    return _FIELDS.sub(server, answer)


def _name(name: bytes, port: bytes, new_host: bytes, new_port: bytes) -> bytes:
    """Sentinels call a replica by its address."""
    if not name.endswith(b":" + port):
        return name
    return (b"[%s]:%s" if b":" in new_host else b"%s:%s") % (new_host, new_port)


def _slots(answer: bytes, move: Move) -> bytes:
    """CLUSTER SLOTS."""

    def owner(found: re.Match[bytes]) -> bytes:
        host, port = _moved(found[2] or b"", found[3], move)
        others = _with_fields(found[5], {b"ip": host, b"hostname": host})
        return b"%s%s:%s\r\n%s%s" % (found[1], _bulk(host), port, found[4], others)

    return _SLOT_OWNER.sub(owner, answer)


def _nodes(answer: bytes, move: Move) -> bytes:
    """CLUSTER NODES and CLUSTER REPLICAS: a line for each node."""

    def node(found: re.Match[bytes]) -> bytes:
        if not int(found[3]):  # it has no address
            return found[0]
        host, port = _moved(found[2], found[3], move)
        named = b"," + host if found[5] and b"=" not in found[5] else found[5] or b""
        return b"%s%s:%s%s%s" % (found[1], host, port, found[4] or b"", named)

    def text(found: re.Match[bytes]) -> bytes:
        lines, count = _NODE.subn(node, found[2])
        return _bulk(lines, found[1]) if count else found[0]

    return _LINES.sub(text, answer)


def _primary(answer: bytes, move: Move) -> bytes:
    """SENTINEL GET-MASTER-ADDR-BY-NAME."""
    found = _PAIR.fullmatch(answer)
    return answer if found is None else b"*2\r\n" + b"".join(map(_bulk, _moved(found[1], found[2], move)))


def _unasked(answer: bytes, move: Move) -> bytes:
    """A redirection, or the event of a sentinel."""
    if found := _REDIRECTION.fullmatch(answer):
        return b"%s%s:%s\r\n" % (found[1], *_moved(found[2], found[3], move))
    if (found := _EVENT.fullmatch(answer)) is None:
        return answer

    def instance(one: re.Match[bytes]) -> bytes:
        host, port = _moved(one[3], one[4], move)
        return b"%s%s %s %s" % (one[1], _name(one[2], one[4], host, port), host, port)

    if found[2] == b"+switch-master" and (both := _SWITCH.fullmatch(found[3])):
        text = b" ".join((both[1], *_moved(both[2], both[3], move), *_moved(both[4], both[5], move)))
    else:
        text = _INSTANCE.sub(instance, found[3])
    return answer if text == found[3] else found[1] + _bulk(text)


_QUESTIONS: Final[dict[tuple[str, str], Rewrite]] = {
    ("cluster", "slots"): _slots,
    ("cluster", "shards"): _described,
    **{("cluster", word): _nodes for word in ("nodes", "replicas", "slaves")},
    **{("sentinel", f"get-{word}-addr-by-name"): _primary for word in ("master", "primary")},
    **{
        ("sentinel", word): _described
        for word in ("master", "masters", "primary", "primaries", "replicas", "slaves", "sentinels")
    },
}
_UNCOUNTED: Final = frozenset(
    {"monitor", "sync", "psync", *(f"{kind}{un}subscribe" for kind in ("", "p", "s") for un in ("", "un"))}
)
"""After them, and after CLIENT REPLY, answers cannot be told apart by their number."""
_NOTABLE: Final = frozenset(name.encode() for name in ("cluster", "sentinel", "client", *_UNCOUNTED))


class RedisRewriter(Rewriter):
    """One connection to a node or a sentinel."""

    def __init__(self, move: Move, complain: Callable[[str], None]) -> None:
        super().__init__(move, complain)
        self._commands: CommandReader | None = CommandReader()
        self._answers: AnswerReader | None = AnswerReader()
        self._asked = self._answered = 0
        self._questions: deque[tuple[int, Rewrite]] = deque(maxlen=limits.PROXY_PIPELINE)  # with their numbers
        self._counted = True  # else the answer to a question is the first that has addresses in its form
        self._room: int | None = None  # how much of the present answer may be held; None: none has begun

    def asked(self, data: bytes) -> None:
        if self._commands is None:
            return
        if (name := self._commands.single(data)) and name not in _NOTABLE:
            self._asked += 1
            return
        try:
            for piece in self._commands.feed(data):
                if piece.request is not None:
                    self._take(piece.request)
        except Unreadable:
            self._commands = None
            self._counted = False
            self.complain("a client sent what cannot be read as commands of Redis: it may learn true addresses")

    def _take(self, command: RedisCommand) -> None:
        words = command.name, command.argument.lower()
        if words in _QUESTIONS:
            self._questions.append((self._asked, _QUESTIONS[words]))
        elif command.name in _UNCOUNTED or words == ("client", "reply"):
            self._counted = False
        self._asked += bool(command.name)  # an empty line gets no answer

    def said(self, data: bytes) -> bytes:
        answers = self._answers
        if answers is None:
            return data
        if not self._questions and data[:1] != b"-" and answers.single(data):
            self._answered += 1
            return data
        out = []
        seen = 0
        try:
            for piece in answers.feed(data):
                seen += len(piece.data)
                out.append(self._piece(piece.data, ends=piece.ends, pushed=piece.pushed))
        except Unreadable:
            self._answers = None
            self.complain("a server sent what cannot be read as answers of Redis: its client may learn true addresses")
            out += self.release(), data[seen:]
        return b"".join(out)

    def _piece(self, data: bytes, *, ends: bool, pushed: bool) -> bytes:
        if self._room is None:
            short = data[:1] == b"-" or (not self._counted and data[:1] in b"*>")
            self._room = limits.PROXY_REWRITTEN if self._is_due() and data[:1] != b">" else _SHORT * short
        if self._room:
            self.held += data
            if len(self.held) > self._room:
                if self._room > _SHORT and self._counted:
                    self.complain(f"an answer has more than {self._room} bytes: its client learns true addresses")
                self._room, data = 0, self.release()
            else:
                data = self._rewritten(self.release()) if ends else b""
        if ends:
            self._room = None
            if self._counted and not pushed and self._is_due():
                self._questions.popleft()
            self._answered += not pushed
        return data

    def _is_due(self) -> bool:
        """Whether the present answer may be that to a question for addresses."""
        return bool(self._questions) and (not self._counted or self._questions[0][0] == self._answered)

    def _rewritten(self, answer: bytes) -> bytes:
        if self._is_due() and answer[:1] != b">":
            rewrite = self._questions[0][1]
            servers: dict[Place, Place] = {}
            rewrite(answer, lambda server: servers.setdefault(server, server))
            if not self._counted and (servers or answer.startswith(_NOTHING)):
                self._questions.popleft()
            if servers:  # by address, so that the same cluster gets the same ports each time
                return rewrite(answer, {server: self.move(server) for server in sorted(servers)}.__getitem__)
        return _unasked(answer, self.move) if len(answer) <= _SHORT else answer
