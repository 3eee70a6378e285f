"""The shop, really served on loopback."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web

from raftchaos.demo import shop
from raftchaos.http_client import http_session
from raftchaos.subprocesses.local_peer import free_port


async def served(app: web.Application) -> AsyncIterator[str]:
    """Serves an application; yields its address."""
    runner = web.AppRunner(app, shutdown_timeout=1)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    yield f"127.0.0.1:{runner.addresses[0][1]}"
    await runner.cleanup()


@pytest.fixture
async def payments(tmp_path: Path) -> AsyncIterator[str]:
    database = tmp_path / "shop.sqlite"
    shop.create_database(database)
    shop.create_database(database)  # a second time changes nothing
    async for address in served(shop.payments_app(database)):
        yield address


@pytest.fixture
async def front(payments: str) -> AsyncIterator[str]:
    async for address in served(shop.front_app([payments])):
        yield address


async def get(address: str, path: str) -> tuple[int, str]:
    async with http_session() as session, session.get(f"http://{address}{path}") as answer:
        return answer.status, await answer.text()


async def test_a_checkout_is_paid(front: str) -> None:
    assert await get(front, "/checkout?item=7") == (200, '{"paid": {"item": 7, "cents": 359}}')


async def test_what_is_not_there(front: str, payments: str) -> None:
    assert (await get(front, "/checkout?item=100000"))[0] == 404
    assert (await get(payments, "/charge?item=x"))[0] == 400


async def test_who_charges_later_needs_no_payments() -> None:
    async for address in served(shop.front_app([f"127.0.0.1:{free_port()}"], charge_later=True)):
        assert await get(address, "/checkout?item=7") == (200, '{"item": "7", "paid": null}')


async def test_one_failure_is_retried_and_two_are_told(payments: str) -> None:
    nowhere = f"127.0.0.1:{free_port()}"
    async for address in served(shop.front_app([nowhere, payments])):
        assert (await get(address, "/checkout?item=1"))[0] == 200
    async for address in served(shop.front_app([nowhere])):
        assert (await get(address, "/checkout?item=1"))[0] == 502
