"""Tests that a pod runs out where the catalog's series, from the real kubelet, reach the capacity."""

from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from raftchaos.faults.netstack import netns
from tests.support.analytics.resources import find_resource, wait_for_value
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.images import BUSYBOX_IMAGE
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.requirements import require
from tests.support.services.prometheus_server import PrometheusServer

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(900, func_only=True)]

NAMESPACE: Final = "resources"
VOLUME_PATH: Final = "/var/lib/volumes/small"
KUBELET_JOBS: Final = [
    {
        "job_name": path,
        "scheme": "https",
        "metrics_path": path,
        "scrape_interval": "5s",
        "tls_config": {"insecure_skip_verify": True},
        "static_configs": [{"targets": ["127.0.0.1:10250"]}],
    }
    for path in ("/metrics", "/metrics/cadvisor")
]


def workload(node_name: str) -> list[Json]:
    """Return a pod with a small volume, of whose two containers the first has a memory limit."""
    on_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node_name]}]}
    storage = {"storageClassName": "small", "accessModes": ["ReadWriteOnce"]}
    volume = {
        **storage,
        "capacity": {"storage": "8Mi"},
        "local": {"path": VOLUME_PATH},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node]}},
    }
    pod = {
        "containers": [
            {"name": "limited", "image": BUSYBOX_IMAGE, "resources": {"limits": {"memory": "128Mi"}}},
            {"name": "writer", "image": BUSYBOX_IMAGE, "volumeMounts": [{"name": "data", "mountPath": "/data"}]},
        ],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        "terminationGracePeriodSeconds": 1,
    }
    specs = {
        ("PersistentVolume", "small"): volume,
        ("PersistentVolumeClaim", "data"): {**storage, "resources": {"requests": {"storage": "8Mi"}}},
        ("Pod", "user"): pod,
    }
    return [
        {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec}
        for (kind, name), spec in specs.items()
    ]


def run_in(pods: PodCluster, container: str, script: str) -> str:
    """Run a script in a container of the workload, and return all of its output, also if it fails."""
    result = pods.attempt(
        "kubectl", "-n", NAMESPACE, "exec", "user", "-c", container, "--", "busybox", "sh", "-c", script
    )
    return result.stdout + result.stderr


def use_up_the_volume(pods: PodCluster, url: str) -> None:
    for name in ("volumes", "volume-inodes"):
        wait_for_value(url, name, 0, 0.1, namespace=NAMESPACE)
    assert "No space left" in run_in(pods, "writer", "busybox dd if=/dev/zero of=/data/filler bs=64k count=1000")
    assert "No space left" in run_in(pods, "writer", "for n in $(busybox seq 1000); do : > /data/$n; done")
    for name in ("volumes", "volume-inodes"):
        wait_for_value(url, name, 1, 1, namespace=NAMESPACE)


def use_up_the_memory(pods: PodCluster, url: str) -> None:
    def hold(mebibytes: int) -> None:
        # `dd` keeps its buffer for as long as nobody reads the pipe.
        pipeline = f"busybox dd if=/dev/zero bs={mebibytes}M count=1 | sleep 1000"
        run_in(pods, "limited", f"({pipeline}) < /dev/null > /dev/null 2>&1 &")

    def has_killed() -> bool:
        return "oom_kill 1" in run_in(pods, "limited", "busybox cat /sys/fs/cgroup/memory/memory.oom_control")

    wait_for_value(url, "container-memory", 0, 0.1, namespace=NAMESPACE)
    assert find_resource(url, "container-memory").count_without_limit
    hold(118)
    wait_for_value(url, "container-memory", 0.92, 0.98, namespace=NAMESPACE)
    assert not has_killed()
    hold(12)
    wait_until(has_killed, 60, "the kernel kills a process of the container", 1)


def test_volumes_and_the_memory_of_containers(pods: PodCluster, tmp_path: Path, cleanup: ExitStack) -> None:
    node = pods.local_node
    require(node is not None, "the tests' own node, on which to mount a small volume")
    assert node is not None
    node.run("mount", "--mkdir", "-t", "tmpfs", "-o", "size=8m,nr_inodes=200", "tmpfs", VOLUME_PATH)
    cleanup.callback(node.run, "umount", VOLUME_PATH)
    pods.kubectl("create", "namespace", NAMESPACE)
    cleanup.callback(pods.kubectl, "delete", f"namespace/{NAMESPACE}", "persistentvolume/small")
    wait_until(lambda: pods.succeeds("-n", NAMESPACE, "get", "serviceaccount/default"), 60, "pods are admitted", 0.5)
    pods.apply(*workload(pods.node_name))
    pods.kubectl("-n", NAMESPACE, "wait", "pod/user", "--for=condition=Ready", "--timeout=3m")

    def use_up_all() -> None:
        with PrometheusServer(tmp_path, {}, history_seconds=0, jobs=KUBELET_JOBS) as prometheus:
            use_up_the_memory(pods, prometheus.url)
            use_up_the_volume(pods, prometheus.url)

    netns.call_in(node.network, use_up_all)
