"""A service whose sign-up stores an account and its wallet in two commits. Its arguments are a port and a variant.

In the variant `sound`, the page of an account adds a missing wallet. In `weak`, the account stays without one.
"""

from __future__ import annotations

import contextlib
import sqlite3
import sys
from collections.abc import Callable
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SCHEMA = """
CREATE TABLE IF NOT EXISTS accounts (name TEXT PRIMARY KEY);
CREATE TABLE IF NOT EXISTS wallets (owner TEXT PRIMARY KEY, label TEXT DEFAULT 'main');
"""


def connect() -> contextlib.closing[sqlite3.Connection]:
    return contextlib.closing(sqlite3.connect("wallets.sqlite3", isolation_level=None))


def sign_up(database: sqlite3.Connection, name: str) -> HTTPStatus:
    if not database.execute("INSERT OR IGNORE INTO accounts VALUES (?)", [name]).rowcount:
        return HTTPStatus.BAD_REQUEST
    database.execute("INSERT INTO wallets (owner) VALUES (?)", [name])
    return HTTPStatus.CREATED


def show_account(database: sqlite3.Connection, name: str) -> HTTPStatus:
    has_wallet = database.execute("SELECT 1 FROM wallets WHERE owner = ?", [name]).fetchone()
    if not has_wallet and sys.argv[2] == "sound":
        database.execute("INSERT INTO wallets (owner) SELECT name FROM accounts WHERE name = ?", [name])
    return HTTPStatus.OK


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self._respond(show_account)

    def do_POST(self) -> None:
        self._respond(sign_up)

    def _respond(self, action: Callable[[sqlite3.Connection, str], HTTPStatus]) -> None:
        try:
            with connect() as database:
                status = action(database, self.path.partition("?")[2])
        except sqlite3.Error:
            status = HTTPStatus.SERVICE_UNAVAILABLE
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


if __name__ == "__main__":
    with connect() as connection:
        connection.executescript(SCHEMA)
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
