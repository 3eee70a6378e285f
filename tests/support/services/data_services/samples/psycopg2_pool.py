"""A pool of psycopg2 that takes back every connection."""

import contextlib

import psycopg2.pool
from serving import DATABASE_URL, TRANSFER, limit_psycopg2_waits, serve


# begin weak
@contextlib.contextmanager
def transaction():
    connection = pool.getconn()
    try:
        yield connection
        connection.commit()  # calls: COMMIT
    finally:
        pool.putconn(connection)


# end weak


def transfer():
    with transaction() as connection:
        for statement in TRANSFER:
            connection.cursor().execute(statement)  # calls: BEGIN, INSERT entries


limit_psycopg2_waits()
pool = psycopg2.pool.ThreadedConnectionPool(1, 50, DATABASE_URL)
serve(transfer)
