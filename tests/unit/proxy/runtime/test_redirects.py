"""Tests of the moment at which a connection is idle at the end of its redirect."""

import struct

import pytest
from pamqp.commands import Basic

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.engine.engine import Engine
from raftchaos.proxy.measurement.counters import ProxyCounters
from raftchaos.proxy.protocols.base import SessionState
from raftchaos.proxy.runtime.aggregator import TrafficAggregator
from raftchaos.proxy.runtime.redirects import Pause, is_idle
from raftchaos.proxy.toxics.delay_queue import BufferBudget
from tests.support.protocols.amqp_wire import delivery, encode, opening, publish

HTTP2_START = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HTTP2_SETTINGS = b"\0\0\0\4\0\0\0\0\0"
MONGODB_PING = bytes(5) + b"\x0f\0\0\0\x10ping\0\1\0\0\0\0"
MONGODB_OK = bytes(5) + b"\x0d\0\0\0\x10ok\0\1\0\0\0\0"
EXCHANGES = {
    "http": (b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"),
    "http2": (
        HTTP2_START + HTTP2_SETTINGS + b"\0\0\3\1\5\0\0\0\1\x82\x84\x86",
        HTTP2_SETTINGS + b"\0\0\1\1\5\0\0\0\1\x88",
    ),
    "redis": (b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n", b"$2\r\nok\r\n"),
    "kafka": (struct.pack("!IHHIH4s", 14, 18, 0, 1, 4, b"shop"), struct.pack("!IIHI", 10, 1, 0, 0)),
    "mongodb": (
        struct.pack("<4I", 16 + len(MONGODB_PING), 1, 0, 2013) + MONGODB_PING,
        struct.pack("<4I", 16 + len(MONGODB_OK), 2, 1, 2013) + MONGODB_OK,
    ),
}


@pytest.mark.parametrize("protocol", EXCHANGES)
def test_a_session_is_in_use_until_the_last_byte_of_the_response(protocol: str) -> None:
    request, response = EXCHANGES[protocol]
    engine = Engine(ProxyCounters(TrafficAggregator().counters_for("shop")), BufferBudget())
    engine.on_open([], 1.0)
    states = [engine.session_state]
    for direction, data in ((UPSTREAM, request), (DOWNSTREAM, response[:-1]), (DOWNSTREAM, response[-1:])):
        engine.on_data(direction, data, 1.0)
        states.append(engine.session_state)
    assert states == [SessionState.UNKNOWN, SessionState.IN_USE, SessionState.IN_USE, SessionState.IDLE]


@pytest.mark.parametrize(
    ("state", "pause", "is_idle_at_first", "is_idle_later"),
    [
        (SessionState.IDLE, Pause(0.0, follows_response=True), False, True),
        (SessionState.IDLE, Pause(0.1, follows_response=False), True, True),
        (SessionState.IN_USE, Pause(3600.0, follows_response=True), False, False),
        (SessionState.UNKNOWN, Pause(2.0, follows_response=True), False, True),
        (SessionState.UNKNOWN, Pause(60.0, follows_response=True), True, True),
        (SessionState.UNKNOWN, Pause(3600.0, follows_response=False), False, False),
    ],
)
def test_a_longer_pause_is_preferred(
    state: SessionState, pause: Pause, is_idle_at_first: bool, is_idle_later: bool
) -> None:
    assert is_idle(state, pause, needs_long_pause=True) == is_idle_at_first
    assert is_idle(state, pause, needs_long_pause=False) == is_idle_later


def test_an_amqp_publish_awaits_its_confirm_even_without_a_fault() -> None:
    engine = Engine(ProxyCounters(TrafficAggregator().counters_for("shop")), BufferBudget())
    engine.on_open([], 1.0)
    for direction, data in (*opening(confirms=True), (UPSTREAM, publish() * 2)):
        engine.on_data(direction, data, 1.0)
    states = [engine.session_state]
    for tag in (1, 2):
        engine.on_data(DOWNSTREAM, encode(Basic.Ack(tag)), 1.0)
        states.append(engine.session_state)
    assert states == [SessionState.IN_USE, SessionState.IN_USE, SessionState.IDLE]


@pytest.mark.parametrize(
    "replies",
    [[Basic.Ack(2), Basic.Reject(1)], [Basic.Ack(1), Basic.Nack(2, multiple=True)], [Basic.Ack(0, multiple=True)]],
)
def test_an_amqp_consumer_is_in_use_until_it_has_settled_each_delivery(
    replies: list[Basic.Ack | Basic.Nack | Basic.Reject],
) -> None:
    engine = Engine(ProxyCounters(TrafficAggregator().counters_for("shop")), BufferBudget())
    engine.on_open([], 1.0)
    for direction, data in opening(confirms=True):
        engine.on_data(direction, data, 1.0)
    for tag in (1, 2):
        engine.on_data(DOWNSTREAM, delivery(tag), 1.0)
    for reply in replies:
        assert engine.session_state is SessionState.IN_USE
        engine.on_data(UPSTREAM, encode(reply), 1.0)
    assert engine.session_state is SessionState.IDLE
