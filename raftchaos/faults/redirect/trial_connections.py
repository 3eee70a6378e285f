"""Opens connections in the place of a redirect's clients, to learn what the firewall and the server would do.

No function logs in to a server. All of them block, and raise `CommandError` or `NamespaceGoneError`.
"""

import contextlib
import errno
import select
import socket
import struct
from functools import partial
from typing import Final

from raftchaos.common.errors import InjectionFailed
from raftchaos.common.network.nat import PROXY_SOCKET_MARK
from raftchaos.common.system.users import User, create_tcp_socket_as
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.proxy.runtime import http_query

_LOOPBACK_TIMEOUT_MS: Final = 300
_GREETING_TIMEOUT_SECONDS: Final = 0.5
_DISTANT_CONNECT_TIMEOUT_SECONDS: Final = 2.0
_POSTGRESQL_SSL_REQUEST: Final = struct.pack("!II", 8, 80877103)
_MYSQL_CLIENT_SSL: Final = 0x800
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
        client.setblocking(False)
        if client.connect_ex((str(destination.address), destination.port)) not in (0, errno.EINPROGRESS):
            return  # There is no route, so no program can call this address.
        poller = select.poll()
        poller.register(listener, select.POLLIN)
        if not poller.poll(_LOOPBACK_TIMEOUT_MS):
            raise InjectionFailed(
                f"a firewall or a packet fault drops the intercepted connections of the user {user.uid} on their way "
                f"to {listener.getsockname()[0]}",
                hint="accept them in the input and output chains (nftables: `ct status dnat accept`)",
            )
        accepted, _ = listener.accept()
        accepted.close()


def offers_tls(namespace: NetNamespace, user: User, destination: Endpoint, *, is_postgresql: bool) -> bool | None:
    """Return whether a PostgreSQL or MySQL server offers TLS, or None if it does not answer."""
    with contextlib.suppress(OSError), _connect(namespace, user, destination, _GREETING_TIMEOUT_SECONDS) as server:
        if is_postgresql:
            server.sendall(_POSTGRESQL_SSL_REQUEST)
            return server.recv(1) == b"S"
        # MySQL's greeting has a header (5 bytes), a version text, 13 more bytes, and then the capabilities.
        _, _, after_version = server.recv(_MAX_ANSWER_BYTES)[5:].partition(b"\0")
        return bool(int.from_bytes(after_version[13:15], "little") & _MYSQL_CLIENT_SSL)
    return None


def answers_http(namespace: NetNamespace, user: User, destination: Endpoint, server_name: str | None) -> bool:
    """Return whether a server answers a request as HTTP or HTTPS. One that is unreachable or silent does not.

    Args:
        server_name: The host name to send in a TLS handshake, if the clients dial one.
    """
    connect = partial(_connect, namespace, user, destination, _DISTANT_CONNECT_TIMEOUT_SECONDS)
    try:
        return http_query.answers_http(connect()) or http_query.answers_https(connect(), server_name)
    except OSError:
        return False


def _connect(namespace: NetNamespace, user: User, destination: Endpoint, timeout: float) -> socket.socket:
    """Return a connection that is not redirected. Raises OSError."""
    with contextlib.ExitStack() as stack:
        sock = stack.enter_context(_create_socket(namespace, user, destination, PROXY_SOCKET_MARK))
        sock.settimeout(timeout)
        sock.connect((str(destination.address), destination.port))
        stack.pop_all()
    return sock


def _create_socket(namespace: NetNamespace, user: User, destination: Endpoint, mark: int) -> socket.socket:
    family = socket.AF_INET if destination.address.version == 4 else socket.AF_INET6
    sock = netns.call_in(namespace, partial(create_tcp_socket_as, user, family))
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, struct.pack("=I", mark))
    return sock
