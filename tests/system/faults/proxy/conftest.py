"""Real proxy processes between real sockets on loopback; what they report is compared with what was measured."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftchaos.clock import SystemClock
from raftchaos.proxy.control.supervisor import ProxySupervisor
from tests.support.proxy.process_driver import ProxyProcessDriver


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[ProxyProcessDriver]:
    """A proxy process in front of an HTTP service and an echo service."""
    process = ProxySupervisor(tmp_path / "proxy.sock", SystemClock(), log_path=tmp_path / "proxy.log")
    await process.start()
    async with ProxyProcessDriver.open(process) as opened:
        yield opened
    await process.stop()
