"""Tests of the names of containers and pods, and of the addresses that lead to them in the map and in faults."""

from collections.abc import Mapping
from ipaddress import ip_interface
from typing import Any

import pytest

from raftchaos.common.errors import Refused
from raftchaos.common.network.container_engine import COMPOSE_PROJECT_LABEL, COMPOSE_SERVICE_LABEL, RunningContainer
from raftchaos.common.network.kubernetes import STATIC_POD_ANNOTATION, Json
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.discovery.containers import ContainerReader, engine_catalog, kubernetes_catalog
from raftchaos.faults.discovery.join import join_inventories
from raftchaos.faults.discovery.naming import ContainerCatalog
from raftchaos.faults.discovery.workloads import name_pod
from raftchaos.faults.results.inventory import (
    DiscoveryGapKind,
    LocalNamespace,
    LocalService,
    NodeInventory,
    OutboundCall,
    PodController,
    ServiceListener,
)
from raftchaos.faults.selection.destinations import dependency_endpoints

NODE_ADDRESS = "192.0.2.1"
PORT = 9000
CLIENT_NAMESPACE = 1
POD_ADDRESSES = {"web": "10.88.0.2", "payments": "10.88.0.3", "canary": "10.88.0.4"}


def pod(name: str, **metadata: Any) -> Json:
    return {
        "metadata": {"name": name, "namespace": "shop", "uid": name, **metadata},
        "spec": {"containers": [{}]},
        "status": {"phase": "Running"},
    }


def owned_by(kind: str, name: str) -> list[Json]:
    return [{"kind": kind, "name": name, "controller": True}]


def service(name: str, address: str, selector: Json | None = None, **port: Any) -> Json:
    ports = [{"name": "api", "port": 80, **port}, {"name": "dns", "port": 53, "protocol": "UDP"}]
    spec = {"clusterIP": address, "clusterIPs": [address], "selector": selector, "ports": ports}
    return {"metadata": {"name": name, "namespace": "shop"}, "spec": spec}


