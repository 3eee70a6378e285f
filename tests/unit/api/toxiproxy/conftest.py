"""A fixture that serves toxiproxy's API on a port, with a fake data plane that records its requests."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.toxiproxy_api import ToxiproxyApiDriver


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[ToxiproxyApiDriver]:
    driver = ToxiproxyApiDriver(tmp_path)
    await driver.node.open()
    driver.url = f"http://127.0.0.1:{await driver.server.start('127.0.0.1', 0)}"
    run_task = asyncio.create_task(driver.own.run())
    yield driver
    run_task.cancel()
    await asyncio.gather(run_task, return_exceptions=True)
    await driver.server.stop()
    driver.node.close()
    driver.executor.close()
