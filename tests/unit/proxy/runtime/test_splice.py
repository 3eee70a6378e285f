"""Tests of bulk transfers that the kernel moves with splice(2).

They begin, end and break like relayed data, and a newly injected fault takes effect on them.
"""

import asyncio
import contextlib
import hashlib
import os
import random
import socket
from collections.abc import AsyncIterator, Callable

import psutil
import pytest

from raftchaos.common import limits
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.runtime.splice import MIN_SPLICE_BYTES
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.process_driver import boot_time, listener, request
from tests.support.waiting import until

BLOCK = random.Random(1).randbytes(1 << 20)
LONG_BODY_MIB = 200  # MiB
TIMEOUT_SECONDS = 30.0


def sha256(blocks: int) -> str:
    digest = hashlib.sha256()
    for _ in range(blocks):
        digest.update(BLOCK)
    return digest.hexdigest()


def test_a_body_may_be_spliced_except_for_its_last_byte() -> None:
    driver = EngineDriver()
    driver.client(request("PUT", "/", Content_Length="1000"))
    assert driver.engine.spliceable_bytes(UPSTREAM) == 999
    assert driver.engine.spliceable_bytes(DOWNSTREAM) == 0, "nothing is known of the response yet"
    driver.engine.on_spliced(UPSTREAM, 900)
    driver.client(b"x" * 100)
    driver.service(b"HTTP/1.1 200 OK\r\nContent-Length: 50\r\n\r\n")
    assert driver.engine.spliceable_bytes(UPSTREAM) == 0, "the next request must be parsed"
    driver.engine.on_spliced(DOWNSTREAM, 49)
    driver.service(b"y")
    driver.execute(driver.engine.set_faults([fault("http_error", statusCode=503)], driver.now))
    driver.client(request("GET", "/"))
    assert b" 503 " in driver.sent[DOWNSTREAM], "a fault finds the next request"


def test_chunked_data_and_data_under_a_fault_are_not_spliced() -> None:
    driver = EngineDriver()
    driver.client(request("GET", "/"))
    driver.service(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nfffffff\r\nxx")
    assert driver.engine.spliceable_bytes(DOWNSTREAM) == 0
    other = EngineDriver()
    other.service(b"\x00" * 100)
    assert other.engine.spliceable_bytes(DOWNSTREAM) > MIN_SPLICE_BYTES, "it is not HTTP"
    other.execute(other.engine.set_faults([fault("bandwidth", kilobytesPerSecond=1)], other.now))
    assert other.engine.spliceable_bytes(DOWNSTREAM) == 0
    other.execute(other.engine.set_faults([], other.now))
    assert other.engine.spliceable_bytes(DOWNSTREAM) > 0


class BulkService:
    """A keep-alive service that answers `GET /N` with N MiB, and `PUT` with the hash of the body."""

    def __init__(self) -> None:
        self.writers: list[asyncio.StreamWriter] = []
        self.broken = asyncio.Event()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.append(writer)
        try:
            while (parsed := await read_head(reader)) is not None:
                method, target, length = parsed
                if method == "PUT":
                    text = (await digest_of(reader, length)).encode()
                    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(text), text))
                    continue
                blocks = int(target[1:])
                writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % (blocks << 20))
                for _ in range(blocks):
                    writer.write(BLOCK)
                    await writer.drain()
        except ConnectionError, asyncio.IncompleteReadError:
            self.broken.set()
        finally:
            writer.close()


async def read_head(reader: asyncio.StreamReader) -> tuple[str, str, int] | None:
    try:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
    except asyncio.IncompleteReadError as error:
        if error.partial:
            raise
        return None
    line, *fields = head.strip().lower().split("\r\n")
    length = dict(field.split(": ") for field in fields).get("content-length", "0")
    return line.split(" ")[0].upper(), line.split(" ")[1], int(length)


async def digest_of(
    reader: asyncio.StreamReader, length: int, on_progress: Callable[[int], object] = lambda remaining: None
) -> str:
    digest = hashlib.sha256()
    while length:
        data = await reader.read(min(length, 1 << 20))
        if not data:
            raise ConnectionResetError(f"it ended {length} bytes too early")
        digest.update(data)
        length -= len(data)
        on_progress(length)
    return digest.hexdigest()


