"""A request is sent once, whatever becomes of its connection."""

from __future__ import annotations

import ast
import asyncio
import contextlib
import re
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from raftchaos.demo import shop
from raftchaos.http_client import NoResponseError, http_session
from tests.support.api.plain_http import insecure_client

ROOT = Path(__file__).parents[3]
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"


class Service:
    """Answers `answers` times, then hangs up on every request."""

    def __init__(self, answers: int) -> None:
        self.answers = answers
        self.asked = [""]
        self.address = ""

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode()
                self.asked.append(head.partition(" HTTP")[0])
                length = re.search(r"Content-Length: (\d+)", head)
                await reader.readexactly(int(length[1]) if length else 0)
                if len(self.asked) > self.answers + 1:
                    return
                writer.write(OK)


@contextlib.asynccontextmanager
async def service(answers: int = 0) -> AsyncIterator[Service]:
    made = Service(answers)
    async with await asyncio.start_server(made.serve, "127.0.0.1", 0) as server:
        made.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        yield made


@pytest.mark.parametrize("method", ["GET", "HEAD", "PUT", "DELETE", "POST"])
@pytest.mark.parametrize("answers", [0, 1], ids=["new connection", "reused connection"])
async def test_a_request_without_an_answer_is_not_sent_again(method: str, answers: int) -> None:
    async with service(answers) as asked, http_session(f"http://{asked.address}") as session:
        for _ in range(answers):
            await (await session.get("/first")).read()
        with pytest.raises(NoResponseError) as found:
            await session.request(method, "/second")
        assert isinstance(found.value, aiohttp.ClientError)
        assert asked.asked[answers + 1 :] == [f"{method} /second"]


async def test_nobody_there_is_said_as_ever() -> None:
    async with http_session() as session:
        with pytest.raises(aiohttp.ClientConnectorError):
            await session.get("http://127.0.0.1:1/")


async def test_the_shop_tries_twice() -> None:
    async with service() as payments:
        front = web.AppRunner(shop.front_app([payments.address]))
        await front.setup()
        await web.TCPSite(front, "127.0.0.1", 0).start()
        async with http_session() as session:
            answer = await session.get(f"http://127.0.0.1:{front.addresses[0][1]}/checkout?item=1")
            assert answer.status == 502
        assert payments.asked[1:] == ["GET /charge?item=1"] * 2
        await front.cleanup()


async def test_a_removal_that_worked_is_told_as_such_also_if_its_answer_got_lost() -> None:
    """The peer removes the proxy and hangs up; asked again, it says that there is none."""
    asked = 0

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal asked
        with contextlib.closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            asked += 1
            if asked > 1:
                body = b'{"code": "not-found", "detail": "there is no such proxy"}'
                writer.write(b"HTTP/1.1 404 Not Found\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with server, insecure_client([f"127.0.0.1:{server.sockets[0].getsockname()[1]}"]) as client:
        await client.remove_proxy("web")
    assert asked == 2


def test_every_session_is_made_in_one_place() -> None:
    """`aiohttp.ClientSession` and `aiohttp.request` send again by themselves."""
    folders = ("raftchaos", "cli", "tests", "benchmarks", "examples", "grafana")
    found = [
        f"{path.relative_to(ROOT)}:{node.lineno}"
        for folder in folders
        for path in (ROOT / folder).rglob("*.py")
        if "node_modules" not in path.parts and re.search(r"ClientSession|aiohttp", text := path.read_text())
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Call) and re.fullmatch(r"(.*\.)?ClientSession|aiohttp\.request", ast.unparse(node.func))
    ]
    assert [one.partition(":")[0] for one in found] == ["raftchaos/http_client.py"], found
