"""A service on PostgreSQL with an OpenAPI document, whose creations do not all create something.

    python archive_service.py PORT DATABASE_PORT

No response shows the name of a record, so only the trace can tell whether a request has inserted one.
"""

from __future__ import annotations

import itertools
import json
import re
import sys
from collections.abc import Callable
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import psycopg
from psycopg.rows import DictRow, dict_row

SCHEMA = """
    CREATE TABLE boxes (id serial PRIMARY KEY);
    CREATE TABLE desks (id serial PRIMARY KEY);
    CREATE TABLE visits (desk int);
    CREATE TABLE notes (id serial PRIMARY KEY, name text);
    CREATE TABLE rates (currency text PRIMARY KEY, name text);
    CREATE TABLE addresses (id serial PRIMARY KEY, name text, is_default bool);
    CREATE TABLE users (id int PRIMARY KEY, name text, noted_at timestamptz);
    INSERT INTO users VALUES (1001, 'Ann');
    INSERT INTO boxes SELECT generate_series(1001, 1003);
    INSERT INTO desks SELECT generate_series(1001, 1003);
    INSERT INTO rates VALUES ('USD', 'Dollar');
    INSERT INTO addresses VALUES (1001, 'Home', true);
"""

Database = psycopg.Connection[DictRow]
Json = dict[str, Any]
Handler = Callable[..., Json | None]

DOCUMENT: Json = {"openapi": "3.1.0", "info": {"title": "Archive", "version": "1"}, "paths": {}}
_TEXT = {"type": "string"}
_HANDLERS: dict[str, Handler] = {}
_desk_offsets = itertools.cycle(range(3))


def operation(method: str, path: str, **fields: Json) -> Callable[[Handler], Handler]:
    """Register a handler. It gets the database, the ID in the path and the fields, and returns None for status 404."""

    def register(handler: Handler) -> Handler:
        definition: Json = {"responses": {"200": {"description": "OK"}}}
        if fields:
            schema = {"type": "object", "properties": fields, "required": list(fields)}
            definition["requestBody"] = {"content": {"application/json": {"schema": schema}}}
        DOCUMENT["paths"].setdefault(path, {})[method.lower()] = definition
        _HANDLERS[f"{method} {path}".replace("{id}", r"(\d+)")] = handler
        return handler

    return register


@operation("POST", "/boxes")
def create_box(database: Database) -> Json | None:
    """Insert a box, but fall back on an existing one if that fails."""
    try:
        return database.execute("INSERT INTO boxes DEFAULT VALUES RETURNING id").fetchone()
    except psycopg.Error:
        with _connect() as other:
            return other.execute("SELECT id FROM boxes WHERE id = 1001").fetchone()


@operation("DELETE", "/boxes/{id}")
def delete_box(database: Database, box: int) -> Json | None:
    return database.execute("DELETE FROM boxes WHERE id = %s RETURNING id", [box]).fetchone()


@operation("POST", "/desks", name=_TEXT)
def assign_desk(database: Database, name: str) -> Json | None:
    """Return one existing desk after the other, and log that."""
    desk = database.execute("SELECT id FROM desks ORDER BY id OFFSET %s LIMIT 1", [next(_desk_offsets)]).fetchone()
    database.execute("INSERT INTO visits VALUES (%s)", [desk and desk["id"]])
    return desk


@operation("DELETE", "/desks/{id}")
def delete_desk(database: Database, desk: int) -> Json | None:
    return database.execute("DELETE FROM desks WHERE id = %s RETURNING id", [desk]).fetchone()


@operation("GET", "/users")
def count_users(database: Database) -> Json | None:
    return database.execute("SELECT count(*) FROM users").fetchone()


@operation("POST", "/notes", name=_TEXT)
def create_note(database: Database, name: str) -> Json | None:
    """Also save the whole row of the user with a new time, as an ORM does."""
    database.execute("UPDATE users SET name = %s, noted_at = %s WHERE id = 1001", ["Ann", datetime.now(UTC)])
    return database.execute("INSERT INTO notes (name) VALUES (%s) RETURNING id", [name]).fetchone()


@operation("POST", "/rates", name=_TEXT, currency={"enum": ["USD", "EUR"]})
def set_rate(database: Database, name: str, currency: str) -> Json | None:
    database.execute(
        "INSERT INTO rates (currency, name) VALUES (%s, %s) ON CONFLICT (currency) DO UPDATE SET name = excluded.name",
        [currency, name],
    )
    return {}


@operation("POST", "/addresses", name=_TEXT)
def create_address(database: Database, name: str) -> Json | None:
    """Make the new address the default, in the place of an existing one."""
    database.execute("UPDATE addresses SET is_default = false WHERE is_default")
    statement = "INSERT INTO addresses (name, is_default) VALUES (%s, true) RETURNING id"
    return database.execute(statement, [name]).fetchone()


def _connect() -> Database:
    address = f"host=127.0.0.1 port={sys.argv[2]} user=shop dbname=postgres connect_timeout=2"
    return psycopg.connect(address, autocommit=True, row_factory=dict_row)


class _RequestHandler(BaseHTTPRequestHandler):
    def _respond(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        try:
            status, content = self._dispatch(f"{self.command} {self.path}", body)
        except psycopg.Error:
            status, content = 503, {}
        data = json.dumps(content).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    do_GET = do_POST = do_DELETE = _respond

    def _dispatch(self, request: str, body: str) -> tuple[int, Any]:
        if request == "GET /openapi.json":
            return 200, DOCUMENT
        for pattern, handler in _HANDLERS.items():
            if match := re.fullmatch(pattern, request):
                with _connect() as database:
                    content = handler(database, *map(int, match.groups()), **json.loads(body or "{}"))
                return (404, {}) if content is None else (200, content)
        return 404, {}


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), _RequestHandler).serve_forever()
