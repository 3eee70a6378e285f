"""DBUtils, which reconnects within a transaction."""

import psycopg2
from dbutils.pooled_db import PooledDB
from serving import DATABASE, TRANSFER, limit_psycopg2_waits, serve


# begin weak
def start_transaction(connection):
    return connection.cursor()


# end weak


def transfer():
    with pool.connection() as connection:
        cursor = start_transaction(connection)
        for statement in TRANSFER:
            cursor.execute(statement)  # calls: BEGIN, INSERT entries
        connection.commit()  # calls: COMMIT


limit_psycopg2_waits()
pool = PooledDB(psycopg2, maxcached=1, **DATABASE)
serve(transfer)
