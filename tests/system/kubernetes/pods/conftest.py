"""One cluster for all tests of this folder, which one process runs; each leaves it as it was."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from tests.support.real_kubernetes.pod_cluster import PodCluster, missing_pod_cluster_requirement
from tests.support.real_kubernetes.pod_shop import PodShop


@pytest.fixture(scope="session")
def pods(require: Callable[[bool, str], None], tmp_path_factory: pytest.TempPathFactory) -> Iterator[PodCluster]:
    """A whole Kubernetes with raftchaos on it: three voters, an observer on its node, two operators."""
    require(not missing_pod_cluster_requirement(), missing_pod_cluster_requirement())
    made = PodCluster(tmp_path_factory.mktemp("pods"))
    try:
        made.start()
        made.install()
        yield made
    finally:
        made.end()


@pytest.fixture(scope="session")
def shop(pods: PodCluster) -> PodShop:
    """Two pods and their service, in a namespace that allows faults."""
    made = PodShop(pods)
    made.start()
    return made
