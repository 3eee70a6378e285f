"""Tests of faults that match the server name (SNI) in a client's TLS handshake, which needs no certificate."""

import ssl

import pytest

from raftchaos.proxy.commands import UPSTREAM, Reset
from raftchaos.proxy.wire.client_hello import parse_server_name
from tests.support.proxy.engine_driver import OPAQUE_DATA, EngineDriver, fault

SERVER_HELLO = b"\x16\x03\x03\x00\x04\x02\x00\x00\x00"
"""The beginning of a ServerHello."""


def client_hello(name: str | None, *protocols: str) -> bytes:
    """Return the ClientHello that Python's `ssl` sends."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.set_alpn_protocols(list(protocols))
    sent = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname=name).do_handshake()
    return sent.read()


def in_records(message: bytes, size: int) -> bytes:
    """Return the same message, split into TLS records of this size."""
    parts = [message[offset : offset + size] for offset in range(5, len(message), size)]
    return b"".join(message[:3] + len(part).to_bytes(2) + part for part in parts)


def test_the_name_is_read_as_soon_as_the_client_hello_is_complete() -> None:
    message = client_hello("API.Stripe.com", "h2", "http/1.1")
    for sent in (message, in_records(message, 50)):
        assert parse_server_name(sent) == "api.stripe.com"
        assert {parse_server_name(sent[:end]) for end in range(len(sent))} == {None}
    assert parse_server_name(client_hello(None)) == ""
    ssl_request = bytes.fromhex("0000000804d2162f")  # This is the SSLRequest of a PostgreSQL client.
    assert parse_server_name(ssl_request) is None
    assert parse_server_name(ssl_request + message) == "api.stripe.com"


def test_other_data_has_no_name_and_an_oversized_hello_is_not_awaited() -> None:
    assert parse_server_name(b"GET / HTTP/1.1\r\n") == ""
    assert parse_server_name(OPAQUE_DATA) == ""
    message = client_hello("api.stripe.com")
    assert parse_server_name(message[:3] + b"\xff\xff" + message[5:6] + b"\xff\xff\xff" + bytes(9_000)) is None
    assert parse_server_name(message[:3] + b"\xff\xff" + message[5:6] + b"\xff\xff\xff" + bytes(17_000)) == ""
    for offset in range(5, len(message)):  # A corrupt byte at any offset must not raise.
        parse_server_name(message[:offset] + b"\xff" + message[offset + 1 :])


@pytest.mark.parametrize("cut", [None, 1, 70])
def test_only_connections_to_the_matching_host_are_affected(cut: int | None) -> None:
    for name, host_pattern, is_affected in (
        ("api.stripe.com", "api.stripe.com", True),
        ("api.stripe.com", "*.Stripe.com", True),
        ("api.stripe.com", ["a.test", "api.stripe.com"], True),
        ("stripe.com", "*.stripe.com", False),
        ("api.stripe.com.evil.test", "api.stripe.com", False),
        (None, "*", False),
    ):
        reset = fault("reset_peer", probability=1, match={"host": host_pattern})
        driver = EngineDriver([reset])
        message = client_hello(name)
        for part in filter(None, (message[:cut], b"" if cut is None else message[cut:])):
            driver.client(part)
        assert (driver.over is Reset) is is_affected, (name, host_pattern)
        assert reset.effect.report().get("unmatched", 0) == (not is_affected)
        if is_affected and cut is None:
            assert driver.sent[0] == b"", "the service has seen nothing of it"
        elif not is_affected:
            assert driver.sent[0] == message


def test_a_fault_matches_pooled_connections_by_their_earlier_handshake() -> None:
    for name, is_affected in (("api.stripe.com", True), ("api.other.com", False)):
        driver = EngineDriver()
        driver.client(client_hello(name)[:100])
        driver.client(client_hello(name)[100:])
        driver.service(SERVER_HELLO)
        driver.client(OPAQUE_DATA)
        driver.set_faults(fault("reset_peer", probability=1, match={"host": "api.stripe.com"}))
        assert (driver.over is Reset) is is_affected


def test_a_connection_without_tls_does_not_match() -> None:
    refused = fault("connection_refused", match={"host": "*"})
    for first_bytes in (b"GET / HTTP/1.1\r\nHost: api.stripe.com\r\n\r\n", OPAQUE_DATA):
        driver = EngineDriver([refused])
        driver.service(b"220 hello\r\n") if first_bytes == OPAQUE_DATA else None
        driver.client(first_bytes)
        assert driver.sent[UPSTREAM] == first_bytes
        assert driver.engine.is_passive, "it is relayed as if there was no fault"
    assert refused.effect.report() == {"affected": 0, "unmatched": 2}


def test_the_handshake_itself_is_late_and_a_new_connection_is_refused() -> None:
    match = {"host": "api.stripe.com"}
    driver = EngineDriver([fault("latency", latencyMs=500, direction="upstream", match=match)])
    driver.client(client_hello("api.stripe.com"))
    driver.advance(0.4)
    assert driver.sent[UPSTREAM] == b""
    driver.advance(0.2)
    driver.service(SERVER_HELLO)
    assert driver.sent == [driver.sent[UPSTREAM], SERVER_HELLO]
    assert driver.sent[UPSTREAM].startswith(b"\x16")
    driver.set_faults(fault("connection_refused", match=match))
    assert driver.over is None, "open connections stay"
    driver = EngineDriver([fault("connection_refused", match=match)])
    driver.client(client_hello("api.stripe.com"))
    assert driver.over is Reset
