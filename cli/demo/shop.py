"""A small working shop that serves as a target for faults.

The shop has three services, and the first command-line argument (the *role*) selects which one a process runs. The
`front` service serves `/checkout`. It calls the `payments` service over HTTP with a timeout, and retries once, using
the next address given in `--payments`. The payments service looks up prices in a SQLite database. The `orders`
service serves `POST /orders`, and has four common weaknesses for a scan to find.

    python -m raftchaos.cli.demo.shop payments --port 9001 --database shop.sqlite
    python -m raftchaos.cli.demo.shop front --port 9000 --payments 127.0.0.1:9101,127.0.0.1:9102

In this example, ports 9101 and 9102 are raftchaos proxies that forward to the payments service.

With `--charge-later`, the front service accepts orders even if the payments service fails. With `--https FILE`, the
payments service imitates an external provider: it serves HTTPS under this machine's host name, and writes its
certificate to FILE.
"""

import argparse
import asyncio
import contextlib
import itertools
import socket
import sqlite3
import ssl
from collections.abc import Iterable, Sequence
from pathlib import Path

from aiohttp import ClientError, ClientSession, ClientTimeout, TCPConnector, web

from raftchaos.common.identity.certificates import create_server_certificate
from raftchaos.common.network.address import HTTP_PREFIX, HTTPS_PREFIX
from raftchaos.common.network.http_client import http_session
from raftchaos.common.system.files import write_atomically

ITEM_COUNT = 500
PAYMENT_ATTEMPTS = 2  # The first attempt and one retry.
PAYMENTS_TIMEOUT_SECONDS = 1.0
RETRY_PAUSE_SECONDS = 0.3
SESSION = web.AppKey("session", ClientSession)
DATABASE = web.AppKey("database", sqlite3.Connection)


def create_database(path: Path) -> None:
    """Create and fill the price database, unless it already exists."""
    with sqlite3.connect(path) as database:
        database.execute("CREATE TABLE IF NOT EXISTS prices (item INTEGER PRIMARY KEY, cents INTEGER NOT NULL)")
        database.executemany(
            "INSERT OR IGNORE INTO prices VALUES (?, ?)", [(item, 100 + 37 * item) for item in range(ITEM_COUNT)]
        )
    database.close()


def payments_app(database_path: Path) -> web.Application:
    """Return the payments service, whose `GET /charge?item=N` returns the item's price, or 404 if it is unknown.

    `POST /charges`, which the orders service calls, behaves the same way.
    """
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
        # This call blocks the event loop, but an indexed lookup takes only microseconds.
        row = request.app[DATABASE].execute(query, (item,)).fetchone()
        if row is None:
            raise web.HTTPNotFound(text=f"there is no item {item}")
        return web.json_response({"item": item, "cents": row[0]})

    app.cleanup_ctx.append(lifetime)
    app.add_routes(
        [web.post("/charges", charge), web.get("/charge", charge), web.get("/healthz", _handle_health_check)]
    )
    return app


def front_app(payments: Sequence[str], *, charge_later: bool = False) -> web.Application:
    """Return the front service, whose `GET /checkout?item=N` charges for an item and returns its price.

    It responds with 502 if both calls to the payments service fail, or with 504 if the last call times out.

    Args:
        payments: The addresses of the payments service, which are used in round-robin order.
        charge_later: Whether to respond with 200 even if the payments service fails or times out.
    """
    app = web.Application()
    payment_addresses = itertools.cycle(payments)

    async def lifetime(app: web.Application):  # type: ignore[no-untyped-def]  # aiohttp wants an async generator
        # Each request opens a new connection, as in simple shops, so connection faults affect every request.
        connector = TCPConnector(force_close=True, limit=0)
        async with http_session(timeout=ClientTimeout(total=PAYMENTS_TIMEOUT_SECONDS), connector=connector) as session:
            app[SESSION] = session
            yield

    async def checkout(request: web.Request) -> web.Response:
        # `islice` is lazy, so each attempt draws the next address only when it starts. This spreads concurrent requests
        # evenly over the addresses.
        status, payment = await _charge(request, itertools.islice(payment_addresses, PAYMENT_ATTEMPTS))
        if status == 200:
            return web.json_response({"paid": payment})
        if charge_later and status != 404:
            return web.json_response({"item": request.query.get("item", "0"), "paid": None})
        return web.json_response({"error": "payments did not work"}, status=status)

    app.cleanup_ctx.append(lifetime)
    app.add_routes([web.get("/checkout", checkout), web.get("/healthz", _handle_health_check)])
    return app


