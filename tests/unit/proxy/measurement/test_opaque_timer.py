"""Tests of statistics for protocols that the proxy does not parse.

Their exchanges are counted, and a hanging service is detected on persistent connections too.
"""

import pytest

from raftchaos.common import limits
from raftchaos.common.counters.histogram import RELATIVE_ERROR
from raftchaos.measurements.traffic_bucket import PendingRequests, TrafficBucket, decode_totals
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from tests.support.protocols.redis_wire import FakeRedisServer
from tests.support.proxy.engine_driver import EngineDriver, fault

GET = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n"
REPLY = b"$1\r\nb\r\n"
TLS = b"\x16\x03\x01\x00\x05hello"
LATE_SECONDS = int(limits.LATE_REQUEST_SECONDS)


def exchange(driver: EngineDriver, seconds: float = 0.001) -> None:
    driver.client(GET)
    driver.advance(seconds)
    driver.service(REPLY)


def next_bucket(driver: EngineDriver) -> TrafficBucket:
    driver.advance(1.0)
    return driver.cell()


def totals_per_second(driver: EngineDriver, seconds: int = 1) -> list[tuple[int, int]]:
    """Return the number of requests and of failures in each of the next seconds."""
    return [decode_totals(next_bucket(driver).encode())[:2] for _ in range(seconds)]


def pending_after(driver: EngineDriver, seconds: int = LATE_SECONDS) -> PendingRequests:
    """Return the requests that are pending after the given number of seconds."""
    return [next_bucket(driver).waiting for _ in range(seconds)][-1]


@pytest.mark.parametrize("faults", [[], [fault("latency", latencyMs=400)]], ids=["alone", "delayed"])
def test_an_exchange_lasts_until_the_client_gets_the_first_bytes_of_the_reply(faults: list[object]) -> None:
    driver = EngineDriver(faults)  # type: ignore[arg-type]
    for _ in range(3):
        driver.client(GET)
        driver.advance(0.2)
        driver.service(REPLY)
        driver.advance(0.5)
        driver.service(b"more")
        driver.advance(0.5)
    bucket = next_bucket(driver)
    assert bucket.counts["endpoint"] == {"TCP p": (3, 0)}
    assert bucket.counts["protocol"] == {"tcp": (3, 0)}
    assert "status" not in bucket.counts
    expected = 600 if faults else 200
    assert bucket.proxies["p"].latencies.quantile(1.0) == pytest.approx(expected, rel=2 * RELATIVE_ERROR)
    assert bucket.latencies["TCP p"].count == bucket.latencies[""].count == 3


def test_a_pending_request_keeps_its_age_when_more_follow_on_the_connection() -> None:
    driver = EngineDriver()
    exchange(driver)
    assert pending_after(driver) == PendingRequests(), "no request is pending"
    seconds = []
    for _ in range(LATE_SECONDS):
        driver.client(GET)
        seconds.append(next_bucket(driver).waiting)
    assert seconds[0] == PendingRequests(1, 1.0)
    assert seconds[-1] == PendingRequests(1, limits.LATE_REQUEST_SECONDS)
    driver.service(REPLY)
    assert next_bucket(driver).waiting == PendingRequests()


@pytest.mark.parametrize("size", [4 * 1024, 64 * 1024])
def test_an_upload_does_not_count_as_waiting(size: int) -> None:
    driver = EngineDriver()
    exchange(driver)
    for _ in range(2 * LATE_SECONDS):
        driver.client(b"x" * size)
        assert next_bucket(driver).waiting.oldest_age_seconds < limits.LATE_REQUEST_SECONDS
    driver.passing.catch_up()
    for _ in range(2 * LATE_SECONDS):
        driver.engine.on_spliced(UPSTREAM, 1 << 20)  # The kernel moves this data.
        assert next_bucket(driver).waiting.oldest_age_seconds < limits.LATE_REQUEST_SECONDS
    assert pending_after(driver).oldest_age_seconds >= limits.LATE_REQUEST_SECONDS


