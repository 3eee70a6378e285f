"""Upstream servers, clients and helpers for tests of a real proxy process."""

import asyncio
import contextlib
import itertools
import os
import signal
import socket
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self
from unittest import mock

from raftchaos.common.schema.validator import parse_model_or_raise
from raftchaos.common.subprocesses.ports import free_ports
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.catalog import proxy_fault_type
from raftchaos.proxy.control.client import ProxyClient
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from tests.support.waiting import until

LEASE_SECONDS = 60.0
_run_numbers = itertools.count()


def boot_time() -> float:
    return SystemClock().boot()


def listener() -> socket.socket:
    return listen_on("127.0.0.1:0")


def is_listening(path: Path) -> bool:
    """Return whether a Unix socket accepts connections. Its file exists a moment earlier."""
    with socket.socket(socket.AF_UNIX) as client:
        return client.connect_ex(str(path)) == 0


def spare_ports(count: int) -> tuple[str, list[int]]:
    """Find consecutive free ports for a proxied cluster. Return them as an address range and as numbers."""
    ports = free_ports(count)
    return f"127.0.0.1:{ports[0]}-{ports[-1]}", ports


@dataclass
class Request:
    line: str
    headers: dict[str, str]
    body: bytes


@dataclass
class RecordingHttpService:
    """An HTTP service that records its requests.

    A response contains the method, the target and the body length of the request. The response to `/chunked` is
    chunked.
    """

    port: int = 0
    seen: list[Request] = field(default_factory=list)
    connections: int = 0
    tasks: set[asyncio.Task[Any]] = field(default_factory=set)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
            while (request := await read_request(reader, writer)) is not None:
                self.seen.append(request)
                writer.write(respond(request))
                await writer.drain()
        writer.close()


def respond(request: Request) -> bytes:
    method, target, _ = request.line.split(" ")
    if target == "/upgrade":
        return b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n"
    body = f"{method} {target} {len(request.body)}".encode()
    if target == "/chunked":
        head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
        parts = b"".join(b"%x\r\n%s\r\n" % (1, bytes([c])) for c in body)
        return head if method == "HEAD" else head + parts + b"0\r\nX-Trailer: 1\r\n\r\n"
    head = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(body)
    return head if method == "HEAD" else head + body


async def read_request(reader: asyncio.StreamReader, writer: asyncio.StreamWriter | None = None) -> Request | None:
    head = await reader.readuntil(b"\r\n\r\n") if not reader.at_eof() else b""
    if not head:
        return None
    line, *fields = head.decode().strip().split("\r\n")
    headers = {name.lower(): value.strip() for name, _, value in (text.partition(":") for text in fields)}
    if headers.get("expect") == "100-continue" and writer is not None:
        writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
    return Request(line, headers, await read_body(reader, headers))


async def read_body(reader: asyncio.StreamReader, headers: dict[str, str]) -> bytes:
    if headers.get("transfer-encoding") == "chunked":
        body = b""
        while size := int((await reader.readline()).split(b";")[0], 16):
            body += await reader.readexactly(size)
            await reader.readexactly(2)
        while (await reader.readline()).strip():
            pass
        return body
    return await reader.readexactly(int(headers.get("content-length", 0)))


async def read_response(reader: asyncio.StreamReader, method: str = "GET") -> tuple[int, bytes]:
    """Return the status and the body of the next final response."""
    while True:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        line, *fields = head.strip().split("\r\n")
        status = int(line.split(" ")[1])
        if status == 100:
            continue
        headers = {name.lower(): value.strip() for name, _, value in (text.partition(":") for text in fields)}
        return status, b"" if method == "HEAD" or status == 101 else await read_body(reader, headers)


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.suppress(ConnectionError):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()
    writer.close()


@dataclass
class ProxyProcessDriver:
    """A proxy process with the proxies `web` (HTTP) and `echo` (plain bytes)."""

    process: ProxySupervisor
    service: RecordingHttpService
    ports: dict[str, int]
    sockets: dict[str, socket.socket]
    upstreams: dict[str, str]
    writers: list[asyncio.StreamWriter] = field(default_factory=list)

    @classmethod
    @contextlib.asynccontextmanager
    async def open(cls, process: ProxySupervisor) -> AsyncIterator[Self]:
        service = RecordingHttpService()
        servers = {
            "web": await asyncio.start_server(service.serve, "127.0.0.1", 0),
            "echo": await asyncio.start_server(echo, "127.0.0.1", 0),
        }
        sockets = {name: listener() for name in servers}
        upstreams = {name: "%s:%d" % server.sockets[0].getsockname() for name, server in servers.items()}  # noqa: UP031
        for name in servers:
            listen_address = f"127.0.0.1:{sockets[name].getsockname()[1]}"
            await process.add_proxy(ProxySpec(name, listen_address, upstreams[name]), sockets[name])
        ports = {name: sock.getsockname()[1] for name, sock in sockets.items()}
        try:
            yield (driver := cls(process, service, ports, sockets, upstreams))
        finally:
            for writer in driver.writers:
                writer.transport.abort()  # A graceful close would wait for data that a fault holds back.
                await close_writer(writer)
            for name in servers:
                with contextlib.suppress(Exception):
                    await process.remove_proxy(name)
                servers[name].close()
                sockets[name].close()

    async def connect(self, name: str = "web") -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.ports[name])
        self.writers.append(writer)
        return reader, writer

    async def inject(
        self, fault: str, proxy: str = "web", *, lease: float = LEASE_SECONDS, seed: int = 7, **parameters: Any
    ) -> str:
        run = f"task/0/0/node/{next(_run_numbers)}"
        complete = parse_model_or_raise(proxy_fault_type(fault).parameters, parameters).to_document()
        await self.process.inject(FaultSpec(run, fault, proxy, complete, seed, boot_time() + lease))
        return run

    async def lose_process(self, signal_number: signal.Signals) -> None:
        """Kill or freeze the proxy process, and return once the supervisor has given it up."""
        assert self.process.pid is not None
        os.kill(self.process.pid, signal_number)
        with mock.patch.dict(ProxyClient.call.__kwdefaults__, timeout=0.2):  # The process will never respond.
            await until(lambda: not self.process.ready)

    async def get(self, target: str = "/", name: str = "web") -> tuple[int, bytes]:
        """Send one request on a new connection, and return the status and the body."""
        reader, writer = await self.connect(name)
        try:
            writer.write(request("GET", target))
            return await read_response(reader)
        finally:
            await close_writer(writer)


@contextlib.asynccontextmanager
async def connected(path: Path) -> AsyncIterator[ProxyClient]:
    client = await ProxyClient.connect(path)
    try:
        yield client
    finally:
        client.close()


async def close_writer(writer: asyncio.StreamWriter) -> None:
    writer.close()
    with contextlib.suppress(ConnectionError):
        await writer.wait_closed()


def request(method: str, target: str, body: bytes = b"", *, chunked: bool = False, **headers: str) -> bytes:
    lines = [
        f"{method} {target} HTTP/1.1",
        "Host: test",
        *(f"{name.replace('_', '-')}: {value}" for name, value in headers.items()),
    ]
    if chunked:
        lines.append("Transfer-Encoding: chunked")
        half = len(body) // 2
        parts = [part for part in (body[:half], body[half:]) if part]
        body = b"".join(b"%x\r\n%s\r\n" % (len(part), part) for part in parts) + b"0\r\n\r\n"
    elif body:
        lines.append(f"Content-Length: {len(body)}")
    return ("\r\n".join(lines) + "\r\n\r\n").encode() + body
