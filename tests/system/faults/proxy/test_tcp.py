"""Tests of TCP stream faults, measured by a client: elapsed time, received bytes and socket errors."""

import asyncio
import contextlib
import itertools
import statistics
import time

import pytest

from tests.support.processes.proxy_streams import (
    DATA,
    SLACK_SECONDS,
    echo_seconds,
    eventually,
    inject,
    listening_ports,
    wait_for_close,
)
from tests.support.proxy.process_driver import ProxyProcessDriver

pytestmark = pytest.mark.timing


@pytest.mark.parametrize("milliseconds", [5, 50])
async def test_latency_as_the_client_sees_it(world: ProxyProcessDriver, milliseconds: int) -> None:
    reader, writer = await world.connect("echo")
    run = await inject(world, "latency", latencyMs=milliseconds)
    times = []
    for _ in range(60):
        begin = time.monotonic()
        writer.write(b"\x00")
        await reader.readexactly(1)
        times.append(1000 * (time.monotonic() - begin))
    effect = await world.process.revert(run)
    assert min(times) >= milliseconds
    assert statistics.median(times) < milliseconds + 5
    assert (effect["affected"], effect["delayedMs"]) == (60, 60 * milliseconds)
    assert await echo_seconds(world) < milliseconds / 1000 + SLACK_SECONDS


async def test_latency_from_a_measurement(world: ProxyProcessDriver) -> None:
    """The delays are long compared with the 10 ms that a busy machine may add to each round trip."""
    points = [{"percent": 50, "latencyMs": 5}, {"percent": 90, "latencyMs": 100}, {"percent": 100, "latencyMs": 300}]
    await inject(world, "latency", quantiles=points)
    reader, writer = await world.connect("echo")
    times = []
    for _ in range(150):
        begin = time.monotonic()
        writer.write(b"\x00")
        await reader.readexactly(1)
        times.append(1000 * (time.monotonic() - begin))
    times.sort()
    assert times[60] < 50
    assert times[145] > 100


@pytest.mark.parametrize("direction", ["downstream", "upstream"])
async def test_bandwidth_within_three_percent(world: ProxyProcessDriver, direction: str) -> None:
    run = await inject(world, "bandwidth", kilobytesPerSecond=200, direction=direction)
    expected = 2.0
    errors = []
    # Retry, because the machine may be busy.
    while not errors or (abs(errors[-1]) > 0.03 and len(errors) < 4):
        reader, writer = await world.connect("echo")
        begin = time.monotonic()
        writer.write(DATA)
        assert await reader.readexactly(len(DATA)) == DATA
        errors.append((time.monotonic() - begin) / expected - 1)
    assert all(error > -0.03 for error in errors)
    assert errors[-1] <= 0.03, errors
    assert (await world.process.revert(run))["bytes"] == len(errors) * len(DATA)


async def test_slow_close(world: ProxyProcessDriver) -> None:
    run = await inject(world, "slow_close", delayMs=700)
    reader, writer = await world.connect("echo")
    writer.write(b"\x00")
    begin = time.monotonic()
    writer.write_eof()
    assert await reader.read() == b"\x00"
    assert 0.7 <= time.monotonic() - begin < 0.7 + SLACK_SECONDS
    assert (await world.process.revert(run))["affected"] == 1


async def test_a_blackhole_holds_data_and_delivers_it_after_the_revert(world: ProxyProcessDriver) -> None:
    reader, writer = await world.connect("echo")
    run = await inject(world, "blackhole")
    writer.write(DATA[:5000])
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(reader.read(1), 0.4)
    effect = await world.process.revert(run)
    assert await reader.readexactly(5000) == DATA[:5000]
    assert (effect["affected"], effect["bytes"]) == (1, 5000)


async def test_a_blackhole_closes_the_connection_after_its_timeout(world: ProxyProcessDriver) -> None:
    await inject(world, "blackhole", closeAfterMs=400)
    begin = time.monotonic()
    reader, writer = await world.connect("echo")
    writer.write(b"\x00")
    assert await reader.read() == b""
    assert 0.4 <= time.monotonic() - begin < 0.4 + SLACK_SECONDS


async def test_slicer(world: ProxyProcessDriver) -> None:
    run = await inject(world, "slicer", averageBytes=10, delayMs=10)
    reader, writer = await world.connect("echo")
    begin = time.monotonic()
    writer.write(DATA[:300])
    parts = []
    while sum(map(len, parts)) < 300:
        parts.append(await reader.read(65536))
    assert b"".join(parts) == DATA[:300]
    assert time.monotonic() - begin >= 0.3
    assert len(parts) > 10
    assert (await world.process.revert(run))["pieces"] == 30


