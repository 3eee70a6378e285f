"""Writes, reads and removes the trial token in a request header, by default W3C `baggage`.

A *trial* is one request with a chosen set of faults. The proxy in front of the service adds a *trial token* to that
request, which tells the proxies further along the call chain which faults to inject. The token travels as one *member*
(list item) of a header that the services propagate, next to whatever else that header carries.

A request's *head* is its request line and headers. `head.fields` holds raw bytes for HTTP/1.1, and pairs of name and
value for HTTP/2.
"""

from __future__ import annotations

import hashlib
import hmac
import math
import re
from collections.abc import Sequence
from typing import Final, NamedTuple
from urllib.parse import unquote_to_bytes

from msgspec.structs import replace

from raftchaos.core.explore.messages import TokenKey, TrialToken
from raftchaos.proxy.protocols.http1.parser import HeaderFields, RequestHead

ALTERED_TOKEN: Final = (-1, b"")
"""The result of reading a token that is present but has been altered."""

_LIST_HEADERS: Final = ("baggage", "tracestate", "correlation-context")
"""The headers whose values are comma-separated lists of `key=value`."""
_LINE_FOLD: Final = re.compile(rb"\r?\n[ \t]+")
_TRACEPARENT: Final = re.compile(rb"\ntraceparent:", re.I)
_MAX_PERCENT_DECODINGS: Final = 4
"""The number of nested percent-encodings to check when searching for tokens to remove.

Each service in the call chain may decode the header once, which could reveal a token that was encoded several times.
"""
_MAC_BYTES: Final = 8
"""The length of a token's signature. Each guess costs a request, so 64 bits are enough."""
_TOKEN_PATTERN: Final = rb"(?:([0-9a-f]{8})([0-9a-f]{16})[._](([0-9]{1,9})[._]([0-9]{1,18})[._]([0-9-]{0,64})))?"
"""Groups: the tag, the signature, the payload, and within the payload the expiry, trial number and fault indexes."""


class _SigningKey(NamedTuple):
    """A key for tokens, and the time on this process's clock at which the leader chose it."""

    secret: bytes
    chosen_at: float

    def sign(self, payload: bytes) -> bytes:
        """Return the payload's message authentication code (keyed BLAKE2, RFC 7693) in hexadecimal digits."""
        return hashlib.blake2s(payload, key=self.secret, digest_size=_MAC_BYTES).hexdigest().encode()


