"""The faults of HTTP and WebSocket, as clients and servers of others see them."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator

import pytest
from aiohttp import ClientError, WSMsgType, web
from aiohttp.test_utils import TestServer

from raftchaos.address import format_address
from raftchaos.agent.proxy_config import listen_on
from raftchaos.core.ports.proxy_spec import ProxySpec
from raftchaos.http_client import http_session
from tests.support.processes.proxy_streams import SLACK_SECONDS, Streams, get, inject, wait_for_close
from tests.support.proxy.process_driver import ProxyProcessDriver, read_response, request

# ---- HTTP


async def test_the_first_requests_of_a_client_fail(world: ProxyProcessDriver) -> None:
    run = await inject(world, "http_error", "web", pattern="sequential", errorsInRow=2)
    streams = await world.connect()
    assert [await get(streams) for _ in range(5)] == [503, 503, 200, 200, 200]
    assert len(world.service.seen) == 3
    assert (await world.process.revert(run))["touched"] == 2


async def test_a_late_error(world: ProxyProcessDriver) -> None:
    run = await inject(world, "http_error", "web", statusCode=504, delayMs=600, match={"path": "/held"})
    streams = await world.connect()
    begin = time.monotonic()
    assert await get(streams, "/held") == 504
    assert 0.6 <= time.monotonic() - begin < 0.6 + SLACK_SECONDS
    assert await get(streams, "/other") == 200
    assert [seen.line for seen in world.service.seen] == ["GET /other HTTP/1.1"]
    assert (await world.process.revert(run))["touched"] == 1


@pytest.mark.parametrize("ending", ["reset", "close"])
async def test_http_abort(world: ProxyProcessDriver, ending: str) -> None:
    run = await inject(world, "http_abort", "web", afterBytes=3, ending=ending)
    reader, writer = await world.connect()
    writer.write(request("GET", "/"))
    assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
    assert await reader.readexactly(3) == b"GET"
    assert await wait_for_close(reader) == {"reset": "reset", "close": "closed"}[ending]
    assert (await world.process.revert(run))["touched"] == 1


@pytest.mark.parametrize("target", ["/", "/chunked"])
async def test_bodies_are_changed_and_the_connection_lives_on(world: ProxyProcessDriver, target: str) -> None:
    streams = await world.connect()
    whole = f"GET {target} 0".encode()
    for parameters, expected in (
        ({"keepBytes": 5}, whole[:5]),
        ({"body": "{}"}, b"{}"),
        ({"corruptRate": 0.1}, None),
    ):
        run = await inject(world, "http_modify", "web", **parameters)
        streams[1].write(request("GET", target))
        status, body = await read_response(streams[0])
        assert status == 200
        if expected is None:
            assert len(body) == len(whole)
            assert body[0] != whole[0]
        else:
            assert body == expected
        assert (await world.process.revert(run))["touched"] == 1
    streams[1].write(request("GET", target))
    assert (await read_response(streams[0]))[1] == whole
    assert world.service.connections == 1


async def test_headers(world: ProxyProcessDriver) -> None:
    change = {"setHeaders": {"X-Injected": "1"}, "removeHeaders": ["X-Mine"], "direction": "upstream"}
    up = await inject(world, "http_modify", "web", **change)
    await get(await world.connect(), X_Mine="2", X_Kept="3")
    headers = world.service.seen[-1].headers
    assert (headers["x-injected"], headers["x-kept"], "x-mine" in headers) == ("1", "3", False)
    assert (await world.process.revert(up))["touched"] == 1


async def test_rate_limit(world: ProxyProcessDriver) -> None:
    run = await inject(world, "rate_limit", "web", requestsPerSecond=20, burst=2)
    streams, found = await world.connect(), []
    begin = time.monotonic()
    while (took := time.monotonic() - begin) < 1.0:
        found.append(await get(streams))
    passed = found.count(200)
    assert 15 <= passed <= 20 * took + 3
    assert set(found) == {200, 429}
    assert (await world.process.revert(run))["touched"] == found.count(429)


async def test_the_same_users_are_in_the_sample_at_every_proxy(world: ProxyProcessDriver) -> None:
    async def hit(streams: Streams, user: int) -> bool:
        return await get(streams, Cookie=f"sid={user}") == 503

    found = []
    for _ in range(2):
        run = await inject(world, "http_error", "web", sample={"percent": 20, "by": "cookie:sid"})
        streams = await world.connect()
        found.append([await hit(streams, user) for user in range(100)])
        effect = await world.process.revert(run)
        assert (effect["touched"], effect["control"]) == (sum(found[-1]), 100 - sum(found[-1]))
    assert found[0] == found[1]
    assert 8 < sum(found[0]) < 35


# ---- WebSocket, with a server and a client of others


async def chat(asked: web.Request) -> web.StreamResponse:
    """Echoes messages; remembers the close code."""
    socket = web.WebSocketResponse(timeout=2.0)
    await socket.prepare(asked)
    async for message in socket:
        await socket.send_str(message.data)
    asked.app[CODES].append(socket.close_code)
    return socket


async def tokens(asked: web.Request) -> web.StreamResponse:
    """Nine events, one after the other, as a language model answers."""
    answer = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
    await answer.prepare(asked)
    for number in range(9):
        await answer.write(b"data: %d\n\n" % number)
        await asyncio.sleep(0.01)
    return answer


CODES = web.AppKey("codes", list[int | None])


@pytest.fixture
async def app(world: ProxyProcessDriver) -> AsyncIterator[tuple[web.Application, str]]:
    """An application of aiohttp, and HOST:PORT of the proxy `app` in front of it."""
    made = web.Application()
    made[CODES] = []
    made.router.add_get("/chat", chat)
    made.router.add_get("/tokens", tokens)
    async with TestServer(made) as server:
        with listen_on("127.0.0.1:0") as sock:
            address = format_address(*sock.getsockname())
            await world.process.add_proxy(ProxySpec("app", address, f"127.0.0.1:{server.port}"), sock)
            yield made, address
            await world.process.remove_proxy("app")


async def test_websocket_messages_are_dropped_delayed_and_damaged(
    world: ProxyProcessDriver, app: tuple[web.Application, str]
) -> None:
    async with http_session() as session, session.ws_connect(f"http://{app[1]}/chat", compress=15) as chatting:
        run = await inject(world, "websocket", "app", action="drop", probability=0.0)
        await chatting.send_str("compressed")
        assert await chatting.receive_str(timeout=5) == "compressed"
        await world.process.revert(run)
    drop = await inject(world, "websocket", "app", action="drop", probability=0.4)
    async with http_session() as session, session.ws_connect(f"http://{app[1]}/chat", compress=15) as chatting:
        for number in range(50):
            await chatting.send_str(str(number))
        got = []
        with contextlib.suppress(TimeoutError):
            while True:
                got.append(int(await chatting.receive_str(timeout=0.5)))
        effect = await world.process.revert(drop)
        assert got == sorted(set(got))
        assert 50 - len(got) == effect["touched"] > 5
        slow = await inject(world, "websocket", "app", action="delay", delayMs=400)
        begin = time.monotonic()
        await chatting.send_str("late")
        assert await chatting.receive_str(timeout=5) == "late"
        assert 0.4 <= time.monotonic() - begin < 0.4 + SLACK_SECONDS
        assert (await world.process.revert(slow))["touched"] == 1
        await inject(world, "websocket", "app", action="corrupt", direction="upstream")
        await chatting.send_str("hello")
        assert (await chatting.receive(timeout=5)).data != "hello"


async def test_a_stream_of_events_ends_early_or_stalls(
    world: ProxyProcessDriver, app: tuple[web.Application, str]
) -> None:
    two = {"afterEvents": 2, "afterBytes": 0}
    url, first = f"http://{app[1]}/tokens", b"data: 0\n\ndata: 1\n\n"
    async with http_session() as session:
        run = await inject(world, "http_abort", "app", **two, ending="complete")
        async with session.get(url) as answer:
            assert await answer.read() == first
        await world.process.revert(run)
        run = await inject(world, "http_abort", "app", **two)
        async with session.get(url) as answer:
            with pytest.raises(ClientError):
                await answer.read()
        await world.process.revert(run)
        run = await inject(world, "http_abort", "app", **two, ending="stall")
        async with session.get(url) as answer:
            assert await answer.content.readexactly(len(first)) == first
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(answer.content.readany(), 1)
            assert (await world.process.revert(run))["touched"] == 1
            assert await answer.content.read() == b"".join(b"data: %d\n\n" % number for number in range(2, 9))


async def test_both_ends_of_a_websocket_get_the_close_code(
    world: ProxyProcessDriver, app: tuple[web.Application, str]
) -> None:
    run = await inject(world, "websocket", "app", action="close", closeCode=1012)
    async with http_session() as session, session.ws_connect(f"http://{app[1]}/chat") as chatting:
        await chatting.send_str("anybody?")
        assert (await chatting.receive(timeout=5)).type in (WSMsgType.CLOSE, WSMsgType.CLOSING)
        assert chatting.close_code == 1012
    end = time.monotonic() + 5
    while not app[0][CODES]:
        assert time.monotonic() < end
        await asyncio.sleep(0.02)
    assert app[0][CODES] == [1012]
    assert (await world.process.revert(run))["touched"] == 1
