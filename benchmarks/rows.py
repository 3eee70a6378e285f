"""Measure the CPU time of one reading of a database's rows, in the scan and in the server.

It needs PostgreSQL and MariaDB. For MySQL, it installs the server with micromamba.
"""

import argparse
import asyncio
import sys
import tempfile
import time
from pathlib import Path
from typing import Final, NamedTuple

import psutil

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from tests.support.read_databases import ReadService, SqlServer, read_service, sql_server

_COLUMNS: Final = (
    "id int PRIMARY KEY, owner int, amount int, state varchar(20), title varchar(100), body text, day date"
)
_VALUES: Final = "n, n, 0, 'open', concat('Title ', n), repeat('text ', 40), DATE '2030-01-01'"


class _Shape(NamedTuple):
    table_count: int
    row_count: int
    """The number of rows in each table."""


_SHAPES: Final = (_Shape(30, 100), _Shape(80, 100), _Shape(150, 100), _Shape(1, 10_000), _Shape(1, 1_000_000))


def _server_seconds(service: ReadService) -> float:
    """Return the CPU time of the reader's backend in PostgreSQL, or that of all threads of MySQL."""
    if service.server.is_postgresql:
        process = psutil.Process(service.server.sessions_of(service.account)[-1])
    else:
        ((pid_file,),) = service.run("SELECT @@pid_file")
        process = psutil.Process(int(Path(pid_file).read_text()))
    return sum(process.cpu_times()[:2])


async def _milliseconds_per_reading(service: ReadService, change: str | None, rounds: int) -> str:
    own_seconds = 0.0
    server_seconds_before = _server_seconds(service)
    for _ in range(rounds):
        if change is not None:
            service.run(change)
        started_at = time.process_time()
        await service.rows.snapshot()
        own_seconds += time.process_time() - started_at
    server_seconds = _server_seconds(service) - server_seconds_before
    return f"{1000 * own_seconds / rounds:5.1f} + {1000 * server_seconds / rounds:5.1f}"


async def _measure(server: SqlServer, shape: _Shape, rounds: int) -> None:
    async with read_service(server) as service:
        for number in range(shape.table_count):
            table = f"t{number // 10}_{number % 10}"
            rows = server.numbers(shape.row_count)
            service.run(f"CREATE TABLE {table} ({_COLUMNS})", f"INSERT INTO {table} SELECT {_VALUES} FROM {rows}")
        started_at = time.monotonic()
        tables = await service.tables()
        first_seconds = time.monotonic() - started_at
        assert sum(table.is_read for table in tables.values()) == shape.table_count
        unchanged = await _milliseconds_per_reading(service, None, rounds)
        update = f"UPDATE t0_0 SET amount = amount + 1 WHERE id = {shape.row_count}"
        changed = await _milliseconds_per_reading(service, update, rounds)
        size = f"{shape.table_count:3} tables of {shape.row_count:9,} rows"
        print(f"{server.kind:10} {size}: unchanged {unchanged}, changed {changed}, first reading {first_seconds:.2f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("servers", nargs="*", default=["postgresql", "mariadb"], help="postgresql, mariadb or mysql")
    parser.add_argument("--rounds", type=int, default=50)
    options = parser.parse_args()
    print("CPU time of a reading in ms (scan + server). The first one includes the login, and is wall time.")
    for kind in options.servers:
        with tempfile.TemporaryDirectory() as folder, sql_server(kind, Path(folder)) as server:
            for shape in _SHAPES:
                asyncio.run(_measure(server, shape, options.rounds))


if __name__ == "__main__":
    main()
