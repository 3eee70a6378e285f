"""The kernel's filter for responses, on loopback."""

import contextlib
import random
import socket
import struct
import subprocess
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.discovery.protocol_observer import MAX_CONNECTIONS_PER_SERVER, _ResponseSocket
from raftchaos.faults.discovery.protocol_signatures import protocols_shown_by
from raftchaos.faults.netstack import netns
from raftchaos.faults.results.inventory import WireProtocol
from tests.support.requirements import require_programs

pytestmark = pytest.mark.root

RESPONSE = b"HTTP/1.1 200 OK\r\nSet-Cookie: swordfish\r\n\r\n"


class Loopback:
    """Two servers and a response socket, in a network namespace of their own."""

    def __init__(self, family: socket.AddressFamily, resources: contextlib.ExitStack) -> None:
        self._resources = resources
        self.host = "127.0.0.1" if family == socket.AF_INET else "::1"
        self._servers = {
            port: resources.enter_context(socket.create_server((self.host, port), family=family)) for port in (80, 81)
        }
        self.observer = _ResponseSocket(family, {*self._servers, *range(1000, 1100)})
        resources.enter_context(self.observer.raw)
        self.observer.update_filter()
        self._unused_clients = [
            resources.enter_context(socket.socket(family)) for _ in range(MAX_CONNECTIONS_PER_SERVER + 2)
        ]

    def connect(self, port: int) -> tuple[socket.socket, socket.socket]:
        client = self._unused_clients.pop()
        client.connect((self.host, port))
        return client, self._resources.enter_context(self._servers[port].accept()[0])


def respond(connection: tuple[socket.socket, socket.socket], payload: bytes = RESPONSE) -> None:
    client, server = connection
    server.sendall(payload)
    assert client.recv(len(payload), socket.MSG_WAITALL) == payload


@pytest.fixture(params=[socket.AF_INET, socket.AF_INET6], ids=["IPv4", "IPv6"])
def loopback(request: pytest.FixtureRequest) -> Iterator[Loopback]:
    with contextlib.ExitStack() as resources:

        def create() -> Loopback:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            with contextlib.suppress(FileNotFoundError):  # An old kernel has this default, and only globally.
                Path("/proc/sys/net/core/optmem_max").write_text("20480")
            return Loopback(request.param, resources)

        require_programs("ip")
        yield netns.call_in_empty_namespace(create)


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


def kafka_response(length: int, correlation_id: int, body: bytes = b"") -> bytes:
    return struct.pack("!II", length, correlation_id) + body.ljust(length - 4, b"\0")


STATUS_200 = frame(1, 4, 7, b"\x88\xbe")
GRPC_MESSAGE = frame(0, 0, 7, b"\0\0\0\0\x02ok")
REPLIES = {
    WireProtocol.HTTP: [RESPONSE],
    WireProtocol.HTTP2: [STATUS_200 + frame(0, 0, 7, b'{"total": 12}'), frame(6, 1, 0, bytes(8))],
    WireProtocol.GRPC: [
        GRPC_MESSAGE,
        frame(8, 0, 0, b"\0\0\0\x07") + frame(6, 0, 0, bytes(8)) + STATUS_200 + GRPC_MESSAGE,
    ],
    WireProtocol.TLS: [b"\x17\x03\x03\x00\x13" + bytes(19)],
    WireProtocol.POSTGRESQL: [b"Z\0\0\0\x05I", b"C\0\0\0\x0aBEGIN\0Z\0\0\0\x05T"],
    WireProtocol.MYSQL: [b"\x07\0\0\x01\0\0\0\x02\0\0\0"],
    WireProtocol.REDIS: [
        *(b":%d\r\n" % 10**digits for digits in range(12)),
        *(b"$%d\r\n%s\r\n" % (10**digits, bytes(10**digits)) for digits in range(5)),
        b"$40\r\n" + RESPONSE,
        b"*2\r\n:1\r\n:2\r\n",
        b"$-1\r\n",
        b"_\r\n",
        b"+PONG\r\n",
    ],
    WireProtocol.MONGODB: [struct.pack("<iiiiIB", 26, 5, 4, 2013, 0, 0) + b"\x05\0\0\0\0"],
    WireProtocol.AMQP: [b"\x08\0\0\0\0\0\0\xce", b"\x01\0\x01\0\0\0\x04\0\x5a\0\x0b\xce"],
    WireProtocol.AMQP_1_0: [b"\0\0\0\x08\x02\0\0\0", b"\0\0\0\x0c\x02\0\0\0\0\x53\x15\x45"],
}
LOOKALIKES = [
    b"+OK\r\n",
    b"PONG\r\n",
    b"HTTP",
    b"HTTP/2 200",
    b"RTSP/1.0 200 OK",
    b"* 3 EXISTS\r\n",
    b":192.0.2.1 PONG server\r\n",
    b"$100,paid\r\n",
    b"\x40\x02\0\x01",
    bytes(64),
    *(kafka_response(length, number) for length in (256, 257, 260, 1032, 1280) for number in (0, 1, 0x0400_0001)),
]


