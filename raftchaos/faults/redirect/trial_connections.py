"""Opens connections in the place of a redirect's clients, to learn what the firewall and the server would do.

No function logs in to a server. All of them block, and raise `CommandError` or `NamespaceGoneError`.
"""

from __future__ import annotations

import contextlib
import errno
import select
import socket
import ssl
import struct
import time
from functools import partial
from typing import Final

from raftchaos.common.errors import InjectionFailed
from raftchaos.common.network.address import format_address
from raftchaos.common.network.redirect import PROXY_SOCKET_MARK
from raftchaos.common.system.users import User, create_tcp_socket_as
from raftchaos.faults.network import netns
from raftchaos.faults.network.netns import NetNamespace
from raftchaos.faults.network.sock_diag import Endpoint
from raftchaos.proxy.protocols.first_bytes import HTTP_ALPN_NAMES, is_http_server

_CONNECT_TIMEOUT_SECONDS: Final = 0.3
"""How long a trial of the firewall waits. It is part of the injection, which may take two seconds in all."""
_ANSWER_TIMEOUT_SECONDS: Final = 0.5
_NO_MARK: Final = 0
_POSTGRESQL_SSL_REQUEST: Final = struct.pack("!II", 8, 80877103)
_MYSQL_CLIENT_SSL: Final = 0x800
_OPTIONS_REQUEST: Final = b"OPTIONS * HTTP/1.0\r\n\r\n"
"""A request that concerns no resource, and so has no effect (RFC 9110, 9.3.7)."""
_MAX_ANSWER_BYTES: Final = 1024


def check_way_to_proxy(
    namespace: NetNamespace, user: User, destination: Endpoint, listener: socket.socket, mark: int
) -> None:
    """Raise `InjectionFailed` unless a user's connection reaches the proxy when it is redirected.

    A firewall that allows only certain destinations would drop all such connections.

    Args:
        listener: The proxy's socket, which nothing else uses yet.
        mark: The firewall mark with which a connection is redirected to `listener`.
    """
    with _create_socket(namespace, user, destination, mark) as client:
        if not _begin_connecting(client, destination):
            return  # There is no route, so no program can call this address.
        if not _is_ready(listener, select.POLLIN, _CONNECT_TIMEOUT_SECONDS):
            raise InjectionFailed(
                f"a firewall or a packet fault drops the connections of the user {user.uid} that are redirected to "
                f"{listener.getsockname()[0]}",
                hint="accept them in the input and output chains (nftables: `ct status dnat accept`)",
            )
        accepted, _ = listener.accept()
        accepted.close()


def check_way_to_server(namespace: NetNamespace, user: User, destination: Endpoint) -> None:
    """Raise `InjectionFailed` if the firewall mark of the proxy's connections decides whether they reach the server."""
    with (
        _create_socket(namespace, user, destination, _NO_MARK) as direct,
        _create_socket(namespace, user, destination, PROXY_SOCKET_MARK) as relayed,
    ):
        attempts = [sock for sock in (direct, relayed) if _begin_connecting(sock, destination)]
        deadline = time.monotonic() + _CONNECT_TIMEOUT_SECONDS
        if not any(_is_connected(sock, deadline - time.monotonic()) for sock in attempts):
            return  # The server is down or far away, or the firewall refuses both.
        deadline = time.monotonic() + _CONNECT_TIMEOUT_SECONDS
        if not all(_is_connected(sock, deadline - time.monotonic()) for sock in (direct, relayed)):
            raise InjectionFailed(
                f"of two connections to {format_address(str(destination.address), destination.port)}, with and without "
                f"the proxy's firewall mark {PROXY_SOCKET_MARK:#x}, only one was accepted",
                hint="let the firewall and the routes treat both alike, or use a packet fault such as network_delay",
            )


def offers_tls(namespace: NetNamespace, user: User, destination: Endpoint, *, is_postgresql: bool) -> bool | None:
    """Return whether a PostgreSQL or MySQL server offers TLS, or None if it does not answer."""
    with contextlib.suppress(OSError), _connect(namespace, user, destination) as server:
        if is_postgresql:
            server.sendall(_POSTGRESQL_SSL_REQUEST)
            return server.recv(1) == b"S"
        # MySQL's greeting has a header (5 bytes), a version text, 13 more bytes, and then the capabilities.
        _, _, after_version = server.recv(_MAX_ANSWER_BYTES)[5:].partition(b"\0")
        return bool(int.from_bytes(after_version[13:15], "little") & _MYSQL_CLIENT_SSL)
    return None


def answers_http(namespace: NetNamespace, user: User, destination: Endpoint, server_name: str | None) -> bool | None:
    """Return whether a server answers a request as HTTP or HTTPS, or None if it is unreachable or stays silent.

    Args:
        server_name: The host name to send in a TLS handshake, if the clients dial one.
    """
    for ask in (_ask_for_options, partial(_ask_for_options_with_tls, server_name=server_name)):
        try:
            server = _connect(namespace, user, destination)
        except OSError:
            return None
        with server:
            try:
                if ask(server):
                    return True
            except TimeoutError:
                return None
            except OSError:
                continue  # The server has closed the connection, or has answered with something else than TLS.
    return False


def _ask_for_options(server: socket.socket) -> bool:
    server.sendall(_OPTIONS_REQUEST)
    return is_http_server(server.recv(_MAX_ANSWER_BYTES))


def _ask_for_options_with_tls(server: socket.socket, server_name: str | None) -> bool:
    # Nothing secret is sent, and only the protocol of the answer is used, so the certificate does not matter.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(HTTP_ALPN_NAMES)
    with context.wrap_socket(server, server_hostname=server_name) as encrypted:
        return encrypted.selected_alpn_protocol() is not None or _ask_for_options(encrypted)


def _connect(namespace: NetNamespace, user: User, destination: Endpoint) -> socket.socket:
    """Return a connection that is not redirected. Raises OSError."""
    with contextlib.ExitStack() as stack:
        sock = stack.enter_context(_create_socket(namespace, user, destination, PROXY_SOCKET_MARK))
        sock.settimeout(_ANSWER_TIMEOUT_SECONDS)
        sock.connect((str(destination.address), destination.port))
        stack.pop_all()
    return sock


def _create_socket(namespace: NetNamespace, user: User, destination: Endpoint, mark: int) -> socket.socket:
    family = socket.AF_INET if destination.address.version == 4 else socket.AF_INET6
    sock = netns.call_in(namespace, partial(create_tcp_socket_as, user, family))
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, struct.pack("=I", mark))
    return sock


def _begin_connecting(sock: socket.socket, destination: Endpoint) -> bool:
    sock.setblocking(False)
    return sock.connect_ex((str(destination.address), destination.port)) in (0, errno.EINPROGRESS)


def _is_connected(sock: socket.socket, timeout: float) -> bool:
    """Wait until an attempt to connect has ended, and return whether the server has accepted it."""
    if not _is_ready(sock, select.POLLOUT, timeout):
        return False
    try:
        sock.getpeername()
    except OSError:
        return False
    return True


def _is_ready(sock: socket.socket, event: int, timeout: float) -> bool:
    poller = select.poll()
    poller.register(sock, event)
    return bool(poller.poll(1000 * max(0.0, timeout)))
