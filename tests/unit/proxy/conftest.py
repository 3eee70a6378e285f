"""Fixtures that run a real proxy process between real services and clients, on free loopback ports."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.supervisor import ProxySupervisor
from tests.support.proxy.process_driver import ProxyProcessDriver


@pytest.fixture
def socket_path(tmp_path: Path) -> Path:
    return tmp_path / "proxy.sock"


@pytest.fixture
def frequent_pings(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the supervisor fetch traffic buckets and log records almost as soon as they exist."""
    monkeypatch.setattr("raftchaos.proxy.control.supervisor.CONTROL_PING_INTERVAL", 0.05)


@pytest.fixture
async def process(socket_path: Path, tmp_path: Path, forked_proxies: None) -> AsyncIterator[ProxySupervisor]:
    """A supervised proxy process."""
    supervisor = ProxySupervisor(socket_path, SystemClock(), log_path=tmp_path / "proxy.log")
    await supervisor.start()
    yield supervisor
    await supervisor.stop()


@pytest.fixture
async def world(process: ProxySupervisor) -> AsyncIterator[ProxyProcessDriver]:
    """A proxy process in front of an HTTP service and an echo service."""
    async with ProxyProcessDriver.open(process) as driver:
        yield driver
