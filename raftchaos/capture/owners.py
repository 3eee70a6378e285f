"""Identification of the process that holds a listening socket, from /proc."""

import contextlib
import os
from dataclasses import dataclass
from typing import Final

import psutil

from raftchaos.capture.listeners import Listener, list_unix_listeners
from raftchaos.capture.policy import Program
from raftchaos.common.network.address import unix_socket_name

_SOCKET_LINK_PREFIX: Final = "socket:["


@dataclass(frozen=True, slots=True)
class Ownership:
    """The process behind a listening socket, as far as this user can see it."""

    owner: Program | None = None
    lineage: tuple[int, ...] = ()
    """The process IDs of the owner and of its ancestors, starting with the owner."""
    socket_inodes: frozenset[int] = frozenset()
    """All sockets that the owner holds."""
    possible_owners: tuple[Program, ...] = ()
    """If no owner was found, the programs of the socket's user whose open files are hidden."""


def find_ownership(address: str, listener: Listener) -> Ownership:
    """Search all processes for the one that holds a listening socket. This takes some milliseconds."""
    path = unix_socket_name(address)
    wanted_inodes = _unix_socket_inodes(path) if path and os.path.isabs(path) else {listener.inode}
    possible_owners = []
    # Newest first: a server that got its socket from systemd is younger than systemd, which holds the socket too.
    for pid in sorted(psutil.pids(), reverse=True):
        with contextlib.suppress(psutil.Error, FileNotFoundError, ProcessLookupError):  # The process has exited.
            try:
                socket_inodes = _socket_inodes(pid)
            except PermissionError:
                process = psutil.Process(pid)
                if process.uids().effective == listener.uid and process.cmdline():
                    possible_owners.append(_describe(process))
                continue
            if not wanted_inodes.isdisjoint(socket_inodes):
                process = psutil.Process(pid)
                lineage = (pid, *(parent.pid for parent in process.parents()))
                return Ownership(_describe(process), lineage, socket_inodes)
    return Ownership(possible_owners=tuple(possible_owners))


def _describe(process: psutil.Process) -> Program:
    return Program(process.name(), tuple(process.cmdline()))


def _socket_inodes(pid: int) -> frozenset[int]:
    inodes = set()
    for fd in os.listdir(f"/proc/{pid}/fd"):
        with contextlib.suppress(FileNotFoundError):  # The descriptor has been closed.
            link = os.readlink(f"/proc/{pid}/fd/{fd}")
            if link.startswith(_SOCKET_LINK_PREFIX):
                inodes.add(int(link.removeprefix(_SOCKET_LINK_PREFIX).removesuffix("]")))
    return frozenset(inodes)


def _unix_socket_inodes(path: str) -> set[int]:
    """Return the sockets that are bound to a path. The kernel lists each with the name that its server has used."""
    return {
        inode
        for name, inode in list_unix_listeners()
        if os.path.basename(name) == os.path.basename(path)
        and (not os.path.isabs(name) or os.path.realpath(name) == path)
    }
