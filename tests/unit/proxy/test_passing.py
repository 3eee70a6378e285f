"""What passes before it is looked at: it is counted as if it had not, and a fault that begins finds its place."""

from __future__ import annotations

import random

import pytest

from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.engine.toxic import TrafficFault
from raftchaos.proxy.protocols.http1.parser import match_complete_request, match_complete_response
from raftchaos.proxy.runtime.fast_path import MAX_BATCH_PAIRS
from tests.support.proxy.engine_driver import EngineDriver, fault

GET = b"GET /a HTTP/1.1\r\nHost: x\r\n\r\n"
POST = b"POST /b HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nUser-Agent: me\r\n\r\nabc"
UPGRADE = b"GET / HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 2\r\n\r\nhi"
CHUNKED = b"HTTP/1.1 500 Oh\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n"
NOT_REQUESTS = [
    GET[:-1],
    GET + GET,
    GET + GET[:5],
    POST[:-1],
    POST + b"x",
    UPGRADE,
    b"\x16\x03\x01abc",
    b"HEAD / HTTP/1.1\r\nHost: x\r\n\r\n",
    b"CONNECT x:1 HTTP/1.1\r\nHost: x\r\n\r\n",
    b"GET / HTTP/1.1\r\nX: a\n\r\n\r\n",
    b"GET / HTTP/1.1\r\nX: a\r\n b\r\n\r\n",
    b"GET / HTTP/1.1\r\nX: \0\r\n\r\n",
    b"GET / HTTP/1.1\r\nContent-Length : 3\r\n\r\n",
    b"GET / HTTP/1.1\r\n\0Content-Length: 3\r\n\r\n",
    b"POST / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 3\r\n\r\nabc",
    b"POST / HTTP/1.1\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    b"POST / HTTP/1.1\r\nContent_Length: 1\r\n\r\n0",
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
]
NOT_RESPONSES = [
    OK[:-1],
    OK + b"x",
    OK + OK,
    CHUNKED,
    b"HTTP/1.1 100 Continue\r\n\r\n",
    b"HTTP/1.1 200 OK\r\n\r\nuntil the end",
    b"HTTP/1.1 204 No\r\nContent-Length: 2\r\n\r\nhi",
    b"HTTP/1.1 101 Switching\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
    b"+OK ready\r\n",
]


def test_only_a_whole_usual_request_is_one() -> None:
    assert match_complete_request(GET) == b"GET /a"
    assert match_complete_request(POST) == b"POST /b"
    assert [data for data in NOT_REQUESTS if match_complete_request(data) is not None] == []


def test_only_a_whole_final_response_is_one() -> None:
    assert match_complete_response(OK) == 200
    assert match_complete_response(b"HTTP/1.1 304 Not Modified\r\nContent-Length: 7\r\nETag: a\r\n\r\n") == 304
    assert [data for data in NOT_RESPONSES if match_complete_response(data)] == []


