"""An upstream of proxies that knows when it was asked, and clients that ask and know how long it took."""

from __future__ import annotations

import http.client
import itertools
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


class Upstream:
    """A real HTTP server that records when each request reached it, and answers with `status`."""

    def __init__(self, port: int = 0) -> None:
        self.arrivals: list[tuple[float, str]] = []
        self.status = 200
        owner = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                owner.arrivals.append((time.monotonic(), self.path))
                body = b"hello from upstream"
                self.send_response(owner.status)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, format: str, *args: Any) -> None:
                """Quiet."""

        self.server = ThreadingHTTPServer(("127.0.0.1", port), Handler)
        self.server.daemon_threads = True
        self.port = int(self.server.server_address[1])
        self.thread = threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True)
        self.thread.start()

    def gaps(self, path: str, at_least: float = 0.6) -> list[tuple[float, float]]:
        """When no request for `path` arrived for that many seconds: (last before, first after)."""
        times = [at for at, asked in list(self.arrivals) if asked == path]
        return [(a, b) for a, b in itertools.pairwise(times) if b - a >= at_least]

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()
        self.thread.join(5)


class Sampler:
    """Asks for one path through one proxy again and again; keeps (start, seconds, status or error) of each request."""

    def __init__(self, port: int, path: str = "/", interval: float = 0.05) -> None:
        self.port, self.path, self.interval = port, path, interval
        self.samples: list[tuple[float, float, int | str]] = []
        self._stop = threading.Event()
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def _run(self) -> None:
        while not self._stop.is_set():
            self.samples.append(probe(self.port, self.path))
            self._stop.wait(self.interval)

    def close(self) -> None:
        self._stop.set()
        self.thread.join(10)

    def slow(self, at_least: float) -> list[float]:
        """The start times of the requests that took at least this many seconds."""
        return [start for start, seconds, _ in self.samples if seconds >= at_least]


def probe(port: int, path: str = "/", timeout: float = 5.0) -> tuple[float, float, int | str]:
    """One request on a connection of its own: (start, seconds, status or the error's name)."""
    start = time.monotonic()
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
    result: int | str
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        answer.read()
        result = answer.status
    except (OSError, http.client.HTTPException) as error:
        result = type(error).__name__
    finally:
        connection.close()
    return start, time.monotonic() - start, result
