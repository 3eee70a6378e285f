"""Tests that all proxies relay normally after their faults, whichever of a peer's processes is killed.

Each fault is injected into a proxy of its own.
"""

import contextlib
import socket
import socketserver
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest
from pamqp.commands import Basic

from raftchaos.common import limits
from raftchaos.proxy.catalog import PROXY_FAULTS
from raftchaos.proxy.wire import http2 as http2_codec
from tests.support.processes.cluster_driver import Cluster, PeerProcess, free_port, orchestration, wait_until
from tests.support.processes.peer_failures import HELPER_MODULES, PEER_FAILURES, kill_helper
from tests.support.protocols import amqp_wire, kafka_wire, mongodb_wire
from tests.support.proxy.engine_driver import complete_parameters

REVERT_BOUND_SECONDS = limits.LEASE_SECONDS + limits.REVERT_BUDGET
MAX_NORMAL_SECONDS = 1.2  # This allows for a busy machine.
BODY = b'{"data":{"a":"%s"}}' % (b"x" * 300)
REPLY = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s" % (len(BODY), BODY)
STRONG_PARAMETERS: dict[str, dict[str, Any]] = {
    "latency": {"latencyMs": 1500.0},
    "bandwidth": {"kilobytesPerSecond": 0.4},
    "slow_close": {"delayMs": 1500.0},
    "tls_handshake": {"problem": "slow", "delayMs": 1500.0},
    "slicer": {"averageBytes": 10, "delayMs": 30.0},
    "limit_data": {"limitBytes": 5},
    "limit_time": {"limitMs": 0.0},
    "corrupt": {"rate": 0.1},
    "connection_limit": {"maxConnections": 0},
    "http_abort": {"afterBytes": 5},
    "http_modify": {"setHeaders": {"X-New": "1"}, "keepBytes": 5},
    "rate_limit": {"requestsPerSecond": 0.001, "burst": 1},
    "mongodb_error": {"error": "write_concern_timeout"},
    "mysql_error": {"error": "too_many_connections"},
    "postgresql_error": {"error": "cannot_connect_now"},
}
"""Parameters that every client notices at once, for faults whose example parameters are too weak."""
PARAMETERS = {
    name: STRONG_PARAMETERS[name] if name in STRONG_PARAMETERS else complete_parameters(name, {})
    for name in PROXY_FAULTS
    if name != "half_open"  # It spares new connections, so it has its own test below.
}
HTTP_REQUEST = b"GET /?query=%7Ba%7D HTTP/1.1\r\nHost: a\r\n\r\n"
UPGRADE = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
UPGRADE_RESPONSE = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n\x81\x02hi"
GRPC_HEADERS = [(b":method", b"POST"), (b":path", b"/shop.Cart/Add"), (b"content-type", b"application/grpc")]
GRPC_REQUEST = (
    http2_codec.PREFACE
    + http2_codec.encode_frame(http2_codec.SETTINGS, 0, 0, b"")
    + http2_codec.encode_header_block(1, GRPC_HEADERS)
    + http2_codec.encode_data_frames(1, b"\0\0\0\0\1q", end=True)
)
GRPC_RESPONSE = (
    http2_codec.encode_frame(http2_codec.SETTINGS, 0, 0, b"")
    + http2_codec.encode_header_block(1, [(b":status", b"200"), (b"content-type", b"application/grpc")])
    + http2_codec.encode_data_frames(1, b"\0\0\0\0\1a")
    + http2_codec.encode_header_block(1, [(b"grpc-status", b"0")], end=True)
)
REDIS_EXCHANGE = (b"*2\r\n$4\r\nINCR\r\n$1\r\na\r\n", b":1\r\n")
POSTGRESQL_EXCHANGE = (b"\0\0\0\x13\0\3\0\0user\0shop\0\0", b"Z\0\0\0\5I")
PROTOCOL_41 = b"\0\2"  # The only capability of the MySQL server and of its client.
GREETING = b"\x48\0\0\0\x0a10.11.19-MariaDB\0" + bytes(13) + PROTOCOL_41 + bytes(39)
MYSQL_EXCHANGE = (b"\x26\0\0\1" + PROTOCOL_41 + bytes(30) + b"shop\0\0", b"\7\0\0\2" + bytes(7))
KAFKA_EXCHANGE = (kafka_wire.request("Produce", 9), kafka_wire.answer("Produce", 9))
MONGODB_EXCHANGE = (mongodb_wire.message({"insert": "orders"}), mongodb_wire.reply({"ok": 1.0, "n": 1}))
AMQP_OPENING_DATA = [data for _, data in amqp_wire.opening()]
AMQP_OPENING = list(zip(AMQP_OPENING_DATA[::2], AMQP_OPENING_DATA[1::2], strict=True))
AMQP_EXCHANGE = (amqp_wire.publish(), amqp_wire.encode(Basic.Ack(1)))
EXCHANGE_BY_PROXY = {
    "amqp-error": AMQP_EXCHANGE,
    "mongodb-error": MONGODB_EXCHANGE,
    "websocket": (UPGRADE, UPGRADE_RESPONSE),
    "grpc": (GRPC_REQUEST, GRPC_RESPONSE),
    "redis-error": REDIS_EXCHANGE,
    "postgresql-error": POSTGRESQL_EXCHANGE,
    "mysql-error": MYSQL_EXCHANGE,
    "kafka-error": KAFKA_EXCHANGE,
}


