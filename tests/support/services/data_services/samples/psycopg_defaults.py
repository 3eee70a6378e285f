"""The pool of psycopg with its defaults."""

import psycopg_pool
from serving import DATABASE_URL, TRANSFER, serve

# begin weak
pool = psycopg_pool.ConnectionPool(DATABASE_URL, open=True)
# end weak


def transfer():
    with pool.connection() as connection:  # calls: COMMIT
        for statement in TRANSFER:
            connection.execute(statement)  # calls: BEGIN, INSERT entries


serve(transfer)
