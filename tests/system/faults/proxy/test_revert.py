"""Tests that a proxy fault is reverted within a second in any stream state, and survives a restart of the proxy."""

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import Awaitable, Callable

import pytest

from raftchaos.proxy.catalog import PROXY_FAULTS
from tests.support.processes.proxy_streams import DATA, echo_seconds, eventually, get, inject, listening_ports
from tests.support.proxy.process_driver import ProxyProcessDriver


async def blocked(world: ProxyProcessDriver) -> asyncio.Task[None] | None:
    """Open a stream whose client never reads and sends until the buffers are full."""
    _, writer = await world.connect("echo")
    writer.write(b"\x00" + DATA * 20)
    return None


async def half_open(world: ProxyProcessDriver) -> asyncio.Task[None] | None:
    """Open a stream whose client has closed its sending half."""
    _, writer = await world.connect("echo")
    writer.write(b"\x00" + DATA)
    writer.write_eof()
    return None


async def flooded(world: ProxyProcessDriver) -> asyncio.Task[None] | None:
    """Open a stream whose client sends and reads as fast as it can."""
    reader, writer = await world.connect("echo")

    async def send() -> None:
        with contextlib.suppress(ConnectionError):
            while True:
                writer.write(b"\x00" + DATA)
                await writer.drain()

    async def drain() -> None:
        with contextlib.suppress(ConnectionError):
            while await reader.read(1 << 20):
                pass

    async def both() -> None:
        await asyncio.gather(send(), drain())

    return asyncio.get_running_loop().create_task(both())


@pytest.mark.parametrize("state", [blocked, half_open, flooded])
@pytest.mark.timing
async def test_a_fault_is_reverted_within_a_second_and_disturbs_nothing_else(
    world: ProxyProcessDriver, state: Callable[[ProxyProcessDriver], Awaitable[asyncio.Task[None] | None]]
) -> None:
    """Each fault is tried on a blocked, half-open or flooded stream, while another connection must keep working."""
    shaping = ["latency", "bandwidth", "slicer", "slow_close", "blackhole", "corrupt", "limit_data"]
    other = await world.connect("web")
    for kind in (*shaping, "connection_refused", "connection_limit", "limit_time", "http_error", "half_open"):
        run = await inject(world, kind)
        try:
            busy = await state(world)
        except OSError:  # The connection was refused, or reset before the client had finished sending.
            assert kind in ("connection_refused", "connection_limit")
            busy = None
        assert await get(other) == 200
        begin = time.monotonic()
        await world.process.revert(run)
        assert time.monotonic() - begin < 1, kind
        assert await get(other) == 200
        assert await echo_seconds(world) < 1, kind
        if busy is not None:
            busy.cancel()
            await asyncio.gather(busy, return_exceptions=True)


@pytest.mark.parametrize("kind", PROXY_FAULTS)
async def test_a_fault_is_restored_after_the_proxy_is_killed_and_can_be_reverted(
    world: ProxyProcessDriver, kind: str
) -> None:
    run = await inject(world, kind)
    pid = world.process.pid
    assert pid is not None
    os.kill(pid, signal.SIGKILL)
    deadline = time.monotonic() + 10
    while not world.process.ready or world.process.pid == pid:
        assert time.monotonic() < deadline
        await asyncio.sleep(0.01)
    assert run in (await world.process.effects())
    if kind == "connection_refused":
        for _ in range(2):
            with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
                await echo_seconds(world)
        assert world.ports["echo"] not in listening_ports()
    await world.process.revert(run)
    await eventually(lambda: echo_seconds(world))
