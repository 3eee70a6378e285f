"""Rewriting of the server addresses that Redis Cluster nodes and Redis Sentinel announce.

A value that an application has stored may look like an address. The rewriter therefore pairs replies with commands, and
changes only the replies to *topology queries* such as CLUSTER SLOTS, as well as redirections and Sentinel events. It
finds the addresses with regular expressions, so it needs no memory beyond the reply itself.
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

_SHORT: Final = 1024  # The limit on a redirection or a Sentinel event.
_TEXT: Final = rb"\$\d{1,3}\r\n([^\r]*)\r\n"
_FIELD: Final = re.compile(
    rb"(\$\d\d?\r\n(name|ip|endpoint|hostname|port|tls-port|master-host|master-port)\r\n)(?::(\d{1,5})\r\n|%s)" % _TEXT
)
"""Groups: the encoded name, the name, and the value as an integer or as a string."""
_FIELDS: Final = re.compile(rb"(?:%s){2,8}" % _FIELD.pattern)
_SLOT_OWNER: Final = re.compile(
    rb"(\*[34]\r\n)(?:%s|\$-1\r\n|_\r\n):(\d{1,5})\r\n(\$40\r\n\w{40}\r\n)((?:[*%%][1-9]\r\n(?:%s){1,2})?)"
    % (_TEXT, _FIELD.pattern)
)
"""A node in CLUSTER SLOTS. Groups: the array header, the host, the port, the encoded node ID, and the metadata."""
_LINES: Final = re.compile(rb"([$=])\d{1,9}\r\n([^\r]*)\r\n")
_NODE: Final = re.compile(rb"(?m)^((?:txt:)?\w{40} )([^ @,\n]{0,255}):(\d{1,5})(@\d+)?(,[^ ,\n]+)?")
"""A line of CLUSTER NODES. Groups: the node ID, the host, the port, the cluster bus port, and the hostname."""
_PAIR: Final = re.compile(rb"\*2\r\n%s\$\d\r\n(\d{1,5})\r\n" % _TEXT)
_REDIRECTION: Final = re.compile(rb"(-(?:MOVED \d+|ASK \d+|REDIRECT) )(\S*):(\d{1,5})\r\n")
_EVENT: Final = re.compile(
    rb"([*>][34]\r\n\$[78]\r\np?message\r\n(?:\$\d+\r\n[^\r]*\r\n)?\$\d\d?\r\n([+-][a-z-]+)\r\n)" + _TEXT
)
"""A Pub/Sub message. Groups: everything before the payload, the channel, and the payload."""
_SWITCH: Final = re.compile(rb"(\S+) (\S+) (\d{1,5}) (\S+) (\d{1,5})")
"""Groups: the primary's name, its old host and port, and its new host and port."""
_INSTANCE: Final = re.compile(rb"((?:^master|^slave|^sentinel| @) )(\S+) (\S+) (\d{1,5})\b")
"""Groups: the instance's type, name, host and port."""
_NOTHING: Final = (b"-", b"*0\r", b"*-1\r", b"_")  # A topology query may also get an error, or nothing.


def _bulk(text: bytes, kind: bytes = b"$") -> bytes:
    return b"%s%d\r\n%s\r\n" % (kind, len(text), text)


def _moved(host: bytes, port: bytes, map_address: Move) -> tuple[bytes, bytes]:
    new_host, new_port = map_address((host.decode("latin-1"), int(port)))
    return new_host.encode("latin-1"), b"%d" % new_port


def _with_fields(data: bytes, values: dict[bytes, bytes]) -> bytes:
    """Replace the values of the named fields, keeping their RESP types. Empty values stay empty."""

    def replace_field(match: re.Match[bytes]) -> bytes:
        value = values.get(match[2])
        if value is None or not (match[3] or match[4]):
            return match[0]
        return match[1] + (b":%s\r\n" % value if match[3] else _bulk(value))

    return _FIELD.sub(replace_field, data)


