"""One API server for all tests of this folder, which one process runs; each leaves it as it was."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from tests.support.processes.cluster_driver import Cluster, Shop
from tests.support.processes.http_traffic import Upstream
from tests.support.real_kubernetes.api_server import KubernetesApi, lacking
from tests.support.real_kubernetes.operator_driver import World


@pytest.fixture(scope="session")
def world(require: Callable[[bool, str], None], tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    require(not lacking(), lacking())
    root = tmp_path_factory.mktemp("kubernetes")
    api = KubernetesApi(root)
    cluster, upstream = Cluster(root / "peers"), Upstream()
    (root / "peers").mkdir()
    shop = Shop(cluster, upstream)
    made = None
    try:
        api.start()
        shop.start(1)
        made = World(root, api, shop)
        made.start()
        yield made
    finally:
        if made is not None:
            made.kill()
        shop.close()
        cluster.end()
        upstream.close()
        api.end()
