"""A store, a pool in front of it, and two services that each survive an error only in part.

The program's name is its role, and it needs only the standard library. All connections are on loopback.

| role | calls | after an error |
|---|---|---|
| store | | |
| pool | store | It closes the client's connection, as PgBouncer does, and reconnects. |
| reports | pool | It reconnects, and so keeps the pool busy. |
| shop | pool | It never reconnects, and answers 503 from then on. |
| worker | store | It reconnects and sends heartbeats, but takes no more jobs. It prints a line for each job. |
"""

import contextlib
import socket
import socketserver
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final

SHOP_PORT: Final = 9000
STORE_PORT: Final = 9001
POOL_PORT: Final = 9002
_QUERY: Final = b"GET".ljust(60) + b"\n"
_TAKE_JOB: Final = b"TAKE".ljust(700) + b"\n"
_PAUSE_SECONDS: Final = 0.25


class Link:
    """One connection with a protocol of lines, which the threads of a program share."""

    def __init__(self, port: int, *, reconnects: bool = True) -> None:
        self._port = port
        self._reconnects = reconnects
        self._connection: socket.socket | None = None
        self._lock = threading.Lock()

    def call(self, line: bytes) -> bytes:
        """Send a line, and return the answer. Raises `OSError`."""
        with self._lock:
            self._connection = self._connection or socket.create_connection(("127.0.0.1", self._port), 30)
            try:
                self._connection.sendall(line)
                if answer := self._connection.recv(len(line)):
                    return answer
                raise ConnectionResetError
            except OSError:
                if self._reconnects:
                    self._connection.close()
                    self._connection = None
                raise


class LineServer(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


class Store(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        with contextlib.suppress(OSError):
            for line in self.rfile:
                self.wfile.write(line)


class Pool(socketserver.StreamRequestHandler):
    store = Link(STORE_PORT)

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            for line in self.rfile:
                self.wfile.write(self.store.call(line))


class Shop(BaseHTTPRequestHandler):
    pool = Link(POOL_PORT, reconnects=False)

    def do_GET(self) -> None:
        try:
            self.pool.call(_QUERY)
            self.send_response_only(204)
        except OSError:
            self.send_response_only(503)
        self.end_headers()


def write_reports() -> None:
    pool = Link(POOL_PORT)
    while True:
        with contextlib.suppress(OSError):
            pool.call(_QUERY)
        time.sleep(_PAUSE_SECONDS)


def work() -> None:
    store = Link(STORE_PORT)
    takes_jobs = True
    while True:
        try:
            store.call(_QUERY)
            if takes_jobs:
                store.call(_TAKE_JOB)
                sys.stdout.write("job done\n")
                sys.stdout.flush()
        except OSError:
            takes_jobs = False
        time.sleep(_PAUSE_SECONDS)


if __name__ == "__main__":
    match Path(sys.argv[0]).name:
        case "store":
            LineServer(("127.0.0.1", STORE_PORT), Store).serve_forever()
        case "pool":
            LineServer(("127.0.0.1", POOL_PORT), Pool).serve_forever()
        case "shop":
            ThreadingHTTPServer(("127.0.0.1", SHOP_PORT), Shop).serve_forever()
        case "reports":
            write_reports()
        case "worker":
            work()
