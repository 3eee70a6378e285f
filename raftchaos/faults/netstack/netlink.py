"""A minimal netlink client for nftables (nfnetlink, see linux/netfilter/nfnetlink.h).

Requests are blocking and apply to the network namespace of the calling thread. If the kernel reports an error,
`CommandError` is raised. The module uses only the standard library.
"""

import contextlib
import errno
import os
import socket
import struct
from collections.abc import Sequence
from typing import Final

from raftchaos.common.network.netlink_codec import (
    NETFILTER_HEADER,
    NFNL_SUBSYS_NFTABLES,
    NFPROTO_INET,
    NLMSG_ERROR,
    encode_attribute,
    encode_message,
    parse_messages,
)
from raftchaos.faults.netstack.netns import CommandError

_NETLINK_NETFILTER: Final = 12
_NFNL_MSG_BATCH_BEGIN = 0x10
_NFNL_MSG_BATCH_END = 0x11
_NLMSG_DONE = 3
_NLM_F_ACK = 0x4
_NLM_F_DUMP = 0x300
_NLM_F_DUMP_INTR: Final = 0x10
"""The flag that the kernel sets on a reply if the ruleset changed during the dump."""
_MAX_DATAGRAM_BYTES: Final = 64 * 1024  # The kernel's datagrams are at most half this size.
_SOCKET_BUFFER_BYTES: Final = 4 * 1024 * 1024
_FORCE_BUFFER_OPTIONS: Final = (32, 33)  # SO_SNDBUFFORCE, SO_RCVBUFFORCE
_CAP_ACK_OPTION: Final = (270, 10)  # SOL_NETLINK, NETLINK_CAP_ACK: errors do not echo the request.
_TIMEOUT_SECONDS: Final = 1.0
_MAX_DUMP_ATTEMPTS: Final = 5

_NFNL_BATCH_GENID: Final = 1

NetlinkMessage = tuple[int, int, bytes]
"""The type, flags and body of a message."""


class GenerationChangedError(CommandError):
    """A transaction was rejected because the ruleset's *generation* (version number) was not the expected one."""


def transact(
    groups: Sequence[Sequence[NetlinkMessage]],
    generation: bytes = b"",
    *,
    family: int = NFPROTO_INET,
    owner: socket.socket | None = None,
) -> dict[int, int]:
    """Send groups of messages as one atomic transaction. If the kernel rejects any message, nothing is changed.

    Args:
        family: The NFPROTO_* number of the tables' family.
        owner: The socket to use. A table that is created with the flag `owner` lasts until that socket is closed.

    Returns:
        A dictionary that maps the index of each rejected group to its first error number (errno).

    Raises:
        GenerationChangedError: `generation` is given and is no longer the ruleset's current generation.
    """
    errors: dict[int, int] = {}
    with contextlib.nullcontext(owner) if owner else open_socket() as sock:
        try:
            sock.send(encode_transaction(groups, generation, family))
            while True:  # The kernel has queued all replies by the time `send` returns.
                for kind, _, sequence, body in parse_messages(sock.recv(_MAX_DATAGRAM_BYTES, socket.MSG_DONTWAIT)):
                    error_number = -struct.unpack_from("=i", body)[0] if kind == NLMSG_ERROR else 0
                    if error_number == errno.ERESTART:
                        raise GenerationChangedError("the nftables ruleset has changed")
                    # Sequence number 0 belongs to no group. Such an error, like EPERM, concerns the whole transaction.
                    if error_number and (sequence == 0 or error_number == errno.EPERM):
                        raise kernel_error(error_number)
                    if error_number:
                        errors.setdefault(sequence - 1, error_number)
        # All replies have been read.
        except BlockingIOError:
            return errors
        except OSError as error:
            raise kernel_error(error.errno or 0) from None


