"""psycopg with an asynchronous connection for each request."""

import psycopg
from serving import DATABASE_URL, TRANSFER, serve_async


# begin weak
async def connect():
    return await psycopg.AsyncConnection.connect(DATABASE_URL)  # calls: connect


# end weak


async def transfer():
    async with await connect() as connection:  # calls: COMMIT
        for statement in TRANSFER:
            await connection.execute(statement)  # calls: BEGIN, INSERT entries


serve_async(transfer)
