"""redis-py with its defaults."""

import redis
from serving import REDIS_SETTINGS, serve

# begin weak
client = redis.Redis(**REDIS_SETTINGS)
# end weak


def deposit():
    client.incr("balance")  # calls: INCRBY


serve(deposit)
