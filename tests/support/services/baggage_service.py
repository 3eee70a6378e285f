"""An HTTP service whose status depends on the `baggage` header, and a client for it."""

from __future__ import annotations

import contextlib
import http.client
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@contextlib.contextmanager
def baggage_service(status_for: Callable[[str], int]) -> Iterator[int]:
    """Run a service that answers with `status_for(baggage)`, and yield its port."""

    class _Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(status_for(self.headers.get("baggage", "")))
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            return

    class _Server(ThreadingHTTPServer):
        request_queue_size = 256

    with _Server(("127.0.0.1", 0), _Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
            thread.join()


def get_with_baggage(port: int, baggage: str) -> int:
    """Send a GET request with this baggage and return the status of the response."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request("GET", "/", headers={"baggage": baggage} if baggage else {})
        return connection.getresponse().status
