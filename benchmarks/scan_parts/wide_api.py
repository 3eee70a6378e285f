"""A wide API: five endpoints for each of `$RESOURCES` resources, on PostgreSQL, Redis and an HTTP provider.

Redis and the provider have timeouts. PostgreSQL has none, as is usual with psycopg2. Each planted weakness is in a
single handler, so a scan that takes one endpoint for another misses it.

Run as a script, it fills the database and prints its requests. Its packages are pinned in
`tests/applications/pins/wide-api.txt`.
"""

import contextlib
import enum
import itertools
import json
import os
import string
import uuid
from http import HTTPStatus
from pathlib import Path
from typing import Any

import httpx
import redis
import sqlalchemy as sa
from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse
from sqlalchemy.exc import SQLAlchemyError
from sqlalchemy.orm import Session
from starlette.types import Receive, Scope, Send

CACHE_TIMEOUT_SECONDS = 1
PROVIDER_TIMEOUT_SECONDS = 2
CACHE_LIFETIME_SECONDS = 3600
TITLES = ("tea", "milk", "rice", "salt")
UPDATED_ROW = len(TITLES)
"""Only the rows before this one are listed, so that writes do not change the responses of reads."""

engine = sa.create_engine(
    sa.make_url(os.environ["DATABASE_URL"]).set(drivername="postgresql+psycopg2"), pool_pre_ping=True
)
cache = redis.Redis(
    "127.0.0.1",
    int(os.environ["REDIS_PORT"]),
    socket_timeout=CACHE_TIMEOUT_SECONDS,
    socket_connect_timeout=CACHE_TIMEOUT_SECONDS,
    retry=None,
)
provider = httpx.Client(base_url=os.environ["PROVIDER_URL"], trust_env=False)
metadata = sa.MetaData()
changes = sa.Table("changes", metadata, sa.Column("id", sa.Integer, primary_key=True), sa.Column("what", sa.Text))
app = FastAPI()


class Weakness(enum.Enum):
    """A planted weakness, named after the check that must find it."""

    EMPTY_RESULT = enum.auto()
    WRONG_STATUS = enum.auto()
    SWALLOWED_ERROR = enum.auto()
    DUPLICATE_WRITE = enum.auto()
    CACHE_FALLBACK = enum.auto()
    TIMEOUT = enum.auto()


