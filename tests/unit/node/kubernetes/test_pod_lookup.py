"""Tests of pod selection in Kubernetes: consent, count, seed, ports, and the peer that can reach each pod."""

from typing import Any

import pytest

from raftchaos.cluster.state.registry import Node
from raftchaos.common.errors import Refused
from raftchaos.common.network.kubernetes import Kubernetes
from raftchaos.common.node_selection import NODE_LABEL
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.faults.spec.resolved import PodRule
from raftchaos.node.kubernetes.pod_lookup import CONSENT_ANNOTATION, choose_pods, resolve_pods
from raftchaos.proxy.spec.kubelet_probes import GRPC_HEALTH_PATH, KubeletProbe

PEERS = {"worker-1": "node-1", "worker-2": "node-2"}
CONSENTING_NAMESPACE = {"metadata": {"annotations": {CONSENT_ANNOTATION: "enabled"}}}
RULE = PodRule("shop", {"app": "web"})


def pod(name: str, *, consent: str = "", node: str = "worker-1", phase: str = "Running", **more: Any) -> dict[str, Any]:
    annotations = {CONSENT_ANNOTATION: consent} if consent else None
    spec = {"nodeName": node, "containers": [{"name": "web"}, {"name": "proxy"}]}
    return {
        "metadata": {"name": name, "uid": f"uid-{name}", "annotations": annotations, **more},
        "spec": spec,
        "status": {"phase": phase},
    }


def names(rule: PodRule, pods: list[dict[str, Any]], seed: int = 7) -> list[str]:
    return [chosen_pod.name for chosen_pod in choose_pods(rule, CONSENTING_NAMESPACE, pods, [], seed, PEERS)]


def test_one_pod_is_chosen_by_default_and_a_smaller_choice_is_a_subset_of_a_larger_one() -> None:
    pods = [pod(f"web-{number}") for number in range(10)]
    single = names(RULE, pods)
    half = names(PodRule("shop", {"app": "web"}, percent=50), pods)
    assert (len(single), len(half)) == (1, 5)
    assert set(single) < set(half)
    assert names(PodRule("shop", {"app": "web"}, count=20), pods) == sorted(f"web-{number}" for number in range(10))
    assert len({names(RULE, pods, seed)[0] for seed in range(30)}) > 3


def test_all_pods_that_are_named_are_chosen_or_none_unless_fewer_are_wanted() -> None:
    pods = [pod("db-0"), pod("db-1"), pod("db-2", consent="disabled")]
    assert names(PodRule("shop", names=("db-1", "db-0")), pods) == ["db-0", "db-1"]
    for missing in ("db-2", "db-3"):
        with pytest.raises(Refused, match=f"these pods of shop/db-0,{missing} .* do not allow faults: {missing}"):
            names(PodRule("shop", names=("db-0", missing)), pods)
        assert names(PodRule("shop", names=("db-0", missing), count=1), pods) == ["db-0"]


def test_only_pods_that_allow_faults_are_chosen() -> None:
    pods = [pod("a", consent="enabled"), pod("b"), pod("c", consent="disabled")]
    all_pods = PodRule("shop", {"app": "web"}, percent=100)
    assert names(all_pods, pods) == ["a", "b"]
    plain_namespace: dict[str, Any] = {"metadata": {}}
    assert [chosen_pod.name for chosen_pod in choose_pods(all_pods, plain_namespace, pods, [], 7, PEERS)] == ["a"]
    with pytest.raises(Refused, match="allows faults") as refused:
        choose_pods(all_pods, plain_namespace, pods[1:], [], 7, PEERS)
    assert f"{CONSENT_ANNOTATION}=enabled" in refused.value.hint


def test_pending_and_terminating_pods_are_not_chosen() -> None:
    pods = [pod("a", phase="Pending"), pod("b", deletionTimestamp="2026-01-01T00:00:00Z")]
    with pytest.raises(Refused, match="no pod of shop/web is running"):
        names(PodRule("shop", service="web"), pods)


def test_a_pod_has_a_container_and_a_node_of_the_cluster() -> None:
    (chosen,) = choose_pods(RULE, CONSENTING_NAMESPACE, [pod("a", node="worker-2")], [], 7, PEERS)
    assert (str(chosen), chosen.uid, chosen.container, chosen.node) == ("shop/a", "uid-a", "web", "node-2")
    (chosen,) = choose_pods(
        PodRule("shop", {"app": "web"}, container="proxy"), CONSENTING_NAMESPACE, [pod("a")], [], 7, PEERS
    )
    assert chosen.container == "proxy"
    with pytest.raises(Refused, match="no container db; its containers are web, proxy"):
        names(PodRule("shop", {"app": "web"}, container="db"), [pod("a")])
    with pytest.raises(Refused, match="on the node worker-3, which runs no peer of this cluster"):
        names(RULE, [pod("a", node="worker-3")])


def test_ports_are_resolved_by_name_or_number() -> None:
    manifest = pod("a")
    manifest["spec"]["containers"][0]["ports"] = [
        {"containerPort": 8080, "name": "http"},
        {"containerPort": 53, "protocol": "UDP"},
        {"containerPort": 9090},
    ]

    def ports(*requested_ports: int | str) -> tuple[int, ...]:
        (chosen,) = choose_pods(RULE, CONSENTING_NAMESPACE, [manifest], requested_ports, 7, PEERS)
        return chosen.ports

    assert (ports(), ports("http"), ports(7000), ports("grpc")) == ((8080, 9090), (8080,), (7000,), ())


