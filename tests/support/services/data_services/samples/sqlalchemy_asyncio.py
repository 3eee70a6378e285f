"""SQLAlchemy on asyncpg with a small pool."""

import sqlalchemy
from serving import TRANSFER, serve_async, sqlalchemy_url
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

URL = sqlalchemy_url("asyncpg")

# begin weak
engine = create_async_engine(URL, pool_size=3)
# end weak


async def transfer():
    async with AsyncSession(engine) as session:
        for statement in TRANSFER:
            await session.execute(sqlalchemy.text(statement))  # calls: BEGIN, INSERT entries
        await session.commit()  # calls: COMMIT


serve_async(transfer)
