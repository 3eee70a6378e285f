"""Reads the TLS ClientHello, and relays the connections that must not be decrypted.

The ClientHello is the first message of a handshake and is not encrypted (RFC 8446, 4.1.2, and RFC 6066, 3). It provides
the server name (SNI) and a fingerprint of the client. The proxy uses both to decide whether to terminate TLS.

`PassthroughRelay` forwards the connections whose TLS is not terminated. Examples are connections from a Kubernetes pod
to hosts that the proxy does not serve, and connections from clients that reject the proxy's certificate.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from raftchaos.common import limits
from raftchaos.common.identity.tls_listener import wait_readable
from raftchaos.proxy.runtime.endpoints import LINGER_RESET

_MAX_CLIENT_HELLO_BYTES: Final = 16 * 1024
"""The amount of data after which the parser gives up. A browser's ClientHello has about 2,000 bytes."""
_CONTENT_TYPE_HANDSHAKE: Final = 22
_RECORD_PREFIX: Final = bytes([_CONTENT_TYPE_HANDSHAKE, 3])
"""The start of a handshake record in any TLS version (RFC 8446, 5.1)."""
_RECORD_HEADER_BYTES: Final = 5
_HANDSHAKE_HEADER_BYTES: Final = 4
_EXTENSION_HEADER_BYTES: Final = 4
_VERSION_AND_RANDOM_BYTES: Final = 34

_POSTGRESQL_SSL_REQUEST: Final = bytes.fromhex("0000000804d2162f")
"""The message that PostgreSQL clients send before their ClientHello."""


_EXTENSION_SERVER_NAME = 0
_EXTENSION_ALPN = 16
_UNSTABLE_IDS: Final = frozenset({21, 35, 41, 42, *range(0x0A0A, 0x10000, 0x1010)})
"""The extension and cipher suite IDs that vary between the connections of one program.

They are left out of the fingerprint. They comprise the extensions for padding (21) and session resumption (35, 41, 42),
and the GREASE values (RFC 8701), which clients insert at random among both extensions and cipher suites.
"""

_CLIENT_HELLO_TIMEOUT_SECONDS: Final = 1.0  # After this time, the client is assumed to send no server name.
_PEEK_INTERVAL_SECONDS: Final = 0.01  # The polling interval while a ClientHello is incomplete.
_READ_BYTES: Final = 64 * 1024

UpstreamConnector = Callable[[], Awaitable[socket.socket]]
"""Connects to the upstream server, or raises OSError."""
DataInspector = Callable[[bytes], Awaitable[None]]
"""Sees the client's data before it passes. If it raises OSError, the connection is reset instead."""


class ClientHello(NamedTuple):
    """The information that the proxy takes from a ClientHello."""

    host: str = ""
    """The server name in lowercase. It is empty if the client sends none or does not use TLS."""
    fingerprint: int = 0
    """A hash of the offered cipher suites, extensions and ALPN protocols.

    It is the same for all connections of a program, and differs between most TLS libraries and configurations.
    """
    protocols: tuple[str, ...] = ()
    """The application protocols that the client offers (ALPN), such as "h2"."""


def parse_server_name(data: bytes) -> str | None:
    """Return the server name in a client's first bytes, "" if there is none, or None if more data is needed."""
    hello = parse_client_hello(data)
    return None if hello is None else hello.host


def parse_client_hello(data: bytes) -> ClientHello | None:
    """Parse all bytes that a client has sent so far, and return None if more are needed.

    The result is an empty `ClientHello` if the data is not TLS, is malformed or is too long.
    """
    data = data.removeprefix(_POSTGRESQL_SSL_REQUEST)
    message = bytearray()
    offset = 0
    # A handshake message may span several records.
    while offset < len(data) and _RECORD_PREFIX.startswith(data[offset : offset + 2]):
        end = offset + _RECORD_HEADER_BYTES + _read_uint16(data, offset + 3)
        message += data[offset + _RECORD_HEADER_BYTES : end]
        offset = end
    length = _HANDSHAKE_HEADER_BYTES + int.from_bytes(message[1:_HANDSHAKE_HEADER_BYTES])
    if len(message) >= max(length, _HANDSHAKE_HEADER_BYTES + 1):
        try:
            return _parse_hello_body(bytes(message[_HANDSHAKE_HEADER_BYTES:length]))
        except IndexError:
            return ClientHello()
    may_be_incomplete = offset >= len(data) and len(data) < _MAX_CLIENT_HELLO_BYTES
    return None if may_be_incomplete else ClientHello()


