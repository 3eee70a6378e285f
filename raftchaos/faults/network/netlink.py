"""Messages to the kernel's nftables and its answers (nfnetlink, linux/netfilter/nfnetlink.h).

Blocking, the standard library only. Works in the network namespace of the calling thread. Raises `CommandFailed` with
the kernel's error.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import struct
from collections.abc import Iterator, Sequence
from typing import Final

from raftchaos.faults.network.places import CommandFailed

_NETFILTER: Final = 12  # NETLINK_NETFILTER
_NFTABLES: Final = 10  # NFNL_SUBSYS_NFTABLES
_BEGIN, _END = 0x10, 0x11  # NFNL_MSG_BATCH_BEGIN and _END
_ERROR, _DONE = 2, 3
_REQUEST, _ACKNOWLEDGE, _DUMP = 0x1, 0x4, 0x300
_INTERRUPTED: Final = 0x10
"""Somebody has changed something while it was listed."""
_INET: Final = 1
_NESTED: Final = 0x8000
_ANSWER: Final = 64 * 1024  # bytes of one datagram: the kernel fills half of it
_BUFFER: Final = 4 * 1024 * 1024
_FORCED: Final = (32, 33)  # SO_SNDBUFFORCE, SO_RCVBUFFORCE
_NO_ECHO: Final = (270, 10)  # SOL_NETLINK, NETLINK_CAP_ACK: an error does not repeat the request
_TIMEOUT: Final = 1.0
_TRIES: Final = 5

_HEAD: Final = struct.Struct("=HH")

Message = tuple[int, int, bytes]
"""Kind, flags and body."""


class Changed(CommandFailed):
    """The rules have changed since the generation that a transaction expects."""


def transact(groups: Sequence[Sequence[Message]], generation: bytes = b"") -> dict[int, int]:
    """One transaction: all or nothing. Returns the groups that the kernel refused, each with its first error number.

    Raises `Changed` if a generation is given and is no longer the present one.
    """
    parts = [_message(_BEGIN, 0, 0, field(1, generation) if generation else b"", about=_NFTABLES)]
    for index, group in enumerate(groups, 1):
        parts += [_message(_NFTABLES << 8 | kind, flags, index, body) for kind, flags, body in group]
    wrong: dict[int, int] = {}
    with _opened() as sock:
        try:
            sock.send(b"".join([*parts, _message(_END, 0, 0, b"", about=_NFTABLES)]))
            while True:  # when `send` returns the kernel is done, and all answers are there
                for kind, _, number, body in messages(sock.recv(_ANSWER, socket.MSG_DONTWAIT)):
                    code = -struct.unpack_from("=i", body)[0] if kind == _ERROR else 0
                    if code == errno.ERESTART:
                        raise Changed("nftables has changed")
                    if code and (number == 0 or code == errno.EPERM):
                        raise failed(code)
                    if code:
                        wrong.setdefault(number - 1, code)
        except BlockingIOError:
            return wrong
        except OSError as error:
            raise failed(error.errno or 0) from None


def dump(kind: int, body: bytes = b"") -> list[bytes]:
    """All objects of a kind."""
    whole, found, tries = False, list[bytes](), 0
    while not whole and tries < _TRIES:
        whole, found = _asked(kind, _DUMP, body)
        tries += 1
    return found


def get(kind: int, body: bytes = b"") -> list[bytes]:
    """The one object that `body` names."""
    return _asked(kind, _ACKNOWLEDGE, body)[1]


def _asked(kind: int, flags: int, body: bytes) -> tuple[bool, list[bytes]]:
    whole, found = True, list[bytes]()
    with _opened() as sock:
        sock.settimeout(_TIMEOUT)
        try:
            sock.send(_message(_NFTABLES << 8 | kind, flags, 1, body))
            while True:
                for what, said, _, answer in messages(sock.recv(_ANSWER)):
                    whole = whole and not said & _INTERRUPTED
                    code = -struct.unpack_from("=i", answer)[0] if what == _ERROR else 0
                    if code:
                        raise failed(code)
                    if what in (_DONE, _ERROR):
                        return whole, found
                    found.append(answer[4:])
        except OSError as error:
            raise failed(error.errno or errno.ETIMEDOUT) from None


@contextlib.contextmanager
def _opened() -> Iterator[socket.socket]:
    try:
        sock = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, _NETFILTER)
    except OSError as error:
        raise failed(error.errno or 0) from None
    with sock:
        sock.setsockopt(*_NO_ECHO, 1)
        with contextlib.suppress(OSError):  # the default has room for the batches of `nftables`
            for option in _FORCED:
                sock.setsockopt(socket.SOL_SOCKET, option, _BUFFER)
        yield sock


def failed(number: int) -> CommandFailed:
    """The exception for an error number of the kernel."""
    said = os.strerror(number)
    lacking = " (CAP_NET_ADMIN)" if number == errno.EPERM else ""
    return CommandFailed(f"the kernel's nftables said: {said}{lacking}", said=said)


# ---- messages


def _message(kind: int, flags: int, number: int, body: bytes, about: int = 0) -> bytes:
    head = struct.pack("=IHHII", 20 + len(body), kind, flags | _REQUEST, number, 0)
    return head + struct.pack(">BBH", 0 if about else _INET, 0, about) + body


def messages(data: bytes) -> Iterator[tuple[int, int, int, bytes]]:
    """Kind, flags, number and body of each message."""
    at = 0
    while at < len(data):
        length, kind, flags, number, _ = struct.unpack_from("=IHHII", data, at)
        yield kind, flags, number, data[at + 16 : at + length]
        at += length + 3 & ~3


def field(kind: int, value: bytes | str, *, nested: bool = False) -> bytes:
    """An attribute. Text ends with a zero."""
    data = value.encode() + b"\0" if isinstance(value, str) else value
    return struct.pack("=HH", 4 + len(data), kind | (_NESTED if nested else 0)) + data + b"\0" * (-len(data) % 4)


def fields(data: bytes) -> dict[int, bytes]:
    """The attributes by their kind."""
    found, at = {}, 0
    while at + 4 <= len(data):
        length, kind = struct.unpack_from("=HH", data, at)
        found[kind & 0x3FFF] = data[at + 4 : at + length]
        at += max(length, 4) + 3 & ~3
    return found


def field_of(data: bytes, kind: int) -> bytes:
    """The first attribute of a kind, found sooner than by `fields`; empty if there is none."""
    at = 0
    while at + 4 <= len(data):
        length, found = _HEAD.unpack_from(data, at)
        if found & 0x3FFF == kind:
            return data[at + 4 : at + length]
        at += max(length, 4) + 3 & ~3
    return b""


def only(data: bytes, kinds: Sequence[int]) -> bytes:
    """The attributes of these kinds, unchanged."""
    found, at = b"", 0
    while at + 4 <= len(data):
        length, kind = struct.unpack_from("=HH", data, at)
        after = at + (max(length, 4) + 3 & ~3)
        found += data[at:after] if kind & 0x3FFF in kinds else b""
        at = after
    return found


def text(data: bytes) -> str:
    """The text of an attribute."""
    return data.rstrip(b"\0").decode(errors="replace")
