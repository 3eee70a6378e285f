"""Tests of experiments on a complete Kubernetes cluster with three real voters, from `kubectl apply` to the end."""

import json

import pytest

from tests.support.kubernetes_experiments import apply_partition
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.api_server import ROOT
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.real_kubernetes.pod_shop import PodShop

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(300, func_only=True)]

STEADY = {"name": "up", "type": "tcp", "parameters": {"address": "web.shop:80"}, "failureThreshold": 1}

WATCH = """
exec 3< <(kubectl -n shop get chaos --watch --no-headers --request-timeout=170s 2> /dev/null)
while read -ru 3 line; do echo "$line"; case $line in *passed*|*failed*|*inconclusive*|*observed*) break;; esac; done
"""
"""A script that prints the experiment's status lines until it has a verdict."""


def phase(pods: PodCluster, name: str) -> str:
    return pods.kubectl("get", "chaos", name, "-o", "jsonpath={.status.phase}")


def test_the_first_experiment_of_the_guide(pods: PodCluster, shop: PodShop) -> None:
    pods.kubectl("apply", "-f", str(ROOT / "examples" / "kubernetes.yaml"))
    lines = pods.run("bash", "-c", WATCH).splitlines()
    phases = [line.split()[1] for line in lines if len(line.split()) > 2]
    assert list(dict.fromkeys(phases))[-3:] == ["Running", "Recovering", "Completed"], lines
    header, row = pods.kubectl("-n", "shop", "get", "chaos").splitlines()
    assert header.split() == ["NAME", "PHASE", "STEP", "OF", "%", "VERDICT", "AGE"]
    assert row.split()[:5] == ["one-pod-cut-off", "Completed", "1", "1", "100"]
    # The verdict depends on how fast Kubernetes notices the pod here.
    assert row.split()[5] in ("passed", "inconclusive", "failed")
    assert "How long the faults last" in pods.kubectl("explain", "chaos.spec.steps.durationSeconds")
    pods.kubectl("-n", "shop", "delete", "chaos", "--all", "--timeout=30s")
    shop.wait_served("web", 2)


def test_nothing_is_lost_or_run_twice_when_components_die_in_any_phase(pods: PodCluster, shop: PodShop) -> None:
    apply_partition(pods, "recovering", seconds=2, steadyState=[STEADY])
    apply_partition(pods, "running", seconds=600)
    apply_partition(pods, "deleted", seconds=600)
    wait_until(lambda: phase(pods, "recovering") == "Recovering", 120, "the first one recovers")
    pods.kubectl("wait", "chaos/running", "chaos/deleted", "--for=jsonpath={.status.phase}=Running", "--timeout=60s")
    leader = json.loads(pods.peer("status", "-o", "json"))["leader"]
    pods.kubectl("delete", "chaos", "deleted", "--wait=false")
    apply_partition(pods, "applied", seconds=2)

    kill = ("-n", "raftchaos", "delete", "pod", "--force", "--wait=false")
    pods.kubectl(*kill, leader)
    pods.kubectl(*kill, "-l", "app.kubernetes.io/name=raftchaos-operator")
    if pods.local_node is not None:
        pods.local_node.kill_api_server()

    wait_until(lambda: pods.succeeds("get", "chaos"), 120, "the API server answers")
    pods.wait_ready()
    pods.kubectl("wait", "chaos/recovering", "chaos/applied", "--for=condition=Complete", "--timeout=2m")
    pods.kubectl("wait", "chaos/deleted", "--for=delete", "--timeout=60s")
    # A node that renews its lease too late loses its run.
    assert phase(pods, "running") in ("Running", "Failed")
    tasks = json.loads(pods.peer("task", "list", "-o", "json"))["tasks"]
    current_uids = {resource["metadata"]["uid"] for resource in pods.read("chaos")["items"]}
    assert sorted(task["name"] for task in tasks if task["id"][-36:] in current_uids) == [
        "applied",
        "recovering",
        "running",
    ]
    pods.kubectl("delete", "chaos", "--all", "--timeout=60s")
    assert shop.peer("GET", "/api/v1/faults/active")["faults"] == []
