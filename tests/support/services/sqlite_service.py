"""A service that keeps notes in SQLite, and reads from Redis. It needs only the standard library."""

from __future__ import annotations

import argparse
import contextlib
import http.server
import os
import signal
import socket
import sqlite3
import sys
import time


def connect(options: argparse.Namespace) -> sqlite3.Connection:
    connection = sqlite3.connect(options.file, isolation_level=None, timeout=30)
    connection.execute(f"PRAGMA synchronous = {options.synchronous}")
    return connection


class Notes:
    """The database. Each start writes to it, as a migration would."""

    def __init__(self, options: argparse.Namespace) -> None:
        self._options = options
        self._connection = connect(options)
        self._connection.execute(f"PRAGMA journal_mode = {options.journal}")
        self._connection.execute("CREATE TABLE IF NOT EXISTS notes (text)")
        self._connection.execute("INSERT INTO notes VALUES ('started')")
        if options.connection != "kept":
            self.close()

    def close(self) -> None:
        self._connection.close()

    def use(self) -> None:
        statement = "SELECT count(*) FROM notes" if self._options.reads else "INSERT INTO notes VALUES ('a note')"
        if self._options.connection == "kept":
            self._connection.execute(statement).fetchall()
        elif self._options.connection == "brief":
            self._connect_and_execute(statement)
        elif os.fork() == 0:
            self._connect_and_execute(statement)
            os._exit(0)
        else:
            os.wait()

    def _connect_and_execute(self, statement: str) -> None:
        with contextlib.closing(connect(self._options)) as connection:
            connection.execute(statement).fetchall()


def read_from_redis(address: str | None) -> None:
    if address is not None:
        host, _, port = address.partition(":")
        with socket.create_connection((host, int(port)), timeout=1) as redis:
            redis.sendall(b"*2\r\n$3\r\nGET\r\n$8\r\nrequests\r\n")
            if not redis.recv(100).startswith(b"$"):
                raise ConnectionError


def serve(notes: Notes, options: argparse.Namespace) -> None:
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            try:
                read_from_redis(options.redis)
                notes.use()
                self.send_response(200)
            except OSError:
                self.send_response(503)
            self.send_header("Content-Length", "0")
            self.end_headers()

    http.server.HTTPServer((options.host, options.port), Handler).serve_forever()


def work(notes: Notes, options: argparse.Namespace) -> None:
    """Do the jobs of a list in Redis, and append their IDs to the file `done.log`."""
    host, _, port = options.redis.partition(":")
    while True:
        with contextlib.suppress(OSError), socket.create_connection((host, int(port)), timeout=1) as redis:
            replies = redis.makefile("rb")
            while True:
                redis.sendall(b"*2\r\n$4\r\nLPOP\r\n$4\r\njobs\r\n")
                if replies.readline() != b"$-1\r\n":
                    notes.use()
                    with open("done.log", "ab") as done:
                        done.write(replies.readline().strip() + b"\n")
                time.sleep(0.02)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file")
    parser.add_argument("--journal", choices=("delete", "wal"), default="delete")
    parser.add_argument("--synchronous", choices=("full", "normal", "off"), default="full")
    parser.add_argument("--connection", choices=("kept", "brief", "child"), default="kept")
    parser.add_argument("--reads", action="store_true", help="only read after the start")
    parser.add_argument("--redis", metavar="HOST:PORT")
    parser.add_argument("--host", default="127.0.0.1")
    parser.add_argument("--port", type=int)
    parser.add_argument("--worker", action="store_true", help="without this or --port, it is a batch job")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with contextlib.closing(Notes(options)) as notes:
        if options.port is not None:
            serve(notes, options)
        elif options.worker:
            work(notes, options)
        else:
            read_from_redis(options.redis)
            notes.use()


if __name__ == "__main__":
    main()
