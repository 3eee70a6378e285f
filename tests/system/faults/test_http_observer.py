"""The kernel's filter for HTTP responses, on loopback."""

import contextlib
import socket
import struct
import subprocess
from collections.abc import Iterator

import pytest

from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.discovery.http_observer import MAX_CONNECTIONS_PER_SERVER, _ResponseSocket
from raftchaos.faults.netstack import netns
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
        self.observer = _ResponseSocket(family)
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
    assert client.recv(len(payload)) == payload


@pytest.fixture(params=[socket.AF_INET, socket.AF_INET6], ids=["IPv4", "IPv6"])
def loopback(request: pytest.FixtureRequest) -> Iterator[Loopback]:
    with contextlib.ExitStack() as resources:

        def create() -> Loopback:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            return Loopback(request.param, resources)

        require_programs("ip")
        yield netns.call_in_empty_namespace(create)


def test_only_a_segment_that_begins_like_a_response_is_reported(loopback: Loopback) -> None:
    connection = loopback.connect(80)
    for payload in (b"+OK\r\n", b"HTTP", b"HTTP/2 200", b"RTSP/1.0 200 OK", b"$40\r\n" + RESPONSE):
        respond(connection, payload)
    assert loopback.observer.read() == 0
    respond(connection)
    assert loopback.observer.read() == 1
    assert loopback.observer.responses == {TcpAddress(loopback.host, 80): {connection[0].getsockname()[1]: 1}}


def test_no_payload_leaves_the_kernel(loopback: Loopback) -> None:
    connection = loopback.connect(80)
    respond(connection)
    ports = struct.pack("!HH", 80, connection[0].getsockname()[1])
    assert loopback.observer.raw.recv(1000).endswith(ports)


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