def protocols_of(loopback: Loopback, *payloads: bytes) -> set[WireProtocol]:
    """Return what a new connection shows if its server sends these segments."""
    connection = loopback.connect(80)
    for payload in payloads:
        respond(connection, payload)
        loopback.observer.read()
    signs_by_port = loopback.observer.responses[TcpAddress(loopback.host, 80)]
    return protocols_shown_by(signs_by_port.get(connection[0].getsockname()[1], Counter()).keys())


@pytest.mark.parametrize("protocol", WireProtocol)
def test_one_reply_shows_its_protocol(loopback: Loopback, protocol: WireProtocol) -> None:
    for reply in REPLIES[protocol]:
        assert protocols_of(loopback, reply) == {protocol}, reply[:40]


def test_other_protocols_and_random_bytes_show_nothing(loopback: Loopback) -> None:
    for payload in LOOKALIKES:
        assert protocols_of(loopback, payload) == set(), payload[:40]
    generator = random.Random(0)
    assert protocols_of(loopback, *(generator.randbytes(1 + index % 200) for index in range(2000))) == set()


def test_a_single_letter_shows_postgresql_only_if_tls_follows(loopback: Loopback) -> None:
    assert protocols_of(loopback, b"S") == set()
    assert protocols_of(loopback, b"S", *REPLIES[WireProtocol.TLS]) == {WireProtocol.POSTGRESQL, WireProtocol.TLS}


def test_grpc_is_found_after_other_frames(loopback: Loopback) -> None:
    assert WireProtocol.GRPC in protocols_of(loopback, *REPLIES[WireProtocol.HTTP2] * 3, GRPC_MESSAGE)


def test_a_request_is_not_taken_for_a_response(loopback: Loopback) -> None:
    client, server = loopback.connect(80)
    respond((server, client), b"*1\r\n$4\r\nPING\r\n")
    assert loopback.observer.read() == 0


@pytest.mark.parametrize("protocol", WireProtocol)
def test_no_payload_leaves_the_kernel(loopback: Loopback, protocol: WireProtocol) -> None:
    connection = loopback.connect(80)
    respond(connection, REPLIES[protocol][0])
    ports = struct.pack("!HH", 80, connection[0].getsockname()[1])
    packet = loopback.observer.raw.recv(1000)
    shortest_tcp_header = 20
    assert len(packet) - packet.index(ports) <= shortest_tcp_header


def test_the_longest_filter_can_be_replaced_with_the_memory_of_an_old_kernel(loopback: Loopback) -> None:
    seen_twice = Counter({WireProtocol.HTTP: 2})
    for port in range(2000, 2255):
        loopback.observer.responses[TcpAddress(loopback.host, port)][port] = seen_twice
    loopback.observer.update_filter()
    busy = loopback.connect(80)
    for expected_count in (1, 1, 0):
        respond(busy)
        assert loopback.observer.read() == expected_count


def test_a_busy_connection_is_dropped_and_others_are_not(loopback: Loopback) -> None:
    busy = loopback.connect(80)
    for expected_count in (1, 1, 0):
        respond(busy)
        assert loopback.observer.read() == expected_count
    respond(loopback.connect(80))
    assert loopback.observer.read() == 1


def test_a_busy_server_is_dropped_and_others_are_not(loopback: Loopback) -> None:
    for _ in range(MAX_CONNECTIONS_PER_SERVER):
        respond(loopback.connect(80))
        assert loopback.observer.read() == 1
    respond(loopback.connect(80))
    assert loopback.observer.read() == 0
    respond(loopback.connect(81))
    assert loopback.observer.read() == 1