def _described(reply: bytes, map_address: Move) -> bytes:
    """Rewrite servers that are described by named fields, as in CLUSTER SHARDS and Sentinel's lists."""

    def rewrite_server(match: re.Match[bytes]) -> bytes:
        fields = {field[2]: field[3] or field[4] for field in _FIELD.finditer(match[0])}
        hosts = (fields.get(name) for name in (b"endpoint", b"ip", b"master-host"))
        host = next((candidate for candidate in hosts if candidate and candidate != b"?"), b"")
        port = fields.get(b"port") or fields.get(b"tls-port") or fields.get(b"master-port") or b""
        if not (port.isdigit() and 0 < int(port[:6]) < 65_536):
            return match[0]
        new_host, new_port = _moved(host, port[:6], map_address)
        values = dict.fromkeys((b"ip", b"endpoint", b"hostname", b"master-host"), new_host)
        values |= dict.fromkeys((b"port", b"tls-port", b"master-port"), new_port)
        return _with_fields(match[0], {**values, b"name": _name(fields.get(b"name", b""), port, new_host, new_port)})

    return _FIELDS.sub(rewrite_server, reply)


def _name(name: bytes, port: bytes, new_host: bytes, new_port: bytes) -> bytes:
    """Update a name that is an address, which is how Sentinel names replicas."""
    if not name.endswith(b":" + port):
        return name
    return (b"[%s]:%s" if b":" in new_host else b"%s:%s") % (new_host, new_port)


def _slots(reply: bytes, map_address: Move) -> bytes:
    """Rewrite a reply to CLUSTER SLOTS."""

    def rewrite_owner(match: re.Match[bytes]) -> bytes:
        host, port = _moved(match[2] or b"", match[3], map_address)
        metadata = _with_fields(match[5], {b"ip": host, b"hostname": host})
        return b"%s%s:%s\r\n%s%s" % (match[1], _bulk(host), port, match[4], metadata)

    return _SLOT_OWNER.sub(rewrite_owner, reply)


def _nodes(reply: bytes, map_address: Move) -> bytes:
    """Rewrite a reply to CLUSTER NODES or CLUSTER REPLICAS, which has one line for each node."""

    def rewrite_node(match: re.Match[bytes]) -> bytes:
        if not int(match[3]):  # The node has no address.
            return match[0]
        host, port = _moved(match[2], match[3], map_address)
        hostname = match[5] or b""
        if hostname and b"=" not in hostname:
            hostname = b"," + host
        return b"%s%s:%s%s%s" % (match[1], host, port, match[4] or b"", hostname)

    def rewrite_text(match: re.Match[bytes]) -> bytes:
        lines, count = _NODE.subn(rewrite_node, match[2])
        return _bulk(lines, match[1]) if count else match[0]

    return _LINES.sub(rewrite_text, reply)


def _primary(reply: bytes, map_address: Move) -> bytes:
    """Rewrite a reply to SENTINEL GET-MASTER-ADDR-BY-NAME."""
    match = _PAIR.fullmatch(reply)
    return reply if match is None else b"*2\r\n" + b"".join(map(_bulk, _moved(match[1], match[2], map_address)))


def _unasked(reply: bytes, map_address: Move) -> bytes:
    """Rewrite a redirection or a Sentinel event, and return any other reply unchanged."""
    if match := _REDIRECTION.fullmatch(reply):
        return b"%s%s:%s\r\n" % (match[1], *_moved(match[2], match[3], map_address))
    if (match := _EVENT.fullmatch(reply)) is None:
        return reply

    def rewrite_instance(instance: re.Match[bytes]) -> bytes:
        host, port = _moved(instance[3], instance[4], map_address)
        return b"%s%s %s %s" % (instance[1], _name(instance[2], instance[4], host, port), host, port)

    if match[2] == b"+switch-master" and (switch := _SWITCH.fullmatch(match[3])):
        payload = b" ".join(
            (switch[1], *_moved(switch[2], switch[3], map_address), *_moved(switch[4], switch[5], map_address))
        )
    else:
        payload = _INSTANCE.sub(rewrite_instance, match[3])
    return reply if payload == match[3] else match[1] + _bulk(payload)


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
"""Commands after which replies no longer pair up with commands. The same holds for CLIENT REPLY."""
_NOTABLE: Final = frozenset(name.encode() for name in ("cluster", "sentinel", "client", *_UNCOUNTED))


