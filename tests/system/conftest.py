"""Fixtures of the system tests, and the order in which they start."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.processes.cluster_driver import Cluster, Shop
from tests.support.processes.http_traffic import Upstream

SLOWEST = (
    *("test_table", "test_unconfirmed", "test_sample_shops", "test_tiers", "test_killed_leader", "test_refusals"),
    *("test_steady_state", "/faults/network/", "/faults/processes/", "/faults/proxy/"),
)
"""The slowest files and folders, which start first."""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Provide an empty cluster in a temporary directory, and end all of its processes afterwards."""
    new_cluster = Cluster(tmp_path)
    yield new_cluster
    new_cluster.end()


@pytest.fixture
def upstream() -> Iterator[Upstream]:
    """An HTTP server that records when requests reach it."""
    server = Upstream()
    yield server
    server.close()


@pytest.fixture
def shop(cluster: Cluster, upstream: Upstream) -> Iterator[Shop]:
    """A cluster whose nodes each have a proxy `web` in front of the upstream; start it with `shop.start(count)`."""
    new_shop = Shop(cluster, upstream)
    yield new_shop
    new_shop.close()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Move the slowest tests to the front, so that no worker waits long for another at the end."""
    items.sort(key=_start_position)


def _start_position(item: pytest.Item) -> int:
    path = item.path.as_posix()
    return next((position for position, name in enumerate(SLOWEST) if name in path), len(SLOWEST))
