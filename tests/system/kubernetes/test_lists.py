"""Tests with a real API server that long lists are read in pages, and that a watch keeps a list current."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.common.errors import ApiServerFailed
from raftchaos.common.network import kubernetes
from raftchaos.common.network.kubernetes import Kubernetes
from raftchaos.common.network.watched_list import WatchedList
from raftchaos.node.kubernetes.request_authorization import _namespaces_of_hosts
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.api_server import KubernetesApi
from tests.support.real_kubernetes.control_plane import missing_program_requirement
from tests.support.requirements import require

pytestmark = [pytest.mark.servers, pytest.mark.release]

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KubernetesApi]:
    require(not missing_program_requirement(), missing_program_requirement())
    api = KubernetesApi(tmp_path_factory.mktemp("lists"))
    try:
        api.start()
        yield api
    finally:
        api.end()


@pytest.fixture
def server(api: KubernetesApi, tmp_path: Path) -> Kubernetes:
    """Provide the product's client, with the rights of the administrator."""
    (user,) = json.loads(api.admin.read_text())["users"]
    (tmp_path / "token").write_text(user["user"]["token"])
    (api.account / "ca.crt").copy_into(tmp_path)
    return Kubernetes(api.url, tmp_path)


def create(api: KubernetesApi, name: str, test: str, text: str = "") -> None:
    api.ask("POST", CONFIG_MAPS, {"metadata": {"name": name, "labels": {"test": test}}, "data": {"text": text}})


def test_a_list_may_be_larger_than_one_response(
    api: KubernetesApi, server: Kubernetes, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = [f"paged-{number}" for number in range(7)]
    for name in names:
        create(api, name, "pages", "x" * 10_000)
    monkeypatch.setattr(kubernetes, "_PAGE_SIZE", 2)
    modest_client = Kubernetes(server.url, server.account_dir, max_response_bytes=30_000)
    path = f"{CONFIG_MAPS}?labelSelector=test%3Dpages"
    assert [item["metadata"]["name"] for item in modest_client.get(path)["items"]] == names
    assert modest_client.get(f"{CONFIG_MAPS}/paged-0")["kind"] == "ConfigMap"
    with pytest.raises(ApiServerFailed, match="too large"):
        modest_client.get(f"{path}&limit=7")


def test_both_addresses_of_a_dual_stack_pod_belong_to_its_namespace(api: KubernetesApi, server: Kubernetes) -> None:
    api.ask("POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}})
    api.ask("POST", "/api/v1/namespaces/raftchaos/serviceaccounts", {"metadata": {"name": "default"}})
    template = api.get("/apis/apps/v1/namespaces/raftchaos/deployments/raftchaos-operator")["spec"]["template"]
    for number, namespace in enumerate(("raftchaos", "default"), 1):
        pods = f"/api/v1/namespaces/{namespace}/pods"
        spec = {key: template["spec"][key] for key in ("securityContext", "containers", "volumes")}
        api.ask("POST", pods, {"metadata": {"name": "web"}, "spec": spec})
        addresses = [{"ip": f"10.88.0.{number}"}, {"ip": f"fd88::{number}"}]
        api.merge(f"{pods}/web/status", {"status": {"podIP": addresses[0]["ip"], "podIPs": addresses}})
    hosts = ("10.88.0.2", "fd88::2", "10.88.0.3", "fd88::3")
    assert [list(_namespaces_of_hosts(server, [host])) for host in hosts] == [["default"], ["default"], [], []]


def test_a_watched_list_is_listed_once_and_again_only_after_an_outage(
    api: KubernetesApi, server: Kubernetes, monkeypatch: pytest.MonkeyPatch
) -> None:
    listings = []
    get = Kubernetes.get
    monkeypatch.setattr(Kubernetes, "get", lambda self, path: listings.append(path) or get(self, path))
    watched = WatchedList(server, f"{CONFIG_MAPS}?labelSelector=test%3Dwatch")

    def texts() -> dict[str, str]:
        return {resource["metadata"]["name"]: resource["data"]["text"] for resource in watched.read()}

    create(api, "changed", "watch", "old")
    create(api, "deleted", "watch", "old")
    assert texts() == {"changed": "old", "deleted": "old"}
    api.merge(f"{CONFIG_MAPS}/changed", {"data": {"text": "new"}})
    api.ask("DELETE", f"{CONFIG_MAPS}/deleted")
    create(api, "added", "watch", "new")
    wait_until(lambda: texts() == {"changed": "new", "added": "new"}, 10, "the changes have arrived")
    assert len(listings) == 1

    api.restart()
    api.ask("DELETE", f"{CONFIG_MAPS}/added")
    wait_until(lambda: texts() == {"changed": "new"}, 10, "the list is current again")
