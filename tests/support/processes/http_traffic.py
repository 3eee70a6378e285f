"""An HTTP upstream that records when requests arrive, and clients that measure how long they take."""

import http.client
import itertools
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


class _Server(ThreadingHTTPServer):
    request_queue_size = 128  # A connection that does not fit into the queue is delayed by a second.


class Upstream:
    """A real HTTP server that records the arrival time of each request and responds with `status`."""

    def __init__(self, port: int = 0) -> None:
        self.arrivals: list[tuple[float, str]] = []
        self.status = 200
        upstream = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                upstream.arrivals.append((time.monotonic(), self.path))
                body = b"hello from upstream"
                self.send_response(upstream.status)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, format: str, *args: Any) -> None:
                """Suppress the access log."""

        self.server = _Server(("127.0.0.1", port), Handler)
        self.server.daemon_threads = True
        self.port = int(self.server.server_address[1])
        self.thread = threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True)
        self.thread.start()

    def gaps(self, path: str, at_least: float = 0.6) -> list[tuple[float, float]]:
        """Return the intervals of `at_least` seconds or more between consecutive requests for `path`."""
        arrival_times = [arrived_at for arrived_at, request_path in list(self.arrivals) if request_path == path]
        return [(earlier, later) for earlier, later in itertools.pairwise(arrival_times) if later - earlier >= at_least]

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()
        self.thread.join(5)


class Sampler:
    """A thread that requests one path repeatedly and keeps the results of `probe` in `samples`."""

    def __init__(self, port: int, path: str = "/", interval: float = 0.05) -> None:
        self.port = port
        self.path = path
        self.interval = interval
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
        """Return the start times of the requests that took `at_least` seconds or more."""
        return [start for start, seconds, _ in self.samples if seconds >= at_least]


def probe(port: int, path: str = "/", timeout: float = 5.0) -> tuple[float, float, int | str]:
    """Send one GET request on a new connection.

    Returns:
        The monotonic start time, the duration in seconds, and the status or the name of the exception.
    """
    start = time.monotonic()
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
    outcome: int | str
    try:
        connection.request("GET", path)
        with connection.getresponse() as response:
            response.read()
        outcome = response.status
    except (OSError, http.client.HTTPException) as error:
        outcome = type(error).__name__
    finally:
        connection.close()
    return start, time.monotonic() - start, outcome
