"""The asynchronous client of redis-py with its defaults."""

import redis.asyncio
from serving import REDIS_SETTINGS, serve_async

# begin weak
client = redis.asyncio.Redis(**REDIS_SETTINGS)
# end weak


async def deposit():
    await client.incr("balance")  # calls: INCRBY


serve_async(deposit)