class RedisRewriter(Rewriter):
    """Rewrites the addresses on one connection to a cluster node or a Sentinel."""

    def __init__(self, map_address: Move, report_problem: Callable[[str], None]) -> None:
        super().__init__(map_address, report_problem)
        self._commands: CommandReader | None = CommandReader()
        self._answers: AnswerReader | None = AnswerReader()
        self._asked = 0
        self._answered = 0
        # The topology queries that have no reply yet, each with its position among the commands.
        self._questions: deque[tuple[int, Rewrite]] = deque(maxlen=limits.PROXY_PIPELINE)
        # Without pairing, the first reply that has the expected form is taken as the reply to a query.
        self._counted = True
        # The number of bytes of the current reply that may be buffered, or None between replies.
        self._room: int | None = None

    def asked(self, data: bytes) -> None:
        if self._commands is None:
            return
        if (name := self._commands.single(data)) and name not in _NOTABLE:
            self._asked += 1
            return
        try:
            for fragment in self._commands.feed(data):
                if fragment.request is not None:
                    self._take(fragment.request)
        except Unreadable:
            self._commands = None
            self._counted = False
            self.complain("a client sent data that is not a Redis command: it may learn the real addresses")

    def _take(self, command: RedisCommand) -> None:
        words = command.name, command.argument.lower()
        if words in _QUESTIONS:
            self._questions.append((self._asked, _QUESTIONS[words]))
        elif command.name in _UNCOUNTED or words == ("client", "reply"):
            self._counted = False
        if command.name:  # An empty line gets no reply.
            self._asked += 1

    def said(self, data: bytes) -> bytes:
        reader = self._answers
        if reader is None:
            return data
        if not self._questions and data[:1] != b"-" and reader.single(data):
            self._answered += 1
            return data
        output = []
        consumed = 0
        try:
            for fragment in reader.feed(data):
                consumed += len(fragment.data)
                output.append(self._piece(fragment.data, is_last=fragment.ends, is_push=fragment.pushed))
        except Unreadable:
            self._answers = None
            self.complain("a server sent data that is not a Redis reply: its client may learn the real addresses")
            output += self.release(), data[consumed:]
        return b"".join(output)

    def _piece(self, data: bytes, *, is_last: bool, is_push: bool) -> bytes:
        """Return the bytes to send for a fragment. A reply that may contain addresses is buffered until it ends."""
        if self._room is None:
            if self._is_due() and data[:1] != b">":
                self._room = limits.PROXY_REWRITTEN
            elif data[:1] == b"-" or (not self._counted and data[:1] in b"*>"):
                self._room = _SHORT  # The reply may be a redirection or a Sentinel event.
            else:
                self._room = 0
        if self._room:
            self.held += data
            if len(self.held) > self._room:
                if self._room > _SHORT and self._counted:
                    self.complain(f"a reply has more than {self._room} bytes: its client learns the real addresses")
                self._room = 0
                data = self.release()
            else:
                data = self._rewritten(self.release()) if is_last else b""
        if is_last:
            self._room = None
            if self._counted and not is_push and self._is_due():
                self._questions.popleft()
            if not is_push:
                self._answered += 1
        return data

    def _is_due(self) -> bool:
        """Return whether the current reply may belong to the oldest pending topology query."""
        return bool(self._questions) and (not self._counted or self._questions[0][0] == self._answered)

    def _rewritten(self, reply: bytes) -> bytes:
        if self._is_due() and reply[:1] != b">":
            rewrite = self._questions[0][1]
            servers: dict[Place, Place] = {}
            # The first pass only collects the addresses.
            rewrite(reply, lambda server: servers.setdefault(server, server))
            if not self._counted and (servers or reply.startswith(_NOTHING)):
                self._questions.popleft()
            if servers:
                # Mapping them in sorted order gives the same cluster the same ports every time.
                return rewrite(reply, {server: self.move(server) for server in sorted(servers)}.__getitem__)
        return _unasked(reply, self.move) if len(reply) <= _SHORT else reply