class BulkProxy:
    """A bulk service behind a proxy process."""

    def __init__(self, process: ProxySupervisor, service: BulkService, port: int) -> None:
        self.process = process
        self.service = service
        self.port = port
        self.writers: list[asyncio.StreamWriter] = []

    def pipes(self) -> int:
        """Return the number of pipe ends that the process has open."""
        folder = f"/proc/{self.process.pid}/fd"
        count = 0
        for fd in os.listdir(folder):
            with contextlib.suppress(FileNotFoundError):
                count += os.readlink(f"{folder}/{fd}").startswith("pipe:")
        return count

    async def bytes_down(self) -> int:
        """Return the number of bytes from the service that the proxy has counted."""
        return int((await self.process.stats())["bulk"].bytes_down)

    async def connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        self.writers.append(writer)
        return reader, writer


@pytest.fixture
async def stage(process: ProxySupervisor) -> AsyncIterator[BulkProxy]:
    service = BulkService()
    server = await asyncio.start_server(service.serve, "127.0.0.1", 0)
    with listener() as sock:
        upstream, listen_port = (endpoint.getsockname()[1] for endpoint in (server.sockets[0], sock))
        await process.add_proxy(ProxySpec("bulk", f"127.0.0.1:{listen_port}", f"127.0.0.1:{upstream}"), sock)
        proxy = BulkProxy(process, service, listen_port)
        yield proxy
        await process.remove_proxy("bulk")
    for writer in [*proxy.writers, *service.writers]:
        writer.transport.abort()
    server.close()


async def test_a_long_response_arrives_intact_and_the_next_request_is_parsed(stage: BulkProxy) -> None:
    before = stage.pipes()
    peak_pipes = 0

    def record_pipes(remaining: int) -> None:
        nonlocal peak_pipes
        peak_pipes = max(peak_pipes, stage.pipes() - before)

    async with asyncio.timeout(TIMEOUT_SECONDS):
        reader, writer = await stage.connect()
        writer.write(request("GET", f"/{LONG_BODY_MIB}"))
        head = await reader.readuntil(b"\r\n\r\n")
        assert await digest_of(reader, LONG_BODY_MIB << 20, record_pipes) == sha256(LONG_BODY_MIB)
        assert peak_pipes >= 2, "the kernel moved it"
        assert await stage.bytes_down() == len(head) + (LONG_BODY_MIB << 20)
        await stage.process.inject(FaultSpec("run", "http_error", "bulk", {"statusCode": 503}, 1, boot_time() + 60))
        writer.write(request("GET", "/1"))
        assert b" 503 " in await reader.readuntil(b"\r\n\r\n")
        writer.close()
    await until(lambda: stage.pipes() == before)


async def test_a_slow_upload_arrives_intact_and_uses_little_memory(stage: BulkProxy) -> None:
    """Both ends pause. The data in flight stays in the kernel, so the process does not grow."""
    blocks = 100
    async with asyncio.timeout(TIMEOUT_SECONDS):
        initial_rss = psutil.Process(stage.process.pid).memory_info().rss
        reader, writer = await stage.connect()
        writer.write(request("PUT", "/", Content_Length=str(blocks << 20)))
        for number in range(blocks):
            writer.write(BLOCK)
            await writer.drain()
            if number % 25 == 20:
                await asyncio.sleep(0.1)
        head = await reader.readuntil(b"\r\n\r\n")
        assert b" 200 " in head
        assert (await reader.readexactly(64)).decode() == sha256(blocks)
        assert psutil.Process(stage.process.pid).memory_info().rss < initial_rss + 30 * 1024 * 1024
        writer.close()


async def test_a_slow_reader_gets_all_data_and_the_process_uses_little_memory(stage: BulkProxy) -> None:
    blocks = 60
    async with asyncio.timeout(TIMEOUT_SECONDS):
        reader, writer = await stage.connect()
        initial_rss = psutil.Process(stage.process.pid).memory_info().rss
        writer.write(request("GET", f"/{blocks}"))
        await reader.readuntil(b"\r\n\r\n")
        relayed = 0
        while not relayed or relayed != await stage.bytes_down():  # Wait until all buffers are full.
            relayed = await stage.bytes_down()
            await asyncio.sleep(0.1)
        assert relayed < blocks << 20
        assert psutil.Process(stage.process.pid).memory_info().rss < initial_rss + 10 * 1024 * 1024
        assert await digest_of(reader, blocks << 20) == sha256(blocks)
        writer.close()


