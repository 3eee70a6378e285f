"""Fixtures for tests that run a real proxy process on loopback and compare its reports with measurements."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.supervisor import ProxySupervisor
from tests.support.proxy.process_driver import ProxyProcessDriver


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[ProxyProcessDriver]:
    """A proxy process in front of an HTTP service and an echo service."""
    process = ProxySupervisor(tmp_path / "proxy.sock", SystemClock(), log_path=tmp_path / "proxy.log")
    await process.start()
    async with ProxyProcessDriver.open(process) as driver:
        yield driver
    await process.stop()
