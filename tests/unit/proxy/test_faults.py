"""Tests of faults in a real proxy process, measured by a client's clock and by what the service received."""

from __future__ import annotations

import asyncio
import random

import pytest
from msgspec.structs import replace

from raftchaos.core.ports.proxy_spec import FaultSpec
from raftchaos.errors import FaultRefused
from raftchaos.model.proxy_statistics import ProxyStatistics
from raftchaos.proxy.engine.hash_random import draw
from tests.support.proxy.process_driver import ProxyProcessDriver, boot_time, read_response, request


async def test_without_faults_everything_passes(world: ProxyProcessDriver) -> None:
    assert await world.get("/a") == (200, b"GET /a 0")
    reader, writer = await world.connect("echo")
    writer.write(b"\x16\x03\x01hello")
    assert await reader.readexactly(8) == b"\x16\x03\x01hello"
    writer.write_eof()
    assert await reader.read() == b""
    stats = await world.process.stats()
    assert stats["web"].requests == 1
    assert replace(stats["echo"], active=0) == ProxyStatistics(
        protocol="tls", connections=1, bytes_up=8, bytes_down=8, forwarded_bytes_up=8, forwarded_bytes_down=8, tls=1
    )


@pytest.mark.parametrize(("direction", "min_seconds"), [("downstream", 0.1), ("upstream", 0.1), ("both", 0.2)])
async def test_latency_adds_the_configured_delay(world: ProxyProcessDriver, direction: str, min_seconds: float) -> None:
    run = await world.inject("latency", latencyMs=100, direction=direction)
    start = boot_time()
    assert (await world.get())[0] == 200
    assert min_seconds <= boot_time() - start < 3 * min_seconds
    effect = await world.process.revert(run)
    assert effect["affected"] == effect["requests"] == effect["connections"] == 1
    assert effect["delayedMs"] == round(min_seconds * 1000)
    start = boot_time()
    await world.get()
    assert boot_time() - start < 0.1


@pytest.mark.parametrize("proxy", ["web", "echo"])
async def test_a_delay_on_a_kept_connection_ends_with_its_lease(world: ProxyProcessDriver, proxy: str) -> None:
    """On such a connection, the delayed message waits outside the engine."""
    reader, writer = await world.connect(proxy)
    message = request("GET", "/") if proxy == "web" else b"\x00hello"
    writer.write(message)
    first = await reader.read(1000)
    end = boot_time() + 0.5
    run = await world.inject("latency", proxy, latencyMs=30_000, lease=0.5)
    writer.write(message)
    assert await asyncio.wait_for(reader.read(1000), 10) == first
    assert boot_time() >= end
    assert (await world.process.revert(run))["affected"] == 1


async def test_latency_keeps_order_and_throughput(world: ProxyProcessDriver) -> None:
    """Eight megabytes are delayed by 100 ms in total, not per chunk, and arrive in order."""
    run = await world.inject("latency", "echo", latencyMs=100)
    data = random.Random(1).randbytes(8 * 1024 * 1024)
    reader, writer = await world.connect("echo")
    start = boot_time()
    writer.write(data)
    writer.write_eof()
    assert await reader.read(-1) == data
    assert 0.1 <= boot_time() - start < 3
    assert (await world.process.revert(run))["bytes"] == len(data)


async def test_http_error_affects_the_requests_that_its_seed_selects(world: ProxyProcessDriver) -> None:
    run = await world.inject("http_error", statusCodes=[500, 503], probability=0.3, seed=11)
    reader, writer = await world.connect()
    statuses = []
    for _ in range(200):
        writer.write(request("GET", "/"))
        statuses.append((await read_response(reader))[0])
    hit = [draw(11, 0, number) < 0.3 for number in range(200)]
    assert [status != 200 for status in statuses] == hit
    assert {500, 503} < set(statuses)
    assert len(world.service.seen) == 200 - sum(hit)
    assert await world.process.revert(run) == {"affected": sum(hit), "requests": sum(hit), "passed": 200 - sum(hit)}


async def test_a_kept_alive_connection_stays_intact(world: ProxyProcessDriver) -> None:
    """A single connection carries 100 mixed requests, pipelined in fives, while faults start and end."""
    rng = random.Random(3)
    reader, writer = await world.connect()
    expected = 0
    run = ""
    for batch in range(20):
        if batch % 4 == 1:
            run = await world.inject("http_error", probability=0.5, seed=batch, body="")
        elif batch % 4 == 3:
            expected += (await world.process.revert(run))["affected"]
        mixed = [
            (
                rng.choice(["GET", "POST", "HEAD", "PUT"]),
                rng.choice(["/", "/chunked"]),
                rng.randbytes(rng.choice([0, 3, 5000, 200_000])),
                rng.random() < 0.5,
            )
            for _ in range(5)
        ]
        writer.write(
            b"".join(request(method, target, body, chunked=chunked) for method, target, body, chunked in mixed)
        )
        for method, target, body, _ in mixed:
            status, answer = await read_response(reader, method)
            if method != "HEAD" and status == 200:
                assert answer == f"{method} {target} {len(body)}".encode()
            expected -= status == 503
    assert expected == 0, "every error that a client saw is one that was counted"
    assert world.service.connections == 1


