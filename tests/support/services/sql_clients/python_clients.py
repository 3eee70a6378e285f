"""Usage: python_clients.py CLIENT PORT SESSIONS. Prints the outcomes as JSON. Only the chosen client is imported."""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import json
import sys
from collections.abc import Iterator
from typing import Any


def run_psycopg(client: str, port: int, session: list[str]) -> Iterator[Any]:
    psycopg = importlib.import_module("psycopg")
    with psycopg.connect(host="127.0.0.1", port=port, user="shop", dbname="postgres", autocommit=True) as connection:
        for statement in session:
            try:
                with connection.pipeline() if client == "psycopg-pipeline" else contextlib.nullcontext():
                    pieces = statement.split("; ") if client == "psycopg-pipeline" else [statement]
                    cursors = [connection.execute(piece) for piece in pieces]
                results = [
                    (result.statusmessage, result.description and result.fetchall())
                    for cursor in cursors
                    for result in cursor.results()
                ]
                yield repr((results, connection.info.transaction_status))
            except psycopg.Error as error:
                yield {"error": [error.sqlstate, error.diag.message_primary, error.diag.statement_position]}


async def run_asyncpg(port: int, session: list[str]) -> list[Any]:
    asyncpg = importlib.import_module("asyncpg")
    connection = await asyncpg.connect(host="127.0.0.1", port=port, user="shop", database="postgres")
    outcomes: list[Any] = []
    for statement in session:
        try:
            result = await (connection.execute if ";" in statement else connection.fetch)(statement)
            outcomes.append(repr((result, connection.is_in_transaction())))
        except asyncpg.PostgresError as error:
            outcomes.append({"error": [error.sqlstate, error.message]})
    await connection.close()
    return outcomes


def run_mysql(client: str, port: int, session: list[str]) -> Iterator[Any]:
    library = importlib.import_module("pymysql" if client == "pymysql" else "mysql.connector")
    multi_statements = {"client_flag": 1 << 16} if client == "pymysql" else {}
    login = {"user": "app", "password": "secret", "database": "shop"}
    with library.connect(host="127.0.0.1", port=port, autocommit=True, **login, **multi_statements) as connection:
        for statement in session:
            cursor = connection.cursor()
            try:
                cursor.execute(statement)
                results = [cursor.description and cursor.fetchall()]
                while cursor.nextset():
                    results.append(cursor.description and cursor.fetchall())
                yield repr(results)
            except library.Error as error:
                yield {"error": error.args[:2]}


def run(client: str, port: int, session: list[str]) -> list[Any]:
    if client == "asyncpg":
        return asyncio.run(run_asyncpg(port, session))
    return list((run_psycopg if client.startswith("psycopg") else run_mysql)(client, port, session))


if __name__ == "__main__":
    print(json.dumps([run(sys.argv[1], int(sys.argv[2]), session) for session in json.loads(sys.argv[3])]))