class Resource:
    """A table and its five handlers, of which at most one has a planted weakness."""

    def __init__(self, name: str, weakness: Weakness | None) -> None:
        self.name = name
        self.weakness = weakness
        self.table = sa.Table(
            name, metadata, sa.Column("id", sa.Integer, primary_key=True), sa.Column("title", sa.Text)
        )

    def add_routes(self) -> None:
        """Register the handlers."""
        app.get(f"/{self.name}")(self._list)
        app.get(f"/{self.name}/{{number}}")(self._read)
        app.post(f"/{self.name}", status_code=HTTPStatus.CREATED)(self._create)
        app.put(f"/{self.name}/{{number}}")(self._update)
        app.post(f"/{self.name}/{{number}}/charge")(self._charge)

    def requests(self) -> list[str]:
        """Return a value of `--url` for each handler."""
        body = '{"title": "${unique}"}'
        return [
            f"GET /{self.name}",
            f"GET /{self.name}/1",
            f"POST /{self.name} {body}",
            f"PUT /{self.name}/{UPDATED_ROW} {body}",
            f"POST /{self.name}/1/charge",
        ]

    def _load(self, session: Session, number: int) -> dict[str, Any]:
        return dict(session.execute(sa.select(self.table).where(self.table.c.id == number)).mappings().one())

    def _list(self) -> list[dict[str, Any]]:
        try:
            with Session(engine) as session:
                rows = session.execute(sa.select(self.table).where(self.table.c.id < UPDATED_ROW))
                return [dict(row) for row in rows.mappings()]
        except SQLAlchemyError:
            if self.weakness is Weakness.EMPTY_RESULT:
                return []
            raise

    def _read(self, number: int) -> dict[str, Any]:
        tolerated_errors = () if self.weakness is Weakness.CACHE_FALLBACK else (redis.RedisError,)
        with contextlib.suppress(*tolerated_errors):
            if cached := cache.get(self._cache_key(number)):
                return json.loads(cached)
        with Session(engine) as session:
            row = self._load(session, number)
        with contextlib.suppress(*tolerated_errors):
            cache.set(self._cache_key(number), json.dumps(row), ex=CACHE_LIFETIME_SECONDS)
        return row

    def _create(self, body: dict[str, str]) -> dict[str, bool]:
        try:
            with Session(engine) as session, session.begin():
                session.execute(sa.insert(self.table).values(title=body["title"]))
                session.execute(sa.insert(changes).values(what=self.name))
        except SQLAlchemyError:
            if self.weakness is not Weakness.SWALLOWED_ERROR:
                raise
        return {"created": True}

    def _update(self, number: int, body: dict[str, str]) -> dict[str, bool]:
        try:
            with Session(engine) as session, session.begin():
                self._load(session, number)
                session.execute(sa.update(self.table).where(self.table.c.id == number).values(title=body["title"]))
        except SQLAlchemyError:
            if self.weakness is Weakness.WRONG_STATUS:
                raise HTTPException(HTTPStatus.NOT_FOUND) from None
            raise
        cache.delete(self._cache_key(number))
        return {"updated": True}

    def _charge(self, number: int) -> Any:
        with Session(engine) as session:
            row = self._load(session, number)
        if self.weakness is not Weakness.DUPLICATE_WRITE:
            return self._send_charge(row, {"Idempotency-Key": str(uuid.uuid4())})
        try:
            return self._send_charge(row, {})
        except httpx.TransportError:
            return self._send_charge(row, {})

    def _send_charge(self, row: dict[str, Any], headers: dict[str, str]) -> Any:
        timeout = None if self.weakness is Weakness.TIMEOUT else PROVIDER_TIMEOUT_SECONDS
        response = provider.post(f"/{self.name}/charges", json=row, headers=headers, timeout=timeout)
        return response.raise_for_status().json()

    def _cache_key(self, number: int) -> str:
        return f"wide:{self.name}:{number}"


@app.get("/ping")
async def _ping() -> str:
    return "pong"


@app.exception_handler(SQLAlchemyError)
@app.exception_handler(redis.RedisError)
@app.exception_handler(httpx.HTTPError)
@app.exception_handler(json.JSONDecodeError)
def _report_unavailable(_: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"error": type(error).__name__}, HTTPStatus.SERVICE_UNAVAILABLE)


async def counted_app(scope: Scope, receive: Receive, send: Send) -> None:
    """Run `app`, and add a line to `events.log`: "lifespan" for each start, and "http" for each request."""
    with Path("events.log").open("a") as events:  # noqa: ASYNC230 - A thread would add to the pool that is scanned.
        print(scope["type"], file=events)
    await app(scope, receive, send)


def create_resources(count: int) -> list[Resource]:
    """Return the resources. The last ones have the weaknesses, so that a scan must get to the end."""
    # A scan could take a name with digits for an ID.
    names = [f"kind{first}{second}" for first, second in itertools.product(string.ascii_lowercase, repeat=2)][:count]
    weaknesses = dict(zip(reversed(names), reversed(Weakness), strict=False))
    return [Resource(name, weaknesses.get(name)) for name in names]


resources = create_resources(int(os.environ["RESOURCES"]))
for resource in resources:
    resource.add_routes()

if __name__ == "__main__":
    metadata.create_all(engine)
    with engine.begin() as connection:
        for resource in resources:
            connection.execute(sa.insert(resource.table), [{"title": title} for title in TITLES])
            print(*resource.requests(), sep="\n")
