"""An HTTP service for the benchmarks to scan or to call.

    python service.py PORT [DEPENDENCY_PORT]

It answers each request with JSON. With a dependency, it first passes the request on, and repeats that once if the
connection breaks. A scan finds that retry unsafe.
"""

import http.client
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

ATTEMPTS = 2
TIMEOUT_SECONDS = 1.0


class Service(ThreadingHTTPServer):
    request_queue_size = 1024
    dependency_port: int | None = None

    def handle_error(self, *_request: object) -> None:
        """Stay silent about the connections that faults break."""


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1  # The head and the body of a response go into one segment.
    server: Service

    def do_GET(self) -> None:
        self._respond(b'[{"id": 1, "title": "tea"}]' if self.path.endswith("s") else b'{"id": 1, "title": "tea"}')

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self._respond(b'{"id": 1}')

    def _respond(self, body: bytes) -> None:
        self.send_response_only(self._call_dependency())
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def _call_dependency(self) -> int:
        if self.server.dependency_port is None:
            return 200
        for _ in range(ATTEMPTS):
            connection = http.client.HTTPConnection("127.0.0.1", self.server.dependency_port, timeout=TIMEOUT_SECONDS)
            try:
                connection.request(self.command, self.path)
                return 200 if connection.getresponse().status == 200 else 503
            except OSError, http.client.HTTPException:
                continue
            finally:
                connection.close()
        return 503


if __name__ == "__main__":
    port, *dependency = map(int, sys.argv[1:])
    service = Service(("127.0.0.1", port), Handler)
    service.dependency_port = dependency[0] if dependency else None
    service.serve_forever()
