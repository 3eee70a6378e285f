"""psycopg2 with a connection for each request."""

import contextlib

import psycopg2
from serving import DATABASE_URL, TRANSFER, serve

# begin weak
psycopg2.extensions.set_wait_callback(None)
# end weak


def transfer():
    with contextlib.closing(psycopg2.connect(DATABASE_URL)) as connection:  # calls: connect
        for statement in TRANSFER:
            connection.cursor().execute(statement)  # calls: BEGIN, INSERT entries
        connection.commit()  # calls: COMMIT


serve(transfer)
