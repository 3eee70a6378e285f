"""A service that writes a row for each request, over a pool: `pooled_writer.py postgres|mariadb keeps|discards PORT`.

Both versions have timeouts, and replace a connection that is broken. They differ in what they do with one on which the
server refuses writes.
"""

from __future__ import annotations

import contextlib
import queue
import sys
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final

import psycopg
import pymysql

POOL_SIZE: Final = 3
_TIMEOUT_SECONDS: Final = 4
_MYSQL_READ_ONLY: Final = 1290


def _connect(database: str) -> Any:
    if database == "postgres":
        return psycopg.connect(
            "host=127.0.0.1 user=shop dbname=postgres",
            connect_timeout=_TIMEOUT_SECONDS,
            tcp_user_timeout=1000 * _TIMEOUT_SECONDS,
        )
    return pymysql.connect(
        host="127.0.0.1", user="root", database="mysql", connect_timeout=_TIMEOUT_SECONDS, read_timeout=_TIMEOUT_SECONDS
    )


def _is_read_only(error: Exception) -> bool:
    return isinstance(error, psycopg.errors.ReadOnlySqlTransaction) or error.args[:1] == (_MYSQL_READ_ONLY,)


class Orders(ThreadingHTTPServer):
    """The server, with a pool that uses its connections in turn. None stands for one that must be opened."""

    def __init__(self, database: str, port: int, *, keeps_read_only_connections: bool) -> None:
        self._database = database
        self._keeps_read_only_connections = keeps_read_only_connections
        self._pool: queue.Queue[Any] = queue.Queue()
        for _ in range(POOL_SIZE):
            self._pool.put(None)
        super().__init__(("127.0.0.1", port), _Handler)

    def execute(self, statement: str) -> HTTPStatus:
        """Run a statement in a transaction, and return the status of the request."""
        connection = self._pool.get()
        try:
            connection = connection or _connect(self._database)
            with connection.cursor() as cursor:
                cursor.execute(statement)
            connection.commit()
        except (psycopg.Error, pymysql.Error) as error:
            if self._keeps_read_only_connections and _is_read_only(error):
                connection.rollback()
            elif connection is not None:
                with contextlib.suppress(pymysql.Error):
                    connection.close()
                connection = None
            return HTTPStatus.SERVICE_UNAVAILABLE
        finally:
            self._pool.put(connection)
        return HTTPStatus.OK


class _Handler(BaseHTTPRequestHandler):
    server: Orders

    def do_POST(self) -> None:
        self.send_response_only(self.server.execute("INSERT INTO orders VALUES (1)"))
        self.send_header("Content-Length", "0")
        self.end_headers()


if __name__ == "__main__":
    orders = Orders(sys.argv[1], int(sys.argv[3]), keeps_read_only_connections=sys.argv[2] == "keeps")
    if orders.execute("CREATE TABLE IF NOT EXISTS orders (amount INTEGER)") is HTTPStatus.OK:
        orders.serve_forever()
