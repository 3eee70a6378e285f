"""A retry loop around a transaction of Piccolo. After a failed COMMIT, the next attempt sends no BEGIN."""

import contextlib

import asyncpg
from piccolo.columns import Integer
from piccolo.engine.postgres import PostgresEngine
from piccolo.table import Table
from serving import DATABASE_URL, serve_async

ATTEMPTS = 3
DB = PostgresEngine({"dsn": DATABASE_URL}, extensions=())


class Posting(Table, db=DB):
    amount = Integer()


# begin weak
async def run_transaction(engine, work):
    async with engine.transaction():  # calls: BEGIN, COMMIT
        return await work()


# end weak


async def add_postings():
    for amount in (-1, 1):
        await Posting.insert(Posting(amount=amount))  # calls: INSERT posting


async def transfer(engine):
    for _ in range(ATTEMPTS):
        with contextlib.suppress(asyncpg.SerializationError, asyncpg.DeadlockDetectedError):
            return await run_transaction(engine, add_postings)
    raise RuntimeError("Every attempt has met a conflict.")


async def start_engine():
    await DB.start_connection_pool()
    await Posting.create_table(if_not_exists=True)
    return DB


serve_async(transfer, start_engine)
