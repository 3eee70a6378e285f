"""Tests of the proxies behind an exploration's entry: a trial affects one request, a global fault all of them."""

from __future__ import annotations

import contextlib
from typing import Any

import pytest
from h2.exceptions import StreamClosedError

from raftchaos import limits
from raftchaos.core.explore.messages import Assignment, InjectionCounts, ProxyObservation
from raftchaos.model.faults.catalog import FAULTS
from raftchaos.model.faults.proxy import ALL_PROXY_FAULTS, INTERNAL_FAULTS, PROXY_FAULTS
from raftchaos.model.faults.proxy.explore import GLOBAL_FAULT_TYPES, PER_REQUEST_TYPES, validate_candidate
from raftchaos.proxy.engine.commands import DOWNSTREAM, UPSTREAM, Close, Reset
from raftchaos.proxy.faults.explore import Explore
from tests.support.protocols.grpc_wire import GrpcDriver, is_intact_echo
from tests.support.protocols.redis_wire import COMMAND_DENIED, redis_command
from tests.support.proxy.engine_driver import OPAQUE_DATA, EngineDriver
from tests.support.proxy.exploration_driver import NOW, OK, candidate, connection, exchange, explore, get, trial_token

SET = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\nb\r\n"
HARMFUL_PARAMETERS: dict[str, dict[str, Any]] = {"http_abort": {"afterBytes": 1}, "http_modify": {"statusCode": 500}}


def send_request(driver: EngineDriver, *lines: str) -> bytes:
    """Send a request and return what the client receives at once. The service answers all that reaches it."""
    upstream_length, downstream_length = map(len, driver.sent)
    driver.client(get(*lines))
    if len(driver.sent[UPSTREAM]) > upstream_length and driver.over is None:
        driver.service(OK)
    return driver.sent[DOWNSTREAM][downstream_length:]


def test_the_explore_type_is_internal_and_rejects_unsuitable_candidates() -> None:
    assert {*ALL_PROXY_FAULTS} - {*FAULTS} == {*INTERNAL_FAULTS} == {"explore", "scan"}
    assert {*PROXY_FAULTS} - {*GLOBAL_FAULT_TYPES} >= {"connection_limit", "connection_refused", "tls_handshake"}
    for type_ in GLOBAL_FAULT_TYPES:
        explore("stock", candidate(type_, everybody=True))
    assert "everybody" in validate_candidate("redis_error", {}, is_global=False).requirement
    with pytest.raises(ValueError, match="without match"):
        explore("stock", candidate("latency", match={"path": "/"}))


@pytest.mark.parametrize("type_", PER_REQUEST_TYPES)
def test_a_trial_affects_only_its_own_request(type_: str) -> None:
    fault = explore("stock", candidate("http_error", "mail"), candidate(type_, **HARMFUL_PARAMETERS.get(type_, {})))
    harmless = [trial_token(1), trial_token(2, 0), trial_token(3, 1, seed=8), trial_token(4, 1)[:-1], "a=b"]
    driver = connection(fault)
    grpc = GrpcDriver(*fault.active_parts(NOW))
    for baggage in harmless:
        assert send_request(driver, f"baggage: {baggage}") == OK
    assert not fault.effect.report()["touched"]
    assert send_request(driver, f"baggage: a=b,{trial_token(5, 0, 1)}") != OK
    assert fault.effect.report()["touched"] == 1
    driver.advance(1)
    if type_ in ("latency", "http_error", "http_modify", "grpc"):
        assert send_request(driver) == OK
    with contextlib.suppress(StreamClosedError):  # The service learns that the call was aborted.
        grpc.unary(baggage=trial_token(5, 0, 1))
    assert not is_intact_echo(grpc.got[0][1], b"q")
    assert fault.effect.report()["touched"] == 2
    for baggage in harmless:
        assert is_intact_echo(grpc.unary(baggage=baggage), b"q")
    report = exchange(fault, None, NOW)
    assert (report.proxies[0].trial_numbers, report.proxies[0].grpc_calls) == ((1, 2, 5, 5, 1, 2), 6)
    assert [(counts.fault, counts.effect_count) for counts in report.injection_counts] == [(1, 2)]


