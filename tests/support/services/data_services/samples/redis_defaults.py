"""redis-py with its defaults."""

import redis
from serving import REDIS_HOST, REDIS_PORT, serve

# begin weak
client = redis.Redis(REDIS_HOST, REDIS_PORT)
# end weak


def deposit():
    client.incr("balance")  # calls: INCRBY


serve(deposit)