def _parse_hello_body(body: bytes) -> ClientHello:
    """Parse the body of a ClientHello, or raise IndexError if it is truncated."""
    offset = _VERSION_AND_RANDOM_BYTES
    offset += 1 + body[offset]  # Skip legacy_session_id.
    ciphers_start = offset + 2
    offset = ciphers_start + _read_uint16(body, offset)
    ciphers = body[ciphers_start:offset]
    offset += 1 + body[offset]  # Skip legacy_compression_methods.
    offset += 2  # Skip the total length of the extensions.
    extensions: dict[int, bytes] = {}
    while offset < len(body):
        end = offset + _EXTENSION_HEADER_BYTES + _read_uint16(body, offset + 2)
        extensions.setdefault(_read_uint16(body, offset), body[offset + _EXTENSION_HEADER_BYTES : end])
        offset = end
    # The host name starts at byte 5, after the list's length (2 bytes), the name's type (1) and the name's length (2).
    name_list = extensions.get(_EXTENSION_SERVER_NAME, b"")
    host = name_list[5 : 5 + _read_uint16(name_list, 3)].decode("latin-1").lower()
    cipher_ids = frozenset(_read_uint16(ciphers, index) for index in range(0, len(ciphers), 2)) - _UNSTABLE_IDS
    extension_ids = frozenset(extensions) - _UNSTABLE_IDS
    protocols = _parse_protocols(extensions.get(_EXTENSION_ALPN, b""))
    return ClientHello(host, hash((cipher_ids, extension_ids, protocols)), protocols)


def _parse_protocols(extension: bytes) -> tuple[str, ...]:
    """Parse the ALPN extension: the length of the list (2 bytes), and then each name after its length (1 byte)."""
    protocols = []
    offset = 2
    while offset < len(extension):
        end = offset + 1 + extension[offset]
        protocols.append(extension[offset + 1 : end].decode("latin-1"))
        offset = end
    return tuple(protocols)


def _read_uint16(data: bytes, offset: int) -> int:
    return int.from_bytes(data[offset : offset + 2])


async def peek_client_hello(client: socket.socket, timeout: float = _CLIENT_HELLO_TIMEOUT_SECONDS) -> ClientHello:
    """Return the client's ClientHello without consuming any data, or an empty `ClientHello` if none arrives."""
    with contextlib.suppress(OSError, TimeoutError):
        async with asyncio.timeout(timeout):
            await wait_readable(client)
            while data := client.recv(_READ_BYTES, socket.MSG_PEEK):
                if (hello := parse_client_hello(data)) is not None:
                    return hello
                # Poll, because peeked data keeps the socket readable and `wait_readable` would return immediately.
                await asyncio.sleep(_PEEK_INTERVAL_SECONDS)
    return ClientHello()


class PassthroughRelay:
    """Relays connections without changing them."""

    def __init__(self) -> None:
        self._relays: set[asyncio.Task[None]] = set()

    def relay(
        self, client: socket.socket, connect_upstream: UpstreamConnector, inspect: DataInspector | None = None
    ) -> asyncio.Task[None] | None:
        """Take ownership of the client's socket, and return the task that copies data between it and the server.

        If the connection limit has been reached, close the socket and return None.
        """
        if len(self._relays) >= limits.MAX_PROXY_CONNECTIONS:
            client.close()
            return None
        task = asyncio.get_running_loop().create_task(_relay(client, connect_upstream, inspect))
        self._relays.add(task)
        task.add_done_callback(self._relays.discard)
        return task

    def close(self) -> None:
        """Cancel all relays."""
        for task in self._relays:
            task.cancel()


async def _relay(client: socket.socket, connect_upstream: UpstreamConnector, inspect: DataInspector | None) -> None:
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(client)]
        try:
            sockets.append(stack.enter_context(await connect_upstream()))
            async with asyncio.TaskGroup() as task_group:
                task_group.create_task(_copy(client, sockets[1], inspect))
                task_group.create_task(_copy(sockets[1], client))
        except* OSError:  # Reset both sockets, so that each end learns of the failure.
            for sock in sockets:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_RESET)


async def _copy(source: socket.socket, sink: socket.socket, inspect: DataInspector | None = None) -> None:
    loop = asyncio.get_running_loop()
    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sink.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    while data := await loop.sock_recv(source, _READ_BYTES):
        if inspect is not None:
            await inspect(data)
        await loop.sock_sendall(sink, data)
        # The socket calls do not yield while their sockets are ready. Yield here, so that other tasks can run.
        await asyncio.sleep(0)
    sink.shutdown(socket.SHUT_WR)
