"""Protocols that nobody reads: their exchanges count, and a service that hangs is seen on kept connections, too."""

from __future__ import annotations

import pytest

from raftchaos import limits
from raftchaos.core.stats.histogram import RELATIVE_ERROR
from raftchaos.core.stats.traffic_bucket import PendingRequests, TrafficBucket, decode_totals
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM
from tests.support.proxy.engine_driver import EngineDriver, fault

GET = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n"
ANSWER = b"$1\r\nb\r\n"
TLS = b"\x16\x03\x01\x00\x05hello"
LATE = int(limits.LATE_REQUEST_SECONDS)


def exchange(driver: EngineDriver, seconds: float = 0.001) -> None:
    driver.client(GET)
    driver.advance(seconds)
    driver.service(ANSWER)


def second(driver: EngineDriver) -> TrafficBucket:
    driver.advance(1.0)
    return driver.cell()


def ends(driver: EngineDriver, seconds: int = 1) -> list[tuple[int, int]]:
    """Requests of one second after another, and those of them that failed."""
    return [decode_totals(second(driver).encode())[:2] for _ in range(seconds)]


def waits(driver: EngineDriver, seconds: int = LATE) -> PendingRequests:
    """Who waits at the end of some seconds."""
    return [second(driver).waiting for _ in range(seconds)][-1]


@pytest.mark.parametrize("faults", [[], [fault("latency", latencyMs=400)]], ids=["alone", "delayed"])
def test_an_exchange_takes_until_the_client_has_the_first_bytes_of_its_answer(faults: list[object]) -> None:
    driver = EngineDriver(faults)  # type: ignore[arg-type]
    for _ in range(3):
        driver.client(GET)
        driver.advance(0.2)
        driver.service(ANSWER)
        driver.advance(0.5)
        driver.service(b"more")
        driver.advance(0.5)
    cell = second(driver)
    assert cell.counts["endpoint"] == {"TCP p": (3, 0)}
    assert cell.counts["protocol"] == {"tcp": (3, 0)}
    assert "status" not in cell.counts
    expected = 600 if faults else 200
    assert cell.proxies["p"].latencies.quantile(1.0) == pytest.approx(expected, rel=2 * RELATIVE_ERROR)
    assert cell.latencies["TCP p"].count == cell.latencies[""].count == 3


def test_who_waits_on_a_kept_connection_is_seen_also_if_others_ask_on_it_meanwhile() -> None:
    driver = EngineDriver()
    exchange(driver)
    assert waits(driver) == PendingRequests(), "nobody has asked anything"
    seconds = []
    for _ in range(LATE):
        driver.client(GET)
        seconds.append(second(driver).waiting)
    assert seconds[0] == PendingRequests(1, 1.0)
    assert seconds[-1] == PendingRequests(1, limits.LATE_REQUEST_SECONDS)
    driver.service(ANSWER)
    assert second(driver).waiting == PendingRequests()


@pytest.mark.parametrize("size", [4 * 1024, 64 * 1024])
def test_who_uploads_does_not_wait(size: int) -> None:
    driver = EngineDriver()
    exchange(driver)
    for _ in range(2 * LATE):
        driver.client(b"x" * size)
        assert second(driver).waiting.oldest_age_seconds < limits.LATE_REQUEST_SECONDS
    driver.passing.catch_up()
    for _ in range(2 * LATE):
        driver.engine.on_spliced(UPSTREAM, 1 << 20)  # in the kernel
        assert second(driver).waiting.oldest_age_seconds < limits.LATE_REQUEST_SECONDS
    assert waits(driver).oldest_age_seconds >= limits.LATE_REQUEST_SECONDS


