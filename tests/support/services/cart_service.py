"""A shop whose page /cart needs PostgreSQL and counts its visits in Redis: `cart_service.py SERVERS weak|repaired`.

Once a second, it also fetches exchange rates over a new connection. The weak version has no timeout for Redis, and its
pool keeps connections to PostgreSQL that are broken. It also keeps those to Redis that have become read-only.
"""

from __future__ import annotations

import contextlib
import queue
import sys
import threading
import time
import urllib.request
from collections import Counter
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final

import psycopg
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

PORT: Final = 8000
RATES_PORT: Final = 9100
_POOL_SIZE: Final = 3
_DATABASE_TIMEOUT_SECONDS: Final = 2
_REDIS_TIMEOUT_SECONDS: Final = 0.2


class Shop(ThreadingHTTPServer):
    """The server, with its connections to the host `servers`."""

    request_queue_size = 128

    def __init__(self, servers: str, *, is_repaired: bool) -> None:
        self.statuses = Counter({HTTPStatus.OK: 0, HTTPStatus.SERVICE_UNAVAILABLE: 0})
        self._servers = servers
        self._is_repaired = is_repaired
        timeout = _REDIS_TIMEOUT_SECONDS if is_repaired else None
        self._redis = redis.Redis(
            servers, socket_timeout=timeout, socket_connect_timeout=timeout, retry=Retry(NoBackoff(), 0)
        )
        self._pool: queue.Queue[psycopg.Connection[Any]] = queue.Queue()
        for _ in range(_POOL_SIZE):
            self._pool.put(self._connect())
        super().__init__(("0.0.0.0", PORT), _Handler)

    def _connect(self) -> psycopg.Connection[Any]:
        return psycopg.connect(
            host=self._servers,
            user="shop",
            dbname="postgres",
            autocommit=True,
            connect_timeout=_DATABASE_TIMEOUT_SECONDS,
            tcp_user_timeout=1000 * _DATABASE_TIMEOUT_SECONDS,
        )

    def read_cart(self) -> HTTPStatus:
        """Make the calls of one request, and return its status."""
        self._count_visit()
        try:
            connection = self._pool.get(timeout=_DATABASE_TIMEOUT_SECONDS)
        except queue.Empty:
            return HTTPStatus.SERVICE_UNAVAILABLE
        try:
            if connection.closed and self._is_repaired:
                connection = self._connect()
            connection.execute("SELECT count(*) FROM pg_database")
        except psycopg.Error:
            return HTTPStatus.SERVICE_UNAVAILABLE
        finally:
            self._pool.put(connection)
        return HTTPStatus.OK

    def _count_visit(self) -> None:
        with contextlib.suppress(redis.RedisError):
            try:
                self._redis.incr("visits")
            except redis.ReadOnlyError:
                if self._is_repaired:  # redis-py would keep its connections to the former primary.
                    self._redis.connection_pool.disconnect(inuse_connections=False)

    def refresh_rates(self) -> None:
        """Fetch the rates once a second, forever."""
        while True:
            with contextlib.suppress(OSError):
                urllib.request.urlopen(f"http://{self._servers}:{RATES_PORT}/", timeout=1).close()
            time.sleep(1)


class _Handler(BaseHTTPRequestHandler):
    server: Shop

    def do_GET(self) -> None:
        if self.path == "/metrics":
            status = HTTPStatus.OK
            counts = self.server.statuses.items()
            body = "".join(f'shop_requests_total{{status="{code.value}"}} {count}\n' for code, count in counts)
        else:
            status = self.server.read_cart()
            self.server.statuses[status] += 1
            body = status.phrase
        with contextlib.suppress(ConnectionError):
            self.send_response(status)
            self.send_header("Content-Type", "text/plain")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

    def log_message(self, *_: object, **__: object) -> None:
        pass


if __name__ == "__main__":
    shop = Shop(sys.argv[1], is_repaired=sys.argv[2] == "repaired")
    threading.Thread(target=shop.refresh_rates, daemon=True).start()
    shop.serve_forever()
