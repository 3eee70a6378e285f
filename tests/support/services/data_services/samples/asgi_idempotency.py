"""FastAPI with asgi-idempotency-header, which refuses a key for good after an exception, and does not record a 204.

No setting changes that. The repaired version does without the middleware, and stores the key with the purchase.
"""

import sys
import uuid
from typing import Annotated

import psycopg
import uvicorn
from fastapi import FastAPI, Header
from idempotency_header_middleware import IdempotencyHeaderMiddleware
from idempotency_header_middleware.backends import RedisBackend
from redis.asyncio import Redis
from serving import DATABASE, PORT, REDIS_URL, REPAIRED

app = FastAPI()
if not REPAIRED:
    app.add_middleware(IdempotencyHeaderMiddleware, backend=RedisBackend(Redis.from_url(REDIS_URL)))


@app.post("/data", status_code=204 if sys.argv[1] == "asgi-idempotency-204" else 201)
def purchase(idempotency_key: Annotated[str, Header()]):
    with psycopg.connect(**DATABASE) as connection:
        if REPAIRED:
            connection.execute("INSERT INTO purchases VALUES (%s, 'new') ON CONFLICT DO NOTHING", [idempotency_key])
        else:
            connection.execute("INSERT INTO purchases VALUES (%s, 'new')", [uuid.uuid4().hex])
    return {"state": "new"}


uvicorn.run(app, host="127.0.0.1", port=PORT)