DATABASE_EXCHANGES = (
    *AMQP_OPENING,
    AMQP_EXCHANGE,
    REDIS_EXCHANGE,
    POSTGRESQL_EXCHANGE,
    MYSQL_EXCHANGE,
    MONGODB_EXCHANGE,
    KAFKA_EXCHANGE,
)


class Service(socketserver.BaseRequestHandler):
    """A handler that responds to each kind of request with fixed bytes."""

    greeting = b""

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            self.request.sendall(self.greeting)
            while data := self.request.recv(65536):
                if response := next((response for request, response in DATABASE_EXCHANGES if data == request), None):
                    self.request.sendall(response)
                    continue
                if data.startswith(http2_codec.PREFACE):
                    self.request.sendall(GRPC_RESPONSE)
                    continue
                for _ in range(data.count(b"\r\n\r\n")):
                    self.request.sendall(UPGRADE_RESPONSE if b"Upgrade" in data else REPLY)


class GreetingService(Service):
    """A handler that sends a greeting first, as MySQL does."""

    greeting = GREETING


class Server(socketserver.ThreadingTCPServer):
    """A server with a long backlog, because a full one would look like a slow proxy."""

    daemon_threads = True
    request_queue_size = 128


class ProxiedServices:
    """The services, one proxy per fault in front of them, and checks of what a client receives."""

    def __init__(self) -> None:
        self.servers = [Server(("127.0.0.1", 0), kind) for kind in (Service, GreetingService)]
        for server in self.servers:
            threading.Thread(target=server.serve_forever, daemon=True).start()
        self.ports = {name.replace("_", "-"): free_port() for name in PARAMETERS}
        self.pool = ThreadPoolExecutor(len(self.ports))

    def proxies(self, node: str) -> list[dict[str, str]]:
        usual, greeting = (f"127.0.0.1:{server.server_address[1]}" for server in self.servers)
        return [
            {"name": name, "listen": f"127.0.0.1:{port}", "upstream": greeting if "mysql" in name else usual}
            for name, port in self.ports.items()
        ]

    def affected(self) -> set[str]:
        """Return the proxies through which a client does not promptly receive exactly what the service sent."""
        results = self.pool.map(self._relays_normally, self.ports)
        return {name for name, is_normal in zip(self.ports, results, strict=True) if not is_normal}

    def _relays_normally(self, name: str) -> bool:
        """Return whether an exchange in the proxy's protocol, including the close, is prompt and unchanged."""
        began = time.monotonic()
        received = b""
        request, expected = EXCHANGE_BY_PROXY.get(name, (HTTP_REQUEST * 2, REPLY * 2))
        try:
            with socket.create_connection(("127.0.0.1", self.ports[name]), 3.0) as sock:
                if "mysql" in name and sock.recv(len(GREETING)) != GREETING:
                    return False
                for opening_request, opening_reply in AMQP_OPENING if "amqp" in name else ():
                    sock.sendall(opening_request)
                    if sock.recv(len(opening_reply)) != opening_reply:
                        return False
                sock.sendall(request)
                sock.shutdown(socket.SHUT_WR)
                while data := sock.recv(65536):
                    received += data
        except OSError:
            return False
        return received == expected and time.monotonic() - began < MAX_NORMAL_SECONDS

    def close(self) -> None:
        self.pool.shutdown()
        for server in self.servers:
            server.shutdown()
            server.server_close()


