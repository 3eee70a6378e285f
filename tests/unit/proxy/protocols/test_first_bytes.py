"""Tests of the decision whether a connection that is said to be HTTP really is."""

import contextlib
import ssl
import struct

import pytest

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.protocols.first_bytes import FirstBytes, ShownProtocol


def client_hello(*protocols: str) -> bytes:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if protocols:
        context.set_alpn_protocols(protocols)
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="shop.example").do_handshake()
    return outgoing.read()


CLIENTS = {
    "HTTP/1.1": (b"GET /cart?id=1 HTTP/1.1\r\nHost: shop\r\n\r\n", ShownProtocol.HTTP),
    "HTTP/1.0 with an extension method": (b"VERSION-CONTROL /a HTTP/1.0\n\n", ShownProtocol.HTTP),
    "HTTP/2": (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", ShownProtocol.HTTP),
    "HTTPS": (client_hello("h2", "http/1.1"), ShownProtocol.HTTP),
    "TLS without ALPN": (client_hello(), ShownProtocol.TLS),
    "PostgreSQL in TLS": (client_hello("postgresql"), ShownProtocol.OTHER),
    "PostgreSQL": (struct.pack("!II", 8, 80877103), ShownProtocol.OTHER),
    "Redis": (b"*1\r\n$4\r\nPING\r\n", ShownProtocol.OTHER),
    "Redis inline": (b"GET cart\r\n", ShownProtocol.OTHER),
    "memcached": (b"set cart 0 0 1\r\n", ShownProtocol.OTHER),
    "AMQP": (b"AMQP\0\0\x09\x01", ShownProtocol.OTHER),
}


@pytest.mark.parametrize("read_size", [1, 4096])
@pytest.mark.parametrize("client", CLIENTS)
def test_a_client_shows_its_protocol_however_its_data_is_split(client: str, read_size: int) -> None:
    data, protocol = CLIENTS[client]
    first_bytes = FirstBytes()
    for start in range(0, len(data), read_size):
        first_bytes.feed(UPSTREAM, data[start : start + read_size])
    assert first_bytes.protocol is protocol


@pytest.mark.parametrize(
    ("greeting", "protocol"),
    [
        (b"HTTP/1.1 408 Request Timeout\r\n\r\n", ShownProtocol.HTTP),
        (b"\0\0\6\4\0\0\0\0\0\0\5\0\0\x40\0", ShownProtocol.HTTP),
        (b"220 mail.example ESMTP\r\n", ShownProtocol.OTHER),
        (b"\x4a\0\0\0\x0a8.0.36\0", ShownProtocol.OTHER),
    ],
)
def test_a_server_that_speaks_first_shows_its_protocol(greeting: bytes, protocol: ShownProtocol) -> None:
    first_bytes = FirstBytes()
    first_bytes.feed(DOWNSTREAM, greeting)
    assert first_bytes.protocol is protocol