async def test_limit_data_counts_bytes(world: ProxyProcessDriver) -> None:
    run = await inject(world, "limit_data", limitBytes=12_345)
    reader, writer = await world.connect("echo")
    writer.write(DATA)
    assert await reader.read(-1) == DATA[:12_345]
    assert (await world.process.revert(run))["bytes"] == 12_345


async def test_limit_time_counts_from_the_first_byte(world: ProxyProcessDriver) -> None:
    await inject(world, "limit_time", limitMs=500)
    reader, writer = await world.connect("echo")
    await asyncio.sleep(0.3)
    begin = time.monotonic()
    writer.write(b"\x00")
    assert await wait_for_close(reader) == "closed"
    assert 0.5 <= time.monotonic() - begin < 0.5 + SLACK_SECONDS


@pytest.mark.parametrize("mode", ["bitFlips", "randomBytes", "truncation"])
async def test_corrupt(world: ProxyProcessDriver, mode: str) -> None:
    run = await inject(world, "corrupt", mode=mode, rate=1 if mode == "truncation" else 0.001)
    reader, writer = await world.connect("echo")
    writer.write(b"\x00" + DATA)
    writer.write_eof()
    received = await reader.read(-1)
    effect = await world.process.revert(run)
    if mode == "truncation":
        assert len(received) + effect["bytes"] == len(DATA) + 1
        assert effect["affected"] > 0
    else:
        assert sum(a != b for a, b in zip(received, b"\x00" + DATA, strict=True)) == effect["affected"]
        assert 200 < effect["affected"] < 700


async def idle_connection_outcome(world: ProxyProcessDriver) -> str:
    """Return how a connection that sends nothing is ended."""
    try:
        reader, _ = await world.connect("echo")
    except ConnectionResetError:  # The reset arrived before the client had checked the connection.
        return "reset"
    return await wait_for_close(reader)


async def test_connection_refused_closes_the_port_after_the_first_client_and_keeps_open_connections(
    world: ProxyProcessDriver,
) -> None:
    reader, writer = await world.connect("echo")
    writer.write(b"\x00")
    assert await reader.read(1) == b"\x00"
    run = await inject(world, "connection_refused")
    assert await idle_connection_outcome(world) == "reset"
    for _ in range(3):
        with pytest.raises(ConnectionRefusedError):
            await world.connect("echo")
    assert world.ports["echo"] not in listening_ports()
    writer.write(b"\x00")
    assert await reader.read(1) == b"\x00"
    assert (await world.get())[0] == 200, "the other proxy listens"
    assert await world.process.revert(run) == {"affected": 1, "connections": 1, "already_open": 1}
    assert world.ports["echo"] in listening_ports()
    assert await echo_seconds(world) < SLACK_SECONDS


async def test_connection_refused_touches_nothing_without_a_client(world: ProxyProcessDriver) -> None:
    reader, writer = await world.connect("echo")
    writer.write(b"\x00")
    assert await reader.read(1) == b"\x00"
    first = await inject(world, "connection_refused")
    second = await inject(world, "connection_refused")
    assert (await world.process.revert(first))["affected"] == 0
    assert await idle_connection_outcome(world) == "reset"
    third = await inject(world, "connection_refused")
    assert (await world.process.revert(second))["affected"] == 1
    assert (await world.process.revert(third))["affected"] == 0, "a client that another fault refused does not count"
    writer.write(b"\x00")
    assert await reader.read(1) == b"\x00"
    assert await echo_seconds(world) < SLACK_SECONDS


async def test_connection_refused_follows_a_pulse(world: ProxyProcessDriver) -> None:
    pulse = {"activeSeconds": 0.2, "dormantSeconds": 0.2}
    run = await world.inject("connection_refused", "echo", pulse=pulse)
    outcomes = []
    deadline = time.monotonic() + 1.4
    while time.monotonic() < deadline:
        try:
            await echo_seconds(world)
            outcomes.append("taken")
        except ConnectionError:
            outcomes.append("refused")
        await asyncio.sleep(0.02)
    changes = sum(a != b for a, b in itertools.pairwise(outcomes))
    assert changes >= 3, outcomes
    await world.process.revert(run)
    await echo_seconds(world)


async def test_connection_limit(world: ProxyProcessDriver) -> None:
    run = await inject(world, "connection_limit", maxConnections=3)
    held = [await world.connect("echo") for _ in range(3)]
    for reader, writer in held:
        writer.write(b"\x00")
        assert await reader.read(1) == b"\x00"
    for _ in range(2):
        with contextlib.suppress(ConnectionResetError):
            reader, _ = await world.connect("echo")
            assert await wait_for_close(reader) == "reset"
    held[0][1].close()
    await eventually(lambda: echo_seconds(world))
    assert (await world.process.revert(run))["affected"] >= 2
