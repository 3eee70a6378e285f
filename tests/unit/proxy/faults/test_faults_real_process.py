"""Tests of faults in a real proxy process, measured by what the client and the service received."""

import random

import pytest
from msgspec.structs import replace

from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.proxy.toxics.hash_random import draw
from tests.support.proxy.process_driver import ProxyProcessDriver, read_response, request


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
