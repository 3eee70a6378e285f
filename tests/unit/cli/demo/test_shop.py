"""Tests of the demo's shop, served on loopback."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web

from raftchaos.cli.demo import shop
from raftchaos.common.network.http_client import http_session
from raftchaos.common.subprocesses.ports import free_port


async def serve(app: web.Application) -> AsyncIterator[str]:
    """Serve an application, and yield its address."""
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
    async for address in serve(shop.payments_app(database)):
        yield address


@pytest.fixture
async def front(payments: str) -> AsyncIterator[str]:
    async for address in serve(shop.front_app([payments])):
        yield address


async def get(address: str, path: str) -> tuple[int, str]:
    async with http_session() as session, session.get(f"http://{address}{path}") as response:
        return response.status, await response.text()


async def test_a_checkout_is_paid(front: str) -> None:
    assert await get(front, "/checkout?item=7") == (200, '{"paid": {"item": 7, "cents": 359}}')


async def test_unknown_and_malformed_items_are_refused(front: str, payments: str) -> None:
    assert (await get(front, "/checkout?item=100000"))[0] == 404
    assert (await get(payments, "/charge?item=x"))[0] == 400


async def test_deferred_charging_needs_no_payment_service() -> None:
    async for address in serve(shop.front_app([f"127.0.0.1:{free_port()}"], charge_later=True)):
        assert await get(address, "/checkout?item=7") == (200, '{"item": "7", "paid": null}')


async def test_one_failure_is_retried_and_two_give_502(payments: str) -> None:
    dead_address = f"127.0.0.1:{free_port()}"
    async for address in serve(shop.front_app([dead_address, payments])):
        assert (await get(address, "/checkout?item=1"))[0] == 200
    async for address in serve(shop.front_app([dead_address])):
        assert (await get(address, "/checkout?item=1"))[0] == 502
