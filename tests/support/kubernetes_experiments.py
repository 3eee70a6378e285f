"""Submission of experiments to a real Kubernetes cluster."""

from __future__ import annotations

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