def endpoint_slice(name: str, *hosts: str) -> Json:
    return {
        "metadata": {"namespace": "shop", "labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [host]} for host in hosts] or None,
        "ports": [{"name": "api", "port": PORT}] if hosts else None,
    }


def shop_catalog() -> ContainerCatalog:
    payments = pod("payments", labels={"app": "payments", "tier": "billing"})
    payments["spec"]["containers"] = [{"ports": [{"containerPort": PORT, "hostPort": 19000}]}]
    payments["status"]["podIPs"] = [{"ip": POD_ADDRESSES["payments"]}]
    return kubernetes_catalog(
        node={"spec": {"podCIDRs": ["10.88.0.0/24"]}},
        pods=[pod("web"), payments, pod("canary", labels={"tier": "billing"})],
        services=[
            service("provider", "10.96.0.5", {"app": "payments"}, nodePort=30080),
            service("headless", "None", {"app": "payments"}),
            service("billing", "10.96.0.6", {"tier": "billing"}),
            service("elsewhere", "None"),
            service("empty", "10.96.0.7"),
        ],
        endpoint_slices=[
            endpoint_slice("provider", "10.88.0.3"),
            endpoint_slice("headless", "10.88.0.3"),
            endpoint_slice("billing", "10.88.0.3", "10.88.0.4"),
            endpoint_slice("elsewhere", "10.88.1.9"),
            endpoint_slice("empty"),
        ],
    )


def inventory(catalog: ContainerCatalog, addresses: Mapping[str, str], *dialed: TcpAddress) -> NodeInventory:
    """Return a node whose containers, given by ID, listen at these addresses. The first is the client."""
    namespaces = [LocalNamespace(inode=0, is_host=True, addresses=(NODE_ADDRESS,))]
    services = []
    listeners = (ServiceListener(TcpAddress("::", PORT)),)
    for inode, (key, address) in enumerate(addresses.items(), CLIENT_NAMESPACE):
        named = catalog.names[key]
        namespaces.append(LocalNamespace(inode=inode, is_host=False, addresses=(address,)))
        services.append(
            LocalService(name=named.name, kind=named.kind, aliases=named.aliases, namespace=inode, listeners=listeners)
        )
    calls = [
        OutboundCall(service=services[0].name, namespace=CLIENT_NAMESPACE, destination=destination, new_connections=1)
        for destination in dialed
    ]
    return NodeInventory(
        boot_id="boot",
        services=tuple(services),
        namespaces=tuple(namespaces),
        translations=catalog.translations,
        container_networks=catalog.networks,
        calls=tuple(calls),
    )


def destinations(name: str, node: NodeInventory) -> set[str]:
    current, _ = dependency_endpoints(name, CLIENT_NAMESPACE, [node])
    return {f"{endpoint.address}:{endpoint.port}" for endpoint in current}


@pytest.mark.parametrize(
    ("kind", "owner", "workload"),
    [
        ("ReplicaSet", "web-5d9c", "web"),
        ("StatefulSet", "database-2", "database-2"),
        ("Job", "report-29981234", "report"),
        ("Job", "migrate-2", "migrate-2"),
        ("Node", "node1", "etcd"),
    ],
)
def test_a_pod_is_named_after_its_workload(kind: str, owner: str, workload: str) -> None:
    manifest = pod("etcd-node1", labels={"pod-template-hash": "5d9c"}, ownerReferences=owned_by(kind, owner))
    assert name_pod(manifest, []).name == f"shop/{workload}"


@pytest.mark.parametrize("release", ["5d8f7c9b6d", "77b6c4d5f9"])
def test_an_argo_rollout_keeps_its_name(release: str) -> None:
    owners = owned_by("ReplicaSet", f"web-{release}")
    named = name_pod(pod("web", labels={"rollouts-pod-template-hash": release}, ownerReferences=owners), [])
    assert (named.name, named.controller) == ("shop/web", PodController.ARGO_ROLLOUT)


@pytest.mark.parametrize(
    ("source", "is_read_only", "has_volumes"),
    [
        ("persistentVolumeClaim", False, True),
        ("hostPath", False, True),
        ("hostPath", True, False),
        ("emptyDir", False, False),
    ],
)
def test_only_a_lasting_and_writable_volume_counts(source: str, is_read_only: bool, has_volumes: bool) -> None:
    container = {"volumeMounts": [{"name": "data", "readOnly": is_read_only}]}
    manifest = pod("db") | {"spec": {"containers": [container], "volumes": [{"name": "data", source: {}}]}}
    assert name_pod(manifest, []).has_volumes is has_volumes


@pytest.mark.parametrize(
    ("dialed", "host_name"),
    [
        (TcpAddress("10.96.0.5", 80), "provider.shop.svc"),
        (TcpAddress(NODE_ADDRESS, 30080), None),
        (TcpAddress("10.88.0.3", PORT), None),
    ],
)
def test_only_a_cluster_ip_stands_for_the_name_of_a_service(dialed: TcpAddress, host_name: str | None) -> None:
    (link,) = join_inventories({"node": inventory(shop_catalog(), POD_ADDRESSES, dialed)}).links
    assert (link.dependency, link.cluster_host_name) == ("shop/payments", host_name)


def test_a_service_of_another_namespace_is_no_alias() -> None:
    manifest = pod("web", namespace="bank", labels={"app": "web"})
    assert name_pod(manifest, [service("front", "10.96.0.5", {"app": "web"})]).aliases == ("web",)


def test_only_a_static_pod_is_known_by_its_annotation() -> None:
    static = pod("etcd", annotations={STATIC_POD_ANNOTATION: "hash"}, ownerReferences=owned_by("Node", "node1"))
    ordinary = pod("web", annotations={STATIC_POD_ANNOTATION: "hash"})
    catalog = kubernetes_catalog(node={"spec": {}}, pods=[static, ordinary], services=[], endpoint_slices=[])
    assert {uid: named.name for uid, named in catalog.names.items()} == {"hash": "shop/etcd", "web": "shop/web"}


@pytest.mark.parametrize(
    ("host", "port", "dependencies"),
    [
        pytest.param("10.96.0.5", 80, ["shop/payments"], id="ClusterIP"),
        pytest.param("10.88.0.3", PORT, ["shop/payments"], id="headless"),
        pytest.param(NODE_ADDRESS, 30080, ["shop/payments"], id="NodePort"),
        pytest.param(NODE_ADDRESS, 19000, ["shop/payments"], id="hostPort"),
        pytest.param("10.96.0.6", 80, ["shop/canary", "shop/payments"], id="two workloads"),
        pytest.param("10.88.1.9", PORT, ["shop/elsewhere"], id="node without a peer"),
        pytest.param("10.96.0.7", 80, ["shop/empty"], id="no endpoints"),
        pytest.param("10.88.0.77", PORT, [], id="pod that is gone"),
        pytest.param("198.51.100.1", 30080, ["198.51.100.1:30080"], id="outside"),
    ],
)
def test_the_map_and_the_faults_agree_on_where_an_address_leads(host: str, port: int, dependencies: list[str]) -> None:
    node = inventory(shop_catalog(), POD_ADDRESSES, TcpAddress(host, port))
    assert [link.dependency for link in join_inventories({"node1": node}).links] == dependencies
    for name in ("shop/payments", "shop/canary", "shop/elsewhere", "shop/empty"):
        assert (f"{host}:{port}" in destinations(name, node)) == (name in dependencies)


def test_the_name_of_a_service_selects_all_its_workloads() -> None:
    node = inventory(shop_catalog(), POD_ADDRESSES)
    for alias in ("provider", "shop/provider", "provider.shop", "headless"):
        assert destinations(alias, node) == destinations("shop/payments", node)
    assert destinations("billing", node) == destinations("payments", node) | destinations("canary", node)


def test_compose_projects_are_told_apart_and_published_ports_lead_to_their_containers() -> None:
    addresses = {"shop-web-1": "172.18.0.2", "shop-cache-1": "172.18.0.3", "bank-cache-1": "172.19.0.2"}
    containers = []
    for published_port, (name, address) in enumerate(addresses.items(), 8000):
        project, compose_service, _ = name.split("-")
        containers.append(
            RunningContainer(
                id=name,
                names=(name,),
                labels={COMPOSE_PROJECT_LABEL: project, COMPOSE_SERVICE_LABEL: compose_service},
                interfaces=(ip_interface(address),),
                published_ports={("", published_port): PORT},
            )
        )
    node = inventory(engine_catalog(containers), addresses, TcpAddress(NODE_ADDRESS, 8002))
    (link,) = join_inventories({"host": node}).links
    assert (link.service, link.dependency, link.port) == ("shop/web", "bank/cache", PORT)
    assert destinations("shop/cache", node) == {"172.18.0.3:9000", f"{NODE_ADDRESS}:8001"}
    assert destinations("bank-cache-1", node) == {"172.19.0.2:9000", f"{NODE_ADDRESS}:8002"}
    with pytest.raises(Refused, match="bank/cache"):
        destinations("cache", node)


def test_an_api_server_that_cannot_be_asked_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    assert [gap.kind for gap in ContainerReader("node1").read().gaps] == [DiscoveryGapKind.UNNAMED_CONTAINERS]
