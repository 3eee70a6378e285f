"""Clusters for the tests of consensus."""

import asyncio
import contextlib
import inspect
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path

import pytest

from raftchaos.raft import pysyncobj_adapter
from tests.support.consensus.replica_cluster import InMemoryCluster, RealCluster
from tests.support.consensus.virtual_cluster import VirtualCluster, virtual_cluster
from tests.support.virtual_time import VirtualClock


@pytest.fixture
async def _virtual_raft_clock(virtual_clock: VirtualClock) -> AsyncIterator[None]:
    pysyncobj_adapter.use_clock(asyncio.get_running_loop().time)
    yield
    pysyncobj_adapter.use_clock()


@pytest.fixture(autouse=True)
def _replicas_run_in_virtual_time(request: pytest.FixtureRequest) -> None:
    """Let no election timer run out merely because the machine is slow. Sockets and disks stay real."""
    if inspect.iscoroutinefunction(request.function):
        request.getfixturevalue("_virtual_raft_clock")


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
