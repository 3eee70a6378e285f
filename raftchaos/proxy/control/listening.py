"""Creates and inspects the listening sockets that are passed to the proxy process."""

import asyncio
import contextlib
import errno
import os
import socket
from collections.abc import Callable
from typing import Any

from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.network.address import (
    format_address,
    is_ip_address,
    parse_address,
)
from raftchaos.proxy.control.interface import HasFileno

SocketAddress = tuple[Any, ...]
"""A numeric address in the form that `socket.bind` takes."""


async def call_resolving[T](address: str, function: Callable[..., T], *arguments: object) -> T:
    """Return `function(*arguments)`, where `function` resolves `address`.

    If the address has a host name, the call runs in a thread, because the lookup may take seconds.
    """
    if is_ip_address(parse_address(address, any_port=True)[0]):
        return function(*arguments)
    return await asyncio.to_thread(function, *arguments)


def listen_on(address: str) -> socket.socket:
    """Return a non-blocking listening socket. A socket that listens on `[::]` also accepts IPv4 connections.

    Raises:
        HostEnvironmentError: If the address cannot be resolved or bound. If it cannot be bound, the error's details
            hold the numeric `address` and the system's `reason`.
    """
    family, sockaddr = resolve_listen_address(address)
    sock = None
    try:
        sock = _bind(family, sockaddr)
        if sockaddr[1] == 0:
            # Bind again, explicitly, to the port that the kernel chose. The fault `connection_refused` makes the socket
            # stop listening, and only an explicitly bound port stays reserved during that time.
            with sock:
                sock = _bind(family, sock.getsockname())
        sock.listen(limits.PROXY_BACKLOG)
        sock.setblocking(False)
    except OSError as error:
        if sock is not None:
            sock.close()
        raise _listen_error(address, sockaddr, error) from error
    return sock


def reserve_address(address: str) -> socket.socket:
    """Return a socket that keeps other programs from listening on an address. Raises as `listen_on` does.

    Clients are refused meanwhile, as they are at a free port.
    """
    family, sockaddr = resolve_listen_address(address)
    try:
        sock = _bind(family, sockaddr)
    except OSError as error:
        raise _listen_error(address, sockaddr, error) from error
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)  # Sockets that all have this option may share a port.
    return sock


def _listen_error(address: str, sockaddr: SocketAddress, error: OSError) -> HostEnvironmentError:
    reason = error.strerror or str(error)
    port = sockaddr[1]
    hint = "choose one of this machine's addresses; to list them: `ip -brief address`"
    if error.errno == errno.EADDRINUSE:
        hint = (
            "choose another port, or stop the process that uses this one; "
            f"to find the process: `ss -ltnp sport = :{port}`"
        )
    elif error.errno == errno.EACCES:
        hint = f"allow all users to listen on this port: sudo sysctl net.ipv4.ip_unprivileged_port_start={port}"
    return HostEnvironmentError(
        f"cannot listen on {address}: {reason}",
        hint=hint,
        details={"address": format_socket_address(sockaddr), "reason": reason, "errno": error.errno},
    )


def resolve_listen_address(address: str) -> tuple[int, SocketAddress]:
    """Return the address family and socket address for `HOST:PORT`. Raises `HostEnvironmentError`."""
    host, port = parse_address(address, any_port=True)
    if host == "::" and not _has_ipv6():
        host = "0.0.0.0"
    try:
        candidates = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except OSError as error:
        raise HostEnvironmentError(f"cannot listen on {address}: {error.strerror or error}") from error
    # Prefer IPv4. `localhost` resolves to both 127.0.0.1 and ::1, but users usually mean 127.0.0.1.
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


def bound_port(sock: HasFileno) -> int | None:
    """Return the port to which a socket is bound, or None for the Unix socket of a temporary proxy."""
    with socket.socket(fileno=os.dup(sock.fileno())) as duplicate:
        return None if duplicate.family == socket.AF_UNIX else int(duplicate.getsockname()[1])
