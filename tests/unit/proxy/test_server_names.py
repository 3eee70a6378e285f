"""Faults for the connections to one host, by the name in the client's TLS handshake: nobody needs a certificate."""

from __future__ import annotations

import ssl

import pytest

from raftchaos.proxy.engine.commands import UPSTREAM, Reset
from raftchaos.proxy.tls.sni import parse_server_name
from tests.support.proxy.engine_driver import OPAQUE_DATA, EngineDriver, fault

ANSWER = b"\x16\x03\x03\x00\x04\x02\x00\x00\x00"
"""The beginning of what a service says."""


def hello(name: str | None, *protocols: str) -> bytes:
    """What Python's ssl says first."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.set_alpn_protocols(list(protocols))
    sent = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname=name).do_handshake()
    return sent.read()


def in_records(said: bytes, size: int) -> bytes:
    """The same message in records of this size."""
    parts = [said[at : at + size] for at in range(5, len(said), size)]
    return b"".join(said[:3] + len(part).to_bytes(2) + part for part in parts)


def test_the_name_is_read_as_soon_as_the_greeting_is_complete() -> None:
    said = hello("API.Stripe.com", "h2", "http/1.1")
    for sent in (said, in_records(said, 50)):
        assert parse_server_name(sent) == "api.stripe.com"
        assert {parse_server_name(sent[:end]) for end in range(len(sent))} == {None}
    assert parse_server_name(hello(None)) == ""
    asked = bytes.fromhex("0000000804d2162f")  # by a client of PostgreSQL
    assert parse_server_name(asked) is None
    assert parse_server_name(asked + said) == "api.stripe.com"


def test_what_is_no_greeting_names_nobody_and_a_long_one_is_not_waited_for() -> None:
    assert parse_server_name(b"GET / HTTP/1.1\r\n") == ""
    assert parse_server_name(OPAQUE_DATA) == ""
    said = hello("api.stripe.com")
    assert parse_server_name(said[:3] + b"\xff\xff" + said[5:6] + b"\xff\xff\xff" + bytes(9_000)) is None
    assert parse_server_name(said[:3] + b"\xff\xff" + said[5:6] + b"\xff\xff\xff" + bytes(17_000)) == ""
    for at in range(5, len(said)):  # whatever is wrong in it
        parse_server_name(said[:at] + b"\xff" + said[at + 1 :])


@pytest.mark.parametrize("cut", [None, 1, 70])
def test_only_connections_to_that_host_are_touched(cut: int | None) -> None:
    for name, wanted, touched in (
        ("api.stripe.com", "api.stripe.com", True),
        ("api.stripe.com", "*.Stripe.com", True),
        ("api.stripe.com", ["a.test", "api.stripe.com"], True),
        ("stripe.com", "*.stripe.com", False),
        ("api.stripe.com.evil.test", "api.stripe.com", False),
        (None, "*", False),
    ):
        reset = fault("reset_peer", probability=1, match={"host": wanted})
        driver = EngineDriver([reset])
        said = hello(name)
        for part in filter(None, (said[:cut], b"" if cut is None else said[cut:])):
            driver.client(part)
        assert (driver.over is Reset) is touched, (name, wanted)
        assert reset.effect.report().get("unmatched", 0) == (not touched)
        if touched and cut is None:
            assert driver.sent[0] == b"", "the service has seen nothing of it"
        elif not touched:
            assert driver.sent[0] == said


def test_a_fault_finds_the_connections_of_a_pool_by_what_they_said_long_ago() -> None:
    for name, touched in (("api.stripe.com", True), ("api.other.com", False)):
        driver = EngineDriver()
        driver.client(hello(name)[:100])
        driver.client(hello(name)[100:])
        driver.service(ANSWER)
        driver.client(OPAQUE_DATA)
        driver.set_faults(fault("reset_peer", probability=1, match={"host": "api.stripe.com"}))
        assert (driver.over is Reset) is touched


def test_who_speaks_no_tls_does_not_match() -> None:
    refused = fault("connection_refused", match={"host": "*"})
    for said in (b"GET / HTTP/1.1\r\nHost: api.stripe.com\r\n\r\n", OPAQUE_DATA):
        driver = EngineDriver([refused])
        driver.service(b"220 hello\r\n") if said == OPAQUE_DATA else None
        driver.client(said)
        assert driver.sent[UPSTREAM] == said
        assert driver.engine.is_passive, "it is relayed as if there was no fault"
    assert refused.effect.report() == {"touched": 0, "unmatched": 2}


def test_the_handshake_itself_is_late_and_a_new_connection_is_refused() -> None:
    match = {"host": "api.stripe.com"}
    driver = EngineDriver([fault("latency", latencyMs=500, direction="upstream", match=match)])
    driver.client(hello("api.stripe.com"))
    driver.advance(0.4)
    assert driver.sent[UPSTREAM] == b""
    driver.advance(0.2)
    driver.service(ANSWER)
    assert driver.sent == [driver.sent[UPSTREAM], ANSWER]
    assert driver.sent[UPSTREAM].startswith(b"\x16")
    driver.set_faults(fault("connection_refused", match=match))
    assert driver.over is None, "open connections stay"
    driver = EngineDriver([fault("connection_refused", match=match)])
    driver.client(hello("api.stripe.com"))
    assert driver.over is Reset
