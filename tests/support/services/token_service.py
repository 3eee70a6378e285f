"""A service that looks tokens up in a store with a line-based protocol, and responds with 401 if the store is down.

    python token_service.py PORT STORE_PORT PROXY_PORT

The process also runs the store, which the service reaches through the proxy, and customers who keep using the service.
"""

from __future__ import annotations

import contextlib
import http.client
import http.server
import socket
import socketserver
import sys
import threading
import time

CUSTOMER_INTERVAL_SECONDS = 0.2


class Store(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        with contextlib.suppress(OSError):
            for _ in self.rfile:
                self.wfile.write(b"ok\n")


def is_token_valid() -> bool:
    try:
        with socket.create_connection(("127.0.0.1", int(sys.argv[3])), timeout=5) as store:
            store.sendall(b"ask\n")
            return store.recv(16) == b"ok\n"
    except OSError:
        return False


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200 if is_token_valid() else 401)
        self.send_header("Content-Length", "0")
        self.end_headers()


def send_customer_requests(port: int) -> None:
    while True:
        time.sleep(CUSTOMER_INTERVAL_SECONDS)
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
        with contextlib.closing(connection), contextlib.suppress(OSError):
            connection.request("GET", "/data")
            connection.getresponse().read()


def main() -> None:
    port = int(sys.argv[1])
    store = socketserver.ThreadingTCPServer(("127.0.0.1", int(sys.argv[2])), Store)
    threading.Thread(target=store.serve_forever, daemon=True).start()
    threading.Thread(target=send_customer_requests, args=[port], daemon=True).start()
    http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever()


if __name__ == "__main__":
    main()