@pytest.fixture
def street() -> Iterator[ProxiedServices]:
    services = ProxiedServices()
    yield services
    services.close()


def start_faults(cluster: Cluster, street: ProxiedServices, seconds: float) -> list[str]:
    """Submit one task for each fault, and return their IDs once all are active."""
    tasks = []
    for name, parameters in PARAMETERS.items():
        proxy = name.replace("_", "-")
        step = {
            "name": name,
            "scenario": name,
            "durationSeconds": seconds,
            "parameters": {**parameters, "proxy": proxy},
        }
        document = orchestration("parallel", [step])
        document["metadata"] = {"name": proxy}
        submit = partial(cluster.submit, document)
        tasks.append(wait_until(submit, 20, f"{name} is accepted: a busy node is degraded for a moment"))
    wait_until(lambda: street.affected() == set(street.ports), 30, "every fault is on", 0.2)
    return tasks


@pytest.mark.parametrize("harm", PEER_FAILURES)
@pytest.mark.gate
def test_whatever_is_killed_all_proxies_relay_as_before(
    harm: Callable[[PeerProcess], None], cluster: Cluster, street: ProxiedServices
) -> None:
    cluster.start(1, street.proxies)
    start_faults(cluster, street, 120)
    harm(cluster["node-1"])
    wait_until(lambda: not street.affected(), REVERT_BOUND_SECONDS * 3, "all proxies relay again")


def test_faults_outlive_the_proxy_and_the_reaper_and_end_with_their_steps(
    cluster: Cluster, street: ProxiedServices
) -> None:
    cluster.start(1, street.proxies)
    wait_until(lambda: not street.affected(), 20, "all proxies relay")
    tasks = start_faults(cluster, street, 45)
    for helper in HELPER_MODULES:
        kill_helper(cluster["node-1"], helper)
        wait_until(lambda: street.affected() == set(street.ports), 10, "every fault is on again")
    for task, name in zip(tasks, PARAMETERS, strict=True):
        view = cluster.wait_task(task, 60)
        assert (view["status"], view["verdict"]) == ("completed", "observed"), (name, view)
    wait_until(lambda: not street.affected(), 20, "all proxies relay again")


def test_a_half_open_connection_is_reset_when_the_main_process_is_killed(
    cluster: Cluster, street: ProxiedServices
) -> None:
    cluster.start(1, street.proxies)
    wait_until(lambda: not street.affected(), 20, "all proxies relay")
    step = {"name": "silence", "scenario": "half_open", "durationSeconds": 120, "parameters": {"proxy": "latency"}}
    with socket.create_connection(("127.0.0.1", street.ports["latency"]), MAX_NORMAL_SECONDS) as sock:

        def is_silent() -> bool:
            sock.sendall(HTTP_REQUEST)
            try:
                sock.recv(65536)
            except TimeoutError:
                return True
            return False

        wait_until(partial(cluster.submit, orchestration("parallel", [step])), 20, "the fault is accepted")
        wait_until(is_silent, 30, "the connection is silent")
        assert not street.affected()
        cluster["node-1"].kill()
        sock.settimeout(REVERT_BOUND_SECONDS * 3)
        with pytest.raises(ConnectionResetError):
            sock.recv(65536)
