"""A service on PostgreSQL with one weakness for each way in which a request can come twice, and their repairs.

    python bank_service.py PORT DATABASE_PORT [repaired] [single-threaded] [upsert]

Each request is `POST /ACTION?NAME`, and works on the rows with that name.
"""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer

import psycopg

SCHEMA = """
    CREATE TABLE accounts (name text PRIMARY KEY, balance int);
    CREATE TABLE members (name text);
    CREATE TABLE payments (name text PRIMARY KEY);
    CREATE TABLE shipments (name text);
    CREATE TABLE credits (name text);
    CREATE TABLE exports (name text PRIMARY KEY, is_done bool);
    CREATE TABLE attempts (name text);
    CREATE TABLE notes (name text);
    CREATE TABLE contracts (name text PRIMARY KEY, state text);
    CREATE TABLE addresses (name text);
    CREATE TABLE cards (name text);
    CREATE TABLE clauses (name text, number int, UNIQUE (name, number));
    CREATE TABLE logins (name text PRIMARY KEY);
    CREATE TABLE tickets (name text, number int);
    CREATE SEQUENCE ticket_numbers;
    CREATE TABLE settings (name text PRIMARY KEY, language text);
    CREATE TABLE stock (item text PRIMARY KEY, quantity int);
    INSERT INTO stock VALUES ('book', 100000);
"""
RETRY_PAUSE_SECONDS = 0.8
IS_REPAIRED = "repaired" in sys.argv
ACTIONS: dict[str, Callable[[psycopg.Connection, str], int]] = {}


def action(handler: Callable[[psycopg.Connection, str], int]) -> None:
    ACTIONS[f"/{handler.__name__}"] = handler


def connect() -> psycopg.Connection:
    return psycopg.connect(host="127.0.0.1", port=sys.argv[2], user="shop", dbname="postgres", autocommit=True)


@action
def deposit(database: psycopg.Connection, name: str) -> int:
    """Lose an update in a race."""
    if "upsert" in sys.argv:
        increment = "ON CONFLICT (name) DO UPDATE SET balance = accounts.balance + 5"
        database.execute(f"INSERT INTO accounts VALUES (%s, 5) {increment}", [name])
        return 200
    database.execute("INSERT INTO accounts VALUES (%s, 0) ON CONFLICT DO NOTHING", [name])
    lock = " FOR UPDATE" if IS_REPAIRED else ""
    with database.transaction():
        ((balance,),) = database.execute("SELECT balance FROM accounts WHERE name = %s" + lock, [name])
        database.execute("UPDATE accounts SET balance = %s WHERE name = %s", [balance + 5, name])
    return 200


@action
def join(database: psycopg.Connection, name: str) -> int:
    """Add two members of one name in a race."""
    with database.transaction():
        if IS_REPAIRED:
            database.execute("SELECT pg_advisory_xact_lock(hashtext(%s))", [name])
        if database.execute("SELECT 1 FROM members WHERE name = %s", [name]).rowcount:
            return 400
        database.execute("INSERT INTO members VALUES (%s)", [name])
    return 201


def run_statement(database: psycopg.Connection, statement: str, name: str) -> int:
    return database.execute(statement, [name]).rowcount


@action
def enroll(database: psycopg.Connection, name: str) -> int:
    """Have the race of `join`, with all statements in one helper."""
    if run_statement(database, "SELECT 1 FROM members WHERE name = %s", name):
        return 400
    run_statement(database, "INSERT INTO members VALUES (%s)", name)
    return 201


def is_new_contract(database: psycopg.Connection, name: str) -> bool:
    lock = " FOR UPDATE" if IS_REPAIRED else ""
    return bool(database.execute("SELECT 1 FROM contracts WHERE name = %s AND state = 'new'" + lock, [name]).rowcount)


@action
def sign(database: psycopg.Connection, name: str) -> int:
    """Leave an unused address in one race, and issue a second card in another."""
    database.execute("INSERT INTO contracts VALUES (%s, 'new') ON CONFLICT DO NOTHING", [name])
    with database.transaction() if IS_REPAIRED else contextlib.nullcontext():
        if not is_new_contract(database, name):
            return 410
        database.execute("INSERT INTO addresses VALUES (%s)", [name])
        if not is_new_contract(database, name):
            return 410
        database.execute("INSERT INTO cards VALUES (%s)", [name])
        database.execute("UPDATE contracts SET state = 'signed' WHERE name = %s", [name])
    return 200


@action
def amend(database: psycopg.Connection, name: str) -> int:
    """Add two clauses in a race, whose numbers differ, so that their unique constraint allows both."""
    database.execute("INSERT INTO contracts VALUES (%s, 'new') ON CONFLICT DO NOTHING", [name])
    with database.transaction() if IS_REPAIRED else contextlib.nullcontext():
        if not is_new_contract(database, name):
            return 410
        ((count,),) = database.execute("SELECT count(*) FROM clauses WHERE name = %s", [name])
        database.execute("INSERT INTO clauses VALUES (%s, %s)", [name, count + 1])
        database.execute("UPDATE contracts SET state = 'amended' WHERE name = %s", [name])
    return 200


