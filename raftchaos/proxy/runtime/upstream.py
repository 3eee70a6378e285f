"""Opens connections to the upstream service.

A normal proxy resolves the service's name and tries its addresses as a direct client would (Happy Eyeballs, RFC 8305).
A *transparent* proxy receives its traffic through a redirect rule. It connects to the client's original
destination, in the same network namespace, and for an outbound call as the same user. An HTTPS service may have to be
reached through a company's *forward proxy*, and a captured program may use a service on a Unix socket.
"""

import asyncio
import ctypes
import fcntl
import os
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any, Final

from aiohappyeyeballs import AddrInfoType, start_connection

from raftchaos.common import limits
from raftchaos.common.network.address import parse_service
from raftchaos.common.network.forward_proxy import ForwardProxy
from raftchaos.common.network.nat import destination_before_nat
from raftchaos.common.system.portability import nonblocking_unix_socket, short_socket_path
from raftchaos.common.system.users import User, create_tcp_socket_as
from raftchaos.proxy.runtime.callers import CallerTable
from raftchaos.proxy.spec.proxy_spec import ProxySpec

HAPPY_EYEBALLS_DELAY: Final = 0.25
"""If an address does not respond within this time, the next one is tried in parallel (RFC 8305)."""
_SIOCGSKNS: Final = 0x894C
"""The ioctl that returns a descriptor for the network namespace of a socket (linux/sockios.h)."""
_CLONE_NEWNET: Final = 0x4000_0000
_IP_BIND_ADDRESS_NO_PORT: Final = 24
"""From linux/in.h. The port is then chosen by connect(2), which can share it among destinations."""
_FULL_BACKLOG_RETRY_SECONDS: Final = 0.01

AddressCheck = Callable[[Sequence[AddrInfoType]], Awaitable[None]]
"""A function that vets resolved addresses before any is used. It raises OSError to forbid them."""


async def connect_by_name(
    protocol_factory: Callable[[], asyncio.Protocol],
    host: str,
    port: int,
    tls: ssl.SSLContext | None,
    check: AddressCheck,
) -> None:
    """Resolve a host and connect to it. With `tls`, the service's certificate must match `host`.

    Raises:
        OSError: The name cannot be resolved, `check` forbids it, or no address is reachable.
        TimeoutError: All attempts together took longer than `limits.PROXY_CONNECT_TIMEOUT`.
    """
    async with asyncio.timeout(limits.PROXY_CONNECT_TIMEOUT):
        addresses = await _resolve(host, port, check)
        await connect(protocol_factory, addresses, **({"ssl": tls, "server_hostname": host} if tls else {}))


async def _resolve(host: str, port: int, check: AddressCheck) -> Sequence[AddrInfoType]:
    addresses = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    await check(addresses)
    return addresses


async def connect_through(
    forward_proxy: ForwardProxy,
    protocol_factory: Callable[[], asyncio.Protocol],
    host: str,
    port: int,
    tls: ssl.SSLContext | None,
    check: AddressCheck,
) -> None:
    """Connect to a host through an HTTP forward proxy. This is otherwise the same as `connect_by_name`."""
    async with asyncio.timeout(limits.PROXY_CONNECT_TIMEOUT):
        sock = await open_socket(host, port, check, forward_proxy)
        with _closing_on_error(sock):
            await _attach_to_loop(protocol_factory, sock, **({"ssl": tls, "server_hostname": host} if tls else {}))


async def connect_unix(protocol_factory: Callable[[], asyncio.Protocol], socket_name: str) -> None:
    """Connect to a Unix socket. Raises the same errors as `connect_by_name`."""
    with _closing_on_error(nonblocking_unix_socket()) as sock:
        async with asyncio.timeout(limits.PROXY_CONNECT_TIMEOUT):
            while not _try_connect_unix(sock, socket_name):  # noqa: ASYNC110 - the kernel signals no event for this
                await asyncio.sleep(_FULL_BACKLOG_RETRY_SECONDS)
            await _attach_to_loop(protocol_factory, sock)


def _try_connect_unix(sock: socket.socket, socket_name: str) -> bool:
    """Connect a non-blocking socket. Return False if the server's backlog is full, and raise OSError on failure."""
    try:
        with short_socket_path(Path(socket_name)) if socket_name.startswith("/") else nullcontext(socket_name) as name:
            sock.connect(name)
    except BlockingIOError:
        return False
    return True


@contextmanager
def _closing_on_error(sock: socket.socket) -> Iterator[socket.socket]:
    try:
        yield sock
    except BaseException:
        sock.close()
        raise


async def open_socket(
    host: str, port: int, check: AddressCheck, forward_proxy: ForwardProxy | None = None
) -> socket.socket:
    """Return a connected socket that the event loop does not manage. Raises the same errors as `connect_by_name`."""
    async with asyncio.timeout(limits.PROXY_CONNECT_TIMEOUT):
        if forward_proxy is not None:
            with _closing_on_error(await open_socket(forward_proxy.host, forward_proxy.port, check)) as sock:
                await forward_proxy.request_tunnel(sock, host, port)
            return sock
        addresses = await _resolve(host, port, check)
        return await start_connection(addresses, happy_eyeballs_delay=HAPPY_EYEBALLS_DELAY)


