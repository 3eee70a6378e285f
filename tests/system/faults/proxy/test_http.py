"""Tests of HTTP and WebSocket faults, as third-party clients and servers see them."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator

import pytest
from aiohttp import ClientError, WSMsgType, web
from aiohttp.test_utils import TestServer

from raftchaos.common.network.address import format_address
from raftchaos.common.network.http_client import http_session
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from tests.support.processes.proxy_streams import SLACK_SECONDS, Streams, get, inject, wait_for_close
from tests.support.proxy.process_driver import ProxyProcessDriver, read_response, request

# ---- HTTP


async def test_the_first_requests_of_a_client_fail(world: ProxyProcessDriver) -> None:
    run = await inject(world, "http_error", "web", pattern="sequential", consecutiveErrors=2)
    streams = await world.connect()
    assert [await get(streams) for _ in range(5)] == [503, 503, 200, 200, 200]
    assert len(world.service.seen) == 3
    assert (await world.process.revert(run))["affected"] == 2


@pytest.mark.timing
async def test_a_delayed_error(world: ProxyProcessDriver) -> None:
    run = await inject(world, "http_error", "web", statusCode=504, delayMs=600, match={"path": "/held"})
    streams = await world.connect()
    begin = time.monotonic()
    assert await get(streams, "/held") == 504
    assert 0.6 <= time.monotonic() - begin < 0.6 + SLACK_SECONDS
    assert await get(streams, "/other") == 200
    assert [received.line for received in world.service.seen] == ["GET /other HTTP/1.1"]
    assert (await world.process.revert(run))["affected"] == 1


@pytest.mark.parametrize("ending", ["reset", "close"])
async def test_http_abort(world: ProxyProcessDriver, ending: str) -> None:
    run = await inject(world, "http_abort", "web", afterBytes=3, ending=ending)
    reader, writer = await world.connect()
    writer.write(request("GET", "/"))
    assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
    assert await reader.readexactly(3) == b"GET"
    assert await wait_for_close(reader) == {"reset": "reset", "close": "closed"}[ending]
    assert (await world.process.revert(run))["affected"] == 1


@pytest.mark.parametrize("target", ["/", "/chunked"])
async def test_bodies_are_changed_and_the_connection_lives_on(world: ProxyProcessDriver, target: str) -> None:
    streams = await world.connect()
    original = f"GET {target} 0".encode()
    for parameters, expected in (
        ({"keepBytes": 5}, original[:5]),
        ({"body": "{}"}, b"{}"),
        ({"corruptRate": 0.1}, None),
    ):
        run = await inject(world, "http_modify", "web", **parameters)
        streams[1].write(request("GET", target))
        status, body = await read_response(streams[0])
        assert status == 200
        if expected is None:
            assert len(body) == len(original)
            assert body[0] != original[0]
        else:
            assert body == expected
        assert (await world.process.revert(run))["affected"] == 1
    streams[1].write(request("GET", target))
    assert (await read_response(streams[0]))[1] == original
    assert world.service.connections == 1


async def test_headers(world: ProxyProcessDriver) -> None:
    change = {"setHeaders": {"X-Injected": "1"}, "removeHeaders": ["X-Mine"], "direction": "upstream"}
    run = await inject(world, "http_modify", "web", **change)
    await get(await world.connect(), X_Mine="2", X_Kept="3")
    headers = world.service.seen[-1].headers
    assert (headers["x-injected"], headers["x-kept"], "x-mine" in headers) == ("1", "3", False)
    assert (await world.process.revert(run))["affected"] == 1


@pytest.mark.timing
async def test_rate_limit(world: ProxyProcessDriver) -> None:
    run = await inject(world, "rate_limit", "web", requestsPerSecond=20, burst=2)
    streams = await world.connect()
    statuses = []
    begin = time.monotonic()
    while (elapsed := time.monotonic() - begin) < 1.0:
        statuses.append(await get(streams))
    passed = statuses.count(200)
    assert 15 <= passed <= 20 * elapsed + 3
    assert set(statuses) == {200, 429}
    assert (await world.process.revert(run))["affected"] == statuses.count(429)


async def test_the_same_users_are_in_the_sample_at_every_proxy(world: ProxyProcessDriver) -> None:
    async def is_affected(streams: Streams, user: int) -> bool:
        return await get(streams, Cookie=f"sid={user}") == 503

    samples = []
    for _ in range(2):
        run = await inject(world, "http_error", "web", sample={"percent": 20, "by": "cookie:sid"})
        streams = await world.connect()
        samples.append([await is_affected(streams, user) for user in range(100)])
        effect = await world.process.revert(run)
        assert (effect["affected"], effect["control"]) == (sum(samples[-1]), 100 - sum(samples[-1]))
    assert samples[0] == samples[1]
    assert 8 < sum(samples[0]) < 35


# ---- WebSocket, with a third-party server and client


async def chat(http_request: web.Request) -> web.StreamResponse:
    """Echo messages, and record the close code."""
    socket = web.WebSocketResponse(timeout=2.0)
    await socket.prepare(http_request)
    async for message in socket:
        await socket.send_str(message.data)
    http_request.app[CLOSE_CODES].append(socket.close_code)
    return socket


async def tokens(http_request: web.Request) -> web.StreamResponse:
    """Stream nine events in sequence, as a language model does."""
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
    await response.prepare(http_request)
    for number in range(9):
        await response.write(b"data: %d\n\n" % number)
        await asyncio.sleep(0.01)
    return response


CLOSE_CODES = web.AppKey("codes", list[int | None])


@pytest.fixture
async def app(world: ProxyProcessDriver) -> AsyncIterator[tuple[web.Application, str]]:
    """An aiohttp application, and the address of the proxy `app` in front of it."""
    application = web.Application()
    application[CLOSE_CODES] = []
    application.router.add_get("/chat", chat)
    application.router.add_get("/tokens", tokens)
    async with TestServer(application) as server:
        with listen_on("127.0.0.1:0") as sock:
            address = format_address(*sock.getsockname())
            await world.process.add_proxy(ProxySpec("app", address, f"127.0.0.1:{server.port}"), sock)
            yield application, address
            await world.process.remove_proxy("app")


@pytest.mark.timing
async def test_websocket_messages_are_dropped_delayed_and_damaged(
    world: ProxyProcessDriver, app: tuple[web.Application, str]
) -> None:
    async with http_session() as session, session.ws_connect(f"http://{app[1]}/chat", compress=15) as websocket:
        run = await inject(world, "websocket", "app", action="drop", probability=0.0)
        await websocket.send_str("compressed")
        assert await websocket.receive_str(timeout=5) == "compressed"
        await world.process.revert(run)
    drop = await inject(world, "websocket", "app", action="drop", probability=0.4)
    async with http_session() as session, session.ws_connect(f"http://{app[1]}/chat", compress=15) as websocket:
        for number in range(50):
            await websocket.send_str(str(number))
        received = []
        with contextlib.suppress(TimeoutError):
            while True:
                received.append(int(await websocket.receive_str(timeout=0.5)))
        effect = await world.process.revert(drop)
        assert received == sorted(set(received))
        assert 50 - len(received) == effect["affected"] > 5
        slow = await inject(world, "websocket", "app", action="delay", delayMs=400)
        begin = time.monotonic()
        await websocket.send_str("late")
        assert await websocket.receive_str(timeout=5) == "late"
        assert 0.4 <= time.monotonic() - begin < 0.4 + SLACK_SECONDS
        assert (await world.process.revert(slow))["affected"] == 1
        await inject(world, "websocket", "app", action="corrupt", direction="upstream")
        await websocket.send_str("hello")
        assert (await websocket.receive(timeout=5)).data != "hello"


async def test_a_stream_of_events_ends_early_or_stalls(
    world: ProxyProcessDriver, app: tuple[web.Application, str]
) -> None:
    after_two_events = {"afterEvents": 2, "afterBytes": 0}
    url = f"http://{app[1]}/tokens"
    first_events = b"data: 0\n\ndata: 1\n\n"
    async with http_session() as session:
        run = await inject(world, "http_abort", "app", **after_two_events, ending="complete")
        async with session.get(url) as response:
            assert await response.read() == first_events
        await world.process.revert(run)
        run = await inject(world, "http_abort", "app", **after_two_events)
        async with session.get(url) as response:
            with pytest.raises(ClientError):
                await response.read()
        await world.process.revert(run)
        run = await inject(world, "http_abort", "app", **after_two_events, ending="stall")
        async with session.get(url) as response:
            assert await response.content.readexactly(len(first_events)) == first_events
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(response.content.readany(), 1)
            assert (await world.process.revert(run))["affected"] == 1
            assert await response.content.read() == b"".join(b"data: %d\n\n" % number for number in range(2, 9))


async def test_both_ends_of_a_websocket_get_the_close_code(
    world: ProxyProcessDriver, app: tuple[web.Application, str]
) -> None:
    run = await inject(world, "websocket", "app", action="close", closeCode=1012)
    async with http_session() as session, session.ws_connect(f"http://{app[1]}/chat") as websocket:
        await websocket.send_str("anybody?")
        assert (await websocket.receive(timeout=5)).type in (WSMsgType.CLOSE, WSMsgType.CLOSING)
        assert websocket.close_code == 1012
    deadline = time.monotonic() + 5
    while not app[0][CLOSE_CODES]:
        assert time.monotonic() < deadline
        await asyncio.sleep(0.02)
    assert app[0][CLOSE_CODES] == [1012]
    assert (await world.process.revert(run))["affected"] == 1
