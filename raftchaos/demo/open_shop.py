"""The shop by itself, for a first search for weak spots: its services, and a peer with a proxy before each of them.

Its weak spot needs two faults: `catalogue` is the fallback of `prices`, and has none itself.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Final

from aiohttp import web

from raftchaos.client import Client
from raftchaos.demo.shop import create_database, front_app, payments_app
from raftchaos.demo.stage import registered
from raftchaos.subprocesses.launch import PeerProcess, free_port

ENTRY: Final = "shop"
DEPENDENCIES: Final = ("prices", "catalogue", "stock", "payments")
_HOST: Final = "127.0.0.1"


@asynccontextmanager
async def open_shop(port: int, listen: str, *, fixed: bool = False) -> AsyncIterator[PeerProcess]:
    """Customers check out at this port of loopback, and the API of the peer is at `listen`, until the block ends; then
    nothing is left of either. A shop that is `fixed` has no weak spot.

    Raises MachineUnusable if the peer or a proxy does not start.
    """
    async with AsyncExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftchaos-shop-")))
        peer = PeerProcess("demo", directory, listen=listen)
        stack.push_async_callback(peer.stop)
        await peer.start()
        await peer.wait_ready()
        client = await stack.enter_async_context(Client([peer.listen]))
        create_database(directory / "shop.sqlite")
        proxies = {}
        for name in DEPENDENCIES:
            service = await _serve(stack, payments_app(directory / "shop.sqlite"))
            proxies[name] = (await client.add_proxy(name, f"{_HOST}:0", service)).listen
        front = front_app(
            [proxies["payments"]],
            prices=[proxies["prices"], proxies["catalogue"]],
            stock=proxies["stock"],
            charge_later=True,
            price_later=fixed,
            keep_alive=True,
        )
        await client.add_proxy(ENTRY, f"{_HOST}:{port}", await _serve(stack, front))
        await registered(client, [peer.name], ENTRY)
        yield peer


async def stay(peer: PeerProcess) -> None:
    """Waits until it is cancelled. Raises MachineUnusable if the peer ends before that."""
    while peer.running:  # noqa: ASYNC110 - a child tells nothing but whether it runs
        await asyncio.sleep(1)
    raise peer.failed("has ended")


async def _serve(stack: AsyncExitStack, app: web.Application) -> str:
    """Serves it on a free port until the stack is closed, and returns the address."""
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=1)
    port = free_port()
    await runner.setup()
    stack.push_async_callback(runner.cleanup)
    await web.TCPSite(runner, _HOST, port).start()
    return f"{_HOST}:{port}"
