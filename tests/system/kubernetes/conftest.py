"""One API server for all tests of this folder, which one process runs; each leaves it as it was."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from tests.support.processes.cluster_driver import Cluster, Shop
from tests.support.processes.http_traffic import Upstream
from tests.support.real_kubernetes.api_server import KubernetesApi, missing_api_server_requirement
from tests.support.real_kubernetes.operator_driver import OperatorDriver


@pytest.fixture(scope="session")
def world(require: Callable[[bool, str], None], tmp_path_factory: pytest.TempPathFactory) -> Iterator[OperatorDriver]:
    require(not missing_api_server_requirement(), missing_api_server_requirement())
    root = tmp_path_factory.mktemp("kubernetes")
    api = KubernetesApi(root)
    cluster, upstream = Cluster(root / "peers"), Upstream()
    (root / "peers").mkdir()
    shop = Shop(cluster, upstream)
    made = None
    try:
        api.start()
        shop.start(1)
        made = OperatorDriver(root, api, shop)
        made.start()
        yield made
    finally:
        if made is not None:
            made.kill()
        shop.close()
        cluster.end()
        upstream.close()
        api.end()
