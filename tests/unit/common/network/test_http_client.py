"""Tests that an HTTP session sends each request once, whatever happens to its connection."""

import ast
import asyncio
import contextlib
import re
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from raftchaos.cli.demo import shop
from raftchaos.common.network.http_client import NoResponseError, http_session

ROOT = Path(__file__).parents[4]
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"


class Service:
    """A server that responds to the first `answers` requests and then closes the connection on each request."""

    def __init__(self, answers: int) -> None:
        self.answers = answers
        self.requests = [""]
        self.address = ""

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode()
                self.requests.append(head.partition(" HTTP")[0])
                length = re.search(r"Content-Length: (\d+)", head)
                await reader.readexactly(int(length[1]) if length else 0)
                if len(self.requests) > self.answers + 1:
                    return
                writer.write(OK)


@contextlib.asynccontextmanager
async def service(answers: int = 0) -> AsyncIterator[Service]:
    fake = Service(answers)
    async with await asyncio.start_server(fake.serve, "127.0.0.1", 0) as server:
        fake.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        yield fake


@pytest.mark.parametrize("method", ["GET", "HEAD", "PUT", "DELETE", "POST"])
@pytest.mark.parametrize("answers", [0, 1], ids=["new connection", "reused connection"])
async def test_a_request_without_an_answer_is_not_sent_again(method: str, answers: int) -> None:
    async with service(answers) as server, http_session(f"http://{server.address}") as session:
        for _ in range(answers):
            await (await session.get("/first")).read()
        with pytest.raises(NoResponseError) as caught:
            await session.request(method, "/second")
        assert isinstance(caught.value, aiohttp.ClientError)
        assert server.requests[answers + 1 :] == [f"{method} /second"]


async def test_a_refused_connection_raises_the_usual_error() -> None:
    async with http_session() as session:
        with pytest.raises(aiohttp.ClientConnectorError):
            await session.get("http://127.0.0.1:1/")


async def test_the_shop_tries_twice() -> None:
    async with service() as payments:
        front = web.AppRunner(shop.front_app([payments.address]))
        await front.setup()
        await web.TCPSite(front, "127.0.0.1", 0).start()
        async with http_session() as session:
            response = await session.get(f"http://127.0.0.1:{front.addresses[0][1]}/checkout?item=1")
            assert response.status == 502
        assert payments.requests[1:] == ["GET /charge?item=1"] * 2
        await front.cleanup()


def test_every_session_is_made_in_one_place() -> None:
    """`aiohttp.ClientSession` and `aiohttp.request` retry requests on their own."""
    # The samples stand in for other people's services, so they use libraries with their usual behavior.
    foreign_folders = {"node_modules", "sample_shops", "samples"}
    folders = ("raftchaos", "cli", "tests", "benchmarks", "examples", "grafana")
    call_sites = [
        f"{path.relative_to(ROOT)}:{node.lineno}"
        for folder in folders
        for path in (ROOT / folder).rglob("*.py")
        if foreign_folders.isdisjoint(path.parts) and re.search(r"ClientSession|aiohttp", text := path.read_text())
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Call) and re.fullmatch(r"(.*\.)?ClientSession|aiohttp\.request", ast.unparse(node.func))
    ]
    assert [call_site.partition(":")[0] for call_site in call_sites] == ["raftchaos/common/network/http_client.py"], (
        call_sites
    )
