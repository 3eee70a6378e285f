"""A service for a container, which evaluates the Python expressions that a test posts to it."""

import json
import os
import signal
import socket
import ssl
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


def ping(host: str = "cache", port: int = 6379, timeout: float = 60) -> str:
    with socket.create_connection((host, port), timeout) as redis:
        redis.sendall(b"PING\r\n")
        return redis.recv(100).decode().strip()


def https_status(host: str) -> int:
    with ssl.create_default_context().wrap_socket(socket.create_connection((host, 443)), server_hostname=host) as tls:
        tls.sendall(f"GET / HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
        return int(tls.recv(100).split()[1])


def read_cart() -> str:
    with socket.create_connection(("cache", 6379), float(os.environ.get("TIMEOUT", "600"))) as redis:
        redis.sendall(b"*2\r\n$3\r\nGET\r\n$4\r\ncart\r\n")
        return redis.recv(100).decode()


class Handler(BaseHTTPRequestHandler):
    server_version = "agent"  # The scan does not judge the shutdown of a development server.

    def do_GET(self) -> None:
        try:
            self._respond(200 if read_cart() else 503, "cart")
        except OSError as error:
            print(f"ERROR no cart for {os.environ.get('API_TOKEN')}: {error}", flush=True)
            self._respond(int(os.environ.get("ERROR_STATUS", "503")), "")

    def do_POST(self) -> None:
        try:
            result = eval(self.rfile.read(int(self.headers["Content-Length"])), globals() | {"Path": Path})
        except OSError as error:
            result = type(error).__name__
        self._respond(200, result)

    def _respond(self, status: int, value: object) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())


if __name__ == "__main__":
    for number in (signal.SIGTERM, signal.SIGUSR1):
        signal.signal(number, lambda *_: sys.exit())
    ThreadingHTTPServer.request_queue_size = 256
    server = ThreadingHTTPServer(("", 8080), Handler)
    print("listening", flush=True)
    server.serve_forever()
