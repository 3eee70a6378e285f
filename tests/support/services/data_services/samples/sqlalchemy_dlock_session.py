"""An advisory lock of sqlalchemy-dlock, which stays with the pooled connection after an SQL error in its block."""

from serving import REPAIRED, TRANSFER, serve, sqlalchemy_url
from sqlalchemy import create_engine, text
from sqlalchemy_dlock import create_sadlock

engine = create_engine(sqlalchemy_url("psycopg"))


def transfer():
    with engine.connect() as connection, create_sadlock(connection, "ledger", xact=REPAIRED):
        for statement in TRANSFER:
            connection.execute(text(statement))
        connection.commit()


serve(transfer)
