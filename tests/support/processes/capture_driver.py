"""The other end of `connecting_program`, and servers for it to connect to."""

import asyncio
import contextlib
import json
import socket
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import psutil
import pytest

PROGRAM = (sys.executable, "-I", str(Path(__file__).with_name("connecting_program.py")))


class ProgramDriver:
    """Calls the functions of a program whose standard input and output are `stream`."""

    def __init__(self, stream: socket.socket, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.stream = stream
        self._reader = reader
        self._writer = writer

    def send(self, function: str, *arguments: object) -> None:
        self._writer.write(json.dumps([function, *arguments]).encode() + b"\n")

    async def result(self) -> Any:
        return json.loads(await asyncio.wait_for(self._reader.readline(), 30))

    async def call(self, function: str, *arguments: object) -> Any:
        self.send(function, *arguments)
        return await self.result()


@contextlib.asynccontextmanager
async def program_driver() -> AsyncIterator[ProgramDriver]:
    """Yield a driver. The program exits at the end of the block, when its input ends."""
    near_end, far_end = socket.socketpair()
    reader, writer = await asyncio.open_unix_connection(sock=near_end)
    with far_end, contextlib.closing(writer):
        yield ProgramDriver(far_end, reader, writer)


class GreetingServer:
    """A server that greets each client, and counts them."""

    def __init__(self) -> None:
        self.connection_count = 0
        self._servers: list[asyncio.Server] = []

    async def listen(self, host: str = "127.0.0.1", port: int = 0) -> int:
        self._servers.append(await asyncio.start_server(self._greet, host, port))
        return self._servers[-1].sockets[0].getsockname()[1]

    async def listen_at_path(self, path: Path) -> None:
        self._servers.append(await asyncio.start_unix_server(self._greet, path))

    def close(self) -> None:
        while self._servers:
            self._servers.pop().close()

    def _greet(self, _: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connection_count += 1
        writer.write(b"hello")
        writer.close()


def has_exited(pid: int) -> bool:
    """Return whether a process has ended, even if its exit code has not been collected."""
    try:
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


@pytest.fixture
async def server() -> AsyncIterator[GreetingServer]:
    greeting_server = GreetingServer()
    yield greeting_server
    greeting_server.close()


@pytest.fixture
async def program() -> AsyncIterator[ProgramDriver]:
    async with program_driver() as driver:
        yield driver
