"""A real peer, a program and a server for the tests of capture."""

from collections.abc import Iterator

import pytest

from raftchaos.testing.chaos import Chaos
from raftchaos.testing.shared_peer import join_shared_peer
from tests.support.processes.capture_driver import program, server

__all__ = ["program", "server"]  # fixtures


@pytest.fixture(scope="module")
def chaos(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Chaos]:
    with join_shared_peer(tmp_path_factory.mktemp("peer")) as member:
        yield Chaos(member)
