"""Asks a server whether it speaks HTTP, with a request that concerns no resource and has no effect (RFC 9110, 9.3.7).

Both functions block, and close the connection that they are given. A server that stays silent has not answered.
"""

import socket
from typing import Final

from raftchaos.common.network.client_tls import unverified_context
from raftchaos.proxy.protocols.first_bytes import HTTP_ALPN_NAMES, is_http_server

_OPTIONS_REQUEST: Final = b"OPTIONS * HTTP/1.0\r\n\r\n"
_TIMEOUT_SECONDS: Final = 2.0
_MAX_ANSWER_BYTES: Final = 1024


def answers_http(server: socket.socket) -> bool:
    """Return whether the server at the other end of a new connection answers as HTTP."""
    with server:
        try:
            server.settimeout(_TIMEOUT_SECONDS)
            server.sendall(_OPTIONS_REQUEST)
            return is_http_server(server.recv(_MAX_ANSWER_BYTES))
        except OSError:
            return False


def answers_https(server: socket.socket, server_name: str | None) -> bool:
    """Return whether the server at the other end of a new connection negotiates HTTP in TLS, or answers as HTTP there.

    Args:
        server_name: The host name to send in the handshake, if the server's clients send one.
    """
    # Nothing secret is sent, and only the protocol of the answer is used, so the certificate does not matter.
    context = unverified_context()
    context.set_alpn_protocols(HTTP_ALPN_NAMES)
    with server:
        try:
            server.settimeout(_TIMEOUT_SECONDS)
            with context.wrap_socket(server, server_hostname=server_name) as encrypted:
                return encrypted.selected_alpn_protocol() is not None or answers_http(encrypted)
        except OSError, ValueError:  # A name that a client has sent may be invalid.
            return False