def test_a_service_that_greets_may_be_silent_later_but_not_at_first() -> None:
    driver = EngineDriver()
    driver.service(b"220 mail ready\r\n")
    assert totals_per_second(driver) == [(0, 0)]
    assert pending_after(driver) == PendingRequests()
    new = EngineDriver(folding=driver.folding)
    new.advance(0.05)
    new.service(b"220 mail ready\r\n")
    assert totals_per_second(new) == [(1, 0)]
    hanging = EngineDriver(folding=driver.folding)
    assert pending_after(hanging) == PendingRequests(1, limits.LATE_REQUEST_SECONDS)
    hanging.eof(UPSTREAM)
    assert sum(failed for _, failed in totals_per_second(hanging, 3)) == 1
    web = EngineDriver(folding=driver.folding)  # The same port now serves another protocol.
    web.client(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
    web.service(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
    idle = EngineDriver(folding=driver.folding)
    assert pending_after(web) == PendingRequests()
    assert pending_after(idle) == PendingRequests()


def test_an_unanswered_request_fails_but_a_final_message_before_closing_does_not() -> None:
    aggregator = EngineDriver().folding

    def send_request() -> EngineDriver:
        driver = EngineDriver(folding=aggregator)
        exchange(driver)
        totals_per_second(driver)
        driver.client(GET)
        return driver

    goodbye = send_request()
    goodbye.eof(UPSTREAM)
    goodbye.eof(DOWNSTREAM)
    assert totals_per_second(goodbye) == [(0, 0)]
    hung_up = send_request()
    hung_up.eof(DOWNSTREAM)
    hung_up.eof(UPSTREAM)
    assert totals_per_second(hung_up) == [(1, 1)]
    broken = send_request()
    broken.execute(broken.engine.on_error(DOWNSTREAM, broken.now))
    assert totals_per_second(broken) == [(1, 1)]
    gives_up = send_request()
    gives_up.advance(0.2)
    gives_up.eof(UPSTREAM)
    assert sum(failed for _, failed in totals_per_second(gives_up, 3)) == 1, "also if the service never notices"
    cut = send_request()
    cut.set_faults(fault("reset_peer"))
    cut.advance(1.0)
    assert totals_per_second(cut) == [(1, 1)]


def test_a_delayed_reply_counts_although_the_service_closes_after_it() -> None:
    driver = EngineDriver([fault("latency", latencyMs=400)])
    driver.client(GET)
    driver.service(REPLY)
    driver.eof(DOWNSTREAM)
    assert totals_per_second(driver) == [(1, 0)]


@pytest.mark.parametrize(
    ("greeting", "first"),
    [
        (b"", b"AMQP\0\0\x09\x01"),
        (b"", b"\x10\x10\0\4MQTT\4\2\0<\0\4me"),
        (b"", b"\x10\x80\x01\0\6MQIsdp\3\2"),
        (b"", b"STOMP\naccept-version:1.2\n\n\0"),
        (b'INFO {"server_id":"a"}\r\n', b'CONNECT {"verbose":false}\r\nPING\r\n'),
        (b"", TLS),
    ],
)
def test_protocols_with_unanswered_messages_do_not_count_as_waiting(greeting: bytes, first: bytes) -> None:
    """A client that acknowledges a broker's message gets no response, and the content of TLS is unknown."""
    driver = EngineDriver()
    if greeting:
        driver.service(greeting)
    driver.client(first)
    driver.service(b"\0welcome")
    assert totals_per_second(driver) == [(1, 0)]
    driver.client(b"\1confirmed")
    assert pending_after(driver) == PendingRequests()
    driver.service(b"\2more")
    assert totals_per_second(driver) == [(0, 0)]


@pytest.mark.parametrize(
    "message",
    [
        b"*3\r\n$5\r\nBLPOP\r\n$4\r\njobs\r\n$1\r\n0\r\n",
        b"*6\r\n$5\r\nXREAD\r\n$5\r\nblock\r\n$1\r\n0\r\n$7\r\nSTREAMS\r\n$1\r\na\r\n$1\r\n$\r\n",
        b"d\0\0\0&r" + bytes(33),
        b"\5\0\0\0\x19\1\0\0\0",
        b"set a 0 0 1 noreply\r\nb\r\n",
        b"\0\0\0\x10\4\xd2\x16\x2e" + bytes(8),
        bytes(12) + b"\xdd\7\0\0\0\0\1\0\0" + bytes(4) + b"\x10hello\0\1\0\0\0\x10maxAwaitTimeMS\0\x10'\0\0\0",
    ],
)
def test_blocking_and_one_way_commands_are_not_counted(message: bytes) -> None:
    driver = EngineDriver()
    exchange(driver)
    totals_per_second(driver)
    driver.client(message)
    assert pending_after(driver) == PendingRequests()
    driver.service(REPLY)
    assert totals_per_second(driver) == [(0, 0)]
    driver.client(message)
    assert pending_after(driver) == PendingRequests()
    exchange(driver, 0.2)
    assert driver.cell().proxies["p"].latencies.quantile(1.0) == pytest.approx(200, rel=2 * RELATIVE_ERROR)
    driver.client(message)
    driver.eof(DOWNSTREAM)
    assert totals_per_second(driver) == [(0, 0)]


def test_a_service_that_only_listens_never_hangs() -> None:
    driver = EngineDriver()
    driver.client(b"\0a line for a log")
    assert pending_after(driver) == PendingRequests()
    driver.eof(UPSTREAM)
    driver.eof(DOWNSTREAM)
    assert totals_per_second(driver) == [(0, 0)]


@pytest.mark.parametrize(
    ("reply", "failed"),
    [
        (b"-READONLY You can't write against a read only replica.\r\n", True),
        (b"+OK\r\n-OOM command not allowed\r\n", True),
        (b"-ERR unknown subcommand 'SETINFO'\r\n", False),
        (b"-MOVED 1 127.0.0.1:7001\r\n", False),
        (b"1\0\0\0\x042\0\0\0\x04n\0\0\0\x04E\0\0\0\x20SERROR\0VERROR\0C25006\0Mread-only\0\0Z\0\0\0\5I", True),
        (b"E\0\0\0\x20SFATAL\0VFATAL\0C57P01\0Mterminating\0\0", True),
        (b"E\0\0\0\x20SERROR\0VERROR\0C23505\0Mduplicate\0\0Z\0\0\0\5E", False),
        (b"\x10\0\0\1\xff\x0a\x05#HY000read only", True),
        (b"\x10\0\0\1\xff\x26\x04#23000duplicate", False),
    ],
)
def test_an_unavailability_error_of_a_database_counts_as_a_failure(reply: bytes, failed: bool) -> None:
    driver = EngineDriver([])
    driver.client(GET)
    driver.service(reply)
    assert totals_per_second(driver) == [(1, failed)]


@pytest.mark.parametrize("error", ["readonly", "loading", "oom", "clusterdown", "masterdown", "noreplicas", "busy"])
def test_an_injected_unavailability_error_counts_as_a_failure(error: str) -> None:
    driver = EngineDriver([fault("redis_error", error=error)])
    driver.client(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\nb\r\n")
    driver.service(FakeRedisServer().answer(driver.sent[UPSTREAM]))
    assert totals_per_second(driver) == [(1, 1)]
