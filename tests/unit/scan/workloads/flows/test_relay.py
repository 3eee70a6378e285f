"""The relay between a real HTTP client and a real server."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from raftchaos.capture.addresses import split_address
from raftchaos.common.network.http_client import NoResponseError, http_session
from raftchaos.scan.workloads.flows.relay import Relay, RelayedRequest, RelayedResponse, send_request


async def echo(request: web.Request) -> web.StreamResponse:
    if request.path == "/socket":
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        await socket.send_str(await socket.receive_str())
        return socket
    response = web.StreamResponse()
    if request.path == "/events":
        await response.prepare(request)
        await response.write(b"data: first\n\n")
        await asyncio.Event().wait()
    response = web.json_response([request.raw_path, request.host, await request.text()])
    response.set_cookie("first", "1")
    response.set_cookie("second", "2")
    response.enable_compression()
    return response


@dataclass
class Relayed:
    client: aiohttp.ClientSession
    address: str
    relay_address: tuple[str, int]
    texts: list[str] = field(default_factory=list)


@pytest.fixture
async def relayed() -> AsyncIterator[Relayed]:
    texts: list[str] = []

    async def handle(request: RelayedRequest) -> RelayedResponse | None:
        if request.head.target == b"/unanswered":
            return None
        response = await send_request(request)
        texts.append(response.decoded().text)
        return response

    routes = web.Application()
    routes.router.add_route("*", "/{path:.*}", echo)
    async with TestServer(routes, host="127.0.0.1") as server:
        relay = Relay(f"127.0.0.1:{server.port}", handle)
        address = await relay.listen()
        async with http_session(f"http://{address}") as client:
            yield Relayed(client, address, split_address(address), texts)
        await relay.close()


async def test_requests_and_responses_keep_their_content(relayed: Relayed) -> None:
    async def chunks() -> AsyncIterator[bytes]:
        yield b"in two "
        yield b"chunks"

    for options, body in [({"data": "plain", "expect100": True}, "plain"), ({"data": chunks()}, "in two chunks")]:
        async with relayed.client.post("/a%20b?c=d", **options) as response:
            assert await response.json() == ["/a%20b?c=d", relayed.address, body]
            assert list(response.cookies) == ["first", "second"]
            assert relayed.texts[-1] == await response.text()
    async with relayed.client.head("/") as response:
        assert response.status == 200


async def test_streams_pass_through_without_being_steps(relayed: Relayed) -> None:
    async with relayed.client.ws_connect("/socket") as socket:
        await socket.send_str("hello")
        assert await socket.receive_str() == "hello"
    async with relayed.client.get("/events", headers={"Accept": "text/event-stream"}) as response:
        assert await response.content.readline() == b"data: first\n"
    assert not relayed.texts


async def test_an_invalid_request_is_reported_without_its_content(
    relayed: Relayed, caplog: pytest.LogCaptureFixture
) -> None:
    reader, writer = await asyncio.open_connection(*relayed.relay_address)
    with contextlib.closing(writer):
        writer.write(b"GET /two words?key=secret HTTP/1.1\r\nHost: shop\r\n\r\n")
        assert await reader.read() == b""
    assert "percent-encoded" in caplog.text
    assert "secret" not in caplog.text


async def test_a_request_without_a_response_loses_its_connection(relayed: Relayed) -> None:
    with pytest.raises(NoResponseError):
        await relayed.client.post("/unanswered")
