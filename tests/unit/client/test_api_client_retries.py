"""Tests of a request that the client sends again."""

import asyncio
import contextlib

from tests.support.api.plain_http import insecure_client


async def test_a_removal_succeeds_even_if_its_response_was_lost() -> None:
    """The peer removes the proxy and closes the connection. On the retry, it responds that there is no such proxy."""
    request_count = 0

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal request_count
        with contextlib.closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            request_count += 1
            if request_count > 1:
                body = b'{"code": "not-found", "detail": "there is no such proxy"}'
                writer.write(b"HTTP/1.1 404 Not Found\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with server, insecure_client([f"127.0.0.1:{server.sockets[0].getsockname()[1]}"]) as client:
        await client.remove_proxy("web")
    assert request_count == 2
