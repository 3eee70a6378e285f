"""Creates sockets that the kernel attributes to another user, as firewall rules and routing policies see them."""

import ctypes
import functools
import socket
from typing import Final, NamedTuple

_QUERY_ID: Final = -1
"""An invalid ID, with which setfsuid(2) and setfsgid(2) only return the current one."""
_PR_GET_DUMPABLE: Final = 3
_PR_SET_DUMPABLE: Final = 4


class User(NamedTuple):
    """The user ID and the primary group ID of a process or a socket."""

    uid: int
    gid: int


def create_tcp_socket_as(user: User, family: socket.AddressFamily) -> socket.socket:
    """Return a new TCP socket that belongs to a user. This works only on Linux.

    A socket has the file system IDs of the thread that created it. Other threads keep theirs meanwhile.

    Raises:
        PermissionError: This process lacks CAP_SETUID or CAP_SETGID.
        OSError: The socket could not be created.
    """
    libc = _libc()
    was_dumpable = libc.prctl(_PR_GET_DUMPABLE, 0, 0, 0, 0)
    own_gid = libc.setfsgid(user.gid)
    own_uid = libc.setfsuid(user.uid)
    try:
        if User(libc.setfsuid(_QUERY_ID), libc.setfsgid(_QUERY_ID)) != user:  # These calls report no errors.
            raise PermissionError(f"cannot open a connection as the user {user.uid}, which needs CAP_SETUID")
        return socket.socket(family, socket.SOCK_STREAM)
    finally:
        libc.setfsuid(own_uid)
        libc.setfsgid(own_gid)
        # Any change of an ID clears this flag, which would hide the process's entries in /proc from its own peer.
        libc.prctl(_PR_SET_DUMPABLE, was_dumpable, 0, 0, 0)


@functools.cache
def _libc() -> ctypes.CDLL:
    libc = ctypes.CDLL(None)
    libc.setfsuid.restype = ctypes.c_uint32
    libc.setfsgid.restype = ctypes.c_uint32
    return libc
