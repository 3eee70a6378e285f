"""How the exchanges of clients that cannot be read are timed. The TLS in these tests is OpenSSL's."""

import contextlib
import ssl

import pytest

from raftchaos.probes.results.service_activity import LinkRole, RouteActivity
from raftchaos.probes.service.packets import ACK, FIN, RST
from tests.support.tls.server_certificates import write_certificate
from tests.support.watched_wire import Wire

ROUTE = "a call to port 80"
QUESTION = b"GET /cart HTTP/1.1\r\nHost: shop.example\r\nAccept: */*\r\nUser-Agent: test\r\n\r\n"
QUERY = b"Q\0\0\0\x1dSELECT price FROM items;\0"


def turns(wire: Wire) -> RouteActivity | None:
    return next((link.turns for link in wire.report().links if link.role is LinkRole.CLIENTS), None)


@pytest.fixture(scope="module", params=["1.2", "1.3", "1.3 without tickets", "1.3 with a client certificate"])
def contexts(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    certificate, key = write_certificate(tmp_path_factory.mktemp("tls"))
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client.load_verify_locations(certificate)
    server.load_cert_chain(certificate, key)
    if request.param == "1.2":
        server.maximum_version = ssl.TLSVersion.TLSv1_2
    elif "tickets" in request.param:
        server.num_tickets = 0
    elif "certificate" in request.param:
        server.load_verify_locations(certificate)
        client.load_cert_chain(certificate, key)
        server.verify_mode = ssl.CERT_REQUIRED
        server.num_tickets = 0
    return client, server


class TlsConnection:
    """Both ends of a connection. The client has finished its handshake, but its last flight may still be unsent."""

    def __init__(self, wire: Wire, contexts: tuple[ssl.SSLContext, ssl.SSLContext], port: int = 50_000) -> None:
        self.tcp = wire.client(port)
        self._client_in, self._client_out, self._server_in, self._server_out = (ssl.MemoryBIO() for _ in range(4))
        self.client = contexts[0].wrap_bio(self._client_in, self._client_out, server_hostname="shop.test")
        self.server = contexts[1].wrap_bio(self._server_in, self._server_out, server_side=True)
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                self.client.do_handshake()
                return
            self.deliver()

    def deliver(self) -> None:
        """Carry what the client has written to the server, and then what the server has written back."""
        if data := self._client_out.read():
            self.tcp.receive(data)
            self._server_in.write(data)
        with contextlib.suppress(ssl.SSLWantReadError):
            self.server.do_handshake()
        if data := self._server_out.read():
            self.tcp.send(data)
            self._client_in.write(data)


def test_a_question_is_pending_until_the_first_reply() -> None:
    wire = Wire()
    client = wire.client()
    client.receive(QUERY)
    wire.older_call().send(bytes(10))
    wire.now = 2.0
    client.receive(QUERY)
    assert turns(wire) == RouteActivity(ROUTE, pending=1, oldest_pending_ms=2000)
    client.send(b"1")
    client.send(b"2")
    expected = RouteActivity(ROUTE, good=1, with_calls=1, with_prompt_calls=1, total_ms=2000, slowest_ms=2000)
    assert turns(wire) == expected


@pytest.mark.parametrize("flags", [FIN | ACK, RST])
def test_whoever_closes_first_has_ended_the_turn(flags: int) -> None:
    wire = Wire()
    first, second = wire.client(50_000), wire.client(50_001)
    first.receive(QUERY)
    second.receive(QUERY)
    wire.now = 1.0
    first.send(flags=flags)
    second.receive(flags=flags)
    assert turns(wire) == RouteActivity(ROUTE, cut_off=1, abandoned=1, total_ms=2000, slowest_ms=1000)


def test_a_goodbye_is_no_question() -> None:
    wire = Wire()
    wire.client(50_000).receive(b"X\0\0\0\4")
    wire.client(50_001).receive(QUERY, FIN | ACK)
    assert turns(wire) is None


def test_a_port_with_plain_http_has_no_turns() -> None:
    wire = Wire()
    client = wire.older_client()
    client.receive(b"the rest of an upload that began before the watch")
    client.send(b"HTTP/1.1 204 No Content\r\n\r\n")
    client.receive(QUESTION)
    client.send(b"HTTP/1.1 204 No Content\r\n\r\n")
    assert turns(wire) is None


def test_a_handshake_and_a_goodbye_of_tls_are_no_turns(contexts: tuple[ssl.SSLContext, ssl.SSLContext]) -> None:
    wire = Wire()
    connection = TlsConnection(wire, contexts)
    connection.deliver()
    wire.now = 5.0
    connection.client.write(bytes(13))  # a WINDOW_UPDATE
    with contextlib.suppress(ssl.SSLWantReadError):
        connection.client.unwrap()
    connection.deliver()
    assert turns(wire) is None


def test_neither_tickets_nor_a_goodbye_answer_a_question(contexts: tuple[ssl.SSLContext, ssl.SSLContext]) -> None:
    wire = Wire()
    TlsConnection(wire, contexts, 50_001).deliver()
    connection = TlsConnection(wire, contexts)
    connection.client.write(QUESTION)
    connection.deliver()
    wire.now = 3.0
    assert turns(wire) == RouteActivity(ROUTE, pending=1, oldest_pending_ms=3000)
    connection.server.read()
    connection.server.write(b"ok!")
    connection.deliver()
    connection.client.write(QUESTION)
    connection.deliver()
    connection.server.read()
    with contextlib.suppress(ssl.SSLWantReadError):
        connection.server.unwrap()
    connection.deliver()
    connection.tcp.send(flags=FIN | ACK)
    assert turns(wire) == RouteActivity(ROUTE, good=1, cut_off=1, total_ms=3000, slowest_ms=3000)


def test_a_service_that_never_begins_its_handshake_hangs() -> None:
    wire = Wire()
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="shop.test").do_handshake()
    wire.client().receive(outgoing.read())
    wire.now = 4.0
    assert turns(wire) == RouteActivity(ROUTE, pending=1, oldest_pending_ms=4000)
