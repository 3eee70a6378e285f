"""Tests of telling reads from all else in the bytes of a client."""

import contextlib
import ssl

import pytest

from raftchaos.capture.traffic import TrafficKind
from raftchaos.capture.traffic_reader import Sent, TrafficReader

GET = b"GET /rates HTTP/1.1\r\nHost: Bank.example:8080\r\n\r\n"
POST = b"POST /pay HTTP/1.1\r\nhost: bank.example\r\nContent-Length: 2\r\n\r\n{}"
READ = Sent(TrafficKind.READ, "bank.example")
WRITE = Sent(TrafficKind.WRITE, "bank.example")
UNREAD = Sent(TrafficKind.UNREAD)


def client_hello(host: str | None) -> bytes:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname=host).do_handshake()
    return outgoing.read()


HELLO = client_hello("bank.example")
ENCRYPTED = Sent(TrafficKind.ENCRYPTED, "bank.example")
CASES = {
    "a write after a read": ([GET, POST, GET], [READ, WRITE, READ]),
    "pipelined requests": ([GET + POST], [READ, WRITE]),
    "a head in parts": ([GET[:7], GET[7:30], GET[30:]], [READ]),
    "a body that looks like a write": (
        [b"GET / HTTP/1.1\r\nContent-Length: %d\r\n\r\n" % len(POST), POST],
        [Sent(TrafficKind.READ)],
    ),
    "a WebSocket": ([GET, b"\x81\x82data"], [READ, Sent(TrafficKind.UNREAD, "bank.example")]),
    "an endless head": ([GET[:-2], b"x" * 70_000], [UNREAD]),
    "a URL for a proxy": (
        [b"PUT http://ann@bank.example/ HTTP/1.1\r\n\r\n"],
        [Sent(TrafficKind.WRITE, "bank.example", 80)],
    ),
    "a tunnel": ([b"CONNECT [fd00::1]:8443 HTTP/1.1\r\n\r\n", GET], [Sent(TrafficKind.ENCRYPTED, "fd00::1", 8443)] * 2),
    "HTTP/2": ([b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"], [UNREAD]),
    "TLS": ([HELLO[:50], HELLO[50:], GET], [ENCRYPTED] * 2),
    "TLS without a name": ([client_hello(None)], [UNREAD]),
    "PostgreSQL with TLS": ([bytes.fromhex("0000000804d2162f"), HELLO], [ENCRYPTED]),
    "a test of a mail server": ([b"ehlo shop\r\n", b"NOOP\r\n", b"QUIT\r\n"], []),
    "a mail": ([b"ehlo shop\r\n", b"ma", b"il from:<shop@example.org>\r\n"], [Sent(TrafficKind.MAIL)]),
    "STARTTLS": ([b"EHLO shop\r\n", b"STARTTLS\r\n", HELLO], [ENCRYPTED]),
    "Redis": ([b"*1\r\n$4\r\nPING\r\n"], [UNREAD]),
    "a text protocol": ([b"GET key\r\n"], [UNREAD]),
}


@pytest.mark.parametrize(("chunks", "expected"), CASES.values(), ids=CASES)
def test_what_a_client_sends_is_classified(chunks: list[bytes], expected: list[Sent]) -> None:
    reader = TrafficReader()
    assert [sent for chunk in chunks for sent in reader.feed(chunk)] == expected
