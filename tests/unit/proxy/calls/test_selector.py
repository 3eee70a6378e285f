"""Tests of the parameter `call`, which selects the same notion of a call in every protocol."""

import pytest

from raftchaos.common.errors import RaftchaosError
from raftchaos.proxy.catalog import PROXY_FAULTS
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Reset
from raftchaos.proxy.protocols.http_calls import http_call_name
from raftchaos.proxy.results.coverage import Coverage, Miss, MissCause
from tests.support.proxy.conversations import (
    CONVERSATIONS,
    HTTP,
    HTTP_OK,
    REDIS,
    TLS,
    Conversation,
    http_request,
    redis_command,
)
from tests.support.proxy.engine_driver import EngineDriver, fault

every_protocol = pytest.mark.parametrize("conversation", CONVERSATIONS, ids=lambda conversation: conversation.protocol)


@every_protocol
def test_latency_delays_each_call_once(conversation: Conversation) -> None:
    latency = fault("latency", latencyMs=1000, call={})
    driver = conversation.connect(latency)
    for request, reply in zip(conversation.requests, conversation.replies, strict=True):
        driver.client(request)
        driver.service(reply[:-1])
        driver.service(reply[-1:])
        driver.advance(0.5)
        assert not driver.sent[DOWNSTREAM]
        driver.advance(0.5)
        assert driver.sent[DOWNSTREAM] == reply
        driver.sent = [b"", b""]
    effect = latency.effect.report()
    assert (effect["affected"], effect["delayedMs"]) == (3, 3000)


def test_a_failover_leaves_only_the_open_connections_read_only() -> None:
    demotion = fault("redis_error", error="readonly", onlyOpenConnections=True)
    write = redis_command(b"SET", b"a", b"1")
    old = REDIS.connect(demotion)
    old.client(write)
    assert not old.sent[UPSTREAM].endswith(write)
    new = EngineDriver([demotion])
    new.client(redis_command(b"PING"))
    new.set_faults(demotion, fault("latency", probability=0))
    new.client(write)
    assert new.sent[UPSTREAM].endswith(write)


def test_after_names_the_previous_call_even_from_before_the_fault() -> None:
    driver = REDIS.connect(fault("redis_error", error="readonly", call={"name": "get", "after": "PING"}))
    driver.client(redis_command(b"GET", b"a") + redis_command(b"GET", b"b"))
    assert driver.sent[UPSTREAM] == redis_command(b"GET", b"b")
    assert driver.sent[DOWNSTREAM].startswith(b"-READONLY")


@pytest.mark.parametrize(
    ("pattern", "expected"), [("GET /users/*", [True, False]), ("get /users*", [True, True]), ("* /a", [False, False])]
)
def test_a_wildcard_that_is_a_path_segment_matches_one_segment(pattern: str, expected: list[bool]) -> None:
    reset = fault("reset_peer", call={"name": pattern})
    drivers = [EngineDriver([reset]), EngineDriver([reset])]
    drivers[0].client(http_request("GET /users/1"))
    drivers[1].client(http_request("GET /users/1/orders"))
    assert [driver.over is Reset for driver in drivers] == expected


@pytest.mark.parametrize("kind", PROXY_FAULTS)
def test_no_fault_affects_calls_that_it_does_not_select(kind: str) -> None:
    if kind in ("connection_limit", "connection_refused", "slow_close", "tls_handshake", "websocket"):
        with pytest.raises(RaftchaosError, match="call"):
            fault(kind, call={"name": "NEVER"})
        return
    unused_fault = fault(kind, call={"name": "NEVER"})
    for conversation in CONVERSATIONS:
        driver = conversation.connect(unused_fault)
        conversation.call(driver, 0)
        assert driver.sent == [conversation.requests[0], conversation.replies[0]]
    assert unused_fault.effect.report()["affected"] == 0


def test_a_named_call_may_be_hidden_by_tls() -> None:
    reset = fault("reset_peer", call={"name": "COMMIT"})
    TLS.call(TLS.connect(reset), 0)
    assert Coverage.from_effect(reset.effect.report()) == Coverage(0, 0, (Miss(MissCause.TLS, 1),))


def test_an_upload_gets_its_interim_response_before_the_reply_is_lost() -> None:
    driver = HTTP.connect(fault("lose_reply"))
    driver.client(http_request("PUT /file", "Expect: 100-continue", body=b"x")[:-1])
    driver.service(b"HTTP/1.1 100 Continue\r\n\r\n")
    driver.client(b"x")
    driver.service(HTTP_OK)
    assert (driver.over, driver.sent[DOWNSTREAM]) == (Reset, b"HTTP/1.1 100 Continue\r\n\r\n")


def test_half_open_silences_only_connections_that_were_open() -> None:
    half_open = fault("half_open")
    used = REDIS.connect(half_open)
    idle = REDIS.connect(half_open)
    new = EngineDriver([half_open])
    REDIS.call(used, 0)
    REDIS.call(new, 0)
    used.advance(600)
    assert (used.over, new.sent[DOWNSTREAM]) == (None, REDIS.replies[0])
    for driver in (used, idle, new):
        driver.set_faults()
    assert [driver.over for driver in (used, idle, new)] == [Reset, None, None]
    assert used.sent == [b"", b""]
    assert half_open.effect.report()["affected"] == 1


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/v1/charges/ch_3a", "/v1/charges/*"),
        ("/users/a@example.com/", "/users/*/"),
        ("/bot1:AAb/send", "/*/send"),
        ("/getUserProfileById/qWZxkPLmaRTyuVBnoKsdHJce", "/getUserProfileById/*"),
    ],
)
def test_http_names_have_no_values(path: str, expected: str) -> None:
    assert http_call_name("GET", path) == f"GET {expected}"
