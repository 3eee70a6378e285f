"""A shop whose page depends on a server. Options select the server and how the page behaves without it.

`/` needs the server, and `/home` needs nothing. Every response is 200 or 503.
"""

import argparse
import os
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

lazy from psycopg_pool import ConnectionPool
lazy from redis import BlockingConnectionPool, Redis
lazy from redis.backoff import ExponentialBackoff
lazy from redis.retry import Retry
lazy from urllib3 import PoolManager
lazy from urllib3 import Retry as Again

Query = Callable[[], object]
BREAKER_OPEN = 10.0  # seconds


def parse_options() -> argparse.Namespace:
    """Parse the command line. All times are in seconds."""
    parser = argparse.ArgumentParser(prog="shop")
    add = parser.add_argument
    add("port", type=int)
    add("--needs", metavar="URL", help="redis://…, postgresql://… or http://…")
    add("--timeout", type=float, help="how long it waits for an answer of that server; absent: for ever")
    add("--retries", type=int, default=0, help="how often its client library tries again")
    add("--connections", type=int, default=4, help="how many its pool keeps; 0: none, for http")
    add("--never-reconnects", action="store_true", help="once the server has failed it is never asked again")
    add("--fallback", type=float, nargs="?", const=float("inf"), default=0.0, help="how long the page does without it")
    add("--breaker", type=int, help="after so many failures in a row it does without the server, and asks it rarely")
    add("--crashes", type=int, help="after so many failures in all the process ends")
    add("--threads", type=int, default=1000, help="how many requests it works on at a time")
    add("--warms-up", type=float, default=0.0, help="how long after its start it answers 503")
    add("--ill", default="0/1", metavar="A/B", help="it answers 503 in the first A of every B seconds")
    add("--takes", type=float, default=0.0, help="how long each answer takes")
    add("--bytes", type=int, default=2, help="the length of an answer")
    return parser.parse_args()


def client(options: argparse.Namespace) -> Query:
    """Return a function that queries the server once with its usual client library, which may raise any error."""
    url = options.needs
    timeout = options.timeout
    retries = options.retries
    connections = options.connections
    if url is None:
        return lambda: None
    if url.startswith("redis:"):
        limits = {"socket_timeout": timeout, "socket_connect_timeout": timeout}
        redis_pool = BlockingConnectionPool.from_url(
            url, max_connections=connections, retry=Retry(ExponentialBackoff(cap=1, base=0.1), retries), **limits
        )
        return lambda: Redis(connection_pool=redis_pool).get("cart")
    if url.startswith("postgresql:"):
        pool = ConnectionPool(url, min_size=connections, timeout=timeout or 30, open=True)

        def select() -> None:
            with pool.connection() as connection:
                connection.execute("SELECT 1")

        return select
    retry = Again(total=retries, status_forcelist=[503], backoff_factor=0.02)
    headers = {} if connections else {"Connection": "close"}
    http = PoolManager(maxsize=connections or 1, timeout=timeout, retries=retry, headers=headers)

    def get() -> None:
        response = http.request("GET", url)
        if response.status >= 400:
            raise ConnectionError(f"{url} answered {response.status}")

    return get


class Shop:
    """The state of one shop process."""

    def __init__(self, options: argparse.Namespace) -> None:
        self._options = options
        self._query = client(options)
        self._started = self._served = time.monotonic()
        self._closed_at = 0.0  # When the circuit breaker lets a request through again.
        self._failures = 0  # Consecutive failures.
        self._total_failures = 0
        self._free_threads = threading.Semaphore(options.threads)

    def answers(self, path: str) -> bool:
        """Return whether the request for this path succeeds."""
        options = self._options
        with self._free_threads:
            time.sleep(options.takes)
            unhealthy_seconds, period = map(float, options.ill.split("/"))
            if time.monotonic() - self._started < options.warms_up or time.time() % period < unhealthy_seconds:
                return False
            return path == "/home" or self._cart()

    def _cart(self) -> bool:
        options = self._options
        now = time.monotonic()
        if now < self._closed_at:
            return True
        try:
            if options.never_reconnects and self._failures:
                raise ConnectionError("the connection is closed")
            self._query()
        except Exception:  # noqa: BLE001  # Each library raises its own errors.
            self._failures += 1
            self._total_failures += 1
            if self._total_failures == options.crashes:
                os._exit(1)
            if options.breaker and self._failures >= options.breaker:
                self._closed_at = time.monotonic() + BREAKER_OPEN
                return self._failures > options.breaker
            return now - self._served < options.fallback
        self._failures = 0
        self._served = time.monotonic()
        return True


def main() -> None:
    """Serve until the process is killed."""
    options = parse_options()
    shop = Shop(options)
    body = b"o" * options.bytes

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            self.send_response(200 if shop.answers(self.path) else 503)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: Any) -> None:
            """Suppress the request log."""

    server = ThreadingHTTPServer(("127.0.0.1", options.port), Handler)
    server.daemon_threads = True
    server.serve_forever()


if __name__ == "__main__":
    main()