@pytest.mark.parametrize(
    "ineffective",
    [
        candidate("http_modify", removeHeaders=["ETag"]),
        candidate("http_abort", afterBytes=100, ending="stall"),
    ],
)
def test_a_fault_that_left_a_request_unchanged_is_reported(ineffective: Any) -> None:
    fault = explore("stock", ineffective)
    assert send_request(connection(fault), f"baggage: {trial_token(1, 0)}") == OK
    assert exchange(fault, None, NOW).injection_counts == (InjectionCounts(0, 0, 1),)


def test_requests_tokens_and_other_protocols_are_counted() -> None:
    fault = explore("stock", look_only=True)
    driver = connection(fault)
    pool = connection(fault)
    pool.client(SET)
    for baggage in (trial_token(1, 0), trial_token(1, 0), "raftchaos=gone", "a=b"):
        assert send_request(driver, f"baggage: {baggage}") == OK
    assert exchange(fault, None, NOW).proxies == (ProxyObservation("stock", 4, 1, 1, (1, 1)),)
    pool.engine.on_abort()
    assert [exchange(fault, None, NOW).proxies[0].other_protocols for _ in range(2)] == [1, 0]


def test_a_delay_has_its_configured_length_and_ends_with_the_run() -> None:
    driver = connection(explore("stock", candidate("latency", latencyMs=3000.0)))
    send_request(driver, f"baggage: {trial_token(1, 0)}")
    driver.advance(5)
    assert driver.times[-1] == (NOW + 3, DOWNSTREAM, OK)
    send_request(driver, f"baggage: {trial_token(2, 0)}")
    driver.set_faults()
    assert driver.sent[DOWNSTREAM] == OK * 2


@pytest.mark.parametrize("pieces", [[OK], [OK[:-1], OK[-1:]]])
def test_a_delayed_response_announces_that_the_service_has_closed(pieces: list[bytes]) -> None:
    driver = connection(explore("stock", candidate("latency", latencyMs=3000.0)))
    driver.client(get(f"baggage: {trial_token(1, 0)}"))
    for piece in pieces:
        driver.service(piece)
    driver.advance(2)
    driver.eof(DOWNSTREAM)
    driver.advance(1)
    assert driver.sent[DOWNSTREAM] == OK.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n")
    assert (driver.shut[DOWNSTREAM], driver.budget.queued_bytes) == (True, 0)


def test_a_reset_comes_before_the_service_sees_the_request() -> None:
    driver = connection(explore("stock", candidate("reset_peer", afterMs=200.0)))
    send_request(driver, f"baggage: {trial_token(1, 0)}")
    driver.advance(0.19)
    assert driver.over is None
    driver.advance(0.02)
    assert (driver.over, driver.sent) == (Reset, [b"", b""])


@pytest.mark.parametrize("client_leaves", [True, False])
@pytest.mark.parametrize("hanging", [candidate("blackhole"), candidate("http_abort", ending="stall", afterBytes=0)])
def test_the_connection_of_a_hanging_request_is_closed_eventually(hanging: Any, client_leaves: bool) -> None:
    driver = connection(explore("stock", hanging))
    send_request(driver, f"baggage: {trial_token(1, 0)}")
    driver.advance(limits.MAX_TRIAL_HANG_SECONDS - 1)
    assert driver.over is None
    driver.eof(UPSTREAM) if client_leaves else driver.advance(1)
    assert (driver.over, driver.budget.queued_bytes) == (Close, 0)


@pytest.mark.parametrize(("status", "code"), [(503, "14"), (429, "8"), (504, "4"), (418, "2")])
def test_an_http_error_maps_to_the_matching_grpc_status(status: int, code: str) -> None:
    grpc = GrpcDriver(*explore("stock", candidate("http_error", statusCode=status)).active_parts(NOW))
    assert grpc.unary(baggage=trial_token(1, 0)).head["grpc-status"] == code


