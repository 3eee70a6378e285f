"""A service that speaks HTTP/2 to a gateway, and means harm."""

from __future__ import annotations

import asyncio
import socket

import hpack
import pytest

from raftchaos.proxy.protocols.http2 import bridge
from raftchaos.proxy.protocols.http2 import codec as http2_codec


@pytest.mark.parametrize("way", ["pings", "headers"])
async def test_it_cannot_fill_the_memory(way: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bridge, "_MAX_BUFFERED_BYTES", 100_000)
    encoder = hpack.Encoder()
    blocks = (encoder.encode([(":status", "103"), *[("link", "x" * 2000)] * 5]) for _ in range(20))
    frames = {
        "pings": http2_codec.encode_frame(http2_codec.PING, 0, 0, bytes(8)) * 10_000,
        "headers": b"".join(http2_codec.encode_frame(http2_codec.HEADERS, 0x4, 1, block) for block in blocks),
    }
    ours, theirs = socket.socketpair()
    with theirs:
        transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, sock=ours)
        try:
            between = bridge.Http2Bridge(asyncio.Protocol(), transport)
            between.connection_made(transport)
            between.write(b"GET / HTTP/1.1\r\nHost: shop\r\n\r\n")
            between.data_received(http2_codec.encode_frame(http2_codec.PING, 0, 0, bytes(8)))
            assert not transport.is_closing()
            between.data_received(frames[way])
            assert transport.is_closing()
        finally:
            transport.abort()
            await asyncio.sleep(0)
