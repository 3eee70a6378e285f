"""Tells which gRPC calls must get an answer, and how they ended, even if the header fields for that are unknown."""

import re
from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple

from raftchaos.probes.service.header_table import Field
from raftchaos.probes.service.ledger import Ending

SHORT_CALL_SECONDS: Final = 60
"""A call that lasts longer, or whose deadline allows that, may be a subscription."""

_MESSAGE_PREFIX: Final = re.compile(rb"[\x00\x01]\x00(...)", re.DOTALL)
"""The flag for compression, and a length below 16 MB. No text begins like this."""
_OK: Final = b"0"
_SERVER_ERRORS: Final = frozenset({b"2", b"4", b"12", b"13", b"14", b"15"})
"""UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE and DATA_LOSS, whose equivalents in HTTP are 5xx."""
_CODES: Final = frozenset(b"%d" % code for code in range(17))
_TIMEOUT: Final = re.compile(rb"([0-9]{1,8})([HMSmun])")
_UNIT_SECONDS: Final = {b"H": 3600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
_REPLIES_THAT_SHOW_OK: Final = 3
_MAX_CANDIDATES: Final = 16


class Outcome(NamedTuple):
    """How a call has ended, or how it most likely has."""

    ending: Ending
    is_verified: bool = True


def message_bytes(data: bytes) -> int | None:
    """Return the size, with its prefix, of the message that begins these data, or None if they are no message."""
    prefix = _MESSAGE_PREFIX.match(data)
    return None if prefix is None else prefix.end() + int.from_bytes(prefix[1])


def has_short_deadline(request: Sequence[Field]) -> bool:
    """Return whether the fields of a request show that its client expects an answer soon."""
    for name, value, _ in request:
        if name in (b"grpc-timeout", None) and value and (timeout := _TIMEOUT.fullmatch(value)):
            return int(timeout[1]) * _UNIT_SECONDS[timeout[2]] <= SHORT_CALL_SECONDS
    return False


class StatusReader:
    """Reads `grpc-status` on one connection, and learns which unknown entry of the header table means OK.

    A unary call gets its one message only if it succeeds, and the status is the first of the trailers.
    """

    __slots__ = ("_replies_by_entry",)

    def __init__(self) -> None:
        self._replies_by_entry: Counter[int | None] = Counter()
        """How often each unknown entry has followed a single message. The most frequent one means OK."""

    def outcome(self, trailers: Sequence[Field], body_bytes: int, first_message_bytes: int | None) -> Outcome:
        """Return the outcome of a call from its last header block, and the sizes of what was sent before that."""
        if (outcome := named_outcome(trailers)) is not None:
            return outcome
        candidates = trailers[:1] if body_bytes else trailers
        for name, value, _ in candidates:
            # A new code takes its name from the entry of an earlier one.
            if name is None and value in _CODES:
                return _outcome_of(value)
        replies = self._replies_by_entry
        entries = [entry for _, value, entry in candidates if value is None]
        if entries and body_bytes == first_message_bytes and (entries[0] in replies or len(replies) < _MAX_CANDIDATES):
            replies[entries[0]] += 1
        needed_replies = max([_REPLIES_THAT_SHOW_OK, *replies.values()])
        if any(replies[entry] == needed_replies for entry in entries):
            return Outcome(Ending.SUCCESS)
        # Without a message, the call has most likely failed, but that may be the client's fault.
        return Outcome(Ending.SUCCESS if body_bytes else Ending.DECLINED, is_verified=False)


def named_outcome(trailers: Sequence[Field]) -> Outcome | None:
    """Return what a `grpc-status` says, or None if no field is known to have that name."""
    for name, value, _ in trailers:
        if name == b"grpc-status":
            return _outcome_of(value)
    return None


def _outcome_of(code: bytes | None) -> Outcome:
    if code == _OK:
        return Outcome(Ending.SUCCESS)
    return Outcome(Ending.SERVER_ERROR if code in _SERVER_ERRORS else Ending.DECLINED)