def test_a_late_error_is_late_over_grpc_too_and_the_service_never_sees_its_call() -> None:
    grpc = GrpcDriver(*explore("stock", candidate("http_error", statusCode=503, delayMs=2000.0)).active_parts(NOW))
    late = grpc.unary(baggage=trial_token(1, 0))
    grpc.driver.advance(1.9)
    assert is_intact_echo(grpc.unary(), b"q")
    assert not late.head
    grpc.driver.advance(0.2)
    assert is_intact_echo(grpc.unary(), b"q")
    assert (late.head["grpc-status"], len(grpc.got[1]), grpc.driver.budget.queued_bytes) == ("14", 2, 0)


def test_an_external_upstream_does_not_get_the_trial_token() -> None:
    fault = explore("stock", candidate("latency"), upstream="https://api.example.com")
    driver = connection(fault)
    grpc = GrpcDriver(*fault.active_parts(NOW))
    assert send_request(driver, f"baggage: a=b,{trial_token(1, 0)}") == b""
    assert driver.sent[UPSTREAM] == get("baggage: a=b")
    assert is_intact_echo(grpc.unary(baggage=trial_token(2)), b"q")
    assert "baggage" not in grpc.got[1][1].head


def test_the_entry_may_have_candidates_of_its_own() -> None:
    driver = connection(explore("shop", candidate("http_error", "shop")))
    assert send_request(driver, f"baggage: {trial_token(1, 0)}") == OK


def set_global_fault(fault: Explore, index: int | None, *drivers: EngineDriver) -> int | None:
    previous = exchange(fault, Assignment(global_fault=index), NOW).global_fault
    for driver in drivers:
        driver.set_faults(*fault.active_parts(NOW))
    return previous


def test_a_global_error_fault_gives_each_protocol_its_own_error() -> None:
    fault = explore("stock", candidate("http_error", everybody=True))
    web = connection(fault)
    redis = connection(fault)
    plain = connection(fault)
    grpc = GrpcDriver(*fault.active_parts(NOW))
    redis.client(SET)
    assert send_request(web, f"baggage: {trial_token(1, 0)}") == OK, "a trial cannot select a global fault"
    set_global_fault(fault, 0, web, redis, plain, grpc.driver)
    plain.client(OPAQUE_DATA)
    assert send_request(web).startswith(b"HTTP/1.1 503")
    assert grpc.unary().head["grpc-status"] == "14"
    assert (redis.over, plain.over, plain.sent[UPSTREAM]) == (Reset, Reset, b"")
    assert set_global_fault(fault, None, web, grpc.driver) == 0
    assert send_request(web) == OK
    assert is_intact_echo(grpc.unary(), b"q")


def test_a_global_fault_lasts_as_long_as_assignments_name_it() -> None:
    fault = explore("stock", candidate("redis_error", everybody=True), candidate("http_error"))
    redis = connection(fault)
    assert [set_global_fault(fault, index, redis) for index in (1, 7, 0)] == [None] * 3, (
        "only global candidates can be activated"
    )
    parts = fault.active_parts(NOW)
    assert set_global_fault(fault, 0, redis) == 0
    assert fault.active_parts(NOW) == parts
    redis.client(SET)
    redis.service(COMMAND_DENIED)
    assert (redis.sent[UPSTREAM], redis.sent[DOWNSTREAM][:9]) == (redis_command("COMMAND"), b"-READONLY")
    assert exchange(fault, None, NOW).injection_counts == (InjectionCounts(0, 1, 0),)
    expiry = NOW + limits.TRIAL_LIFETIME
    assert (fault.next_switch_at(NOW), fault.active_parts(expiry)) == (pytest.approx(expiry), parts[:1])
    assert exchange(fault, Assignment(global_fault=0), expiry).global_fault is None, "it was interrupted"
