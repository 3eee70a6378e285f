"""One peer bears every fault of its proxies, each on a proxy of its own; whatever is killed, all relay as before."""

from __future__ import annotations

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

from raftchaos import limits
from raftchaos.model.faults.proxy import PROXY_FAULTS
from raftchaos.proxy.protocols.http2 import codec as http2_codec
from tests.support.processes.cluster_driver import Cluster, PeerProcess, free_port, orchestration, wait_until
from tests.support.processes.peer_failures import HELPER_MODULES, PEER_FAILURES, kill_helper
from tests.support.protocols import kafka_wire
from tests.support.proxy.engine_driver import complete_parameters

BOUND = limits.LEASE_SECONDS + limits.REVERT_BUDGET
AT_ONCE = 1.2  # seconds, also on a busy machine
BODY = b'{"data":{"a":"%s"}}' % (b"x" * 300)
REPLY = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s" % (len(BODY), BODY)
FELT: dict[str, dict[str, Any]] = {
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
    "postgresql_error": {"error": "cannot_connect_now"},
}
"""Parameters under which every client notices the fault at once, where those of its example are too weak."""
PARAMETERS = {name: FELT[name] if name in FELT else complete_parameters(name, {}) for name in PROXY_FAULTS}
ASKED = b"GET /?query=%7Ba%7D HTTP/1.1\r\nHost: a\r\n\r\n"
UPGRADE = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
SWITCHED = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n\x81\x02hi"
CALL = [(b":method", b"POST"), (b":path", b"/shop.Cart/Add"), (b"content-type", b"application/grpc")]
CALLED = (
    http2_codec.PREFACE
    + http2_codec.encode_frame(http2_codec.SETTINGS, 0, 0, b"")
    + http2_codec.headers_frame(1, CALL)
    + http2_codec.data_frame(1, b"\0\0\0\0\1q", end=True)
)
CALL_ANSWERED = (
    http2_codec.encode_frame(http2_codec.SETTINGS, 0, 0, b"")
    + http2_codec.headers_frame(1, [(b":status", b"200"), (b"content-type", b"application/grpc")])
    + http2_codec.data_frame(1, b"\0\0\0\0\1a")
    + http2_codec.headers_frame(1, [(b"grpc-status", b"0")], end=True)
)
COUNTED = (b"*2\r\n$4\r\nINCR\r\n$1\r\na\r\n", b":1\r\n")
LOGGED_IN = (b"\0\0\0\x13\0\3\0\0user\0shop\0\0", b"Z\0\0\0\5I")
GREETING = b"\x48\0\0\0\x0a10.11.19-MariaDB\0" + bytes(54)
INSERTED = (b"\6\0\0\1" + bytes(6) + b"\7\0\0\0\3insert", b"\7\0\0\1" + bytes(7))
PRODUCED = (kafka_wire.request("Produce", 9), kafka_wire.answer("Produce", 9))
SPECIAL = {
    "websocket": (UPGRADE, SWITCHED),
    "grpc": (CALLED, CALL_ANSWERED),
    "redis-error": COUNTED,
    "postgresql-error": LOGGED_IN,
    "mysql-error": INSERTED,
    "kafka-error": PRODUCED,
}


DATABASES = (COUNTED, LOGGED_IN, INSERTED, PRODUCED)


class Service(socketserver.BaseRequestHandler):
    """Answers each request with the same bytes."""

    greeting = b""

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            self.request.sendall(self.greeting)
            while data := self.request.recv(65536):
                if answer := next((answer for asked, answer in DATABASES if data == asked), None):
                    self.request.sendall(answer)
                    continue
                if data.startswith(http2_codec.PREFACE):
                    self.request.sendall(CALL_ANSWERED)
                    continue
                for _ in range(data.count(b"\r\n\r\n")):
                    self.request.sendall(SWITCHED if b"Upgrade" in data else REPLY)


class Greeting(Service):
    """Speaks first, as MySQL does."""

    greeting = GREETING


class Server(socketserver.ThreadingTCPServer):
    """Takes all clients at once: a full backlog would look like a slow proxy."""

    daemon_threads = True
    request_queue_size = 128


class Street:
    """A service, a proxy for each fault in front of it, and what a client gets through them."""

    def __init__(self) -> None:
        self.servers = [Server(("127.0.0.1", 0), kind) for kind in (Service, Greeting)]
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

    def touched(self) -> set[str]:
        """The proxies through which a client does not get exactly what the service sent, at once."""
        whole = self.pool.map(self._as_it_should_be, self.ports)
        return {name for name, well in zip(self.ports, whole, strict=True) if not well}

    def _as_it_should_be(self, name: str) -> bool:
        """Two requests on one connection, a WebSocket and its first message, or a call of gRPC; and its end."""
        begin, got = time.monotonic(), b""
        asked, expected = SPECIAL.get(name, (ASKED * 2, REPLY * 2))
        try:
            with socket.create_connection(("127.0.0.1", self.ports[name]), 3.0) as sock:
                if "mysql" in name and sock.recv(len(GREETING)) != GREETING:
                    return False
                sock.sendall(asked)
                sock.shutdown(socket.SHUT_WR)
                while data := sock.recv(65536):
                    got += data
        except OSError:
            return False
        return got == expected and time.monotonic() - begin < AT_ONCE

    def close(self) -> None:
        self.pool.shutdown()
        for server in self.servers:
            server.shutdown()
            server.server_close()


@pytest.fixture
def street() -> Iterator[Street]:
    made = Street()
    yield made
    made.close()


def begin(cluster: Cluster, street: Street, seconds: float) -> list[str]:
    """One task for each fault; returns when all are on."""
    tasks = []
    for name, parameters in PARAMETERS.items():
        proxy = name.replace("_", "-")
        step = {
            "name": name, "scenario": name, "durationSeconds": seconds, "parameters": {**parameters, "proxy": proxy}
        }  # fmt: skip
        document = orchestration("parallel", [step])
        document["metadata"] = {"name": proxy}
        accepted = partial(cluster.submit, document)
        tasks.append(wait_until(accepted, 20, f"{name} is accepted: a busy node is degraded for a moment"))
    wait_until(lambda: street.touched() == set(street.ports), 30, "every fault is on", 0.2)
    return tasks


@pytest.mark.parametrize("harm", PEER_FAILURES)
def test_whatever_is_killed_all_proxies_relay_as_before(
    harm: Callable[[PeerProcess], None], cluster: Cluster, street: Street
) -> None:
    cluster.start(1, street.proxies)
    begin(cluster, street, 120)
    harm(cluster["node-1"])
    wait_until(lambda: not street.touched(), BOUND * 3, "all proxies relay again")


def test_they_outlive_the_proxy_and_the_reaper_and_end_with_their_steps(cluster: Cluster, street: Street) -> None:
    cluster.start(1, street.proxies)
    wait_until(lambda: not street.touched(), 20, "all proxies relay")
    tasks = begin(cluster, street, 45)
    for helper in HELPER_MODULES:
        kill_helper(cluster["node-1"], helper)
        wait_until(lambda: street.touched() == set(street.ports), 10, "every fault is on again")
    for task, name in zip(tasks, PARAMETERS, strict=True):
        view = cluster.wait_task(task, 60)
        assert (view["status"], view["verdict"]) == ("completed", "observed"), (name, view)
    wait_until(lambda: not street.touched(), 20, "all proxies relay again")
