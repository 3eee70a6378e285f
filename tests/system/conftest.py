"""Fixtures of the system tests, and the order in which pytest-xdist workers run them."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.processes.cluster_driver import Cluster, Shop
from tests.support.processes.http_traffic import Upstream
from tests.system.debian.checks import checking
from tests.system.debian.machine import DebianMachine

ONE_AFTER_ANOTHER = (
    "/test_torture.py",
    *("/test_how_tos.py", "/cluster/test_verdicts.py", "/test_compose.py", "/test_background_peer.py"),
    *("/test_health_limit.py", "/test_steady_state.py", "/test_readme.py", "/test_waiting.py"),
    *("/test_analytics.py", "/probes/test_assertions.py", "/probes/test_conditional_steps.py"),
    *("/test_provider_scenarios.py", "/test_saved_experiments.py"),
)
"""The torture test, and the files whose tests mostly wait for the faults of a few idle peers.

They occupy one of the four workers for most of the run. Two cores are not enough for four busy tests at once.
"""
SLOWEST = (
    *("/faults/network/", "/faults/processes/", "/faults/proxy/"),
    *("test_panels", "test_power_cut", "test_clock", "test_the_first_ten_minutes"),
)
"""The tests with which the other workers begin. The fault tests leave the processors to the torture test."""
ISOLATED = ("/cluster/", "/security/")
"""Folders in which every test has its own peers and touches nothing else on this machine."""

SHARED_CLUSTER = ("/kubernetes/pods/", "/kubernetes/", "/cluster/test_killed_leader.py", "/test_without_linux.py")
"""Folders and files whose tests share a cluster that is slow to start."""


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


@pytest.hookimpl(tryfirst=True)  # pytest-xdist reads the groups in its own implementation of this hook.
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Group the system tests for `--dist loadgroup`. Long groups go first, so that all workers end at the same time."""
    if not config.getoption("loadgroup", default=False):
        return
    items.sort(key=lambda item: _start_order(item.nodeid))
    for item in items:
        group = _group(item.nodeid)
        if group is not None:
            item.add_marker(pytest.mark.xdist_group(group))


def _group(nodeid: str) -> str | None:
    """Return the name of the tests that one worker runs together with this one, or None if any worker may run it."""
    file = nodeid.partition("::")[0]
    if any(name in file for name in ONE_AFTER_ANOTHER):
        return "one-after-another"
    if shared := next((name for name in SHARED_CLUSTER if name in file), None):
        return shared
    return None if any(folder in file for folder in ISOLATED) else file


def _start_order(nodeid: str) -> tuple[int, bool]:
    names = (*ONE_AFTER_ANOTHER, *SLOWEST)
    position = next((position for position, name in enumerate(names) if name in nodeid), len(names))
    return position, _group(nodeid) is None


@pytest.fixture(scope="session")
def debian(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DebianMachine]:
    """Provide the virtual machine that runs the tests in `debian`."""
    with checking(tmp_path_factory.mktemp("debian")) as machine:
        yield machine
