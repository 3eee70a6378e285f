"""A sound service on PostgreSQL whose races and retries leave other writes than two requests in sequence do.

    python hotel_service.py PORT DATABASE_PORT PAYMENTS_PORT

Each request is `POST /ACTION?NAME`, and works on the rows of the guest with that name. The recordings of its scans
need the exceptions of the oracle in `raftchaos.scan.history.serializability`.
"""

from __future__ import annotations

import contextlib
import sys
import urllib.request
import uuid
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

SCHEMA = """
    CREATE TABLE guests (name text PRIMARY KEY, has_failed_before bool);
    CREATE TABLE signup_attempts (name text);
    CREATE TABLE jobs (name text);
    CREATE TABLE review_attempts (name text);
    CREATE TABLE reviews (name text);
    CREATE TABLE quotas (used int);
    INSERT INTO quotas VALUES (0);
    CREATE TABLE payments (name text PRIMARY KEY, charge text);
    CREATE TABLE key_cards (id serial PRIMARY KEY, name text, state text);
    CREATE UNIQUE INDEX ON key_cards (name) WHERE state = 'issued';

    CREATE SEQUENCE positions;
    CREATE TABLE calls (name text PRIMARY KEY);
    CREATE TABLE desks (id int PRIMARY KEY, position bigint);
    INSERT INTO desks VALUES (1, 0);
    CREATE FUNCTION advance() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN UPDATE desks SET position = nextval('positions'); RETURN NEW; END $$;
    CREATE TRIGGER advance AFTER INSERT ON calls FOR EACH ROW EXECUTE FUNCTION advance();

    CREATE SEQUENCE turns;
    CREATE TABLE stays (name text PRIMARY KEY, nights int DEFAULT 1, state text, turn bigint);
    CREATE TABLE bags (turn bigint DEFAULT nextval('turns'), name text);
    CREATE TABLE wishes (name text REFERENCES stays ON DELETE CASCADE);
    CREATE TABLE drinks (name text);
    CREATE TABLE bars (id int PRIMARY KEY, sold int, version int);
    INSERT INTO bars VALUES (1, 0, 0);
    CREATE TABLE receipts (name text, sold int);
    CREATE TABLE diners (name text PRIMARY KEY, is_seated bool);
    CREATE TABLE companions (name text, companion text);
"""
_TIMEOUT_SECONDS = 2
_MAX_REVIEW_ATTEMPTS = 10_000
_ATTEMPTED_NAMES: set[str] = set()

Action = Callable[[psycopg.Connection, str], int]
ACTIONS: dict[str, Action] = {}


def action(handler: Action) -> None:
    ACTIONS[f"/{handler.__name__}"] = handler


def connect() -> psycopg.Connection:
    return psycopg.connect(f"host=127.0.0.1 port={sys.argv[2]} user=shop dbname=postgres", autocommit=True)


def call_provider(path: str, charge: str) -> None:
    urllib.request.urlopen(f"http://127.0.0.1:{sys.argv[3]}{path}", charge.encode(), _TIMEOUT_SECONDS).close()


# ---- Writes that count attempts


@action
def register(database: psycopg.Connection, name: str) -> int:
    """Log each attempt, and add a job that does nothing unless it finds a guest who has not been welcomed."""
    if database.execute("SELECT 1 FROM guests WHERE name = %s", [name]).rowcount:
        return 409
    has_failed_before = name in _ATTEMPTED_NAMES
    _ATTEMPTED_NAMES.add(name)
    database.execute("INSERT INTO signup_attempts VALUES (%s)", [name])
    database.execute("INSERT INTO jobs VALUES (%s)", [name])
    database.execute("INSERT INTO guests VALUES (%s, %s)", [name, has_failed_before])
    return 201


@action
def review(database: psycopg.Connection, name: str) -> int:
    """Limit and log the attempts at a request that is meant to take effect each time it is sent."""
    ((used,),) = database.execute("UPDATE quotas SET used = used + 1 RETURNING used")
    if used > _MAX_REVIEW_ATTEMPTS:
        return 429
    database.execute("INSERT INTO review_attempts VALUES (%s)", [name])
    database.execute("INSERT INTO reviews VALUES (%s)", [name])
    return 201


@action
def call(database: psycopg.Connection, name: str) -> int:
    """Let a trigger draw a number from a sequence, which a rollback does not give back."""
    if database.execute("SELECT 1 FROM calls WHERE name = %s", [name]).rowcount:
        return 409
    with database.transaction():
        database.execute("INSERT INTO calls VALUES (%s)", [name])
    return 201


# ---- Work that a failed attempt takes back


