"""Tests of the reaper's way to revert a fault in a real proxy process, which bypasses the supervisor."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftchaos.common.errors import FaultRefused, RevertFailed
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.spec.proxy_spec import FaultSpec
from tests.support.faults.proxy_reverts import revert
from tests.support.proxy.process_driver import ProxyProcessDriver, boot_time
from tests.support.proxy.upgrades import OldConnection, upgrade


@pytest.fixture
async def world(tmp_path: Path, forked_proxies: None) -> AsyncIterator[ProxyProcessDriver]:
    """A proxy process whose supervisor the test may replace."""
    first = ProxySupervisor(tmp_path / "proxy.sock", SystemClock())
    await first.start()
    async with ProxyProcessDriver.open(first) as driver:
        yield driver
    await driver.process.stop()


async def test_a_revert_that_overtakes_its_injection_wins(world: ProxyProcessDriver) -> None:
    assert revert(world.process.socket_path, "late") == {}
    with pytest.raises(FaultRefused, match="has already ended"):
        await world.process.inject(FaultSpec("late", "http_error", "web", {}, 1, boot_time() + 60))


async def test_a_revert_reaches_a_socket_whose_path_is_too_long_for_the_kernel(tmp_path: Path) -> None:
    path = tmp_path / ("x" * 200) / "proxy"
    path.parent.mkdir()
    process = ProxySupervisor(path, SystemClock())
    await process.start()
    try:
        assert revert(path, "none") == {}
    finally:
        await process.stop()


async def test_a_revert_also_reaches_a_process_from_before_an_upgrade(
    world: ProxyProcessDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = await OldConnection.open(world)
    await upgrade(world, monkeypatch)
    run = await world.inject("http_error")
    assert await old.status() == 503
    outcome = await asyncio.to_thread(revert, world.process.socket_path, run)
    assert not isinstance(outcome, RevertFailed)
    assert (outcome["affected"], await old.status()) == (1, 200)


async def test_a_revert_fails_while_a_process_from_before_an_upgrade_is_frozen(
    world: ProxyProcessDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = await OldConnection.open(world)
    await upgrade(world, monkeypatch)
    run = await world.inject("http_error")
    monkeypatch.setattr("raftchaos.faults.journal.plan.STEP_TIMEOUT_SECONDS", 0.5)
    os.kill(old.pid, signal.SIGSTOP)
    try:
        assert isinstance(revert(world.process.socket_path, run), RevertFailed)
    finally:
        os.kill(old.pid, signal.SIGCONT)