def test_requests_pass_again_after_a_response_that_announced_chunks_and_had_no_body() -> None:
    driver = EngineDriver()
    head = b"HEAD / HTTP/1.1\r\nHost: x\r\n\r\n"
    for asked, told in [(head, b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"), (GET, OK)]:
        driver.client(asked)
        driver.service(told)
        driver.catch_up()
    assert driver.passing.is_idle


class Seen(EngineDriver):
    """A connection of which the engine sees everything at once."""

    def data(self, direction: int, data: bytes) -> None:
        self.follow(direction, data)


@pytest.mark.parametrize("seed", range(40))
def test_whatever_has_passed_a_fault_finds_the_same_as_if_it_had_been_followed(seed: int) -> None:
    chance = random.Random(seed)
    usual = 0.97 if seed % 2 else 0.6
    pair = EngineDriver(), Seen()
    for _ in range(chance.randrange(3 * MAX_BATCH_PAIRS)):
        asked = chance.choice([GET, POST] if chance.random() < usual else NOT_REQUESTS)
        told = OK if chance.random() < usual else chance.choice(NOT_RESPONSES)
        turns = [(UPSTREAM, asked), (DOWNSTREAM, told)]
        if chance.random() > usual:
            place = chance.randrange(1, len(told))
            turns[1:] = [(DOWNSTREAM, told[:place]), (DOWNSTREAM, told[place:])]
        if chance.random() > usual:
            chance.shuffle(turns)
        for driver in pair:
            driver.now += 0.001
            for direction, data in turns:
                driver.data(direction, data)
    if chance.random() < 0.5:
        for driver in pair:
            driver.client(GET)  # is under way when the fault begins
    found = []
    for driver in pair:
        error = fault("http_error", statusCode=503)
        driver.set_faults(error)
        for data in (OK, GET, GET):
            driver.data(DOWNSTREAM if data is OK else UPSTREAM, data)
        driver.engine.on_abort()
        cell = driver.folding.close_second(1_700_000_000, {})
        found.append((driver.sent, driver.shut, driver.over, error.effect.report(), driver.stats.requests, cell.counts))
    assert found[0] == found[1]


ON_BYTES: list[tuple[str, dict[str, object]]] = [
    ("latency", {"latencyMs": 7}),
    ("latency", {"latencyMs": 7, "jitterMs": 9, "direction": "both"}),
    ("latency", {"latencyMs": 3, "direction": "upstream"}),
    ("bandwidth", {"kilobytesPerSecond": 9, "direction": "both"}),
    ("slicer", {"averageBytes": 50, "delayMs": 2}),
    ("corrupt", {"rate": 0.01}),
    ("corrupt", {"rate": 0.3, "mode": "truncation"}),
    ("slow_close", {"delayMs": 13}),
    ("reset_peer", {"afterMs": 701}),
    ("limit_data", {"limitBytes": 2000}),
]


def summed(driver: EngineDriver) -> tuple[object, ...]:
    """The cell of the second that is over, without the single requests that it has picked."""
    cell = driver.cell()
    return cell.counts, {name: found.counts for name, found in cell.latencies.items()}, cell.waiting


def shaped(driver: EngineDriver, seed: int) -> tuple[object, ...]:
    """All that can be seen of a connection on which faults come and go, and anything happens at any time."""
    chance = random.Random(seed)
    usual = 0.98 if seed % 2 else 0.85
    first = chance.choice([b"", b"", b"\x00", b"\x16\x03"])  # of each message: HTTP, an unknown protocol, TLS
    faults: list[TrafficFault] = []
    cells = []
    for turn in range(120):
        if not turn or chance.random() > usual:
            more = [fault(kind, **given) for kind, given in chance.sample(ON_BYTES, chance.choice([0, 1, 1, 1, 2]))]
            driver.set_faults(*faults[-1:] * (chance.random() < 0.3), *more)
            faults += more
        if driver.over is not None:
            break
        if chance.random() > usual:
            cells.append(summed(driver))
        direction = turn % 2 if chance.random() < 0.99 else chance.randrange(2)
        odd = chance.random() < 0.02
        messages = (NOT_RESPONSES if odd else [OK]) if direction else (NOT_REQUESTS if odd else [GET, POST])
        driver.data(direction, first + chance.choice(messages))
        driver.advance(0.03 if chance.random() < usual else 0.0011)
    if driver.over is None:
        driver.eof(chance.randrange(2))
        driver.advance(1)
    driver.engine.on_abort()
    effects = [one.effect.report() for one in faults]
    return driver.sent, driver.shut, driver.over, effects, driver.stats.report(), cells, summed(driver)


@pytest.mark.parametrize("seed", range(80))
def test_what_is_shaped_without_the_engine_arrives_and_counts_as_with_it(seed: int) -> None:
    fast = EngineDriver()
    seen = Seen()
    assert shaped(fast, seed) == shaped(seen, seed)
    assert set(fast.times) <= set(seen.times)


def test_usual_messages_under_a_delay_do_not_reach_the_engine() -> None:
    driver = EngineDriver([fault("latency", latencyMs=5)])
    for _ in range(3):
        driver.client(GET)
        driver.service(OK)
        held = driver.budget.queued_bytes
        driver.advance(0.006)
    assert (held, driver.sent[DOWNSTREAM]) == (0, 3 * OK)
