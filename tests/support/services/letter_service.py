"""A service on aiohttp, SQLite and Redis whose job sends letters, with its provider and its user's flow.

    python letter_service.py serve PORT REDIS_PORT PROVIDER_PORT DATABASE MODE
    python letter_service.py provide PORT
    python letter_service.py flow PORT [TIMEOUT]

The job looks the address up at the provider, and then sends the letter there. `Mode` lists the variants.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import sqlite3
import sys
import time
import urllib.request
import uuid
from collections.abc import AsyncIterator
from enum import StrEnum, auto
from http import HTTPStatus
from typing import Any

import aiohttp
from aiohttp import web
from redis.asyncio import Redis

from raftchaos.common.network.http_client import http_session

_RETRY_SECONDS = 0.3
_FEW_ATTEMPTS = 2
_FLOW_POLLS = 20


class Mode(StrEnum):
    """The variants of the service."""

    SOUND = auto()
    BLOCKS_LONG = auto()
    """It is sound too, and its worker waits for a job without a timeout."""
    # ---- These have a weakness.
    TEXT_IN_MEMORY = auto()
    DROPS_JOB = auto()
    """The job ends silently after a few attempts."""
    ERROR_MEANS_UNKNOWN = auto()
    """The job erases the address if it cannot be looked up."""
    ACKNOWLEDGES_EARLY = auto()
    CLEARS_QUEUE = auto()
    # ---- These only resemble one.
    SESSIONS_IN_MEMORY = auto()
    """After a restart, the old session sees an empty letter."""
    RECORDS_FAILURE = auto()
    RETRIES_TOMORROW = auto()


class Service:
    """The handlers and the worker."""

    def __init__(self, redis_port: str, provider_port: str, database: str, mode: Mode) -> None:
        self.mode = mode
        self.redis: Any = Redis(host="127.0.0.1", port=int(redis_port))
        self.provider = f"http://127.0.0.1:{provider_port}"
        self.database = sqlite3.connect(database, isolation_level=None)
        self.database.execute("CREATE TABLE IF NOT EXISTS letters (id INTEGER PRIMARY KEY, address, text, state)")
        self.texts: dict[str, str] = {}
        self.sessions: set[str] = set()
        self.letters_since_start = 0

    async def log_in(self, request: web.Request) -> web.Response:
        session = uuid.uuid4().hex
        self.sessions.add(session)
        response = web.json_response({})
        response.set_cookie("session", session)
        return response

    async def create(self, request: web.Request) -> web.Response:
        letter = await request.json()
        text = None if self.mode is Mode.TEXT_IN_MEMORY else letter["text"]
        cursor = self.database.execute("INSERT INTO letters VALUES (NULL, ?, ?, 'new')", (letter["address"], text))
        self.texts[str(cursor.lastrowid)] = letter["text"]
        self.letters_since_start += 1
        await self.redis.lpush("queue:letters", cursor.lastrowid)
        return web.json_response({"id": cursor.lastrowid}, status=HTTPStatus.CREATED)

    async def remind(self, request: web.Request) -> web.Response:
        """Send a letter that has no row."""
        await self.redis.lpush("queue:letters", -1)
        return web.json_response({})

    async def forward(self, request: web.Request) -> web.Response:
        """Send a letter that has no row, and look its address up at the same time as the job does."""
        async with http_session(raise_for_status=True) as client:
            await client.get(f"{self.provider}/status")
            await self.redis.lpush("queue:letters", -1)
            await client.get(f"{self.provider}/addresses/-1")
        return web.json_response({})

    async def show(self, request: web.Request) -> web.Response:
        session = request.cookies.get("session")
        if session is None or (self.mode is Mode.SESSIONS_IN_MEMORY and session not in self.sessions):
            return web.json_response({"state": "hidden"})
        letter_id = request.match_info["id"]
        rows = self.database.execute("SELECT address, text, state FROM letters WHERE id = ?", (letter_id,))
        address, text, state = rows.fetchone()
        letter = {"address": address, "text": text or self.texts.get(letter_id), "state": state}
        return web.json_response({**letter, "requestId": uuid.uuid4().hex})

    async def statistics(self, request: web.Request) -> web.Response:
        return web.json_response({"hasNewLetters": self.letters_since_start > 0})

    async def work(self) -> None:
        if self.mode is Mode.CLEARS_QUEUE:
            await self.redis.delete("queue:letters")
        while await self.redis.lmove("queue:taken", "queue:letters"):
            pass
        async with http_session(raise_for_status=True) as client:
            while True:
                timeout = 0 if self.mode is Mode.BLOCKS_LONG else 1
                if letter_id := await self.redis.blmove("queue:letters", "queue:taken", timeout):
                    if self.mode is Mode.ACKNOWLEDGES_EARLY:
                        await self.redis.lrem("queue:taken", 1, letter_id)
                    await self.do_job(client, int(letter_id))
                    await self.redis.lrem("queue:taken", 1, letter_id)

    async def do_job(self, client: aiohttp.ClientSession, letter_id: int) -> None:
        gives_up = self.mode in (Mode.DROPS_JOB, Mode.ERROR_MEANS_UNKNOWN, Mode.RECORDS_FAILURE, Mode.RETRIES_TOMORROW)
        for _ in range(_FEW_ATTEMPTS if gives_up else sys.maxsize):
            with contextlib.suppress(aiohttp.ClientError):
                async with client.get(f"{self.provider}/addresses/{letter_id}"):
                    pass
                async with client.post(f"{self.provider}/letters", json={"id": letter_id}):
                    self.database.execute("UPDATE letters SET state = 'sent' WHERE id = ?", (letter_id,))
                    return
            await asyncio.sleep(_RETRY_SECONDS)
        if self.mode is Mode.ERROR_MEANS_UNKNOWN:
            self.database.execute("UPDATE letters SET address = NULL WHERE id = ?", (letter_id,))
        elif self.mode is Mode.RECORDS_FAILURE:
            self.database.execute("UPDATE letters SET state = 'returned' WHERE id = ?", (letter_id,))
        elif self.mode is Mode.RETRIES_TOMORROW:
            await self.redis.zadd("queue:later", {letter_id: time.time() + 86_400})

    async def run_worker(self, application: web.Application) -> AsyncIterator[None]:
        worker = asyncio.create_task(self.work())
        yield
        worker.cancel()


def serve(port: str, redis_port: str, provider_port: str, database: str, mode: str) -> None:
    service = Service(redis_port, provider_port, database, Mode(mode))
    application = web.Application()
    application.cleanup_ctx.append(service.run_worker)
    application.router.add_post("/sessions", service.log_in)
    application.router.add_post("/letters", service.create)
    application.router.add_post("/reminders", service.remind)
    application.router.add_post("/forwards", service.forward)
    application.router.add_get("/letters/{id}", service.show)
    application.router.add_get("/statistics", service.statistics)
    web.run_app(application, host="127.0.0.1", port=int(port), print=None)


def provide(port: str) -> None:
    async def answer(request: web.Request) -> web.Response:
        return web.json_response({})

    application = web.Application()
    application.router.add_route("*", "/{path:.*}", answer)
    web.run_app(application, host="127.0.0.1", port=int(port), print=None)


def flow(port: str, timeout: str = "60") -> None:
    opener = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())

    def send(path: str, body: object = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        with opener.open(f"http://127.0.0.1:{port}{path}", data, float(timeout)) as response:
            return json.load(response)

    send("/sessions", {})
    letter_id = send("/letters", {"address": "1 Planted Street", "text": "A planted secret"})["id"]
    send("/statistics")
    for _ in range(_FLOW_POLLS):
        time.sleep(0.1)
        letter = send(f"/letters/{letter_id}")
        if letter["state"] != "new":
            break
    assert (letter["state"], letter.get("address"), letter.get("text")) == (
        "sent",
        "1 Planted Street",
        "A planted secret",
    )


if __name__ == "__main__":
    commands: dict[str, Any] = {"serve": serve, "provide": provide, "flow": flow}
    commands[sys.argv[1]](*sys.argv[2:])
