"""The cluster that the tests of this folder share. One worker runs them, and each must restore its state."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.support.real_kubernetes.pod_cluster import PodCluster, missing_pod_cluster_requirement, pod_cluster
from tests.support.real_kubernetes.pod_shop import PodShop
from tests.support.requirements import require


@pytest.fixture(scope="session")
def pods(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PodCluster]:
    """Provide a complete Kubernetes cluster with three voters, an observer on its node, and two operators."""
    require(not missing_pod_cluster_requirement(), missing_pod_cluster_requirement())
    with pod_cluster(tmp_path_factory.mktemp("pods")) as cluster:
        cluster.install_with_helm()
        yield cluster


@pytest.fixture(scope="session")
def shop(pods: PodCluster) -> PodShop:
    """Provide two pods and their service, in a namespace that allows faults."""
    pod_shop = PodShop(pods)
    pod_shop.start()
    return pod_shop


@pytest.fixture
def cleanup() -> Iterator[ExitStack]:
    """Provide a stack of callbacks that restore the shared cluster after the test."""
    with ExitStack() as stack:
        yield stack