class TrialHeaderCodec:
    """Encodes and decodes the trial tokens of one experiment in one header.

    A token is `<tag><signature>.<expiry>.<trial number>.<faults>`. The tag is a hash of the seed, and identifies the
    experiment. The signature needs the leader's key, so a client cannot make a token. The expiry is in whole seconds
    since the leader chose that key, and limits the use of a token that a service has revealed.
    In a header from `_LIST_HEADERS`, the token is the member `raftchaos=TOKEN`.

    Any other header is treated as opaque text. Some services propagate such text only if it consists of letters,
    digits, `-` and `_`. The token is therefore appended as `-raftchaos_TOKEN`, with `_` in place of the dots.
    """

    def __init__(self, header: str, seed: int) -> None:
        """Create the codec. `header` is the name of the header, in lower case."""
        self._header = header.encode()
        self._tag = hashlib.blake2b(b"%d" % seed, digest_size=4).hexdigest().encode()
        self._keys: list[_SigningKey] = []  # The newest key is first.
        if header in _LIST_HEADERS:
            self._member_prefix = b"raftchaos="
            self._field_separator = b"."
            self._member_separator = b","
            prefix_pattern = rb"(?:\A|,)[\s+]*raftchaos[\s+]*=[\s+]*"  # Some services encode a space as a plus.
        else:
            self._member_prefix = b"raftchaos_"
            self._field_separator = b"_"
            self._member_separator = b"-"
            prefix_pattern = rb"raftchaos_"
        self._is_tracestate = header == "tracestate"
        self._search_token = re.compile(prefix_pattern + _TOKEN_PATTERN).search
        self._search_prefix = re.compile(prefix_pattern, re.I).search
        # Servers that follow CGI treat `-` and `_` in a header's name as the same character.
        name_pattern = b"[-_]".join(map(re.escape, re.split(rb"[-_]", self._header)))
        self._header_line = re.compile(rb"\n%s[ \t]*:([^\r\n]*(?:\r?\n[ \t][^\r\n]*)*)\r?" % name_pattern, re.I)

    @property
    def has_key(self) -> bool:
        """Whether tokens can be encoded."""
        return bool(self._keys)

    def set_key(self, key: TokenKey, received_at: float) -> None:
        """Use the leader's key. The previous leader's key stays valid for the requests that are still in flight."""
        previous_keys = [known_key for known_key in self._keys if known_key.secret != key.secret]
        self._keys = [_SigningKey(key.secret, received_at - key.age), *previous_keys[:1]]

    def _values(self, head: RequestHead) -> Sequence[bytes]:
        if isinstance(head.fields, bytes):
            return self._header_line.findall(head.fields)
        return [value for name, value in head.fields if name == self._header]

    def read(self, head: RequestHead, now: float) -> tuple[int, bytes] | None:
        """Return the trial number and the fault indexes from a request's token. The indexes are joined by `-`.

        Return None if the request has no unexpired token of this experiment, and `ALTERED_TOKEN` if its token has been
        altered or forged.
        """
        values = self._values(head)
        if not values:
            return None
        text = b",".join(values)
        match = self._search_token(text)
        if b"%" in text and (match is None or self._parse_token(match, now) is ALTERED_TOKEN):
            match = self._search_token(unquote_to_bytes(text))
        if match is None:
            return ALTERED_TOKEN if b"RAFTCHAOS" in text else None  # A service may have uppercased the header.
        return self._parse_token(match, now)

    def _parse_token(self, match: re.Match[bytes], now: float) -> tuple[int, bytes] | None:
        tag, signature, payload, expiry, number, fault_indexes = match.groups()
        if tag != self._tag or not self._keys:
            # A name without a well-formed token has been altered. A different tag belongs to another experiment.
            return ALTERED_TOKEN if tag is None else None
        for key in self._keys:
            if hmac.compare_digest(signature, key.sign(payload)):
                return (int(number), fault_indexes) if now < key.chosen_at + int(expiry) else None
        return ALTERED_TOKEN

    def encode_token(self, token: TrialToken, expires_at: float) -> bytes:
        """Return the header member that carries a token until the time `expires_at`. This requires `has_key`."""
        key = self._keys[0]
        expiry = max(math.ceil(expires_at - key.chosen_at), 0)
        fault_indexes = b"-".join([b"%d" % fault for fault in token.faults])
        payload = self._field_separator.join((b"%d" % expiry, b"%d" % token.number, fault_indexes))
        return b"%s%s%s%s%s" % (self._member_prefix, self._tag, key.sign(payload), self._field_separator, payload)

    def add_token(self, head: RequestHead, member: bytes) -> RequestHead:
        """Return the head with `member` added to the header.

        If the header occurs several times, the member goes into the first occurrence, because many services ignore the
        others.
        """
        fields = head.fields
        if self._is_tracestate:
            fields = _with_traceparent(fields, member)
        if not isinstance(fields, bytes):
            index = next((index for index, (name, _) in enumerate(fields) if name == self._header), len(fields))
            value = fields[index][1] if index < len(fields) else b""
            fields = (*fields[:index], (self._header, self._append_member(value, member)), *fields[index + 1 :])
        elif match := self._header_line.search(fields):
            begin, end = match.span(1)
            fields = fields[:begin] + self._append_member(match[1], member) + fields[end:]
        else:
            fields = b"%s%s: %s\r\n\r\n" % (fields[:-2], self._header, member)
        return replace(head, fields=fields)

    def _append_member(self, value: bytes, member: bytes) -> bytes:
        if not value.strip():
            return value + member
        if self._is_tracestate:  # W3C Trace Context requires a new member to come first.
            rest = value.lstrip()
            return value[: len(value) - len(rest)] + member + b"," + rest
        return value + self._member_separator + member

    def remove_tokens(self, head: RequestHead) -> RequestHead:
        """Return the head without the members that resemble a trial token. If there are none, return `head` itself."""
        values = self._values(head)
        if not (values and any(map(self._mentions_prefix, values))):
            return head
        if isinstance(head.fields, bytes):
            return replace(head, fields=self._header_line.sub(self._strip_line, head.fields))
        remaining = ((name, self._strip_value(value) if name == self._header else value) for name, value in head.fields)
        return replace(head, fields=tuple((name, value) for name, value in remaining if value or name != self._header))

    def _strip_line(self, line: re.Match[bytes]) -> bytes:
        if not self._mentions_prefix(line[1]):
            return line[0]
        # Join continuation lines first. If a member were removed from one, the blank line left over could look like the
        # end of the head.
        remaining = self._strip_value(_LINE_FOLD.sub(b" ", line[1]))
        if not remaining:
            return b""
        line_end = b"\r" if line[0].endswith(b"\r") else b""
        return b"%s: %s%s" % (line[0].partition(b":")[0], remaining, line_end)

    def _strip_value(self, value: bytes) -> bytes:
        if self._member_separator != b",":
            value = value.partition(self._member_separator + self._member_prefix)[0]
        return b",".join(member for member in value.split(b",") if not self._mentions_prefix(member)).strip()

    def _mentions_prefix(self, text: bytes) -> bool:
        for _ in range(_MAX_PERCENT_DECODINGS):
            if self._search_prefix(text):
                return True
            if b"%" not in text:
                break
            text = unquote_to_bytes(text)
        return False


def _with_traceparent(fields: bytes | HeaderFields, member: bytes) -> bytes | HeaderFields:
    """Add a `traceparent` if there is none, because services drop a `tracestate` that comes without one.

    The new `traceparent` has its "sampled" flag cleared, so the services do not record the trace.
    """
    digits = hashlib.blake2b(member, digest_size=24).hexdigest().encode()
    parent = b"00-%s-%s-00" % (digits[:32], digits[32:])
    if isinstance(fields, bytes):
        return fields if _TRACEPARENT.search(fields) else b"%straceparent: %s\r\n\r\n" % (fields[:-2], parent)
    return fields if b"traceparent" in dict(fields) else (*fields, (b"traceparent", parent))
