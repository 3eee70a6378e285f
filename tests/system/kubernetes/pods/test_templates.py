"""Tests that the templates for pods tell a service with their weakness from a sound one."""

import json
from contextlib import ExitStack

import pytest

from raftchaos.faults.netstack import netns
from raftchaos.peer.local.local_peer import responds_ok
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.images import RAFTCHAOS_IMAGE
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.real_kubernetes.pod_shop import PodShop

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(400, func_only=True)]

_START_SECONDS = 15
"""The time that a pod needs before it serves. It is far longer than the outage that a probe tolerates."""


def deploy_service(pods: PodCluster, cleanup: ExitStack, namespace: str, replicas: int) -> None:
    """Deploy the service `web` in a new namespace, which the faults of earlier tests cannot have reached."""
    annotations = {"raftchaos.io/chaos": "enabled"}
    pods.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "annotations": annotations}})
    cleanup.callback(pods.kubectl, "delete", "namespace", namespace, "--wait=false")
    script = f"sleep {_START_SECONDS}; echo hello > /tmp/index.html; exec busybox httpd -f -p 8080 -h /tmp"
    container = {
        "name": "web",
        "image": RAFTCHAOS_IMAGE,
        "command": ["sh", "-c", script],
        "readinessProbe": {"httpGet": {"path": "/", "port": 8080}, "periodSeconds": 1, "timeoutSeconds": 5},
    }
    labels = {"app": "web"}
    metadata = {"name": "web", "namespace": namespace}
    # The server ignores SIGTERM, so it serves until the service has stopped sending it clients.
    template = {"metadata": {"labels": labels}, "spec": {"terminationGracePeriodSeconds": 5, "containers": [container]}}
    deployment = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    service = {"selector": labels, "ports": [{"port": 80, "targetPort": 8080}]}
    pods.apply(
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": deployment},
        {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service},
    )
    pods.kubectl("-n", namespace, "rollout", "status", "deployment/web", "--timeout=2m")
    address = f"{pods.read('-n', namespace, 'service', 'web')['spec']['clusterIP']}:80"
    netns.call_in(
        pods.node_network(), lambda: wait_until(lambda: responds_ok(address, "/"), 60, "the service responds", 0.2)
    )


def run_template(pods: PodCluster, shop: PodShop, template: str, namespace: str) -> Json:
    """Run a template as it is shipped against the service `web` of a namespace, and return the finished task."""
    variables = f"--set url=http://web.{namespace}/ --set namespace={namespace}"
    command = f"raftchaos template {template} | raftchaos run - {variables} -o json"
    (task,) = json.loads(pods.kubectl("-n", "raftchaos", "exec", "raftchaos-0", "--", "sh", "-c", command))["tasks"]
    return shop.wait_ended(task["id"], 240)


@pytest.mark.template("pod-deleted", "failed")
def test_a_single_pod_fails_when_it_is_deleted(pods: PodCluster, shop: PodShop, cleanup: ExitStack) -> None:
    deploy_service(pods, cleanup, "one-replica", replicas=1)
    view = run_template(pods, shop, "pod-deleted", "one-replica")
    assert (view["verdict"], view["reasonCategory"]) == ("failed", "steadyState"), view["reason"]


@pytest.mark.template("pod-deleted", "passed")
def test_two_pods_pass_when_one_is_deleted(pods: PodCluster, shop: PodShop, cleanup: ExitStack) -> None:
    deploy_service(pods, cleanup, "two-replicas", replicas=2)
    view = run_template(pods, shop, "pod-deleted", "two-replicas")
    assert view["verdict"] == "passed", view["reason"]
    assert view["steps"][0]["effects"][0]["deleted"] == 1
