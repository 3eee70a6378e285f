"""A web service that calls a cache for each request, that cache, and a client. It needs only the standard library.

shop PORT CACHE_HOST CACHE_PORT | cache PORT | browse URL
"""

import contextlib
import socket
import socketserver
import sys
import time
import urllib.request
from http.server import BaseHTTPRequestHandler

KEEP_ALIVE_SECONDS = 200 + 3 * 10
LARGE_ANSWER_BYTES = 300_000


class Server(socketserver.ThreadingTCPServer):
    address_family = socket.AF_INET6
    allow_reuse_address = True
    daemon_threads = True


class Cache(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        with contextlib.suppress(OSError):
            while self.request.recv(100):
                self.request.sendall(bytes(1000))


class Shop(BaseHTTPRequestHandler):
    cache: socket.socket | None = None

    def do_GET(self) -> None:
        try:
            self._call_cache()
            self.send_response_only(200)
        except OSError:
            Shop.cache = None
            self.send_response_only(503)
        # One write, so that the segment with the status line is not the last of its message.
        self._headers_buffer.append(b"\r\n" + bytes(LARGE_ANSWER_BYTES))  # type: ignore[attr-defined]
        self.flush_headers()

    def _call_cache(self) -> None:
        if Shop.cache is None:
            Shop.cache = socket.create_connection((sys.argv[3], int(sys.argv[4])), 4)
            Shop.cache.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in ((socket.TCP_KEEPIDLE, 200), (socket.TCP_KEEPCNT, 3), (socket.TCP_KEEPINTVL, 10)):
                Shop.cache.setsockopt(socket.IPPROTO_TCP, option, value)
        Shop.cache.sendall(bytes(10))
        if not Shop.cache.recv(2000):
            raise ConnectionError


def browse(url: str) -> None:
    while True:
        with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=30) as response:
            response.read()
        time.sleep(0.2)


if __name__ == "__main__":
    if sys.argv[1] == "browse":
        browse(sys.argv[2])
    Server(("::", int(sys.argv[2])), Shop if sys.argv[1] == "shop" else Cache).serve_forever()
