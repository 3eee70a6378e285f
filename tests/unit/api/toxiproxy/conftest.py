"""toxiproxy's API over its port, with a data plane that keeps what it is asked for."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.toxiproxy_api import ToxiproxyApiDriver


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[ToxiproxyApiDriver]:
    made = ToxiproxyApiDriver(tmp_path)
    await made.node.open()
    made.url = f"http://127.0.0.1:{await made.server.start('127.0.0.1', 0)}"
    running = asyncio.create_task(made.own.run())
    yield made
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    await made.server.stop()
    made.node.close()
    made.executor.close()
