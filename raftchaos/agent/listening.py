"""The module also resolves listen addresses and creates the listening sockets of proxies."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
from collections.abc import Callable
from typing import Any, TypeVar

from raftchaos import limits
from raftchaos.address import format_address, is_ip_address, parse_address
from raftchaos.core.ports.components import HasFileno
from raftchaos.errors import HostEnvironmentError

T = TypeVar("T")


async def call_resolving(address: str, function: Callable[..., T], *arguments: object) -> T:
    """Call a function that resolves `address`, in a thread if it has a host name, whose lookup may take seconds."""
    if is_ip_address(parse_address(address, any_port=True)[0]):
        return function(*arguments)
    return await asyncio.to_thread(function, *arguments)


def listen_on(address: str) -> socket.socket:
    """Return a non-blocking listening socket. At `[::]` it also accepts IPv4.

    Raises:
        HostEnvironmentError: If that fails. Unless resolution failed, the details hold the numeric `address` and the
            system's `reason`.
    """
    family, sockaddr = resolve_listen_address(address)
    sock = None
    try:
        sock = _bind(family, sockaddr)
        if sockaddr[1] == 0:
            # Bind again, explicitly, to the port that the kernel chose. Only an explicitly bound port stays reserved
            # while the socket is not listening, as during the fault `connection_refused`.
            with sock:
                sock = _bind(family, sock.getsockname())
        sock.listen(limits.PROXY_BACKLOG)
        sock.setblocking(False)
    except OSError as error:
        if sock is not None:
            sock.close()
        reason = error.strerror or str(error)
        hint = "choose an address that this machine has; to list them: `ip -brief address`"
        if error.errno == errno.EADDRINUSE:
            hint = (
                f"choose another port, or end the process that has it; to find that: `ss -ltnp sport = :{sockaddr[1]}`"
            )
        elif error.errno == errno.EACCES:
            hint = f"let all users listen there: sudo sysctl net.ipv4.ip_unprivileged_port_start={sockaddr[1]}"
        raise HostEnvironmentError(
            f"cannot listen on {address}: {reason}",
            hint=hint,
            details={"address": format_socket_address(sockaddr), "reason": reason},
        ) from error
    return sock


SocketAddress = tuple[Any, ...]
"""A numeric address in the form that `socket.bind` takes."""


def resolve_listen_address(address: str) -> tuple[int, SocketAddress]:
    """Return the address family and socket address for `HOST:PORT`. Raises `HostEnvironmentError`."""
    host, port = parse_address(address, any_port=True)
    if host == "::" and not _has_ipv6():
        host = "0.0.0.0"
    try:
        candidates = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except OSError as error:
        raise HostEnvironmentError(f"cannot listen on {address}: {error.strerror or error}") from error
    # Prefer IPv4: `localhost` also resolves to ::1, but users mean the address on which services listen.
    family, _, _, _, sockaddr = min(candidates, key=lambda candidate: candidate[0] != socket.AF_INET)
    return family, sockaddr


def _has_ipv6() -> bool:
    with contextlib.suppress(OSError), socket.socket(socket.AF_INET6):
        return True
    return False


def _bind(family: int, sockaddr: SocketAddress) -> socket.socket:
    """Return a socket that is bound to the address. Raises `OSError`."""
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        sock.bind(sockaddr)
    except OSError:
        sock.close()
        raise
    return sock


def format_socket_address(sockaddr: SocketAddress) -> str:
    """Format a socket address as `HOST:PORT`."""
    return format_address(*sockaddr[:2])


def bound_address(sock: HasFileno) -> str:
    """Return the `HOST:PORT` to which a socket is bound."""
    duplicate = socket.socket(fileno=os.dup(sock.fileno()))
    try:
        return format_socket_address(duplicate.getsockname())
    finally:
        duplicate.close()
