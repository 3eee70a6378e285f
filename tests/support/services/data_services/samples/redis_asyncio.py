"""The asynchronous client of redis-py with its defaults."""

import redis.asyncio
from serving import REDIS_HOST, REDIS_PORT, serve_async

# begin weak
client = redis.asyncio.Redis(host=REDIS_HOST, port=REDIS_PORT)
# end weak


async def deposit():
    await client.incr("balance")  # calls: INCRBY


serve_async(deposit)