async def test_a_fault_affects_a_connection_that_was_opened_earlier(world: ProxyProcessDriver) -> None:
    reader, writer = await world.connect()
    post = request("POST", "/", b"0123456789")
    writer.write(post[:-5])
    while (await world.process.stats())["web"].requests == 0:
        pass
    run = await world.inject("http_error")
    writer.write(post[-5:] + request("GET", "/"))
    assert [(await read_response(reader))[0] for _ in range(2)] == [200, 503]
    await world.process.revert(run)
    writer.write(request("GET", "/"))
    assert (await read_response(reader))[0] == 200


async def test_http_error_reports_no_effect_on_other_protocols(world: ProxyProcessDriver) -> None:
    run = await world.inject("http_error", "echo")
    reader, writer = await world.connect("echo")
    writer.write(b"\x16\x03\x01\x00\x05hello")
    assert await reader.readexactly(10) == b"\x16\x03\x01\x00\x05hello"
    assert await world.process.revert(run) == {"affected": 0, "unreadable_tls": 1}


async def test_reset_peer(world: ProxyProcessDriver) -> None:
    reader, _ = await world.connect("echo")
    run = await world.inject("reset_peer", "echo")
    with pytest.raises(ConnectionResetError):
        await reader.read(1)
    for _ in range(2):
        with pytest.raises(ConnectionResetError):
            await connect_and_read(world)
    assert (await world.process.revert(run))["affected"] == 3
    reader, writer = await world.connect("echo")
    writer.write(b"x")
    assert await reader.read(1) == b"x"


async def connect_and_read(world: ProxyProcessDriver) -> None:
    """Connect and read one byte. The reset may already arrive while connecting."""
    reader, _ = await world.connect("echo")
    await reader.read(1)


async def test_reset_peer_waits_and_affects_its_share_of_connections(world: ProxyProcessDriver) -> None:
    run = await world.inject("reset_peer", "echo", probability=0.5, afterMs=200, seed=5)
    outcomes = []
    for _ in range(12):
        reader, writer = await world.connect("echo")
        writer.write(b"x")
        assert await reader.read(1) == b"x", "it lives until then"
        outcomes.append(asyncio.ensure_future(reader.read(1)))
    hit = [draw(5, number) < 0.5 for number in range(12)]
    done, _ = await asyncio.wait(outcomes, timeout=2)
    assert [outcome in done for outcome in outcomes] == hit
    assert all(isinstance(outcome.exception(), ConnectionResetError) for outcome in done)
    assert (await world.process.revert(run))["affected"] == sum(hit)
    for outcome in outcomes:
        outcome.cancel()


async def test_two_faults_compose_and_end_independently(world: ProxyProcessDriver) -> None:
    slow = await world.inject("latency", latencyMs=150)
    error = await world.inject("http_error")
    start = boot_time()
    assert (await world.get())[0] == 503
    assert boot_time() - start >= 0.15
    await world.process.revert(slow)
    start = boot_time()
    assert (await world.get())[0] == 503
    assert boot_time() - start < 0.15
    await world.process.revert(error)
    assert (await world.get())[0] == 200


async def test_lease_expiry_ends_all_faults_without_a_message(world: ProxyProcessDriver) -> None:
    """Without any control message, a delayed request is released and new requests are unaffected."""
    slow = await world.inject("latency", latencyMs=30_000, lease=0.5)
    end = boot_time() + 0.5
    error = await world.inject("http_error", "echo", lease=0.5)
    status, _ = await asyncio.wait_for(world.get(), 5)
    assert status == 200
    assert end - 0.1 <= boot_time() < end + 1
    start = boot_time()
    assert (await world.get())[0] == 200
    assert boot_time() - start < 5
    effects = await world.process.effects()
    assert effects[slow]["affected"] == 1
    assert effects[error]["affected"] == 0


async def test_a_lease_that_has_ended_is_not_extended(world: ProxyProcessDriver) -> None:
    run = await world.inject("http_error", lease=0.2)
    await asyncio.sleep(await lease_end(world) - boot_time() + 0.05)
    world.process.set_lease(boot_time() + 60)
    assert (await world.get())[0] == 200
    with pytest.raises(FaultRefused, match="has already ended"):
        await world.process.inject(FaultSpec(run, "http_error", "web", {}, 7, boot_time() + 60))
    with pytest.raises(FaultRefused, match="lease ended"):
        await world.inject("http_error", lease=-1)
    await world.inject("http_error")
    assert (await world.get())[0] == 503


async def lease_end(world: ProxyProcessDriver) -> float:
    client = world.process._client
    assert client is not None
    return (await client.hello()).lease_end


async def test_a_renewed_lease_keeps_faults_active(world: ProxyProcessDriver) -> None:
    await world.inject("http_error", lease=0.3)
    end = boot_time() + 1
    while boot_time() < end:
        world.process.set_lease(boot_time() + 0.3)
        assert (await world.get())[0] == 503
    while (await world.get())[0] == 503:
        assert boot_time() < end + 1
