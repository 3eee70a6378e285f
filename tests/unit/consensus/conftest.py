"""Clusters for the tests of consensus."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path

import pytest

from tests.support.consensus.replica_cluster import InMemoryCluster, RealCluster
from tests.support.consensus.virtual_cluster import VirtualCluster, virtual_cluster


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[RealCluster]:
    replica_cluster = RealCluster(tmp_path)
    yield replica_cluster
    await replica_cluster.close()


@pytest.fixture(params=["twin", "real"])
async def either(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[RealCluster | InMemoryCluster]:
    replica_cluster = InMemoryCluster() if request.param == "twin" else RealCluster(tmp_path)
    yield replica_cluster
    await replica_cluster.close()


@pytest.fixture
def make_cluster(tmp_path: Path) -> Iterator[Callable[..., VirtualCluster]]:
    """A function with the arguments of `VirtualCluster`, except for the folder."""
    with contextlib.ExitStack() as stack:
        yield lambda *names, **options: stack.enter_context(virtual_cluster(tmp_path, *names, **options))
