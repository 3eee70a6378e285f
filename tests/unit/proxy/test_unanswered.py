"""Requests, and connections of other protocols, that nobody answers: they count, and how long one waits is told."""

from __future__ import annotations

import asyncio
import contextlib
import socket

import pytest

from raftchaos import limits
from raftchaos.core.ports.proxy_spec import ProxySpec
from raftchaos.core.stats.traffic_bucket import PendingRequests, RequestTotals, TrafficBucket, decode_totals
from raftchaos.proxy.engine.commands import UPSTREAM
from tests.support.protocols.grpc_wire import GrpcDriver
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.process_driver import ProxyProcessDriver, listener
from tests.support.waiting import until

ASK = b"GET /a HTTP/1.1\r\nHost: a\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


def second(driver: EngineDriver) -> TrafficBucket:
    """A second passes."""
    driver.advance(1.0)
    return driver.cell()


def told(cell: TrafficBucket) -> tuple[int, int, int]:
    """Requests, those that failed, and those that were answered."""
    found = decode_totals(cell.encode())
    return found.requests, found.errors, found.answered


def test_the_oldest_open_request_is_reported_with_its_age() -> None:
    driver = EngineDriver()
    assert second(driver).waiting == PendingRequests(0, 0.0)
    driver.client(ASK + ASK)
    seconds = [second(driver).waiting for _ in range(int(limits.LATE_REQUEST_SECONDS))]
    assert seconds == [
        *(PendingRequests(1, float(age)) for age in range(1, len(seconds))),
        PendingRequests(1, limits.LATE_REQUEST_SECONDS),
    ]
    assert driver.folding.traffic.oldest_pending_seconds == limits.LATE_REQUEST_SECONDS
    driver.service(OK + OK)
    assert second(driver).waiting == PendingRequests(0, 0.0)


def test_a_request_waits_once_its_client_has_said_all_of_it() -> None:
    """A long upload, or a stream of messages, is no service that hangs."""
    driver = EngineDriver()
    driver.client(b"POST /a HTTP/1.1\r\nHost: a\r\nContent-Length: 30\r\n\r\n")
    for _ in range(29):
        driver.client(b"x")
        assert second(driver).waiting == PendingRequests(0, 0.0)
    driver.client(b"x")
    assert second(driver).waiting == PendingRequests(1, 1.0)
    wire = GrpcDriver()
    stream = wire.begin("/log/Write")
    assert [second(wire.driver).waiting.oldest_age_seconds for _ in range(9)] == [0.0] * 9
    wire.client.end_stream(stream)
    wire.pump()
    assert [second(wire.driver).waiting.oldest_age_seconds for _ in range(2)] == [1.0, 2.0]


def test_a_client_that_leaves_amid_its_request_was_not_answered() -> None:
    driver = EngineDriver()
    driver.client(b"POST /a HTTP/1.1\r\nHost: a\r\nContent-Length: 30\r\n\r\nx")
    wire = GrpcDriver()
    wire.begin("/log/Write")
    for one in (driver, wire.driver):
        one.eof(UPSTREAM)
        assert sum(told(second(one))[1] for _ in range(4)) == 1


@pytest.mark.parametrize("faults", [[], [fault("http_error", delayMs=60_000)], [fault("blackhole")]])
def test_a_request_whose_client_leaves_unanswered_has_failed_once(faults: list[object]) -> None:
    """Also while the service holds on to its end of the connection, as one that hangs does."""
    driver = EngineDriver(faults)  # type: ignore[arg-type]
    driver.client(ASK)
    driver.advance(0.1)
    driver.eof(UPSTREAM)
    cells = [second(driver) for _ in range(4)]
    assert sum(cell.counts.get("type", {}).get("request", (0, 0))[1] for cell in cells) == 1
    assert cells[-1].waiting.oldest_age_seconds == 0, "nobody waits any more"
    assert driver.over is None
    driver.engine.on_abort()
    assert second(driver).events == 0


def test_a_client_that_only_ends_its_direction_is_answered() -> None:
    driver = EngineDriver()
    driver.client(ASK)
    driver.eof(UPSTREAM)
    cells = [second(driver) for _ in range(4)]
    assert cells[-1].waiting.oldest_age_seconds == 4, "however long that takes"
    driver.service(OK)
    cells += [second(driver) for _ in range(2)]
    assert [told(cell) for cell in cells] == [(0, 0, 0)] * 4 + [(1, 0, 1), (0, 0, 0)]


async def test_a_service_that_is_down_answers_nobody(world: ProxyProcessDriver) -> None:
    with socket.socket() as nobody:
        nobody.bind(("127.0.0.1", 0))
        sock = listener()
        own = f"127.0.0.1:{sock.getsockname()[1]}"
        port = nobody.getsockname()[1]
        await world.process.add_proxy(ProxySpec("down", own, f"127.0.0.1:{port}"), sock)
        for _ in range(10):
            reader, writer = await asyncio.open_connection(*sock.getsockname())
            writer.write(ASK)
            assert await reader.read() == b""
            writer.close()
        await world.process.remove_proxy("down")
        sock.close()
    seen: list[RequestTotals] = []

    def failed() -> int:
        seen.extend(decode_totals(cell) for cell in world.process.take_buckets())
        return sum(one.errors for one in seen)

    await until(lambda: failed() >= 10)
    assert sum(one.requests for one in seen) == 10
    assert sum(one.answered for one in seen) == 0


async def test_a_port_that_refuses_is_no_quiet_time_while_somebody_tries(world: ProxyProcessDriver) -> None:
    """The kernel refuses, and tells nobody: what came before stands for those who still try."""
    seen: list[RequestTotals] = []

    def look() -> list[RequestTotals]:
        seen.extend(decode_totals(cell) for cell in world.process.take_buckets())
        return seen

    async def ask() -> None:
        while True:
            with contextlib.suppress(ConnectionError):
                reader, writer = await world.connect("echo")
                writer.write(b"\0binary")
                await reader.read(1)
                writer.close()
            await asyncio.sleep(0.02)

    clients = asyncio.create_task(ask())
    await until(lambda: sum(one.requests > 10 for one in look()) >= 2)
    run = await world.inject("connection_refused", proxy="echo")
    seen.clear()
    await until(lambda: sum(one.errors > 10 for one in look()) >= 3)
    clients.cancel()
    await world.process.revert(run)
    seen.clear()
    await until(lambda: [one.requests for one in look()[1:]] == [0, 0])


async def test_connections_that_a_fault_resets_at_once_are_no_quiet_time(world: ProxyProcessDriver) -> None:
    seen: list[RequestTotals] = []

    def failed() -> int:
        seen.extend(decode_totals(cell) for cell in world.process.take_buckets())
        return sum(one.errors for one in seen)

    await world.get()
    await world.inject("reset_peer")
    for _ in range(10):
        with pytest.raises((OSError, EOFError)):
            await world.get()
    await until(lambda: failed() >= 10)
    assert sum(one.requests for one in seen) == 11
