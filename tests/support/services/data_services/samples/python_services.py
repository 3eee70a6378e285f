"""The service that the first argument names. It damages data after a fault, unless `REPAIRED` is 1."""

from __future__ import annotations

import asyncio
import contextlib
import sys
import threading
import time
import uuid
from collections.abc import Callable
from typing import Any

from serving import DATABASE, REDIS_PORT, REDIS_SETTINGS, REPAIRED, TIMEOUT_SECONDS, redis_client, serve

QUEUE_LENGTH = 2000
"""More items than a scan takes."""

Handler = Callable[[], object]


def pottery_service() -> Handler:
    from pottery import RedisSimpleQueue
    from redis import Redis

    # On a busy machine, filling the queue takes longer than the timeout of a request.
    with Redis(**REDIS_SETTINGS, socket_timeout=30) as client:
        client.eval("for n = 1, ARGV[1] do redis.call('xadd', KEYS[1], '*', 'item', n) end", 1, "coupons", QUEUE_LENGTH)

    def take_coupon() -> object:
        with redis_client() as client:
            if not REPAIRED:
                return RedisSimpleQueue(redis=client, key="coupons").get(timeout=1)
            with client.pipeline() as pipeline:
                pipeline.watch("coupons")
                ((coupon, _),) = pipeline.xrange("coupons", count=1)
                pipeline.multi()
                return pipeline.xdel("coupons", coupon).execute()

    return take_coupon


def glide_service() -> Handler:
    import glide

    compare_and_set = (
        "if (redis.call('get', KEYS[1]) or '0') == ARGV[1] then return redis.call('set', KEYS[1], ARGV[2]) end"
    )
    configuration = glide.GlideClientConfiguration([glide.NodeAddress("127.0.0.1", REDIS_PORT)], request_timeout=500)
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()

    async def read_balance(client: Any) -> int:
        with contextlib.suppress(glide.ConnectionError):  # A read seems safe to repeat.
            return int(await client.get("balance") or 0)
        await asyncio.sleep(TIMEOUT_SECONDS / 2)
        return int(await client.get("balance") or 0)

    async def add_one(client: Any) -> None:
        if REPAIRED:
            balance = await read_balance(client)
            result = await client.custom_command(
                ["EVAL", compare_and_set, "1", "balance", f"{balance}", f"{balance + 1}"]
            )
        else:
            await client.watch(["balance"])
            batch = glide.Batch(is_atomic=True).set("balance", str(await read_balance(client) + 1))
            result = await client.exec(batch, raise_on_error=True)
        if result is None:
            raise RuntimeError("the balance has changed")

    async def deposit() -> None:
        client = await glide.GlideClient.create(configuration)
        try:
            await add_one(client)
        finally:
            await client.close()

    def deposit_in_time() -> None:
        future = asyncio.run_coroutine_threadsafe(deposit(), loop)
        try:
            future.result(3 * TIMEOUT_SECONDS)
        finally:
            future.cancel()

    return deposit_in_time


def upsert_service() -> Handler:
    import psycopg

    upsert = "INSERT INTO purchases (id, state) VALUES (%s, %s) ON CONFLICT (id) DO UPDATE SET state = excluded.state"
    merge = (
        "MERGE INTO purchases USING (VALUES (%s)) AS new (id) ON purchases.id = new.id "
        "WHEN NOT MATCHED THEN INSERT (id) VALUES (new.id)"
    )

    def store(statement: str, make_values: Callable[[str], tuple[str, ...]]) -> None:
        key = str(uuid.uuid4())
        for is_last_attempt in (False, True):
            try:
                with psycopg.connect(**DATABASE, autocommit=True) as connection:
                    connection.execute(statement, make_values(key if REPAIRED else str(uuid.uuid4())))
            except psycopg.OperationalError:
                if is_last_attempt:
                    raise
            else:
                return

    def purchase() -> None:
        store(upsert, lambda key: (key, f"paid at {time.time()}"))
        store(merge, lambda key: (key,))

    return purchase


SERVICES = {
    "upsert-new-key": upsert_service,
    "pottery": pottery_service,
    "glide-watch": glide_service,
}


if __name__ == "__main__":
    serve(SERVICES[sys.argv[1]]())
