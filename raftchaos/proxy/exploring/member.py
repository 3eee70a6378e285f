"""The member of a header that carries a ticket: how the entry writes it, and how others read and remove it."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence
from typing import Final
from urllib.parse import unquote_to_bytes
from zlib import crc32

from raftchaos.core.tickets import Ticket
from raftchaos.proxy.heads import Fields, RequestHead

REWRITTEN: Final = (-1, b"")
"""In place of a ticket: the member is there, but changed."""

_LISTS: Final = ("baggage", "tracestate", "correlation-context")  # of `key=value`, with commas between them
_FOLD: Final = re.compile(rb"\r?\n[ \t]+")
_TRACEPARENT: Final = re.compile(rb"\ntraceparent:", re.I)
_DECODINGS: Final = 4  # services that each decode a header once, and pass it on so
_VALUE: Final = rb"(?:([0-9a-f]{8})([0-9a-f]{8})[._](([0-9]{1,18})[._]([0-9-]{0,64})))?"


class Member:
    """The member of one task in one header.

    Its value is `<tag><checksum>.<ticket>.<faults>`. In a list it is `raftchaos=VALUE`. Any other header is a text that
    services pass on as a whole, some only if it has nothing but letters, digits, `-` and `_`: that gets
    `-raftchaos_VALUE` at its end, with `_` for the dots.
    """

    def __init__(self, header: str, seed: int) -> None:
        """`header` is in lower case."""
        self._header = header.encode()
        self._tag = hashlib.blake2b(b"%d" % seed, digest_size=4).hexdigest().encode()
        self._salt = int(self._tag, 16)
        listed = header in _LISTS
        self._key, self._dot, self._comma = (b"raftchaos=", b".", b",") if listed else (b"raftchaos_", b"_", b"-")
        self._traced = header == "tracestate"
        key = rb"(?:\A|,)[\s+]*raftchaos[\s+]*=[\s+]*" if listed else rb"raftchaos_"  # some encode a blank as a plus
        self._find = re.compile(key + _VALUE).search
        self._named = re.compile(key, re.I).search
        name = b"[-_]".join(map(re.escape, re.split(rb"[-_]", self._header)))  # the same for servers like CGI
        self._line = re.compile(rb"\n%s[ \t]*:([^\r\n]*(?:\r?\n[ \t][^\r\n]*)*)\r?" % name, re.I)

    def _values(self, head: RequestHead) -> Sequence[bytes]:
        if isinstance(head.fields, bytes):
            return self._line.findall(head.fields)
        return [value for name, value in head.fields if name == self._header]

    def read(self, head: RequestHead) -> tuple[int, bytes] | None:
        """The number of a request's ticket, and the places of its faults with `-` between them. None if it has no
        member, or only that of another task; else REWRITTEN."""
        values = self._values(head)
        if not values:
            return None
        text = b",".join(values)
        found = self._find(text)
        if b"%" in text and (found is None or self._ticket(found) is REWRITTEN):
            found = self._find(unquote_to_bytes(text))
        if found is None:
            return REWRITTEN if b"RAFTCHAOS" in text else None
        return self._ticket(found)

    def _ticket(self, found: re.Match[bytes]) -> tuple[int, bytes] | None:
        tag, checksum, said, number, places = found.groups()
        if tag != self._tag:
            return REWRITTEN if tag is None else None
        return (int(number), places) if int(checksum, 16) == crc32(said, self._salt) else REWRITTEN

    def text(self, ticket: Ticket) -> bytes:
        """The member for a ticket."""
        said = b"%d%s%s" % (ticket.number, self._dot, b"-".join([b"%d" % place for place in ticket.faults]))
        return b"%s%s%08x%s%s" % (self._key, self._tag, crc32(said, self._salt), self._dot, said)

    def added(self, head: RequestHead, text: bytes) -> RequestHead:
        """The head with this member. It goes into the first line of the header, as many services read no other."""
        fields = head.fields
        if self._traced:
            fields = _with_trace(fields, text)
        if not isinstance(fields, bytes):
            place = next((place for place, (name, _) in enumerate(fields) if name == self._header), len(fields))
            value = fields[place][1] if place < len(fields) else b""
            fields = (*fields[:place], (self._header, self._joined(value, text)), *fields[place + 1 :])
        elif found := self._line.search(fields):
            begin, end = found.span(1)
            fields = fields[:begin] + self._joined(found[1], text) + fields[end:]
        else:
            fields = b"%s%s: %s\r\n\r\n" % (fields[:-2], self._header, text)
        return RequestHead(head.method, head.target, head.version, fields, *head[4:])

    def _joined(self, value: bytes, text: bytes) -> bytes:
        if not value.strip():
            return value + text
        if self._traced:  # who changes it puts the own member first
            rest = value.lstrip()
            return value[: len(value) - len(rest)] + text + b"," + rest
        return value + self._comma + text

    def removed(self, head: RequestHead) -> RequestHead:
        """The head without any member that somebody could take for one of raftchaos; itself if it has none."""
        values = self._values(head)
        if not (values and any(map(self._is_named, values))):
            return head
        if isinstance(head.fields, bytes):
            return head._replace(fields=self._line.sub(self._line_without, head.fields))
        kept = ((name, self._without(value) if name == self._header else value) for name, value in head.fields)
        return head._replace(fields=tuple((name, value) for name, value in kept if value or name != self._header))

    def _line_without(self, line: re.Match[bytes]) -> bytes:
        if not self._is_named(line[1]):
            return line[0]
        kept = self._without(_FOLD.sub(b" ", line[1]))  # what is left of a folded line might look like an empty one
        return b"%s: %s%s" % (line[0].partition(b":")[0], kept, b"\r" * line[0].endswith(b"\r")) if kept else b""

    def _without(self, value: bytes) -> bytes:
        if self._comma != b",":
            value = value.partition(self._comma + self._key)[0]
        return b",".join(part for part in value.split(b",") if not self._is_named(part)).strip()

    def _is_named(self, text: bytes) -> bool:
        for _ in range(_DECODINGS):
            if self._named(text):
                return True
            if b"%" not in text:
                break
            text = unquote_to_bytes(text)
        return False


def _with_trace(fields: bytes | Fields, text: bytes) -> bytes | Fields:
    """Services drop a `tracestate` that comes without a trace. This one is not sampled, so it costs them nothing."""
    digits = hashlib.blake2b(text, digest_size=24).hexdigest().encode()
    parent = b"00-%s-%s-00" % (digits[:32], digits[32:])
    if isinstance(fields, bytes):
        return fields if _TRACEPARENT.search(fields) else b"%straceparent: %s\r\n\r\n" % (fields[:-2], parent)
    return fields if b"traceparent" in dict(fields) else (*fields, (b"traceparent", parent))
