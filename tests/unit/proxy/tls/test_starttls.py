"""Tests of TLS negotiation within PostgreSQL and MySQL.

However the bytes are split, the server sees a client that never requested TLS.
"""

import contextlib
import random
import ssl

import pytest

from raftchaos.proxy.tls.starttls import StartTlsSession
from tests.support.protocols.mysql_wire import mysql_packet
from tests.support.protocols.postgresql_wire import READY_FOR_QUERY, STARTUP_MESSAGE
from tests.support.tls.server_certificates import write_certificate

SSL_REQUEST = b"\0\0\0\x08\x04\xd2\x16\x2f"


def greeting(tls: int) -> bytes:
    return mysql_packet(0, b"\x0a10.11.6\0" + b"id.." + b"saltsalt\0" + bytes([0xFE, 0xF7 | tls]) + bytes(20))


@pytest.fixture(scope="module")
def context(tmp_path_factory: pytest.TempPathFactory) -> ssl.SSLContext:
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server_context.load_cert_chain(*write_certificate(tmp_path_factory.mktemp("tls")))
    return server_context


class Client:
    """A TLS client whose data reaches the session in chunks of random size."""

    def __init__(self, context: ssl.SSLContext | None, seed: int) -> None:
        self.events = list[tuple[str, str]]()
        self.server = b""
        self._rng = random.Random(seed)
        self.session = StartTlsSession(context, lambda *event: self.events.append(event))
        client_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        client_context.check_hostname = False
        client_context.verify_mode = ssl.CERT_NONE
        self._in = ssl.MemoryBIO()
        self._out = ssl.MemoryBIO()
        self._tls = client_context.wrap_bio(self._in, self._out)

    def _split(self, data: bytes) -> list[bytes]:
        size = self._rng.choice([1, 3, 50, 5000])
        return [data[offset : offset + size] for offset in range(0, len(data), size)]

    def send(self, data: bytes) -> bytes:
        self.server += b"".join(map(self.session.from_client, self._split(data)))
        return self.session.take_client_output()

    def receive(self, data: bytes) -> bytes:
        return b"".join(map(self.session.from_server, self._split(data)))

    def handshake(self, prefix: bytes = b"") -> None:
        for _ in range(2):
            with contextlib.suppress(ssl.SSLWantReadError):
                self._tls.do_handshake()
            self._in.write(self.send(prefix + self._out.read()))
            prefix = b""

    def exchange(self, request: bytes, response: bytes) -> bytes:
        self._tls.write(request)
        self._in.write(self.send(self._out.read()) + self.receive(response))
        plaintext = b""
        with contextlib.suppress(ssl.SSLWantReadError):
            while True:
                plaintext += self._tls.read()
        return plaintext


@pytest.mark.parametrize("seed", range(8))
def test_tls_is_terminated(context: ssl.SSLContext, seed: int) -> None:
    postgresql = Client(context, seed)
    assert postgresql.send(SSL_REQUEST[:7] + b"\x30") + postgresql.send(SSL_REQUEST) == b"NS"
    postgresql.handshake()
    assert (postgresql.exchange(STARTUP_MESSAGE, READY_FOR_QUERY), postgresql.server) == (
        READY_FOR_QUERY,
        STARTUP_MESSAGE,
    )
    mysql = Client(context, seed)
    assert mysql.receive(greeting(0)) == greeting(8)
    mysql.handshake(mysql_packet(1, b"\1\x08" + bytes(30)))
    assert mysql.exchange(mysql_packet(2, b"\1\x08user"), mysql_packet(2, b"\xfeswitch")) == mysql_packet(
        3, b"\xfeswitch"
    )
    assert mysql.exchange(mysql_packet(4, b"\1\x08proof"), mysql_packet(4, bytes(7))) == mysql_packet(5, bytes(7))
    assert mysql.exchange(mysql_packet(0, b"\3select"), mysql_packet(1, b"\1")) == mysql_packet(1, b"\1")
    assert mysql.server == mysql_packet(1, b"\1\0user") + mysql_packet(3, b"\1\x08proof") + mysql_packet(0, b"\3select")
    assert postgresql.events + mysql.events == [("postgresql", "tls_ended"), ("mysql", "tls_ended")]


@pytest.mark.parametrize("seed", range(4))
def test_tls_is_refused_without_a_certificate(seed: int) -> None:
    postgresql = Client(None, seed)
    mysql = Client(None, seed)
    assert (postgresql.send(SSL_REQUEST) + postgresql.send(STARTUP_MESSAGE), postgresql.server) == (
        b"N",
        STARTUP_MESSAGE,
    )
    assert mysql.receive(greeting(8)) == greeting(0)
    assert postgresql.events + mysql.events == [("postgresql", "tls_refused"), ("mysql", "tls_refused")]


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize(
    ("replies", "has_client_left", "has_needed_tls"),
    [
        pytest.param(None, True, True, id="the client hangs up"),
        pytest.param(None, False, False, id="the server is down"),
        pytest.param(b"", True, False, id="the client tires of waiting"),
        pytest.param(mysql_packet(2, b"\1\4"), True, True, id="the client keeps its password"),
        pytest.param(mysql_packet(2, b"\1\3") + mysql_packet(3, bytes(7)), True, False, id="logged in"),
        pytest.param(mysql_packet(2, b"\xff" + (3159).to_bytes(2, "little")), False, True, id="the server insists"),
        pytest.param(mysql_packet(2, b"\xff" + (1040).to_bytes(2, "little")), True, False, id="too many connections"),
    ],
)
def test_only_a_login_that_lacked_tls_counts(
    seed: int, replies: bytes | None, has_client_left: bool, has_needed_tls: bool
) -> None:
    mysql = Client(None, seed)
    mysql.receive(greeting(8))
    if replies is not None:
        mysql.send(mysql_packet(1, b"\1\0user"))
        mysql.receive(replies)
    assert mysql.session.plain_login is not None
    assert mysql.session.plain_login.has_needed_tls(has_client_left=has_client_left) is has_needed_tls


@pytest.mark.parametrize("seed", range(30))
def test_arbitrary_bytes_cause_only_tls_errors(context: ssl.SSLContext, seed: int) -> None:
    rng = random.Random(seed)
    client = Client(context if seed % 3 else None, seed)
    fragments = [
        SSL_REQUEST,
        SSL_REQUEST[:5],
        greeting(8),
        mysql_packet(1, b"\1\x08"),
        b"\xff" * 4,
        b"\0",
        b"\x16\3\1",
        b"\0\0\x0a",
    ]
    with contextlib.suppress(ssl.SSLError):
        for _ in range(30):
            rng.choice([client.send, client.receive])(b"".join(rng.choices(fragments, k=rng.randint(1, 3))))
    assert len(client.events) <= 2
