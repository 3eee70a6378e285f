"""Pony, which reconnects within a transaction."""

from pony import orm
from serving import DATABASE, TRANSFER, limit_psycopg2_waits, serve

limit_psycopg2_waits()

# begin weak
database = orm.Database("postgres", **DATABASE)
# end weak


def transfer():
    with orm.db_session:  # calls: COMMIT
        for statement in TRANSFER:
            database.execute(statement)  # calls: BEGIN, INSERT entries


serve(transfer)
