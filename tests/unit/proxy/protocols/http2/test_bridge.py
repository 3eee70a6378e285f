"""Tests of the HTTP/2 bridge against a malicious service."""

import asyncio
import socket

import hpack
import pytest

from raftchaos.proxy.protocols.http2 import bridge
from raftchaos.proxy.wire import http2 as http2_codec


@pytest.mark.parametrize("flood", ["pings", "headers"])
async def test_a_service_cannot_exhaust_memory(flood: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bridge, "_MAX_BUFFERED_BYTES", 100_000)
    encoder = hpack.Encoder()
    blocks = (encoder.encode([(":status", "103"), *[("link", "x" * 2000)] * 5]) for _ in range(20))
    frames = {
        "pings": http2_codec.encode_frame(http2_codec.PING, 0, 0, bytes(8)) * 10_000,
        "headers": b"".join(http2_codec.encode_frame(http2_codec.HEADERS, 0x4, 1, block) for block in blocks),
    }
    proxy_socket, service_socket = socket.socketpair()
    with service_socket:
        transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, sock=proxy_socket)
        try:
            http2_bridge = bridge.Http2Bridge(asyncio.Protocol(), transport)
            http2_bridge.connection_made(transport)
            http2_bridge.write(b"GET / HTTP/1.1\r\nHost: shop\r\n\r\n")
            http2_bridge.data_received(http2_codec.encode_frame(http2_codec.PING, 0, 0, bytes(8)))
            assert not transport.is_closing()
            http2_bridge.data_received(frames[flood])
            assert transport.is_closing()
        finally:
            transport.abort()
            await asyncio.sleep(0)
