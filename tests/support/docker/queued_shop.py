"""A shop for a container, whose checkout leaves the order to a worker. The argument `worker` starts that instead.

Unless `REPAIRED` is set, the worker forgets an order that it could not store.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import redis

_WORK_SECONDS = 0.2
store = redis.Redis("cache", socket_connect_timeout=1)


class Shop(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        cart = self.path.removeprefix("/checkout/")
        try:
            if self.path == "/carts":
                cart = uuid.uuid4().hex
                store.set(cart, 1)
                status = 201
            else:
                status = 202 if store.delete(cart) and store.rpush("jobs", cart) else 409
        except redis.RedisError:
            status = 503
        self.send_response(status)
        self.end_headers()
        self.wfile.write(cart.encode())


def work() -> None:
    cart = None
    while True:
        time.sleep(_WORK_SECONDS / 10)
        with contextlib.suppress(redis.RedisError):
            if cart is None or "REPAIRED" not in os.environ:
                _, cart = store.blpop(["jobs"])
            time.sleep(_WORK_SECONDS)
            store.hset("orders", cart, 1)
            cart = None


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    if "worker" in sys.argv:
        work()
    else:
        ThreadingHTTPServer(("", 8080), Shop).serve_forever()
