"""Connects to the service as a direct client would: at the first of its addresses that answers."""

from __future__ import annotations

import asyncio
import ctypes
import fcntl
import os
import socket
import ssl
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

from aiohappyeyeballs import AddrInfoType, start_connection

from raftchaos import limits
from raftchaos.address import parse_service
from raftchaos.core.proxied import ProxySpec

_SIOCGSKNS: Final = 0x894C
"""Of linux/sockios.h: a descriptor of the network namespace of a socket."""
_CLONE_NEWNET: Final = 0x4000_0000
_ORIGINAL: Final = 80
"""SO_ORIGINAL_DST of linux/netfilter_ipv4.h, and the same for IPv6."""

Check = Callable[[Sequence[AddrInfoType]], Awaitable[None]]
"""Gets the addresses that a name has led to, before any is connected to. Raises OSError if they must not be."""


async def reach(
    protocol: Callable[[], asyncio.Protocol],
    host: str,
    port: int,
    tls: ssl.SSLContext | None = None,
    check: Check | None = None,
) -> None:
    """Connect to a service, with TLS it has to prove its name. Raises OSError, or TimeoutError after
    `limits.PROXY_CONNECT` for all its addresses."""
    async with asyncio.timeout(limits.PROXY_CONNECT):
        found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
        if check is not None:
            await check(found)
        await connect(protocol, found, **({"ssl": tls, "server_hostname": host} if tls else {}))


async def socket_to(host: str, port: int) -> socket.socket:
    """A connection to a service that the loop does not read. Raises as `reach` does."""
    async with asyncio.timeout(limits.PROXY_CONNECT):
        found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
        return await start_connection(found, happy_eyeballs_delay=limits.PROXY_NEXT_ADDRESS)


async def pass_on(
    protocol: Callable[[], asyncio.Protocol], client: socket.socket, spec: ProxySpec, tls: ssl.SSLContext | None
) -> None:
    """Connect to where a client of a proxy in a pod wanted to go; with TLS the service has to prove its name. Raises
    OSError, or TimeoutError."""
    host, port, _ = parse_service(spec.upstream)
    sock = await onward(client, port, outgoing=bool(spec.calls_of))
    try:
        async with asyncio.timeout(limits.PROXY_CONNECT):
            await _over(protocol, sock, **({"ssl": tls, "server_hostname": host} if tls else {}))
    except BaseException:
        sock.close()
        raise


async def onward(client: socket.socket, port: int, *, outgoing: bool) -> socket.socket:
    """A connection to where a client wanted to go, whose connection to this port was turned here: by NAT if it is
    `outgoing` from its pod, else our end of it has that address. Raises OSError, or TimeoutError."""
    wanted = _before_nat(client) if outgoing else client.getsockname()
    if wanted[1] != port:  # we would connect to ourselves, again and again
        raise ConnectionRefusedError("the client has called the proxy's own port")
    sock = _beside(client)
    try:
        sock.setblocking(False)
        if outgoing:  # the rules know our connections by the mark of the listening socket
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, client.getsockopt(socket.SOL_SOCKET, socket.SO_MARK))
        async with asyncio.timeout(limits.PROXY_CONNECT):
            await asyncio.get_running_loop().sock_connect(sock, wanted)
    except BaseException:
        sock.close()
        raise
    return sock


def _before_nat(client: socket.socket) -> tuple[str, int]:
    """The address that a client has called, in the family of its socket. Raises OSError."""
    mapped, dot, _ = client.getsockname()[0].partition("127.")
    if not dot:
        found = client.getsockopt(socket.IPPROTO_IPV6, _ORIGINAL, 28)
        return socket.inet_ntop(socket.AF_INET6, found[8:24]), int.from_bytes(found[2:4])
    found = client.getsockopt(socket.IPPROTO_IP, _ORIGINAL, 16)
    return mapped + socket.inet_ntoa(found[4:8]), int.from_bytes(found[2:4])


def _beside(other: socket.socket) -> socket.socket:
    """A new socket in the network namespace of another one: this thread goes there for a moment. Raises OSError."""
    libc = ctypes.CDLL(None, use_errno=True)
    there = fcntl.ioctl(other.fileno(), _SIOCGSKNS)
    here = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        if libc.setns(there, _CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "the network namespace of the pod cannot be entered")
        try:
            return socket.socket(other.family, socket.SOCK_STREAM)
        finally:
            if libc.setns(here, _CLONE_NEWNET):
                os._exit(1)  # all other proxies would connect to the wrong network
    finally:
        os.close(there)
        os.close(here)


async def connect(protocol: Callable[[], asyncio.Protocol], addresses: Sequence[AddrInfoType], **tls: Any) -> None:
    """Connect to the first of these that answers. The next is tried when one refuses, or after
    `limits.PROXY_NEXT_ADDRESS` without an answer (RFC 8305). `tls` is for the loop. Raises OSError if none can be
    reached.
    """
    loop = asyncio.get_running_loop()
    if len(addresses) == 1:
        await loop.create_connection(protocol, *addresses[0][4][:2], **tls)
        return
    sock = await start_connection(addresses, happy_eyeballs_delay=limits.PROXY_NEXT_ADDRESS)
    await _over(protocol, sock, **tls)


async def _over(protocol: Callable[[], asyncio.Protocol], sock: socket.socket, **tls: Any) -> None:
    """Hand a connected socket to the loop."""
    loop = asyncio.get_running_loop()
    await loop.create_connection(protocol, sock=sock, **tls)
    if not isinstance(loop, asyncio.BaseEventLoop):  # uvloop uses only the descriptor
        sock.detach()  # the transport closes it: closing it twice could close another file with its number
