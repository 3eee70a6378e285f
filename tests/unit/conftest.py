"""Fixtures that all unit tests share."""

import asyncio
import inspect
import time
from collections.abc import AsyncIterator, Iterator
from types import SimpleNamespace
from unittest import mock

import pytest

from raftchaos.common import limits
from raftchaos.common.http_server import fair_queue
from raftchaos.common.network import container_engine
from raftchaos.common.system import logs
from raftchaos.probes.http import sequence
from raftchaos.probes.load import runner as load_runner
from raftchaos.probes.probers import simple
from raftchaos.probes.runtime import runner
from raftchaos.proxy.control.process_handle import ProxyProcessHandle
from tests.support.halves import Half, is_present
from tests.support.idle_time import new_idle_time_loop, use_idle_time
from tests.support.proxy.fork_server import ProxyForkServer
from tests.support.virtual_time import VirtualClock, running_loop_in_virtual_time
from tests.support.waiting import BLOCKING_TIMEOUT_SECONDS

if is_present(Half.CLUSTER):
    from tests.support.cluster_fixtures import long_fault_timeouts, stop_validators

    __all__ = ["long_fault_timeouts", "stop_validators"]  # fixtures


@pytest.fixture
async def _controlled_loop() -> AsyncIterator[None]:
    loop = asyncio.get_running_loop()
    use_idle_time(loop)
    # These modules compare their own measurements with the loop's timers.
    loop_time = SimpleNamespace(**vars(time) | {"monotonic": lambda: loop.time()})
    with pytest.MonkeyPatch.context() as patch:
        for module in (fair_queue, load_runner, runner, sequence, simple):
            patch.setattr(module, "time", loop_time)
        yield


@pytest.fixture(autouse=True)
def _control_event_loops(request: pytest.FixtureRequest) -> Iterator[None]:
    """Keep the machine's load out of the timers of an async test's loop, and of those that `asyncio.run` creates."""
    if inspect.iscoroutinefunction(request.function):
        request.getfixturevalue("_controlled_loop")
        request.getfixturevalue("closing_connections")
    with mock.patch.object(asyncio.events, "new_event_loop", new_idle_time_loop):
        yield


@pytest.fixture(autouse=True)
def _long_blocking_timeouts() -> Iterator[None]:
    """Let blocking calls wait for a thread or process that is slow to respond. No event loop controls their timeouts.

    A test of one of these timeouts sets it again.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(logs, "_FLUSH_TIMEOUT_SECONDS", BLOCKING_TIMEOUT_SECONDS)
        patch.setattr(limits, "ANALYST_QUERY_TIMEOUT", BLOCKING_TIMEOUT_SECONDS)
        patch.setattr(container_engine.list_engine_containers, "__defaults__", (BLOCKING_TIMEOUT_SECONDS,))
        yield


@pytest.fixture
async def virtual_clock() -> AsyncIterator[VirtualClock]:
    """Run an async test in virtual time, and provide its clock. See `running_loop_in_virtual_time` for the limits."""
    with running_loop_in_virtual_time():
        yield VirtualClock()


@pytest.fixture(scope="session")
def _proxy_fork_server() -> Iterator[ProxyForkServer]:
    with ProxyForkServer.open() as server:
        yield server


@pytest.fixture
def forked_proxies(_proxy_fork_server: ProxyForkServer, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make supervisors get their proxy processes from a fork server, which is much cheaper than starting Python."""
    monkeypatch.setattr(ProxyProcessHandle, "start", _proxy_fork_server.start)