async def connect_transparently(
    protocol_factory: Callable[[], asyncio.Protocol],
    client: socket.socket,
    spec: ProxySpec,
    callers: CallerTable | None,
    tls: ssl.SSLContext | None,
) -> None:
    """Connect to the original destination of a redirected client.

    With `tls`, the service's certificate must match the host name in `spec.upstream`.

    Raises:
        OSError: The connection could not be established.
        TimeoutError: Connecting took too long.
    """
    host, _, _ = parse_service(spec.upstream)
    sock = await open_original_destination(client, spec, callers)
    with _closing_on_error(sock):
        async with asyncio.timeout(limits.PROXY_CONNECT_TIMEOUT):
            await _attach_to_loop(protocol_factory, sock, **({"ssl": tls, "server_hostname": host} if tls else {}))


async def open_original_destination(
    client: socket.socket, spec: ProxySpec, callers: CallerTable | None
) -> socket.socket:
    """Return a socket that is connected to the original destination of a redirected client.

    Args:
        client: The accepted socket.
        spec: The transparent proxy that has accepted it.
        callers: The users of an outbound proxy's clients. The socket belongs to the same user as the client's, so that
            the firewall admits and refuses what it would without the proxy.

    Raises:
        OSError: The destination is unreachable, the client's user is unknown, or it connected to the proxy's own port.
        TimeoutError: Connecting took longer than `limits.PROXY_CONNECT_TIMEOUT`.
    """
    if spec.is_outbound:
        destination = destination_before_nat(client)
        was_redirected = destination != client.getsockname()[:2]
    else:
        destination = client.getsockname()
        was_redirected = destination[1] == parse_service(spec.upstream)[1]
    if not was_redirected:  # The proxy would connect to itself.
        raise ConnectionRefusedError("the client connected directly to the proxy's own port")
    user = None if callers is None else callers.find_user(client)
    with _closing_on_error(_socket_in_namespace_of(client, user)) as sock:
        sock.setblocking(False)
        if spec.is_outbound:
            # The server may admit its clients by their addresses, as pg_hba.conf does.
            sock.setsockopt(socket.IPPROTO_IP, _IP_BIND_ADDRESS_NO_PORT, 1)
            sock.bind((client.getpeername()[0], 0))
            # The accepted socket inherits the listening socket's firewall mark. Copy that mark, because the redirect
            # rules exempt sockets that have it.
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, client.getsockopt(socket.SOL_SOCKET, socket.SO_MARK))
        async with asyncio.timeout(limits.PROXY_CONNECT_TIMEOUT):
            await asyncio.get_running_loop().sock_connect(sock, destination)
    return sock


def _socket_in_namespace_of(other: socket.socket, user: User | None) -> socket.socket:
    """Create a socket of a user, or else of this process, in the network namespace of `other`. Raises OSError."""
    libc = ctypes.CDLL(None, use_errno=True)
    target_namespace = fcntl.ioctl(other.fileno(), _SIOCGSKNS)
    own_namespace = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        if libc.setns(target_namespace, _CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "cannot enter the pod's network namespace")
        try:
            return socket.socket(other.family) if user is None else create_tcp_socket_as(user, other.family)
        finally:
            if libc.setns(own_namespace, _CLONE_NEWNET):
                # Exit, because all other proxies would otherwise connect from the pod's namespace.
                os._exit(1)
    finally:
        os.close(target_namespace)
        os.close(own_namespace)


async def connect(
    protocol_factory: Callable[[], asyncio.Protocol], addresses: Sequence[AddrInfoType], **tls: Any
) -> None:
    """Connect to the first address that answers, or raise OSError.

    The next address is tried when one refuses, or after `HAPPY_EYEBALLS_DELAY` without an answer (RFC 8305).
    `tls` holds keyword arguments for `loop.create_connection`.
    """
    loop = asyncio.get_running_loop()
    if len(addresses) == 1:
        *_, socket_address = addresses[0]
        await loop.create_connection(protocol_factory, *socket_address[:2], **tls)
        return
    sock = await start_connection(addresses, happy_eyeballs_delay=HAPPY_EYEBALLS_DELAY)
    await _attach_to_loop(protocol_factory, sock, **tls)


async def _attach_to_loop(protocol_factory: Callable[[], asyncio.Protocol], sock: socket.socket, **tls: Any) -> None:
    """Hand a connected socket to the event loop."""
    loop = asyncio.get_running_loop()
    await loop.create_connection(protocol_factory, sock=sock, **tls)
    if not isinstance(loop, asyncio.BaseEventLoop):
        # uvloop takes over the descriptor but not the socket object. Detach the object, or the descriptor would be
        # closed twice, and the second close could affect an unrelated file.
        sock.detach()
