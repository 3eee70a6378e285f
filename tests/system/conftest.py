"""Fixtures of the system tests, and the order in which pytest-xdist workers run them."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from xdist.scheduler import LoadFileScheduling
from xdist.workermanage import WorkerController

from tests.support.processes.cluster_driver import Cluster, Shop
from tests.support.processes.http_traffic import Upstream
from tests.system.debian.checks import checking
from tests.system.debian.machine import DebianMachine

SLOWEST = (
    *("test_torture", "test_panels"),
    *("/faults/network/", "/faults/processes/", "/faults/proxy/"),
    *("test_power_cut", "test_clock", "test_the_first_ten_minutes"),
)
"""The slowest tests, which start first. The fault tests in the middle leave the processors to the torture test."""
GENERAL_WORKERS = 3
"""The number of workers that run tests of any kind."""
MOSTLY_IDLE = (
    *("/test_how_tos.py", "/cluster/test_verdicts.py", "/test_compose.py", "/test_background_peer.py"),
    *("/test_health_limit.py", "/test_steady_state.py", "/test_readme.py", "/test_waiting.py"),
    *("/test_analytics.py", "/probes/test_assertions.py", "/probes/test_conditional_steps.py"),
    *("/test_provider_scenarios.py", "/test_saved_experiments.py", "/test_without_linux.py"),
)
"""Files whose tests mostly wait for the faults of a few idle peers.

One extra worker runs them beside the others. An extra test of any other kind would starve the rest.
"""
ISOLATED = ("/cluster/", "/security/")
"""Folders in which every test has its own peers and touches nothing else on this machine."""

SHARED_CLUSTER = ("/kubernetes/pods/", "/kubernetes/", "/cluster/test_killed_leader.py")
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


class SystemTestScheduler(LoadFileScheduling):  # type: ignore[misc]
    """A scheduler that gives a worker a whole file, or a whole entry of `SHARED_CLUSTER`.

    The other tests of `ISOLATED` go one by one to any free worker. Workers beyond the first `GENERAL_WORKERS` run only
    `MOSTLY_IDLE` files, once the torture test is over. The general workers help with those at the end.
    """

    def mark_test_complete(self, node: WorkerController, item_index: int, duration: float = 0) -> None:
        """Record the completion, and wake the workers that have been waiting for the torture test."""
        super().mark_test_complete(node, item_index, duration)
        for other in self.nodes[GENERAL_WORKERS:]:
            self._reschedule(other)

    def _assign_work_unit(self, node: WorkerController) -> None:
        if node in self.nodes[GENERAL_WORKERS:]:
            assigned_units = (unit for work in self.assigned_work.values() for unit in work.items())
            if any("test_torture" in scope and not all(completion.values()) for scope, completion in assigned_units):
                return
            scope = next(filter(_is_mostly_idle, self.workqueue), None)
            if scope is None:
                node.shutdown()
                return
            self.workqueue.move_to_end(scope, last=False)
        super()._assign_work_unit(node)

    def _split_scope(self, nodeid: str) -> str:
        shared = next((folder for folder in SHARED_CLUSTER if folder in nodeid), None)
        if shared is not None:
            return shared
        return nodeid if _is_isolated(nodeid) else str(super()._split_scope(nodeid))


@pytest.hookimpl(optionalhook=True)  # The virtual machine runs pytest without xdist.
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> SystemTestScheduler | None:
    """Use the custom scheduler for `--dist loadfile`."""
    return SystemTestScheduler(config, log) if config.getvalue("dist") == "loadfile" else None


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Put isolated and mostly idle tests last, so that no worker waits long for another at the end."""
    items.sort(key=lambda item: _sort_key(item.nodeid))


def _sort_key(nodeid: str) -> tuple[int, int]:
    for group, names in ((0, SLOWEST), (2, MOSTLY_IDLE)):
        for position, name in enumerate(names):
            if name in nodeid:
                return group, position
    return 1, _is_isolated(nodeid)


def _is_mostly_idle(nodeid: str) -> bool:
    return any(name in nodeid for name in MOSTLY_IDLE)


def _is_isolated(nodeid: str) -> bool:
    return any(folder in nodeid.partition("::")[0] for folder in ISOLATED)


@pytest.fixture(scope="session")
def debian(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DebianMachine]:
    """Provide the virtual machine that runs the tests in `debian`."""
    with checking(tmp_path_factory.mktemp("debian")) as machine:
        yield machine
