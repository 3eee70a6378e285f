"""The dependencies of the scanned services, in virtual time."""

import asyncio
import sys
from collections.abc import AsyncIterator

import pytest

from raftchaos.common.network.http_client import http_session
from raftchaos.proxy.runtime import data_plane, timers
from raftchaos.scan.proxies import tracer
from tests.support.hosted_trials import HostedTrials
from tests.support.scanned_services import Dependencies
from tests.support.services.ok_service import ok_service
from tests.support.simulated_shop.scans import SimulatedShop, running_shop
from tests.support.virtual_time import VirtualClock


@pytest.fixture
async def dependencies(virtual_clock: VirtualClock, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Dependencies]:
    real_clock = tracer.now
    for name, module in list(sys.modules.items()):
        if name.startswith("raftchaos.scan.") and vars(module).get("now") is real_clock:
            monkeypatch.setattr(module, "now", virtual_clock.boot)
    monkeypatch.setattr(data_plane, "create_timer_heap", timers._EventLoopTimerHeap)  # A timerfd runs in real time.
    trials = HostedTrials(virtual_clock)
    async with ok_service() as upstream, http_session() as client:
        opened = Dependencies(trials, client)
        await opened.open(upstream)
        renewals = asyncio.create_task(opened.keep_lease())
        yield opened
        renewals.cancel()
        await trials.plane.stop()


@pytest.fixture
async def shop(dependencies: Dependencies) -> AsyncIterator[SimulatedShop]:
    async with running_shop(dependencies) as running:
        yield running
