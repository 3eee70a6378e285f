"""Fixtures of the system tests: a cluster of real peers, ended whatever happens, and a virtual machine."""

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

FIRST = (
    *("test_torture", "test_panels"),
    *("/faults/network/", "/faults/processes/", "/faults/proxy/"),
    *("test_power_cut", "test_clock", "test_the_first_ten_minutes"),
)
"""What takes longest. Between its first and second part comes what leaves the processors to the torture."""
BUSY = 3
"""Processes that run tests of any kind."""
WAITING = (
    *("/test_how_tos.py", "/cluster/test_verdicts.py", "/test_compose.py", "/test_background_peer.py"),
    *("/test_health_limit.py", "/test_steady_state.py", "/test_readme.py", "/test_waiting.py"),
    *("/test_analytics.py", "/probes/test_assertions.py", "/probes/test_found.py"),
)
"""Files whose tests mostly wait for the faults of a few idle peers. One more process runs them beside the others,
which a further test of any other kind would starve."""
SINGLE = ("/cluster/", "/security/")
"""Folders in which every test has peers of its own and touches nothing else of this machine."""

ONE_CLUSTER = ("/kubernetes/pods/", "/kubernetes/", "/cluster/test_killed_leader.py")
"""Folders and files whose tests share a cluster that takes long to start."""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """An empty cluster in a temporary directory; every process of it is ended afterwards."""
    made = Cluster(tmp_path)
    yield made
    made.end()


@pytest.fixture
def upstream() -> Iterator[Upstream]:
    """An HTTP server that records when requests reach it."""
    server = Upstream()
    yield server
    server.close()


@pytest.fixture
def shop(cluster: Cluster, upstream: Upstream) -> Iterator[Shop]:
    """A cluster whose nodes each have a proxy `web` in front of the upstream; start it with `shop.start(count)`."""
    made = Shop(cluster, upstream)
    yield made
    made.close()


class Distribution(LoadFileScheduling):  # type: ignore[misc]
    """A process runs a whole file, or a folder of `ONE_CLUSTER`; other tests of `SINGLE` go one by one to whoever is
    free. Those beyond the first `BUSY` run nothing but `WAITING`, once the torture is over; the others help at the end.
    """

    def mark_test_complete(self, node: WorkerController, item_index: int, duration: float = 0) -> None:
        """Also wakes those that have waited for the torture."""
        super().mark_test_complete(node, item_index, duration)
        for other in self.nodes[BUSY:]:
            self._reschedule(other)

    def _assign_work_unit(self, node: WorkerController) -> None:
        if node in self.nodes[BUSY:]:
            given = (unit for work in self.assigned_work.values() for unit in work.items())
            if any("test_torture" in scope and not all(done.values()) for scope, done in given):
                return
            scope = next(filter(_waits, self.workqueue), None)
            if scope is None:
                node.shutdown()
                return
            self.workqueue.move_to_end(scope, last=False)
        super()._assign_work_unit(node)

    def _split_scope(self, nodeid: str) -> str:
        shared = next((folder for folder in ONE_CLUSTER if folder in nodeid), None)
        if shared is not None:
            return shared
        return nodeid if _single(nodeid) else str(super()._split_scope(nodeid))


def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> Distribution | None:
    """With `--dist loadfile`."""
    return Distribution(config, log) if config.getvalue("dist") == "loadfile" else None


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Single and waiting tests come last, so that no process waits long for another at the end."""
    items.sort(key=lambda item: _turn(item.nodeid))


def _turn(nodeid: str) -> tuple[int, int]:
    for part, names in ((0, FIRST), (2, WAITING)):
        for turn, name in enumerate(names):
            if name in nodeid:
                return part, turn
    return 1, _single(nodeid)


def _waits(nodeid: str) -> bool:
    return any(name in nodeid for name in WAITING)


def _single(nodeid: str) -> bool:
    return any(folder in nodeid.partition("::")[0] for folder in SINGLE)


@pytest.fixture(scope="session")
def debian(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DebianMachine]:
    """The virtual machine that runs the tests of `debian`."""
    with checking(tmp_path_factory.mktemp("debian")) as machine:
        yield machine