def test_a_native_sidecar_is_a_container_with_ports_and_other_init_containers_are_not() -> None:
    manifest = pod("a")
    manifest["spec"]["initContainers"] = [
        {"name": "migrate", "ports": [{"containerPort": 9000}]},
        {"name": "mesh", "restartPolicy": "Always", "ports": [{"containerPort": 8080, "name": "http"}]},
    ]

    def choose(container: str, *ports: str) -> tuple[str, tuple[int, ...]]:
        rule = PodRule("shop", {"app": "web"}, container=container)
        (chosen,) = choose_pods(rule, CONSENTING_NAMESPACE, [manifest], ports, 7, PEERS)
        return chosen.container, chosen.ports

    assert choose("") == ("web", (8080,))
    assert choose("mesh", "http") == ("mesh", (8080,))
    with pytest.raises(Refused, match="its containers are web, proxy, mesh"):
        choose("migrate")


def test_the_kubelet_probes_of_the_chosen_ports_are_included() -> None:
    manifest = pod("a")
    web, proxy = manifest["spec"]["containers"]
    web["ports"] = [{"containerPort": 8080, "name": "http"}, {"containerPort": 9000, "name": "grpc"}]
    http_probe = {"httpGet": {"path": "/up", "port": "http", "scheme": "HTTP"}}
    web |= {"livenessProbe": http_probe, "readinessProbe": http_probe, "startupProbe": {"exec": {"command": ["true"]}}}
    agent = [{"name": "user-agent", "value": "Sentinel/2"}]
    proxy["livenessProbe"] = {"httpGet": {"path": "ok?a=1", "port": 8080, "scheme": "HTTPS", "httpHeaders": agent}}
    proxy["readinessProbe"] = {"grpc": {"port": 9000, "service": ""}}
    proxy["startupProbe"] = {"tcpSocket": {"port": 9000}}
    manifest["spec"]["initContainers"] = [
        {"name": "sidecar", "restartPolicy": "Always", "livenessProbe": {"tcpSocket": {"port": 1234}}}
    ]
    manifest["spec"]["containers"].append(
        {"name": "other", "livenessProbe": {"httpGet": {"path": "/", "port": 8080, "host": "192.0.2.1"}}}
    )
    (chosen,) = choose_pods(RULE, CONSENTING_NAMESPACE, [manifest], [], 7, PEERS)
    assert chosen.ports == (8080, 9000)
    assert chosen.probes == (
        KubeletProbe(8080, "/up"),
        KubeletProbe(9000),
        KubeletProbe(8080, "/ok?a=1", "Sentinel/2", tls=True),
        KubeletProbe(9000, GRPC_HEALTH_PATH),
    )


async def test_labels_that_the_pods_of_a_service_do_not_have_choose_none_of_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def get(_: Kubernetes, path: str) -> dict[str, Any]:
        return {"spec": {"selector": {"app": "web"}}} if path.endswith("/services/web") else CONSENTING_NAMESPACE

    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setattr(Kubernetes, "get", get)
    target = {"name": "web", "selector": {"app": "web-canary"}}
    step = {"name": "kill", "scenario": "pod_kill"}
    document = {
        **{"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "canary"}},
        "spec": {"targetServices": [target], "steps": [step]},
    }
    with pytest.raises(Refused, match="selects pods with app=web, expected app=web-canary"):
        await resolve_pods(parse_submission(document, "test"), {})


async def test_pods_are_chosen_by_the_labels_of_their_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    def get(_: Kubernetes, path: str) -> dict[str, Any]:
        if path.startswith("/api/v1/nodes?"):
            return {"items": [{"metadata": {"name": "worker-2"}}] if path.endswith("zone%3Deu-1") else []}
        return {"items": [pod("a"), pod("b", node="worker-2")]} if "/pods?" in path else CONSENTING_NAMESPACE

    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setattr(Kubernetes, "get", get)
    nodes = {name: Node(name, 1, "", "", "", labels={NODE_LABEL: where}) for where, name in PEERS.items()}
    (step,) = (await resolve_pods(_pod_kill_experiment({"zone": "eu-1"}), nodes)).steps
    assert [str(chosen) for chosen in step.pods] == ["shop/b"]
    with pytest.raises(Refused, match="no node of Kubernetes has the labels zone=eu-2"):
        await resolve_pods(_pod_kill_experiment({"zone": "eu-2"}), nodes)


def _pod_kill_experiment(where: dict[str, str]) -> ResolvedOrchestration:
    target = {"namespace": "shop", "nodeSelector": where, "percent": 100}
    document = {
        **{"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "zone"}},
        "spec": {"targetPods": target, "steps": [{"name": "kill", "scenario": "pod_kill"}]},
    }
    return parse_submission(document, "test")


def test_one_per_owner_chooses_one_pod_of_each_deployment() -> None:
    def owned_pod(name: str, node: str, owner: str) -> dict[str, Any]:
        return pod(name, node=node, ownerReferences=[{"kind": "ReplicaSet", "name": owner, "controller": True}])

    pods = [
        owned_pod("web-1", "worker-1", "web"),
        owned_pod("web-2", "worker-2", "web"),
        owned_pod("cart-1", "worker-2", "cart"),
    ]
    all_pods = PodRule("shop", {"tier": "front"}, percent=100)
    chosen_pods = choose_pods(all_pods, CONSENTING_NAMESPACE, pods, [], 7, PEERS, one_per_owner=True)
    assert [chosen_pod.name.partition("-")[0] for chosen_pod in chosen_pods] == ["cart", "web"]