def orders_app(payments: str) -> web.Application:
    """Return the orders service, whose `POST /orders` charges the customer at the payments service with this address.

    It is careless on purpose. It sets no timeout, and it repeats a failed charge without an idempotency key. When it
    gives up, it makes one more attempt in the background, so a customer pays for an order that has failed. And
    it marks the `cart` of the query as paid only after the charge, so a double click pays twice.
    """
    paid_carts: set[str] = set()
    background_charges: set[asyncio.Task[object]] = set()

    async def charge(delay_seconds: float) -> int | None:
        """Return the status of one attempt, or None if its connection broke."""
        await asyncio.sleep(delay_seconds)
        with contextlib.suppress(ClientError):
            async with (
                http_session(timeout=ClientTimeout(total=None)) as session,
                session.post(f"{HTTP_PREFIX}{payments}/charges", json={"item": 7}) as response,
            ):
                await response.read()
                return response.status
        return None

    async def place_order(request: web.Request) -> web.Response:
        cart = request.query.get("cart")
        if cart in paid_carts:
            return web.json_response({"error": "the cart is already paid"}, status=409)
        status = await charge(0.0) or await charge(RETRY_PAUSE_SECONDS)
        if status == 200:
            if cart is not None:
                paid_carts.add(cart)
            return web.json_response({"item": 7, "paid": True}, status=201)
        if status is None:
            last_attempt = asyncio.create_task(charge(RETRY_PAUSE_SECONDS))
            background_charges.add(last_attempt)
            last_attempt.add_done_callback(background_charges.discard)
        return web.json_response({"error": "payments did not work"}, status=503)

    app = web.Application()
    app.add_routes([web.post("/orders", place_order), web.get("/healthz", _handle_health_check)])
    return app


async def _charge(request: web.Request, addresses: Iterable[str]) -> tuple[int, object]:
    """Query each address in turn about the request's item, until one succeeds.

    Return `(200, body)` on success. Otherwise return `(status, None)`, with the status that the customer should get for
    the last failure.
    """
    item = request.query.get("item", "0")
    status = 502
    for address in addresses:
        try:
            base_url = address if HTTPS_PREFIX in address else HTTP_PREFIX + address
            url = f"{base_url}/charge"
            async with request.app[SESSION].get(url, params={"item": item}) as response:
                if response.status == 200:
                    return 200, await response.json()
                status = 404 if response.status == 404 else 502
        except TimeoutError:
            status = 504
        except ClientError:
            status = 502
    return status, None


async def _handle_health_check(request: web.Request) -> web.Response:
    return web.Response(text="ok\n")


def main(argv: Sequence[str] | None = None) -> None:
    """Serve the role that the command line selects, on loopback, until the process is stopped."""
    parser = argparse.ArgumentParser(prog="raftchaos.cli.demo.shop", description=__doc__.splitlines()[0])
    parser.add_argument("role", choices=["front", "orders", "payments"])
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument(
        "--payments", default="", help="HOST:PORT[,…], or https://HOST:PORT (front); HOST:PORT (orders)"
    )
    parser.add_argument("--charge-later", action="store_true", help="take orders without payments (front)")
    parser.add_argument("--database", type=Path, help="SQLite file (payments)")
    parser.add_argument(
        "--https", type=Path, metavar="FILE", help="serve HTTPS, and write the certificate to FILE (payments)"
    )
    arguments = parser.parse_args(argv)
    hosts = {"127.0.0.1"}
    ssl_context = None
    if arguments.role == "payments":
        if arguments.database is None:
            parser.error("payments needs --database")
        create_database(arguments.database)
        app = payments_app(arguments.database)
        if arguments.https is not None:
            host_name = socket.gethostname()
            write_atomically(arguments.https, b"".join(create_server_certificate([host_name])))
            ssl_context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
            ssl_context.load_cert_chain(arguments.https)
            hosts.add(socket.gethostbyname(host_name))
    elif not arguments.payments:
        parser.error(f"{arguments.role} needs --payments")
    elif arguments.role == "orders":
        app = orders_app(arguments.payments)
    else:
        app = front_app(arguments.payments.split(","), charge_later=arguments.charge_later)
    web.run_app(
        app,
        host=[*hosts],
        port=arguments.port,
        ssl_context=ssl_context,
        print=None,
        access_log=None,
        loop=asyncio.new_event_loop(),
    )


if __name__ == "__main__":
    main()