@action
def pay(database: psycopg.Connection, name: str) -> int:
    """Refund a charge that could not be recorded."""
    if database.execute("SELECT 1 FROM payments WHERE name = %s", [name]).rowcount:
        return 409
    charge = uuid.uuid4().hex
    try:
        call_provider("/charges", charge)
        database.execute("INSERT INTO payments VALUES (%s, %s)", [name, charge])
    except (psycopg.Error, OSError):
        with connect() as new_connection:
            if not new_connection.execute("SELECT 1 FROM payments WHERE charge = %s", [charge]).rowcount:
                call_provider("/refunds", charge)
        raise
    return 201


@action
def check_in(database: psycopg.Connection, name: str) -> int:
    """Store a key card as pending, and then issue it. Only an issued card opens the door."""
    if database.execute("SELECT 1 FROM key_cards WHERE name = %s AND state = 'issued'", [name]).rowcount:
        return 409
    ((card,),) = database.execute("INSERT INTO key_cards (name, state) VALUES (%s, 'pending') RETURNING id", [name])
    database.execute("UPDATE key_cards SET state = 'issued' WHERE id = %s", [card])
    return 201


# ---- Pairs


@action
def book(database: psycopg.Connection, name: str) -> int:
    database.execute("INSERT INTO stays (name, turn) VALUES (%s, nextval('turns'))", [name])
    return 201


@action
def wish(database: psycopg.Connection, name: str) -> int:
    """Add a row that `cancel` removes: by a statement if it has seen the row, and otherwise by the foreign key."""
    if not database.execute("SELECT 1 FROM stays WHERE name = %s", [name]).rowcount:
        return 404
    database.execute("INSERT INTO wishes VALUES (%s)", [name])
    database.execute("UPDATE stays SET nights = nights + 1 WHERE name = %s", [name])
    return 201


@action
def extend(database: psycopg.Connection, name: str) -> int:
    """Update a row that `cancel` may have deleted meanwhile, with the same result as if that had come later."""
    if not database.execute("SELECT 1 FROM stays WHERE name = %s", [name]).rowcount:
        return 404
    database.execute("UPDATE stays SET state = 'extended' WHERE name = %s", [name])
    return 200


@action
def cancel(database: psycopg.Connection, name: str) -> int:
    if database.execute("SELECT 1 FROM wishes WHERE name = %s", [name]).rowcount:
        database.execute("DELETE FROM wishes WHERE name = %s", [name])
    database.execute("DELETE FROM stays WHERE name = %s", [name])
    return 200


@action
def carry(database: psycopg.Connection, name: str) -> int:
    """Draw several numbers from a sequence, between which `queue_up` may draw its own."""
    database.execute("INSERT INTO bags (name) VALUES (%s), (%s)", [name, name])
    database.execute("SELECT 1 FROM stays WHERE name = %s", [name])
    database.execute("INSERT INTO bags (name) VALUES (%s)", [name])
    return 201 if database.execute("SELECT 1 FROM bags WHERE name = %s", [name]).rowcount else 404


@action
def queue_up(database: psycopg.Connection, name: str) -> int:
    database.execute("UPDATE stays SET turn = nextval('turns') WHERE name = %s", [name])
    return 200


@action
def drink(database: psycopg.Connection, name: str) -> int:
    """Compute a total anew under a lock, so that two requests may both write the same."""
    database.execute("INSERT INTO drinks VALUES (%s)", [name])
    database.execute("SELECT 1 FROM bars WHERE id = 1")
    with database.transaction():
        database.execute("UPDATE bars SET version = version + 1 WHERE id = 1")
        ((sold,),) = database.execute("SELECT count(*) FROM drinks")
        database.execute("UPDATE bars SET sold = %s WHERE id = 1", [sold])
        database.execute("INSERT INTO receipts (name, sold) VALUES (%s, %s)", [name, sold])
    return 201


@action
def dine(database: psycopg.Connection, name: str) -> int:
    """List all guests who are being served at the same time. In sequence, that is only this one."""
    database.execute("INSERT INTO diners VALUES (%s, true)", [name])
    seated = [other for (other,) in database.execute("SELECT name FROM diners WHERE is_seated")]
    database.execute("INSERT INTO companions SELECT %s, unnest(%s::text[])", [name, seated])
    database.execute("UPDATE diners SET is_seated = false WHERE name = %s", [name])
    return 201


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        path, _, name = self.path.partition("?")
        try:
            with contextlib.closing(connect()) as database:
                status = ACTIONS[path](database, name)
        except psycopg.errors.UniqueViolation:
            status = 409
        except psycopg.errors.ForeignKeyViolation:
            status = 404
        except (psycopg.Error, OSError):
            status = 503
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
