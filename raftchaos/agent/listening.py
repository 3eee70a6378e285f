"""The listening sockets of proxies."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
from collections.abc import Callable
from typing import Any, TypeVar

from raftchaos import limits
from raftchaos.address import format_address, is_address, parse_address
from raftchaos.core.interfaces import HasFileno
from raftchaos.errors import MachineUnusable

T = TypeVar("T")


async def at_address(address: str, work: Callable[..., T], *arguments: object) -> T:
    """Does work that looks up this address: in a thread if it has a name, which may take seconds, else at once."""
    if is_address(parse_address(address, any_port=True)[0]):
        return work(*arguments)
    return await asyncio.to_thread(work, *arguments)


def listen_on(address: str) -> socket.socket:
    """A listening socket; at `[::]` it takes IPv4, too. Raises `MachineUnusable` that names the address; its details
    are the `address` in numbers and the system's `reason`."""
    family, where = place_of(address)
    sock = None
    try:
        sock = _bound(family, where)
        if where[1] == 0:
            # Bind again to the port that the kernel chose: only an explicit port is kept while the socket does not
            # listen, as under the fault `connection_refused`.
            with sock:
                sock = _bound(family, sock.getsockname())
        sock.listen(limits.PROXY_BACKLOG)
        sock.setblocking(False)
    except OSError as error:
        if sock is not None:
            sock.close()
        reason = error.strerror or str(error)
        hint = "choose an address that this machine has; to list them: `ip -brief address`"
        if error.errno == errno.EADDRINUSE:
            hint = f"choose another port, or end the process that has it; to find that: `ss -ltnp sport = :{where[1]}`"
        elif error.errno == errno.EACCES:
            hint = f"let all users listen there: sudo sysctl net.ipv4.ip_unprivileged_port_start={where[1]}"
        raise MachineUnusable(
            f"cannot listen on {address}: {reason}",
            hint=hint,
            details={"address": shown(where), "reason": reason},
        ) from error
    return sock


Place = tuple[Any, ...]
"""An address in numbers, as a socket takes it."""


def place_of(address: str) -> tuple[int, Place]:
    """Family and place of an address to listen on. Raises `MachineUnusable`."""
    host, port = parse_address(address, any_port=True)
    if host == "::" and not _has_ipv6():
        host = "0.0.0.0"
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except OSError as error:
        raise MachineUnusable(f"cannot listen on {address}: {error.strerror or error}") from error
    # `localhost` is ::1 as well, but whoever names it in a proxy's address means where services listen
    family, _, _, _, where = min(found, key=lambda one: one[0] != socket.AF_INET)
    return family, where


def _has_ipv6() -> bool:
    with contextlib.suppress(OSError), socket.socket(socket.AF_INET6):
        return True
    return False


def _bound(family: int, where: Place) -> socket.socket:
    """A socket that is bound there. Raises OSError."""
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        sock.bind(where)
    except OSError:
        sock.close()
        raise
    return sock


def shown(where: Place) -> str:
    """`HOST:PORT`."""
    return format_address(*where[:2])


def address_of(sock: HasFileno) -> str:
    """`HOST:PORT` that a socket is bound to."""
    duplicate = socket.socket(fileno=os.dup(sock.fileno()))
    try:
        return shown(duplicate.getsockname())
    finally:
        duplicate.close()
