"""Tests that verdicts on Kubernetes follow what really happened to the pods."""

from contextlib import ExitStack

import pytest

from raftchaos.proxy.results.coverage import MissCause
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.real_kubernetes.pod_shop import NAMESPACE, PodShop, pod_experiment

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(300, func_only=True)]

_CONSENT = "raftchaos.io/chaos"


def deploy_one_pod(shop: PodShop, pods: PodCluster, cleanup: ExitStack, app: str, grace_seconds: int = 1) -> None:
    """Deploy an app with one pod, and wait until Kubernetes considers it ready."""
    shop.deploy(app, 1, terminationGracePeriodSeconds=grace_seconds)
    cleanup.callback(pods.kubectl, "-n", NAMESPACE, "delete", "pod", "-l", f"app={app}", "--force", "--wait=false")
    cleanup.callback(pods.kubectl, "-n", NAMESPACE, "delete", "deployment", app)
    wait_until(lambda: ready_replicas(pods, NAMESPACE, app) == 1, 60, f"{app} is ready", 0.2)


def ready_replicas(pods: PodCluster, namespace: str, deployment: str) -> int:
    return int(pods.read("-n", namespace, "deployment", deployment).get("status", {}).get("readyReplicas", 0))


def forbid_evictions(pods: PodCluster, cleanup: ExitStack, namespace: str, selector: Json) -> None:
    """Create the disruption budget `keep`, which allows none of the selected pods to be evicted."""
    metadata = {"name": "keep", "namespace": namespace}
    spec = {"minAvailable": 100, "selector": selector}
    pods.apply({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata, "spec": spec})
    cleanup.callback(pods.kubectl, "-n", namespace, "delete", "poddisruptionbudget", "keep")


def test_an_experiment_in_another_namespace_does_not_hide_a_failure(
    shop: PodShop, pods: PodCluster, cleanup: ExitStack
) -> None:
    # The failing experiment gets the new namespace, which the faults of earlier tests cannot have reached either.
    pods.apply(
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "bank", "annotations": {_CONSENT: "enabled"}}}
    )
    cleanup.callback(pods.kubectl, "delete", "namespace", "bank", "--wait=false")
    spec = {**pods.read("-n", NAMESPACE, "deployment", "web")["spec"], "replicas": 1}
    metadata = {"name": "web", "namespace": "bank"}
    pods.apply({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec})
    wait_until(lambda: ready_replicas(pods, "bank", "web") == 1, 60, "the pod in the new namespace is ready", 0.2)
    (pod,) = pods.read("-n", "bank", "pods")["items"]

    other_task = shop.begin({"name": "cut off", "scenario": "partition", "durationSeconds": 200})
    cleanup.callback(shop.wait_served, "web", 2)
    cleanup.callback(shop.end, other_task)
    document = pod_experiment(
        [{"name": "errors", "scenario": "http_error", "durationSeconds": 15}],
        targetPods={"selector": {"app": "web"}, "port": 8080},
        steadyState=[{"name": "up", "type": "http", "parameters": {"url": f"http://{pod['status']['podIP']}:8080/"}}],
    )
    task = shop.peer("POST", "/api/v1/tasks", {"document": {**document, "metadata": metadata}})["id"]
    final_view = shop.wait_ended(task, 120)
    assert [run["status"] for run in shop.task(other_task)["steps"][0]["runs"]] == ["active"]
    assert final_view["verdict"] == "failed", final_view["reason"]


def test_a_pod_that_is_being_deleted_does_not_count_as_ready(
    shop: PodShop, pods: PodCluster, cleanup: ExitStack
) -> None:
    # The server is the container's first process and ignores SIGTERM, so the pod keeps the condition `Ready` for its
    # whole grace period. The cordon keeps a replacement from starting.
    deploy_one_pod(shop, pods, cleanup, "lingering", grace_seconds=60)
    pods.kubectl("cordon", pods.node_name)
    cleanup.callback(pods.kubectl, "uncordon", pods.node_name)
    selector = {"app": "lingering"}
    probe = {
        "name": "one is ready",
        "type": "kubernetes",
        "parameters": {"namespace": NAMESPACE, "selector": selector},
        "expect": {"minReady": 1},
        "during": ["chaos"],
        "timeoutSeconds": 10,
    }
    step = {"name": "kill", "scenario": "pod_kill", "durationSeconds": 20}
    final_view = shop.wait_ended(shop.submit(step, targetPods={"selector": selector}, steadyState=[probe]), 120)
    assert final_view["verdict"] != "passed"
    assert "found 0 ready pods" in final_view["reason"]


def test_a_drain_that_a_disruption_budget_blocks_is_inconclusive(
    shop: PodShop, pods: PodCluster, cleanup: ExitStack
) -> None:
    cleanup.callback(shop.wait_served, "web", 2)
    deploy_one_pod(shop, pods, cleanup, "guarded")
    forbid_evictions(pods, cleanup, NAMESPACE, {"matchLabels": {"app": "guarded"}})
    # Keep the voters and operators in place, so that no election interrupts the run. The `web` pods are evicted.
    all_pods = {"matchExpressions": [{"key": "no-such-label", "operator": "DoesNotExist"}]}
    forbid_evictions(pods, cleanup, "raftchaos", all_pods)
    (node,) = (node["metadata"] for node in pods.read("nodes")["items"])
    if _CONSENT not in node.get("annotations", {}):
        pods.kubectl("annotate", "node", node["name"], f"{_CONSENT}=enabled")
        cleanup.callback(pods.kubectl, "annotate", "node", node["name"], f"{_CONSENT}-")

    guarded_pods = set(shop.pods("guarded"))
    step = {"name": "drain", "scenario": "node_drain", "durationSeconds": 8}
    final_view = shop.wait_ended(shop.submit(step, targetPods={"selector": {"app": "guarded"}}))
    assert set(shop.pods("guarded")) == guarded_pods
    assert final_view["verdict"] == "inconclusive"
    assert f"{NAMESPACE}/keep" in final_view["reason"]
    (coverage,) = final_view["steps"][0]["runs"][-1]["coverage"]
    assert coverage["affected"] > 0
    assert MissCause.DISRUPTION_BUDGET in [miss["cause"] for miss in coverage["couldNotBeAffected"]]
