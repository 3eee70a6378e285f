"""The pool of asyncpg with its defaults."""

import contextlib

import asyncpg
from serving import DATABASE_URL, TRANSFER, serve_async


# begin weak
async def create_pool():
    return await asyncpg.create_pool(DATABASE_URL)


@contextlib.asynccontextmanager
async def transaction(pool):
    async with pool.acquire() as connection, connection.transaction():  # calls: BEGIN, COMMIT, SELECT
        yield connection


# end weak


async def transfer(pool):
    async with transaction(pool) as connection:
        for statement in TRANSFER:
            await connection.execute(statement)  # calls: INSERT entries


serve_async(transfer, create_pool)
