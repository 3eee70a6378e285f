"""Real proxy processes between real sockets on loopback; what they report is compared with what was measured."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftchaos.clock import SystemClock
from raftchaos.proxy.process import ProxyProcess
from tests.support.proxy.process_driver import World


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    """A proxy process in front of an HTTP service and an echo service."""
    process = ProxyProcess(tmp_path / "proxy.sock", SystemClock(), log_path=tmp_path / "proxy.log")
    await process.start()
    async with World.open(process) as opened:
        yield opened
    await process.stop()