def encode_transaction(
    groups: Sequence[Sequence[NetlinkMessage]], generation: bytes = b"", family: int = NFPROTO_INET
) -> bytes:
    """Return the datagram that `transact` sends."""
    batch = [
        encode_message(
            _NFNL_MSG_BATCH_BEGIN,
            0,
            0,
            encode_attribute(_NFNL_BATCH_GENID, generation) if generation else b"",
            subsystem=NFNL_SUBSYS_NFTABLES,
        )
    ]
    # The messages of a group share a sequence number, by which an error reply identifies the group.
    for sequence_number, group in enumerate(groups, 1):
        batch += [
            encode_message(NFNL_SUBSYS_NFTABLES << 8 | kind, flags, sequence_number, body, family=family)
            for kind, flags, body in group
        ]
    return b"".join([*batch, encode_message(_NFNL_MSG_BATCH_END, 0, 0, b"", subsystem=NFNL_SUBSYS_NFTABLES)])


def dump(kind: int, body: bytes = b"") -> list[bytes]:
    """Return the encoded attributes of each object that a dump request of the message type `kind` lists.

    If the ruleset changes during the dump, the request is repeated a few times. The last result is returned even if it
    is inconsistent.
    """
    is_consistent = False
    replies = list[bytes]()
    attempts = 0
    while not is_consistent and attempts < _MAX_DUMP_ATTEMPTS:
        is_consistent, replies = _request(kind, _NLM_F_DUMP, body)
        attempts += 1
    return replies


def dump_once(
    kind: int, family: int, body: bytes = b"", subsystem: int = NFNL_SUBSYS_NFTABLES
) -> tuple[bool, list[bytes]]:
    """List the objects of an NFPROTO_* family like `dump`, and first return whether the ruleset stayed the same."""
    return _request(kind, _NLM_F_DUMP, body, family, subsystem)


def get(kind: int, body: bytes = b"") -> list[bytes]:
    """Request the one object that `body` identifies, and return the encoded attributes of each reply."""
    _, replies = _request(kind, _NLM_F_ACK, body)
    return replies


def _request(
    kind: int, flags: int, body: bytes, family: int = NFPROTO_INET, subsystem: int = NFNL_SUBSYS_NFTABLES
) -> tuple[bool, list[bytes]]:
    """Send a request, and return a consistency flag and the encoded attributes of each reply.

    The flag is False if the ruleset changed during a dump.
    """
    is_consistent = True
    replies = list[bytes]()
    with open_socket() as sock:
        sock.settimeout(_TIMEOUT_SECONDS)
        try:
            sock.send(encode_message(subsystem << 8 | kind, flags, 1, body, family=family))
            while True:
                for reply_type, reply_flags, _, reply in parse_messages(sock.recv(_MAX_DATAGRAM_BYTES)):
                    is_consistent = is_consistent and not reply_flags & _NLM_F_DUMP_INTR
                    error_number = -struct.unpack_from("=i", reply)[0] if reply_type == NLMSG_ERROR else 0
                    if error_number:
                        raise kernel_error(error_number)
                    if reply_type in (_NLMSG_DONE, NLMSG_ERROR):
                        return is_consistent, replies
                    replies.append(reply[NETFILTER_HEADER.size :])
        except OSError as error:
            raise kernel_error(error.errno or errno.ETIMEDOUT) from None


def open_socket() -> socket.socket:
    """Return a new netlink socket for nftables."""
    try:
        sock = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, _NETLINK_NETFILTER)
    except OSError as error:
        raise kernel_error(error.errno or 0) from None
    sock.setsockopt(*_CAP_ACK_OPTION, 1)
    with contextlib.suppress(OSError):  # Larger buffers are optional: the default size fits our batches.
        for option in _FORCE_BUFFER_OPTIONS:
            sock.setsockopt(socket.SOL_SOCKET, option, _SOCKET_BUFFER_BYTES)
    return sock


def kernel_error(error_number: int) -> CommandError:
    """Return the exception for one of the kernel's error numbers."""
    description = os.strerror(error_number)
    capability_hint = " (CAP_NET_ADMIN)" if error_number == errno.EPERM else ""
    return CommandError(f"the nftables request failed: {description}{capability_hint}", output=description)
