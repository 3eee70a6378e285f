"""Tests of connections through a real proxy process, and of the memory that each may use."""

import asyncio
import contextlib

import psutil
import pytest

from raftchaos.common.errors import UsageError
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from tests.support.proxy.process_driver import (
    LEASE_SECONDS,
    ProxyProcessDriver,
    boot_time,
    close_writer,
    listener,
    read_response,
    request,
)


async def test_a_connection_to_a_service_that_is_down_closes_cleanly(world: ProxyProcessDriver) -> None:
    with listener() as sock, listener() as unused:
        port = unused.getsockname()[1]
        unused.close()
        await world.process.add_proxy(
            ProxySpec("down", f"127.0.0.1:{sock.getsockname()[1]}", f"127.0.0.1:{port}"), sock
        )
        world.ports["down"] = sock.getsockname()[1]
        for request_ in b"", request("GET", "/"):
            reader, writer = await world.connect("down")
            writer.write(request_)
            async with asyncio.timeout(10):
                assert await reader.read() == b""
        assert (await world.process.stats())["down"].upstream_errors == 2
        run = await world.inject("http_error", "down", match={"path": "/hit"})
        for early in True, False:
            reader, writer = await world.connect("down")
            if not early:
                async with asyncio.timeout(10):
                    while (await world.process.stats())["down"].upstream_errors < 4:  # noqa: ASYNC110
                        await asyncio.sleep(0.01)
            async with asyncio.timeout(10):
                for _ in range(2):
                    writer.write(request("GET", "/hit"))
                    assert (await read_response(reader))[0] == 503, "the fault answers, not the service"
                writer.write(request("GET", "/other"))
                assert await reader.read() == b""
        reader, writer = await world.connect("down")
        async with asyncio.timeout(10):
            assert await reader.read() == b"", "a client that waits for a greeting is not left waiting"
        reader, writer = await world.connect("down")
        writer.write(request("GET", "/hit"))
        await read_response(reader)
        assert (await world.process.revert(run))["requests"] == 5
        async with asyncio.timeout(10):
            assert await reader.read() == b""
        await world.process.remove_proxy("down")
        await world.process.remove_proxy("down")
        assert "down" not in await world.process.stats()


async def test_clients_of_a_dual_stack_proxy_are_matched_by_their_own_address(world: ProxyProcessDriver) -> None:
    with listen_on("[::]:0") as sock:
        listen = f"[::]:{sock.getsockname()[1]}"
        await world.process.add_proxy(ProxySpec("both", listen, world.upstreams["echo"]), sock)
        run = await world.inject("latency", "both", match={"clientAddress": "127.0.0.0/8"}, latencyMs=1)
        for host in "127.0.0.1", "::1":
            reader, writer = await asyncio.open_connection(host, sock.getsockname()[1])
            writer.write(b"\x00")
            assert await reader.readexactly(1) == b"\x00"
            await close_writer(writer)
        effect = (await world.process.effects())[run]
        assert (effect["connections"], effect["unmatched"]) == (1, 1)
        await world.process.remove_proxy("both")


async def test_a_client_that_does_not_read_blocks_only_itself(world: ProxyProcessDriver) -> None:
    """The proxy buffers a bounded amount for that client and keeps serving others."""
    reader, writer = await world.connect("echo")
    writer.transport.pause_reading()  # type: ignore[attr-defined]
    chunk = b"x" * 65536
    sent = 0
    with contextlib.suppress(TimeoutError):
        while sent < 256 * 1024 * 1024:
            writer.write(chunk)
            async with asyncio.timeout(1):
                await writer.drain()
            sent += len(chunk)
    assert sent < 128 * 1024 * 1024
    assert (await world.get())[0] == 200
    assert psutil.Process(world.process.pid).memory_info().rss < 200 * 1024 * 1024
    writer.transport.abort()
    with contextlib.suppress(ConnectionError):
        await reader.read()


async def test_a_client_that_does_not_read_its_errors_is_held_back(world: ProxyProcessDriver) -> None:
    await world.inject("http_error", body="e" * 4000)
    reader, writer = await world.connect()
    writer.transport.pause_reading()  # type: ignore[attr-defined]
    sent = 0
    with contextlib.suppress(TimeoutError):
        while sent < 300_000:
            writer.write(request("GET", "/") * 100)
            async with asyncio.timeout(1):
                await writer.drain()
            sent += 100
    assert sent < 300_000
    assert psutil.Process(world.process.pid).memory_info().rss < 200 * 1024 * 1024
    writer.transport.abort()
    with contextlib.suppress(ConnectionError):
        await reader.read()


async def test_a_bad_address_is_refused(world: ProxyProcessDriver) -> None:
    with listener() as sock:
        for listen, upstream in (("nowhere", "127.0.0.1:1"), ("127.0.0.1:1", "127.0.0.1:0"), ("a:1", "b:99999")):
            with pytest.raises(UsageError):
                await world.process.add_proxy(ProxySpec("bad", listen, upstream), sock)


async def test_connections_survive_when_a_fault_is_replaced(world: ProxyProcessDriver) -> None:
    run = "toxic"
    end = boot_time() + LEASE_SECONDS
    await world.process.inject(FaultSpec(run, "blackhole", "echo", {"afterwards": "close", "order": 1}, 1, end))
    reader, writer = await world.connect("echo")
    writer.write(b"held")
    async with asyncio.timeout(15):
        while not (await world.process.effects())[run]["affected"]:  # noqa: ASYNC110 - only polling reveals it
            await asyncio.sleep(0.01)
    await world.process.inject(FaultSpec(run, "latency", "echo", {"latencyMs": 1, "order": 1}, 2, end))
    assert await asyncio.wait_for(reader.readexactly(4), 15) == b"held"
