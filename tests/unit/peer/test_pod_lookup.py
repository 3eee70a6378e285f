"""Which pods are chosen of those that Kubernetes has: consent, count, seed, and who can reach them."""

from __future__ import annotations

from typing import Any

import pytest

from raftchaos.errors import Refused
from raftchaos.kubernetes import NODE_LABEL, Kubernetes
from raftchaos.model.kubelet_probes import GRPC_HEALTH_PATH, KubeletProbe
from raftchaos.model.loader import parse_submission
from raftchaos.model.state.nodes import Node
from raftchaos.model.state.resolved import PodRule, ResolvedOrchestration
from raftchaos.peer.pod_lookup import CONSENT_ANNOTATION, choose_pods, resolve_pods

PEERS = {"worker-1": "node-1", "worker-2": "node-2"}
OPEN = {"metadata": {"annotations": {CONSENT_ANNOTATION: "enabled"}}}
RULE = PodRule("shop", {"app": "web"})


def pod(name: str, *, says: str = "", node: str = "worker-1", phase: str = "Running", **more: Any) -> dict[str, Any]:
    annotations = {CONSENT_ANNOTATION: says} if says else None
    spec = {"nodeName": node, "containers": [{"name": "web"}, {"name": "proxy"}]}
    return {
        "metadata": {"name": name, "uid": f"uid-{name}", "annotations": annotations, **more},
        "spec": spec,
        "status": {"phase": phase},
    }


def names(rule: PodRule, pods: list[dict[str, Any]], seed: int = 7) -> list[str]:
    return [each.name for each in choose_pods(rule, OPEN, pods, [], seed, PEERS)]


def test_one_is_chosen_unless_more_are_wanted_and_few_are_among_many() -> None:
    pods = [pod(f"web-{number}") for number in range(10)]
    one = names(RULE, pods)
    half = names(PodRule("shop", {"app": "web"}, percent=50), pods)
    assert (len(one), len(half)) == (1, 5)
    assert set(one) < set(half)
    assert names(PodRule("shop", {"app": "web"}, count=20), pods) == sorted(f"web-{number}" for number in range(10))
    assert len({names(RULE, pods, seed)[0] for seed in range(30)}) > 3


def test_all_pods_that_are_named_are_chosen_or_none_unless_fewer_are_wanted() -> None:
    pods = [pod("db-0"), pod("db-1"), pod("db-2", says="disabled")]
    assert names(PodRule("shop", names=("db-1", "db-0")), pods) == ["db-0", "db-1"]
    for missing in ("db-2", "db-3"):
        with pytest.raises(Refused, match=f"these pods of shop/db-0,{missing} .* do not allow faults: {missing}"):
            names(PodRule("shop", names=("db-0", missing)), pods)
        assert names(PodRule("shop", names=("db-0", missing), count=1), pods) == ["db-0"]


def test_only_who_allows_faults_has_them() -> None:
    pods = [pod("a", says="enabled"), pod("b"), pod("c", says="disabled")]
    everybody = PodRule("shop", {"app": "web"}, percent=100)
    assert names(everybody, pods) == ["a", "b"]
    closed: dict[str, Any] = {"metadata": {}}
    assert [each.name for each in choose_pods(everybody, closed, pods, [], 7, PEERS)] == ["a"]
    with pytest.raises(Refused, match="allows faults") as refused:
        choose_pods(everybody, closed, pods[1:], [], 7, PEERS)
    assert f"{CONSENT_ANNOTATION}=enabled" in refused.value.hint


def test_what_does_not_run_or_is_about_to_end_is_none() -> None:
    pods = [pod("a", phase="Pending"), pod("b", deletionTimestamp="2026-01-01T00:00:00Z")]
    with pytest.raises(Refused, match="no pod of shop/web is running"):
        names(PodRule("shop", service="web"), pods)


def test_a_pod_has_a_container_and_a_node_of_the_cluster() -> None:
    (found,) = choose_pods(RULE, OPEN, [pod("a", node="worker-2")], [], 7, PEERS)
    assert (str(found), found.uid, found.container, found.node) == ("shop/a", "uid-a", "web", "node-2")
    (found,) = choose_pods(PodRule("shop", {"app": "web"}, container="proxy"), OPEN, [pod("a")], [], 7, PEERS)
    assert found.container == "proxy"
    with pytest.raises(Refused, match="no container db; its containers are web, proxy"):
        names(PodRule("shop", {"app": "web"}, container="db"), [pod("a")])
    with pytest.raises(Refused, match="on the node worker-3, which runs no peer of this cluster"):
        names(RULE, [pod("a", node="worker-3")])