async def test_a_fault_that_starts_and_ends_during_a_transfer_changes_no_byte(stage: BulkProxy) -> None:
    before = stage.pipes()
    async with asyncio.timeout(TIMEOUT_SECONDS):
        reader, writer = await stage.connect()
        writer.write(request("GET", "/400"))
        await reader.readuntil(b"\r\n\r\n")
        reading = asyncio.create_task(digest_of(reader, 400 << 20))
        await until(lambda: stage.pipes() > before)
        await stage.process.inject(FaultSpec("run", "latency", "bulk", {"latencyMs": 20}, 1, boot_time() + 60))
        assert stage.pipes() == before, "splicing stops at once"
        assert not reading.done()
        effect = await stage.process.revert("run")
        assert await reading == sha256(400)
        assert effect["connections"] == 1
        writer.close()


async def test_a_reset_during_a_transfer_takes_effect_at_once(stage: BulkProxy) -> None:
    before = stage.pipes()
    async with asyncio.timeout(TIMEOUT_SECONDS):
        reader, writer = await stage.connect()
        writer.write(request("GET", "/100000"))
        reading = asyncio.create_task(digest_of(reader, 100000 << 20))
        await until(lambda: stage.pipes() > before)
        start = asyncio.get_running_loop().time()
        await stage.process.inject(FaultSpec("run", "reset_peer", "bulk", {}, 1, boot_time() + 60))
        with pytest.raises(ConnectionResetError):
            await reading
        assert asyncio.get_running_loop().time() - start < 0.3
        await stage.service.broken.wait()
        assert stage.pipes() == before
        writer.close()


async def test_a_bandwidth_limit_takes_effect_during_a_transfer(stage: BulkProxy) -> None:
    before = stage.pipes()
    async with asyncio.timeout(TIMEOUT_SECONDS):
        reader, writer = await stage.connect()
        writer.write(request("GET", "/100000"))
        reading = asyncio.create_task(digest_of(reader, 100000 << 20))
        await until(lambda: stage.pipes() > before)
        await stage.process.inject(
            FaultSpec("run", "bandwidth", "bulk", {"kilobytesPerSecond": 100}, 1, boot_time() + 60)
        )
        relayed = await stage.bytes_down()
        await asyncio.sleep(0.3)
        assert await stage.bytes_down() - relayed < limits.PROXY_BUFFER_BYTES * 3, "reading from the service slows down"
        reading.cancel()
        writer.transport.abort()
        await stage.service.broken.wait()


@pytest.mark.parametrize("breaking_side", ["client", "service"])
async def test_a_reset_during_a_transfer_reaches_the_other_side(stage: BulkProxy, breaking_side: str) -> None:
    before = stage.pipes()
    async with asyncio.timeout(TIMEOUT_SECONDS):
        reader, writer = await stage.connect()
        writer.write(request("GET", "/100000"))
        reading = asyncio.create_task(digest_of(reader, 100000 << 20))
        await until(lambda: stage.pipes() > before)
        breaking = writer if breaking_side == "client" else stage.service.writers[0]
        sock = breaking.get_extra_info("socket")
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
        breaking.transport.abort()
        if breaking_side == "client":
            await stage.service.broken.wait()
            reading.cancel()
        else:
            with pytest.raises(ConnectionResetError):
                await reading
        await until(lambda: stage.pipes() == before)
        writer.close()


async def test_a_half_close_after_a_transfer_is_passed_on(process: ProxySupervisor) -> None:
    """The data has no known protocol, and the service answers only after reading all of it."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(hashlib.sha256(await reader.read()).hexdigest().encode())
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with server, asyncio.timeout(TIMEOUT_SECONDS):
        with listener() as sock:
            upstream, listen_port = (endpoint.getsockname()[1] for endpoint in (server.sockets[0], sock))
            await process.add_proxy(ProxySpec("raw", f"127.0.0.1:{listen_port}", f"127.0.0.1:{upstream}"), sock)
            reader, writer = await asyncio.open_connection("127.0.0.1", listen_port)
            data = b"\x00" + BLOCK * 50
            writer.write(data)
            writer.write_eof()
            assert (await reader.read()).decode() == hashlib.sha256(data).hexdigest()
            assert (await process.stats())["raw"].bytes_up == len(data)
            writer.close()
            await process.remove_proxy("raw")
