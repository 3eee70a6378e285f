"""A shop that counts its customers in Redis, and keeps serving them if Redis fails."""

from __future__ import annotations

import os
import socket
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

HOST, _, PORT = os.environ["REDIS"].rpartition(":")
REDIS_TIMEOUT_SECONDS = float(os.environ["REDIS_TIMEOUT_SECONDS"])


def count() -> int:
    """Count a customer and return the total. Raises OSError or ValueError if Redis does not respond."""
    with socket.create_connection((HOST, int(PORT)), REDIS_TIMEOUT_SECONDS) as redis:
        redis.sendall(b"INCR customers\r\n")
        return int(redis.recv(100)[1:])


class Shop(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        try:
            page = f"Welcome, customer {count()}!\n"
        except (OSError, ValueError):
            page = "Welcome!\n"
        self.send_response(200)
        self.send_header("Content-Length", str(len(page)))
        self.end_headers()
        self.wfile.write(page.encode())


ThreadingHTTPServer(("", 8080), Shop).serve_forever()
