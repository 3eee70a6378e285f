"""The counters in Python, with several processes or with threads."""

from __future__ import annotations

import argparse
import contextlib
import http.server
import os
import sqlite3
import threading
import time

MUTEX = threading.Lock()
BEGINNINGS = {"deferred": "BEGIN", "immediate": "BEGIN IMMEDIATE", "mutex": "BEGIN", "hidden": "BEGIN"}


def connect(timeout: float = 5.0) -> contextlib.closing[sqlite3.Connection]:
    return contextlib.closing(sqlite3.connect("counters.db", timeout=timeout, isolation_level=None))


def count(name: str) -> None:
    with connect(0.05 if name == "impatient" else 5.0) as database:
        if name == "atomic":
            database.execute("UPDATE atomic SET total = total + 1")
            return
        if name in BEGINNINGS:
            database.execute(BEGINNINGS[name])
        [(total,)] = database.execute(f"SELECT total FROM {name}").fetchall()
        database.execute(f"UPDATE {name} SET total = ?", [total + 1])
        database.commit()


def order() -> None:
    """Store an order, and then count it in a transaction of its own."""
    with connect() as database:
        database.execute("INSERT INTO orders (item) VALUES ('book')")
    count("atomic")


def visit() -> None:
    """Note the time in whole seconds, which changes a row only now and then, and count in another transaction."""
    with connect() as database:
        database.execute("UPDATE heartbeats SET total = ?", [int(time.time())])
    count("unguarded")


def count_or_record_error() -> None:
    try:
        count("deferred")
    except sqlite3.Error:
        count("atomic")
        raise


def index() -> None:
    with connect() as database:
        database.execute("INSERT INTO search VALUES ('book')")


def count_twice() -> None:
    count("atomic")
    count("deferred")


ACTIONS = {"second": count_twice, "indexed": index, "orders": order, "visits": visit, "recorded": count_or_record_error}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        name = self.path.strip("/")
        status = 200
        try:
            with MUTEX if name == "mutex" else contextlib.nullcontext():
                ACTIONS.get(name, lambda: count(name))()
        except sqlite3.Error as error:
            self.log_error("Error: %s", error)
            status = 200 if name == "hidden" else 500
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


def write_heartbeats(seconds: float) -> None:
    while True:
        with contextlib.suppress(sqlite3.Error), connect() as database:
            database.execute("UPDATE heartbeats SET total = total + 1")
        time.sleep(seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("port", type=int)
    parser.add_argument("--threads", action="store_true")
    parser.add_argument("--heartbeat", type=float, metavar="SECONDS")
    options = parser.parse_args()
    server_class = http.server.ThreadingHTTPServer if options.threads else http.server.HTTPServer
    server = server_class(("127.0.0.1", options.port), Handler)
    is_parent = options.threads or os.fork() != 0
    if is_parent and options.heartbeat:
        threading.Thread(target=write_heartbeats, args=[options.heartbeat], daemon=True).start()
    server.serve_forever()


if __name__ == "__main__":
    main()
