"""Tests that unanswered requests and connections are counted, and that their waiting time is reported."""

import asyncio
import socket

import pytest

from raftchaos.common import limits
from raftchaos.measurements.traffic_bucket import (
    PendingRequests,
    RequestTotals,
    StatusCounts,
    TrafficBucket,
    decode_totals,
)
from raftchaos.proxy.commands import UPSTREAM
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from tests.support.protocols.grpc_wire import GrpcDriver
from tests.support.proxy.engine_driver import EngineDriver, fault
from tests.support.proxy.process_driver import ProxyProcessDriver, listener
from tests.support.waiting import until

pytestmark = pytest.mark.usefixtures("frequent_pings")

REQUEST = b"GET /a HTTP/1.1\r\nHost: a\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


def next_bucket(driver: EngineDriver) -> TrafficBucket:
    """Advance the clock by one second and return that second's bucket."""
    driver.advance(1.0)
    return driver.cell()


def request_counts(bucket: TrafficBucket) -> tuple[int, int, int]:
    """Return the numbers of all, failed and answered requests."""
    totals = decode_totals(bucket.encode())
    return totals.requests, totals.errors, totals.answered


def test_redirects_and_client_errors_are_counted_by_proxy_and_endpoint() -> None:
    driver = EngineDriver()
    for status in (200, 302, 304, 401, 404, 503):
        driver.client(REQUEST)
        driver.service(b"HTTP/1.1 %d Any\r\nContent-Length: 0\r\n\r\n" % status)
    bucket = next_bucket(driver)
    (proxy,) = bucket.proxies
    for selection in ({}, {"endpoint": "GET /a"}, {"proxy": proxy}):
        assert decode_totals(bucket.encode(), **selection).statuses == StatusCounts(redirects=1, client_errors=2)


def test_the_oldest_open_request_is_reported_with_its_age() -> None:
    driver = EngineDriver()
    assert next_bucket(driver).waiting == PendingRequests(0, 0.0)
    driver.client(REQUEST + REQUEST)
    seconds = [next_bucket(driver).waiting for _ in range(int(limits.LATE_REQUEST_SECONDS))]
    assert seconds == [
        *(PendingRequests(1, float(age)) for age in range(1, len(seconds))),
        PendingRequests(1, limits.LATE_REQUEST_SECONDS),
    ]
    assert driver.folding.traffic.oldest_pending_seconds == limits.LATE_REQUEST_SECONDS
    driver.service(OK + OK)
    assert next_bucket(driver).waiting == PendingRequests(0, 0.0)


def test_a_request_is_pending_once_it_has_been_sent_completely() -> None:
    """A long upload or a stream of messages does not mean that the service hangs."""
    driver = EngineDriver()
    driver.client(b"POST /a HTTP/1.1\r\nHost: a\r\nContent-Length: 30\r\n\r\n")
    for _ in range(29):
        driver.client(b"x")
        assert next_bucket(driver).waiting == PendingRequests(0, 0.0)
    driver.client(b"x")
    assert next_bucket(driver).waiting == PendingRequests(1, 1.0)
    grpc = GrpcDriver()
    stream = grpc.begin("/log/Write")
    assert [next_bucket(grpc.driver).waiting.oldest_age_seconds for _ in range(9)] == [0.0] * 9
    grpc.client.end_stream(stream)
    grpc.pump()
    assert [next_bucket(grpc.driver).waiting.oldest_age_seconds for _ in range(2)] == [1.0, 2.0]


def test_a_client_that_leaves_during_its_request_counts_as_a_failure() -> None:
    driver = EngineDriver()
    driver.client(b"POST /a HTTP/1.1\r\nHost: a\r\nContent-Length: 30\r\n\r\nx")
    grpc = GrpcDriver()
    grpc.begin("/log/Write")
    for connection in (driver, grpc.driver):
        connection.eof(UPSTREAM)
        assert sum(request_counts(next_bucket(connection))[1] for _ in range(4)) == 1


@pytest.mark.parametrize("faults", [[], [fault("http_error", delayMs=60_000)], [fault("blackhole")]])
def test_a_request_whose_client_leaves_unanswered_has_failed_once(faults: list[object]) -> None:
    """This holds even if the service keeps its end of the connection open, as a hung service does."""
    driver = EngineDriver(faults)  # type: ignore[arg-type]
    driver.client(REQUEST)
    driver.advance(0.1)
    driver.eof(UPSTREAM)
    buckets = [next_bucket(driver) for _ in range(4)]
    assert sum(bucket.counts.get("type", {}).get("request", (0, 0))[1] for bucket in buckets) == 1
    assert buckets[-1].waiting.oldest_age_seconds == 0, "no request is pending any more"
    assert driver.over is None
    driver.engine.on_abort()
    assert next_bucket(driver).events == 0


def test_a_client_that_half_closes_is_answered() -> None:
    driver = EngineDriver()
    driver.client(REQUEST)
    driver.eof(UPSTREAM)
    buckets = [next_bucket(driver) for _ in range(4)]
    assert buckets[-1].waiting.oldest_age_seconds == 4, "however long that takes"
    driver.service(OK)
    buckets += [next_bucket(driver) for _ in range(2)]
    assert [request_counts(bucket) for bucket in buckets] == [(0, 0, 0)] * 4 + [(1, 0, 1), (0, 0, 0)]


async def test_requests_to_a_service_that_is_down_count_as_failed(world: ProxyProcessDriver) -> None:
    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        sock = listener()
        listen = f"127.0.0.1:{sock.getsockname()[1]}"
        port = not_listening.getsockname()[1]
        await world.process.add_proxy(ProxySpec("down", listen, f"127.0.0.1:{port}"), sock)
        for _ in range(10):
            reader, writer = await asyncio.open_connection(*sock.getsockname())
            writer.write(REQUEST)
            assert await reader.read() == b""
            writer.close()
        await world.process.remove_proxy("down")
        sock.close()
    history: list[RequestTotals] = []

    def failed() -> int:
        history.extend(decode_totals(bucket) for bucket in world.process.take_buckets())
        return sum(totals.errors for totals in history)

    await until(lambda: failed() >= 10)
    assert sum(totals.requests for totals in history) == 10
    assert sum(totals.answered for totals in history) == 0


async def test_connections_that_a_fault_resets_at_once_count_as_failed(world: ProxyProcessDriver) -> None:
    history: list[RequestTotals] = []

    def failed() -> int:
        history.extend(decode_totals(bucket) for bucket in world.process.take_buckets())
        return sum(totals.errors for totals in history)

    await world.get()
    await world.inject("reset_peer")
    for _ in range(10):
        with pytest.raises((OSError, EOFError)):
            await world.get()
    await until(lambda: failed() >= 10)
    assert sum(totals.requests for totals in history) == 11
