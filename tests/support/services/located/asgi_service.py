"""A FastAPI service with a middleware, a poller, and calls in threads, tasks and asynchronous generators."""

import asyncio
import contextlib
import os

import httpx
import psycopg2
from fastapi import FastAPI, Response
from redis.asyncio import Redis
from sqlalchemy import text
from sqlalchemy.ext.asyncio import create_async_engine

DATABASE_URL = os.environ["DATABASE_URL"]
engine = create_async_engine(DATABASE_URL.replace("postgresql", "postgresql+asyncpg"), isolation_level="AUTOCOMMIT")
cache = Redis(port=int(os.environ["REDIS_PORT"]), retry=None)
client = httpx.AsyncClient(base_url=os.environ["PAYMENTS_URL"])


async def tick():
    while True:
        await asyncio.sleep(0.01)
        await asyncio.sleep(0.02)


@contextlib.asynccontextmanager
async def lifespan(_):
    ticking = asyncio.create_task(tick())
    yield
    ticking.cancel()


app = FastAPI(lifespan=lifespan)


@app.middleware("http")
async def blame_client(request, call_next):
    with contextlib.suppress(Exception):
        return await call_next(request)
    return Response(status_code=int(request.query_params["status"]))


@app.get("/thread")
def in_thread():
    with contextlib.closing(psycopg2.connect(DATABASE_URL)) as connection:
        connection.cursor().execute("SELECT name FROM users")  # GET /thread


@app.get("/orm")
async def with_orm():
    async with engine.connect() as connection:
        await connection.execute(text("SELECT total FROM invoices"))  # GET /orm


@app.get("/deadline")
async def with_deadline():
    await asyncio.wait_for(cache.get("cart"), 5)  # GET /deadline


async def rates():
    await client.get("/rates")  # GET /gather


@app.get("/gather")
async def with_gather():
    await asyncio.gather(rates(), asyncio.sleep(0.05))


@contextlib.asynccontextmanager
async def session():
    yield await cache.exists("session")  # GET /generator


@app.get("/generator")
async def with_generator():
    async with session():
        return


def count_prices():
    with contextlib.closing(psycopg2.connect(DATABASE_URL)) as connection:
        connection.cursor().execute("SELECT amount FROM prices")  # GET /executor


@app.get("/executor")
async def with_executor():
    await asyncio.get_running_loop().run_in_executor(None, count_prices)
