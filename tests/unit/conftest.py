"""Fixtures that all unit tests share."""

from __future__ import annotations

import inspect
import tempfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from raftchaos.http_server import validator_pool
from raftchaos.proxy.control.supervisor import ProxyProcessHandle
from tests.support.proxy.fork_server import ProxyForkServer
from tests.support.virtual_time import VirtualClock, running_loop_in_virtual_time
from tests.support.waiting import connections_finish_closing


@pytest.fixture
async def _closing_connections() -> AsyncIterator[None]:
    async with connections_finish_closing():
        yield


@pytest.fixture(autouse=True)
def _async_tests_finish_closing(request: pytest.FixtureRequest) -> None:
    """Let the connections of an async test and its fixtures finish closing before its event loop ends."""
    if inspect.iscoroutinefunction(request.function):
        request.getfixturevalue("_closing_connections")


@pytest.fixture
def public() -> Iterator[Path]:
    """A folder that every user of the machine may enter."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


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


@pytest.fixture(scope="session", autouse=True)
def _stop_validators() -> Iterator[None]:
    """After the last test, stop the processes that validate documents, which otherwise end only with their parent."""
    yield
    while validator_pool._idle_workers:
        validator_pool._idle_workers.pop().close()
    if validator_pool._fork_server is not None:
        process, control_socket = validator_pool._fork_server
        validator_pool._fork_server = None
        control_socket.close()
        process.wait(timeout=60)
