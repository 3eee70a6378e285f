"""A real peer and a server for the tests of capture."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator

import pytest

from raftchaos.testing.chaos import Chaos
from raftchaos.testing.shared_peer import join_shared_peer
from tests.support.processes.capture_driver import GreetingServer, ProgramDriver, program_driver


@pytest.fixture(scope="module")
def chaos(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Chaos]:
    with join_shared_peer(tmp_path_factory.mktemp("peer")) as member:
        yield Chaos(member)


@pytest.fixture
async def server() -> AsyncIterator[GreetingServer]:
    greeting_server = GreetingServer()
    yield greeting_server
    greeting_server.close()


@pytest.fixture
async def program() -> AsyncIterator[ProgramDriver]:
    async with program_driver() as driver:
        yield driver