@action
def register(database: psycopg.Connection, name: str) -> int:
    """Answer the violation of a unique constraint in a race like an outage, with 503."""
    for _ in range(2):
        with contextlib.suppress(psycopg.errors.UniqueViolation if IS_REPAIRED else ()), database.transaction():
            if database.execute("SELECT 1 FROM logins WHERE name = %s", [name]).rowcount:
                return 409
            database.execute("INSERT INTO logins VALUES (%s)", [name])
            return 201
    return 503


@action
def queue(database: psycopg.Connection, name: str) -> int:
    """Give two tickets the same number in a race."""
    query = "SELECT nextval('ticket_numbers')" if IS_REPAIRED else "SELECT count(*) + 1 FROM tickets"
    ((number,),) = database.execute(query)
    database.execute("INSERT INTO tickets (name, number) VALUES (%s, %s)", [name, number])
    return 201


@action
def configure(database: psycopg.Connection, name: str) -> int:
    """Overwrite the settings in a race, although the request is only meant to create them, as with `If-None-Match`."""
    if database.execute("SELECT 1 FROM settings WHERE name = %s", [name]).rowcount:
        return 412
    conflict = "DO NOTHING" if IS_REPAIRED else "DO UPDATE SET language = excluded.language"
    upsert = database.execute(f"INSERT INTO settings VALUES (%s, 'en') ON CONFLICT (name) {conflict}", [name])
    return 201 if upsert.rowcount else 412


@action
def pay(database: psycopg.Connection, name: str) -> int:
    """Skip the shipment in a retry."""
    with database.transaction() if IS_REPAIRED else contextlib.nullcontext():
        if database.execute("INSERT INTO payments VALUES (%s) ON CONFLICT DO NOTHING", [name]).rowcount:
            database.execute("INSERT INTO shipments VALUES (%s)", [name])
    return 200


@action
def buy(database: psycopg.Connection, name: str) -> int:
    """Take from the stock twice for one shipment in a retry. The new quantity is computed here, as an ORM does."""
    database.execute("SELECT pg_advisory_lock(1)")
    with database.transaction() if IS_REPAIRED else contextlib.nullcontext():
        ((quantity,),) = database.execute("SELECT quantity FROM stock WHERE item = 'book'")
        database.execute("UPDATE stock SET quantity = %s WHERE item = 'book'", [quantity - 5])
        database.execute("INSERT INTO shipments VALUES (%s)", [name])
    return 200


@action
def credit(database: psycopg.Connection, name: str) -> int:
    """Ignore the idempotency key, which the tests set to the name."""
    with database.transaction():
        claim = "INSERT INTO payments VALUES (%s) ON CONFLICT DO NOTHING"
        if not IS_REPAIRED or database.execute(claim, [name]).rowcount:
            database.execute("INSERT INTO credits VALUES (%s)", [name])
    return 200


@action
def export(database: psycopg.Connection, name: str) -> int:
    """Release a claim after any error, but not after a crash."""
    try:
        with database.transaction() if IS_REPAIRED else contextlib.nullcontext():
            if database.execute("INSERT INTO exports VALUES (%s, false) ON CONFLICT DO NOTHING", [name]).rowcount:
                database.execute("UPDATE exports SET is_done = true WHERE name = %s", [name])
    except psycopg.Error:
        with connect() as other:
            other.execute("DELETE FROM exports WHERE name = %s AND NOT is_done", [name])
        raise
    return 200 if database.execute("SELECT 1 FROM exports WHERE name = %s AND is_done", [name]).rowcount else 409


@action
def reward(database: psycopg.Connection, name: str) -> int:
    """Keep a change in memory when a transaction is retried."""
    amount = 0
    for _ in range(2):
        conflicts = (psycopg.errors.DeadlockDetected, psycopg.errors.SerializationFailure)
        with contextlib.suppress(*conflicts):
            with database.transaction():
                amount = 5 if IS_REPAIRED else amount + 5
                database.execute("INSERT INTO accounts VALUES (%s, 0) ON CONFLICT DO NOTHING", [name])
                database.execute("UPDATE accounts SET balance = balance + %s WHERE name = %s", [amount, name])
            return 200
    return 503


@action
def ship(database: psycopg.Connection, name: str) -> int:
    """Report a failure after two attempts, and make a third one in the background."""

    def try_insert(delay_seconds: float) -> bool:
        time.sleep(delay_seconds)
        with contextlib.suppress(psycopg.Error), connect() as other:
            other.execute("INSERT INTO shipments VALUES (%s)", [name])
            return True
        return False

    if database.execute("SELECT 1 FROM shipments WHERE name = %s", [name]).rowcount:
        return 400
    if try_insert(0.0) or try_insert(RETRY_PAUSE_SECONDS):
        return 201
    threading.Thread(target=try_insert, args=[RETRY_PAUSE_SECONDS]).start()
    return 503


@action
def note(database: psycopg.Connection, name: str) -> int:
    """Log each attempt, and rightly add a row for each request."""
    database.execute("INSERT INTO attempts VALUES (%s)", [name])
    database.execute("INSERT INTO notes VALUES (%s)", [name])
    return 201


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        path, _, name = self.path.partition("?")
        try:
            with connect() as database:
                status = ACTIONS[path](database, name)
        except psycopg.Error:
            status = 503
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


if __name__ == "__main__":
    server_class = HTTPServer if "single-threaded" in sys.argv else ThreadingHTTPServer
    server_class.request_queue_size = 64
    server_class(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
