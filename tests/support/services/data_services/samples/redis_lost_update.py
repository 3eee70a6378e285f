"""A counter that redis-py reads, increases and stores."""

from serving import redis_client, serve


# begin weak
def count_visit(client):
    visits = int(client.get("visits") or 0)  # calls: GET
    client.set("visits", visits + 1)  # calls: SET


# end weak

client = redis_client()
serve(lambda: count_visit(client))
