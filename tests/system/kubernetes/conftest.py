"""The API server that the tests of one file share. Each test must restore its state."""

from collections.abc import Iterator

import pytest

from tests.support.processes.cluster_driver import Cluster, Shop
from tests.support.processes.http_traffic import Upstream
from tests.support.real_kubernetes.api_server import KubernetesApi
from tests.support.real_kubernetes.control_plane import missing_program_requirement
from tests.support.real_kubernetes.operator_driver import OperatorDriver
from tests.support.requirements import require


@pytest.fixture(scope="module")
def operator(tmp_path_factory: pytest.TempPathFactory) -> Iterator[OperatorDriver]:
    """Provide a running operator with its own API server and peer."""
    require(not missing_program_requirement(), missing_program_requirement())
    root = tmp_path_factory.mktemp("kubernetes")
    api = KubernetesApi(root)
    cluster = Cluster(root / "peers")
    upstream = Upstream()
    (root / "peers").mkdir()
    shop = Shop(cluster, upstream)
    driver = None
    try:
        api.start()
        shop.start(1)
        driver = OperatorDriver(root, api, shop)
        driver.start()
        yield driver
    finally:
        if driver is not None:
            driver.kill()
        shop.close()
        cluster.end()
        upstream.close()
        api.end()
