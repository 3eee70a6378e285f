"""A watched transaction of redis-py, which is repeated after a lost reply."""

from serving import redis_client, serve


# begin weak
def update(client, change, key):
    return client.transaction(change, key)  # calls: WATCH, MULTI, SET, EXEC


# end weak


def add_one(pipeline):
    balance = int(pipeline.get("balance") or 0)  # calls: GET
    pipeline.multi()
    pipeline.set("balance", balance + 1)


def deposit():
    with redis_client() as client:
        update(client, add_one, "balance")


serve(deposit)
