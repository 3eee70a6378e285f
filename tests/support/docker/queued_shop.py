"""A shop for a container, whose checkout leaves the order to a worker. The argument `worker` starts that instead.

Unless `REPAIRED` is set, the worker forgets an order that it could not store.
"""

import contextlib
import os
import signal
import socket
import sys
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

_WORK_SECONDS = 0.2


def call_redis(*words: str) -> str:
    """Send a command, and return the last line of its reply. Raises `OSError`, also for an error reply."""
    with socket.create_connection(("cache", 6379)) as redis:
        redis.sendall(f"*{len(words)}\r\n{''.join(map(bulk_string, words))}".encode())
        reply = redis.recv(1000).decode()
    if reply[:1] in ("", "-"):
        raise ConnectionError(reply)
    return reply.split()[-1]


def bulk_string(word: str) -> str:
    return f"${len(word)}\r\n{word}\r\n"


class Shop(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        cart = self.path.removeprefix("/checkout/")
        try:
            if self.path == "/carts":
                cart = uuid.uuid4().hex
                call_redis("SET", cart, "1")
                status = 201
            else:
                status = 202 if call_redis("DEL", cart) == ":1" and call_redis("RPUSH", "jobs", cart) else 409
        except OSError:
            status = 503
        self.send_response(status)
        self.end_headers()
        self.wfile.write(cart.encode())


def work() -> None:
    cart = None
    while True:
        time.sleep(_WORK_SECONDS / 10)
        with contextlib.suppress(OSError):
            if cart is None or "REPAIRED" not in os.environ:
                cart = call_redis("BLPOP", "jobs", "0")
            time.sleep(_WORK_SECONDS)
            call_redis("HSET", "orders", cart, "1")
            cart = None


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    if "worker" in sys.argv:
        work()
    else:
        ThreadingHTTPServer(("", 8080), Shop).serve_forever()
