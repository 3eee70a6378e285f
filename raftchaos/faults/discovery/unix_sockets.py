"""Find the Unix sockets of services, so that users learn where discovery and the faults cannot see.

Only sockets that may lead to another service count: streams that have a path at one end. That leaves out the pairs
with which a program talks to itself. All functions are blocking.
"""

import socket
import struct
import sys
from collections.abc import Iterable, Mapping
from typing import Final

from raftchaos.common.network.netlink_codec import parse_attributes
from raftchaos.common.network.socket_table import find_owners
from raftchaos.faults.netstack import netns, sock_diag

MAX_PATHS: Final = 4
"""The most paths that are reported for one service."""
_SYSTEMD_FOLDER: Final = "/run/systemd/"
"""Nearly every unit writes its log to a socket there."""

# From linux/unix_diag.h.
_UNIX_DIAG_REQ: Final = struct.Struct("=B3xI4xI8x")  # family, states, attributes to show
_UNIX_DIAG_MSG: Final = struct.Struct("=xB2xI8x")  # type, inode
_ALL_STATES: Final = 0xFFFF_FFFF
_UDIAG_SHOW_NAME: Final = 0x1
_UDIAG_SHOW_PEER: Final = 0x4
_UNIX_DIAG_NAME: Final = 0
_UNIX_DIAG_PEER: Final = 2


def read_socket_paths(namespace: netns.NetNamespace) -> dict[int, str]:
    """Return the path of each Unix socket of a namespace by inode, or nothing if the kernel does not tell.

    A client's socket gets the path of its server. An abstract name begins with `@`.
    """
    request = _UNIX_DIAG_REQ.pack(socket.AF_UNIX, _ALL_STATES, _UDIAG_SHOW_NAME | _UDIAG_SHOW_PEER)
    try:
        replies = netns.call_in(namespace, lambda: sock_diag.dump(request))
    except netns.CommandError, netns.NamespaceGoneError:
        return {}
    paths = {}
    for reply in replies:
        socket_type, inode = _UNIX_DIAG_MSG.unpack_from(reply)
        attributes = parse_attributes(reply[_UNIX_DIAG_MSG.size :])
        path = _decode_path(attributes.get(_UNIX_DIAG_NAME, b""))
        if socket_type == socket.SOCK_DGRAM or not path or path.startswith(_SYSTEMD_FOLDER):
            continue
        paths[inode] = path
        if peer_inode := int.from_bytes(attributes.get(_UNIX_DIAG_PEER, b""), sys.byteorder):
            paths.setdefault(peer_inode, path)
    return paths


def paths_held_by(pids: Iterable[int], paths: Mapping[int, str]) -> tuple[str, ...]:
    """Return the sorted paths of the sockets that some processes hold, given the result of `read_socket_paths`."""
    held_paths = {paths[inode] for inode in find_owners(paths, pids)}
    return tuple(sorted(held_paths)[:MAX_PATHS])


def _decode_path(name: bytes) -> str:
    return name.rstrip(b"\0").replace(b"\0", b"@").decode(errors="replace")