def test_a_service_that_greets_may_be_silent_later_but_not_at_first() -> None:
    driver = EngineDriver()
    driver.service(b"220 mail ready\r\n")
    assert ends(driver) == [(0, 0)]
    assert waits(driver) == PendingRequests()
    new = EngineDriver(folding=driver.folding)
    new.advance(0.05)
    new.service(b"220 mail ready\r\n")
    assert ends(new) == [(1, 0)]
    hangs = EngineDriver(folding=driver.folding)
    assert waits(hangs) == PendingRequests(1, limits.LATE_REQUEST_SECONDS)
    hangs.eof(UPSTREAM)
    assert sum(bad for _, bad in ends(hangs, 3)) == 1
    web = EngineDriver(folding=driver.folding)  # the same port serves something else now
    web.client(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
    web.service(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
    idle = EngineDriver(folding=driver.folding)
    assert waits(web) == PendingRequests()
    assert waits(idle) == PendingRequests()


def test_who_gets_no_answer_has_failed_and_who_says_goodbye_has_not() -> None:
    folding = EngineDriver().folding

    def asked() -> EngineDriver:
        driver = EngineDriver(folding=folding)
        exchange(driver)
        ends(driver)
        driver.client(GET)
        return driver

    goodbye = asked()
    goodbye.eof(UPSTREAM)
    goodbye.eof(DOWNSTREAM)
    assert ends(goodbye) == [(0, 0)]
    hung_up = asked()
    hung_up.eof(DOWNSTREAM)
    hung_up.eof(UPSTREAM)
    assert ends(hung_up) == [(1, 1)]
    broken = asked()
    broken.execute(broken.engine.on_error(DOWNSTREAM, broken.now))
    assert ends(broken) == [(1, 1)]
    gives_up = asked()
    gives_up.advance(0.2)
    gives_up.eof(UPSTREAM)
    assert sum(bad for _, bad in ends(gives_up, 3)) == 1, "also if the service never notices"
    cut = asked()
    cut.set_faults(fault("reset_peer"))
    cut.advance(1.0)
    assert ends(cut) == [(1, 1)]


def test_a_late_answer_that_a_fault_delays_counts_though_the_service_hangs_up_behind_it() -> None:
    driver = EngineDriver([fault("latency", latencyMs=400)])
    driver.client(GET)
    driver.service(ANSWER)
    driver.eof(DOWNSTREAM)
    assert ends(driver) == [(1, 0)]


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
def test_clients_whose_last_word_needs_no_answer_do_not_wait(greeting: bytes, first: bytes) -> None:
    """Who confirms what a broker sent hears nothing until there is more; what TLS carries nobody knows."""
    driver = EngineDriver()
    if greeting:
        driver.service(greeting)
    driver.client(first)
    driver.service(b"\0welcome")
    assert ends(driver) == [(1, 0)]
    driver.client(b"\1confirmed")
    assert waits(driver) == PendingRequests()
    driver.service(b"\2more")
    assert ends(driver) == [(0, 0)]


@pytest.mark.parametrize(
    "asks",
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
def test_what_needs_no_answer_is_not_counted(asks: bytes) -> None:
    driver = EngineDriver()
    exchange(driver)
    ends(driver)
    driver.client(asks)
    assert waits(driver) == PendingRequests()
    driver.service(ANSWER)
    assert ends(driver) == [(0, 0)]
    driver.client(asks)
    assert waits(driver) == PendingRequests()
    exchange(driver, 0.2)
    assert driver.cell().proxies["p"].latencies.quantile(1.0) == pytest.approx(200, rel=2 * RELATIVE_ERROR)
    driver.client(asks)
    driver.eof(DOWNSTREAM)
    assert ends(driver) == [(0, 0)]


def test_a_service_that_only_listens_never_hangs() -> None:
    driver = EngineDriver()
    driver.client(b"\0a line for a log")
    assert waits(driver) == PendingRequests()
    driver.eof(UPSTREAM)
    driver.eof(DOWNSTREAM)
    assert ends(driver) == [(0, 0)]


@pytest.mark.parametrize(
    ("answer", "failed"),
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
def test_a_database_that_says_it_cannot_serve_has_failed(answer: bytes, failed: bool) -> None:
    driver = EngineDriver([])
    driver.client(GET)
    driver.service(answer)
    assert ends(driver) == [(1, failed)]


@pytest.mark.parametrize("error", ["readonly", "loading", "oom", "clusterdown", "masterdown", "noreplicas", "busy"])
def test_so_has_one_for_which_a_fault_says_that(error: str) -> None:
    driver = EngineDriver([fault("redis_error", error=error)])
    driver.client(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\nb\r\n")
    assert ends(driver) == [(1, 1)]
