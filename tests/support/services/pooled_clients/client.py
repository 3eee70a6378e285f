"""Transactions through psycopg_pool."""

import os
import sys
import threading
import time

import psycopg
from psycopg_pool import ConnectionPool


def work(pool: ConnectionPool) -> None:
    while True:
        started_at = time.monotonic()
        try:
            with pool.connection() as connection:
                [(backend,)] = connection.execute("SELECT pg_backend_pid()").fetchall()
            line = f"ok {round(1000 * (time.monotonic() - started_at))} {backend}\n"
        except psycopg.Error as error:
            line = f"error {error!r}\n"
        os.write(sys.stdout.fileno(), line.encode())
        time.sleep(0.05)


if __name__ == "__main__":
    shared_pool = ConnectionPool(f"postgresql://shop@{sys.argv[1]}:{sys.argv[2]}/postgres", min_size=3, open=True)
    for _ in range(3):
        threading.Thread(target=work, args=[shared_pool]).start()
