"""Submission of experiments to a real Kubernetes cluster."""

import json
import zlib
from typing import Any

from tests.support.real_kubernetes.pod_cluster import PodCluster


def apply_partition(pods: PodCluster, name: str, *, seconds: float, **spec: Any) -> None:
    """Allow faults on the nodes, and apply an experiment that cuts the node off from an unused address."""
    pods.kubectl("annotate", "nodes", "--all", "--overwrite", "raftchaos.io/chaos=enabled")
    step = {"name": "cut off", "scenario": "partition", "durationSeconds": seconds}
    # Experiments with the same target wait for each other, so the address depends on the name.
    step["parameters"] = {"hosts": f"192.0.2.{1 + zlib.crc32(name.encode()) % 250}"}
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": name}}
    manifest = {**document, "spec": {"targetNodes": {"names": [pods.node_name]}, "steps": [step], **spec}}
    pods.apply(manifest)


def run_experiment(pods: PodCluster, name: str) -> str:
    """Run a short experiment, which needs an operator, a quorum and the node's peer, and return its task's ID."""
    pods.kubectl("delete", "chaos", name, "--ignore-not-found")
    apply_partition(pods, name, seconds=1)
    pods.kubectl("wait", f"chaos/{name}", "--for=condition=Complete", "--timeout=2m")
    status = pods.read("chaos", name)["status"]
    assert status["phase"] == "Completed", status
    return str(status["taskId"])


def task_ids(pods: PodCluster) -> set[str]:
    return {task["id"] for task in json.loads(pods.peer("task", "list", "-o", "json"))["tasks"]}
