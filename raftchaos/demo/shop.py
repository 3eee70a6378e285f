"""A small real shop, to have something to break.

`front` answers `/checkout`: it asks `payments` over HTTP, with a time-out and one retry, on the next of the addresses
that it was given. `payments` looks prices up in a SQLite database. Each is a process of its own:

    python -m raftchaos.demo.shop payments --port 9001 --database shop.sqlite
    python -m raftchaos.demo.shop front --port 9000 --payments 127.0.0.1:9101,127.0.0.1:9102

With `--charge-later` it takes an order also if payments does not work. With `--https FILE` payments speaks HTTPS, as
providers outside do, under the name of this machine, and writes its certificate to the file.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import socket
import sqlite3
import ssl
from collections.abc import Iterable, Sequence
from pathlib import Path

from aiohttp import ClientError, ClientSession, ClientTimeout, TCPConnector, web

from raftchaos.address import HTTPS, INSECURE
from raftchaos.files import write_atomically
from raftchaos.http_client import http_session
from raftchaos.identity.certificates import self_signed

ITEMS = 500
ATTEMPTS = 2  # the first and one retry
STOCK_ATTEMPTS = 3
PAYMENTS_TIMEOUT = 1.0
BAGGAGE = "baggage"  # passed on, as OpenTelemetry does: a search for weak spots needs it
SESSION = web.AppKey("session", ClientSession)
DATABASE = web.AppKey("database", sqlite3.Connection)


def create_database(path: Path) -> None:
    """Makes a database of prices, if there is none yet."""
    with sqlite3.connect(path) as database:
        database.execute("CREATE TABLE IF NOT EXISTS prices (item INTEGER PRIMARY KEY, cents INTEGER NOT NULL)")
        database.executemany(
            "INSERT OR IGNORE INTO prices VALUES (?, ?)", [(item, 100 + 37 * item) for item in range(ITEMS)]
        )
    database.close()


def payments_app(database_path: Path) -> web.Application:
    """`GET /charge?item=N` answers with the price of the item, 404 if there is no such item. So do `/price` and
    `/stock`: it can stand in for any dependency of the front."""
    app = web.Application()

    async def lifetime(app: web.Application):  # type: ignore[no-untyped-def]  # aiohttp wants an async generator
        app[DATABASE] = sqlite3.connect(database_path, check_same_thread=False)
        yield
        app[DATABASE].close()

    async def charge(request: web.Request) -> web.Response:
        try:
            item = int(request.query.get("item", "0"))
        except ValueError:
            raise web.HTTPBadRequest(text="item must be a number") from None
        query = "SELECT cents FROM prices WHERE item = ?"
        row = request.app[DATABASE].execute(query, (item,)).fetchone()  # one indexed row: microseconds
        if row is None:
            raise web.HTTPNotFound(text=f"there is no item {item}")
        return web.json_response({"item": item, "cents": row[0]})

    app.cleanup_ctx.append(lifetime)
    app.add_routes(
        [*(web.get(path, charge) for path in ("/charge", "/price", "/stock")), web.get("/healthz", _healthy)]
    )
    return app


def front_app(
    payments: Sequence[str],
    *,
    charge_later: bool = False,
    prices: Sequence[str] = (),
    price_later: bool = False,
    stock: str = "",
    keep_alive: bool = False,
) -> web.Application:
    """`GET /checkout?item=N`: 200 with the price, 502 if payments fails twice, 504 if it takes too long twice; with
    `charge_later` 200 in both cases.

    Before that it asks the addresses of `prices` until one answers, and fails if none does, unless it may
    `price_later`; and it asks `stock` up to three times, whose answer it can do without.
    """
    app = web.Application()
    turns = itertools.cycle(payments)

    async def lifetime(app: web.Application):  # type: ignore[no-untyped-def]  # aiohttp wants an async generator
        # by default a connection for each request, as simple shops do; so a fault of connections meets every request
        connector = TCPConnector(force_close=not keep_alive, limit=0)
        async with http_session(timeout=ClientTimeout(total=PAYMENTS_TIMEOUT), connector=connector) as session:
            app[SESSION] = session
            yield

    async def checkout(request: web.Request) -> web.Response:
        if prices:
            status, _ = await _ask(request, prices, "price")
            if status != 200 and not price_later:
                return web.json_response({"error": "found no price"}, status=status)
        if stock:
            await _ask(request, [stock] * STOCK_ATTEMPTS, "stock")
        # each is taken when its attempt starts, so that load stays even whatever the others do
        status, paid = await _ask(request, itertools.islice(turns, ATTEMPTS), "charge")
        if status == 200:
            return web.json_response({"paid": paid})
        if charge_later and status != 404:
            return web.json_response({"item": request.query.get("item", "0"), "paid": None})
        return web.json_response({"error": "payments did not work"}, status=status)

    app.cleanup_ctx.append(lifetime)
    app.add_routes([web.get("/checkout", checkout), web.get("/healthz", _healthy)])
    return app


async def _ask(request: web.Request, addresses: Iterable[str], path: str) -> tuple[int, object]:
    """Asks one after another about the item of a request. Returns 200 and the first good answer, or the status that
    the last failure is for a customer."""
    item = request.query.get("item", "0")
    passed_on = [(BAGGAGE, value) for value in request.headers.getall(BAGGAGE, ())]
    status = 502
    for address in addresses:
        try:
            url = f"{address if HTTPS in address else INSECURE + address}/{path}"
            async with request.app[SESSION].get(url, params={"item": item}, headers=passed_on) as answer:
                if answer.status == 200:
                    return 200, await answer.json()
                status = 404 if answer.status == 404 else 502
        except TimeoutError:
            status = 504
        except ClientError:
            status = 502
    return status, None


async def _healthy(request: web.Request) -> web.Response:
    return web.Response(text="ok\n")


def main(argv: Sequence[str] | None = None) -> None:
    """Serves one role on loopback until it is told to end."""
    parser = argparse.ArgumentParser(prog="raftchaos.demo.shop", description=__doc__.splitlines()[0])
    parser.add_argument("role", choices=["front", "payments"])
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--payments", default="", help="HOST:PORT[,…], or https://HOST:PORT (front)")
    parser.add_argument("--charge-later", action="store_true", help="take orders without payments (front)")
    parser.add_argument("--database", type=Path, help="SQLite file (payments)")
    parser.add_argument("--https", type=Path, metavar="FILE", help="speak HTTPS; its new certificate (payments)")
    words = parser.parse_args(argv)
    hosts = {"127.0.0.1"}
    context = None
    if words.role == "payments":
        if words.database is None:
            parser.error("payments needs --database")
        create_database(words.database)
        app = payments_app(words.database)
        if words.https is not None:
            name = socket.gethostname()
            write_atomically(words.https, b"".join(self_signed([name])))
            context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
            context.load_cert_chain(words.https)
            hosts.add(socket.gethostbyname(name))
    else:
        if not words.payments:
            parser.error("front needs --payments")
        app = front_app(words.payments.split(","), charge_later=words.charge_later)
    web.run_app(
        app,
        host=[*hosts],
        port=words.port,
        ssl_context=context,
        print=None,
        access_log=None,
        loop=asyncio.new_event_loop(),
    )


if __name__ == "__main__":
    main()
