"""A real peer that serves toxiproxy's API, an echo server as its upstream, and client-side measurements."""

import contextlib
import socket
import socketserver
import threading
import time
from collections.abc import Callable
from typing import Any

from tests.support.processes.cluster_driver import ApiError, Cluster, PeerProcess, call_api, free_port, wait_until


class EchoHandler(socketserver.BaseRequestHandler):
    """A handler that echoes its input, but responds with one megabyte to a chunk that starts with `n`."""

    def handle(self) -> None:
        try:
            while data := self.request.recv(65536):
                self.request.sendall(b"x" * 1_000_000 if data.startswith(b"n") else data)
        except ConnectionResetError:
            assert isinstance(self.server, EchoServer)
            self.server.resets += 1
        except OSError:
            pass


class EchoServer(socketserver.ThreadingTCPServer):
    """A threaded TCP server that counts connection resets."""

    daemon_threads = True
    request_queue_size = 128
    resets = 0
    """The number of connections that were reset."""


class ToxiproxyDriver:
    """A single-peer cluster, driven through its toxiproxy-compatible API."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.port = free_port()
        cluster.config["toxiproxy-listen"] = f"127.0.0.1:{self.port}"
        self.server = EchoServer(("127.0.0.1", 0), EchoHandler)
        threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True).start()
        self.upstream = f"127.0.0.1:{self.server.server_address[1]}"

    def start(self) -> PeerProcess:
        """Start the peer and wait until it is ready."""
        return self.cluster.start(1)["node-1"]

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """Send one request to the toxiproxy API. Raise `ApiError` if it is rejected."""
        return call_api(self.port, method, path, body)

    def refusal(self, method: str, path: str, body: Any = None) -> tuple[int, str]:
        """Send a request that must be rejected, and return the status and the error message."""
        try:
            response = self.call(method, path, body)
        except ApiError as error:
            return error.status, error.body["error"]
        raise AssertionError(f"{method} {path} was answered: {response}")

    def create(self, name: str, **more: Any) -> int:
        """Create a proxy to the echo server and return the proxy's port."""
        body = {"name": name, "listen": "127.0.0.1:0", "upstream": self.upstream, **more}
        proxy = self.call("POST", "/proxies", body)
        return int(proxy["listen"].rpartition(":")[2])

    def add(self, proxy: str, type_: str, **more: Any) -> dict[str, Any]:
        """Add a toxic. Keyword arguments other than `name`, `stream` and `toxicity` become its attributes."""
        top_level_fields = {key: more.pop(key) for key in ("name", "stream", "toxicity") if key in more}
        toxic: dict[str, Any] = self.call(
            "POST", f"/proxies/{proxy}/toxics", {"type": type_, **top_level_fields, "attributes": more}
        )
        return toxic

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()


def connect(port: int) -> socket.socket:
    """Connect to a port on loopback."""
    return socket.create_connection(("127.0.0.1", port), 10)


def timed(action: Callable[[], Any]) -> float:
    """Run `action` and return its duration in seconds."""
    started_at = time.monotonic()
    action()
    return time.monotonic() - started_at


def ask(sock: socket.socket, data: bytes = b"\x00hello") -> bytes:
    """Send `data` and return a reply of the same length, or less if the stream ends first."""
    sock.sendall(data)
    return receive(sock, len(data))


def receive(sock: socket.socket, size: int) -> bytes:
    """Receive `size` bytes, or fewer if the stream ends first."""
    received = b""
    while len(received) < size and (data := sock.recv(size - len(received))):
        received += data
    return received


def relays(port: int, within: float = 0.5) -> bool:
    """Return whether an echo through the port succeeds in less than `within` seconds."""
    with contextlib.suppress(OSError), connect(port) as sock:
        started_at = time.monotonic()
        sock.settimeout(within)
        return ask(sock) == b"\x00hello" and time.monotonic() - started_at < within
    return False


def refuses(port: int) -> bool:
    """Return whether connections to the port are refused."""
    try:
        connect(port).close()
    except ConnectionRefusedError:
        return True
    return False


def hangs_up(sock: socket.socket, within: float = 5) -> bool:
    """Return whether the connection is closed or reset before it has been idle for `within` seconds."""
    sock.settimeout(within)
    try:
        while sock.recv(65536):
            continue
    except TimeoutError:
        return False
    except ConnectionError:
        return True
    return True


__all__ = [
    "ApiError",
    "ToxiproxyDriver",
    "ask",
    "connect",
    "hangs_up",
    "receive",
    "refuses",
    "relays",
    "timed",
    "wait_until",
]
