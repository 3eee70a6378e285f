"""The shop's process, the job queue and the payment provider."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from signal import Signals
from typing import Any, Final

from aiohttp import web

from tests.support.simulated_shop import pair_handlers, timeout_handlers  # noqa: F401 - They add to `HANDLERS`.
from tests.support.simulated_shop.clients import CallFailed, Connection, Payments, push_job
from tests.support.simulated_shop.database import Database
from tests.support.simulated_shop.handlers import HANDLERS, Request

_POLL_SECONDS: Final = 0.03
"""The pause of the poller. Every send is watched for longer, so that each has its calls."""


class Shop:
    """A `ServiceTarget` that serves the handlers. A kill ends them at once, and breaks their connections."""

    def __init__(self, database: Database, database_address: str, queue_address: str, payments: Payments) -> None:
        self.is_repaired = False
        self.delay_seconds = 0.0
        """How long each request waits before it begins, as on a busy machine."""
        self.has_one_thread = False
        self.has_blocking_driver = False
        """Whether each statement stops all other requests, which run again between two statements."""
        self.refuse: Callable[[], web.Response | None] = lambda: None
        """Returns the response of a rate limit, if that refuses the next request."""
        self.refuse_path: Callable[[str], web.Response | None] = lambda path: None
        """Returns the response of a quota, if that refuses the next request to a path."""
        self._has_poller = False
        self._database = database
        self._database_address = database_address
        self._queue_address = queue_address
        self._payments = payments
        self._exit_code: int | None = None
        self._thread = asyncio.Lock()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._flags: set[str] = set()
        self._idle_connections: list[Connection] = []

    async def respond(self, request: web.BaseRequest) -> web.Response:
        """Run the handler of a request, and note its status in the table `responses`."""
        if (refusal := self.refuse()) is not None:
            return refusal
        if (refusal := self.refuse_path(request.path)) is not None:
            return refusal
        name = request.query["name"]
        if self._exit_code is None:
            task = self._spawn(self._handle(request.path, name))
            await asyncio.wait([task])
            if not task.cancelled():
                self._database.query(
                    "INSERT INTO responses (name, path, status) VALUES (?, ?, ?)", name, request.path, task.result()
                )
                return web.Response(status=task.result())
        if request.transport is not None:
            request.transport.abort()
        return web.Response(status=500)

    async def _handle(self, path: str, name: str) -> int:
        if self.delay_seconds:
            await asyncio.sleep(self.delay_seconds)
        async with self._thread if self.has_one_thread else contextlib.nullcontext():
            with self._pooled_connection() as connection:
                request = Request(
                    name=name,
                    is_repaired=self.is_repaired,
                    database=connection,
                    payments=self._payments,
                    push_job=lambda: push_job(self._queue_address, name),
                    run_later=self._run_later,
                    spawn=self._spawn,
                    flags=self._flags,
                )
                try:
                    return await HANDLERS[path.removeprefix("/")](request)
                except CallFailed:
                    return 503

    def _run_later(self, work: Callable[[Connection], Awaitable[object]]) -> None:
        async def run() -> None:
            with self._pooled_connection() as connection:
                await work(connection)

        self._spawn(run())

    def stop_worker(self) -> None:
        """Do no further jobs until the next start."""
        self._flags.add("worker stopped")

    def start_poller(self) -> None:
        """Look for jobs in a transaction from now on, even after a restart, with the connections of the requests."""
        self._has_poller = True
        self._spawn(self._poll())

    async def _poll(self) -> None:
        while True:
            with self._pooled_connection() as connection, contextlib.suppress(CallFailed):
                async with connection.transaction():
                    await connection.execute("SELECT name FROM jobs FOR UPDATE")
            await asyncio.sleep(_POLL_SECONDS)

    def _spawn(self, coroutine: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    @contextlib.contextmanager
    def _pooled_connection(self) -> Iterator[Connection]:
        turn = self._thread if self.has_blocking_driver else None
        connection = (
            self._idle_connections.pop() if self._idle_connections else Connection(self._database_address, turn)
        )
        connection.close_if_broken()
        try:
            yield connection
        finally:
            self._idle_connections.append(connection)

    # ---- The process

    async def stop(self) -> None:
        self._exit_code = -Signals.SIGKILL
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)
        while self._idle_connections:
            self._idle_connections.pop().close()

    async def start(self) -> None:
        await self.stop()
        self._flags.clear()
        self._exit_code = None
        if self._has_poller:
            self._spawn(self._poll())

    restart = start
    kill = stop

    async def signal(self, number: Signals) -> None:
        await self.stop()

    def exit_code(self) -> int | None:
        return self._exit_code

    async def has_ended(self) -> bool:
        return self._exit_code is not None

    async def is_listening(self) -> bool:
        return self._exit_code is None

    async def development_server(self) -> None:
        """Return None, because this is no development server."""

    async def count_programs(self) -> int:
        return 1

    def frozen(self) -> contextlib.AbstractAsyncContextManager[None]:
        """Suspend nothing. In virtual time, requests that are sent at once also arrive at once."""
        return contextlib.nullcontext()

    def prepare_signal(self) -> None:
        """Do nothing, because there are no processes to find."""

    def expire_sessions(self) -> None:
        """Do nothing, because there is no login."""


async def serve_queue(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Accept the job of one connection, as Redis would."""
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        while await reader.read(1024):
            writer.write(b":1\r\n")


class PaymentProvider:
    """Adds a row to the table `charges` for each request, unless it has seen its idempotency key."""

    def __init__(self, database: Database) -> None:
        self._database = database

    async def respond(self, request: web.BaseRequest) -> web.Response:
        values = ((await request.json())["name"], request.headers.get("Idempotency-Key"))
        self._database.query("INSERT OR IGNORE INTO charges (name, idempotency_key) VALUES (?, ?)", *values)
        return web.Response(status=201)


@contextlib.asynccontextmanager
async def http_server(respond: Callable[[web.BaseRequest], Awaitable[web.Response]]) -> AsyncIterator[str]:
    """Serve HTTP on a free loopback port, and provide its address."""
    runner = web.ServerRunner(web.Server(respond, access_log=None))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        yield f"127.0.0.1:{runner.addresses[0][1]}"
    finally:
        await runner.cleanup()