def test_the_ports_are_those_that_are_meant() -> None:
    one = pod("a")
    one["spec"]["containers"][0]["ports"] = [
        {"containerPort": 8080, "name": "http"}, {"containerPort": 53, "protocol": "UDP"}, {"containerPort": 9090},
    ]

    def ports(*wanted: int | str) -> tuple[int, ...]:
        (found,) = choose_pods(RULE, OPEN, [one], wanted, 7, PEERS)
        return found.ports

    assert (ports(), ports("http"), ports(7000), ports("grpc")) == ((8080, 9090), (8080,), (7000,), ())


def test_what_the_kubelet_asks_at_these_ports_comes_along() -> None:
    one = pod("a")
    web, proxy = one["spec"]["containers"]
    web["ports"] = [{"containerPort": 8080, "name": "http"}, {"containerPort": 9000, "name": "grpc"}]
    same = {"httpGet": {"path": "/up", "port": "http", "scheme": "HTTP"}}
    web |= {"livenessProbe": same, "readinessProbe": same, "startupProbe": {"exec": {"command": ["true"]}}}
    agent = [{"name": "user-agent", "value": "Sentinel/2"}]
    proxy["livenessProbe"] = {"httpGet": {"path": "ok?a=1", "port": 8080, "scheme": "HTTPS", "httpHeaders": agent}}
    proxy["readinessProbe"] = {"grpc": {"port": 9000, "service": ""}}
    proxy["startupProbe"] = {"tcpSocket": {"port": 9000}}
    one["spec"]["initContainers"] = [{"name": "sidecar", "livenessProbe": {"tcpSocket": {"port": 1234}}}]
    one["spec"]["containers"].append(
        {"name": "other", "livenessProbe": {"httpGet": {"path": "/", "port": 8080, "host": "192.0.2.1"}}}
    )
    (found,) = choose_pods(RULE, OPEN, [one], [], 7, PEERS)
    assert found.ports == (8080, 9000)
    assert found.probes == (
        KubeletProbe(8080, "/up"),
        KubeletProbe(9000),
        KubeletProbe(8080, "/ok?a=1", "Sentinel/2", tls=True),
        KubeletProbe(9000, GRPC_HEALTH_PATH),
    )


async def test_labels_that_the_pods_of_a_service_do_not_have_choose_none_of_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def get(_: Kubernetes, path: str) -> dict[str, Any]:
        return {"spec": {"selector": {"app": "web"}}} if path.endswith("/services/web") else OPEN

    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setattr(Kubernetes, "get", get)
    target = {"name": "web", "selector": {"app": "web-canary"}}
    step = {"name": "kill", "scenario": "pod_kill"}
    wanted = {
        **{"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "canary"}},
        "spec": {"targetServices": [target], "steps": [step]},
    }
    with pytest.raises(Refused, match="selects pods with app=web, expected app=web-canary"):
        await resolve_pods(parse_submission(wanted, "test"), {})


async def test_pods_are_chosen_by_the_labels_of_their_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    def get(_: Kubernetes, path: str) -> dict[str, Any]:
        if path.startswith("/api/v1/nodes?"):
            return {"items": [{"metadata": {"name": "worker-2"}}] if path.endswith("zone%3Deu-1") else []}
        return {"items": [pod("a"), pod("b", node="worker-2")]} if "/pods?" in path else OPEN

    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setattr(Kubernetes, "get", get)
    nodes = {name: Node(name, 1, "", "", "", labels={NODE_LABEL: where}) for where, name in PEERS.items()}
    (step,) = (await resolve_pods(_killing({"zone": "eu-1"}), nodes)).steps
    assert [str(one) for one in step.pods] == ["shop/b"]
    with pytest.raises(Refused, match="no node of Kubernetes has the labels zone=eu-2"):
        await resolve_pods(_killing({"zone": "eu-2"}), nodes)


def _killing(where: dict[str, str]) -> ResolvedOrchestration:
    target = {"namespace": "shop", "nodeSelector": where, "percent": 100}
    wanted = {
        **{"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "zone"}},
        "spec": {"targetPods": target, "steps": [{"name": "kill", "scenario": "pod_kill"}]},
    }
    return parse_submission(wanted, "test")


def test_of_what_is_done_to_a_deployment_one_pod_is_enough() -> None:
    def made(name: str, node: str, by: str) -> dict[str, Any]:
        return pod(name, node=node, ownerReferences=[{"kind": "ReplicaSet", "name": by, "controller": True}])

    pods = [made("web-1", "worker-1", "web"), made("web-2", "worker-2", "web"), made("cart-1", "worker-2", "cart")]
    everybody = PodRule("shop", {"tier": "front"}, percent=100)
    found = choose_pods(everybody, OPEN, pods, [], 7, PEERS, one_per_owner=True)
    assert [each.name.partition("-")[0] for each in found] == ["cart", "web"]
