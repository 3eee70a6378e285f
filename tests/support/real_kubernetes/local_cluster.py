"""Starts a Kubernetes cluster on this machine, with cluster DNS and a default storage class.

Kubernetes, etcd and CoreDNS come from conda-forge, and the container runtime from Debian. No image is pulled, and no
packet leaves the cluster. The first node also has the control plane, the name server and the volumes.
"""

import contextlib
from collections.abc import Iterator, Sequence
from itertools import permutations
from pathlib import Path
from typing import Final

from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.addresses import IpFamily
from tests.support.real_kubernetes.control_plane import ControlPlane, program
from tests.support.real_kubernetes.kubectl import Json, Kubectl
from tests.support.real_kubernetes.local_node import START_TIMEOUT_SECONDS, LocalNode

_VOLUME_COUNT: Final = 12
"""The number of persistent volumes. Each installation of raftchaos uses up three, and a lost volume one."""
_COREDNS_CONFIG: Final = """
cluster.local {{
    bind {address}
    kubernetes {{
        kubeconfig {kubeconfig} test
    }}
}}
. {{
    bind {address}
    template ANY ANY {{
        rcode NXDOMAIN
    }}
}}
"""
"""CoreDNS runs as a process of the node instead of as a pod, so that a drain leaves it alone."""


@contextlib.contextmanager
def local_cluster(folder: Path, node_names: Sequence[str], families: tuple[IpFamily, ...]) -> Iterator[list[LocalNode]]:
    """Start a cluster with these IP families, and yield its nodes once they are ready and can import images."""
    address = families[0].node_address(1)
    control_plane = ControlPlane(folder / "node1", address, 6443, 2379, 2380, families)
    nodes = [
        LocalNode(folder / f"node{number}", control_plane, number, name) for number, name in enumerate(node_names, 1)
    ]
    with contextlib.ExitStack() as stack:
        for node in nodes:
            stack.callback(node.stop)
            node.boot()
        _connect(nodes)
        first_node = nodes[0]
        client = Kubectl(control_plane.kubeconfig, first_node.network, first_node.folder)
        _start_control_plane(first_node, client)
        for node in nodes:
            node.join()
        for number in range(_VOLUME_COUNT):
            (first_node.folder / "var" / "lib" / "volumes" / str(number)).mkdir(parents=True)
        client.apply(*_storage_resources(first_node))
        for node in nodes:
            _wait_for(node, client, "wait", f"node/{node.name}", "--for=condition=Ready", "--timeout=5s")
        _wait_for(first_node, client, "get", "serviceaccount/default")
        yield nodes


def _connect(nodes: Sequence[LocalNode]) -> None:
    """Plug all nodes into the bridge of the first, and give each the routes to the pods of the others."""
    first_node, *other_nodes = nodes
    for node in other_nodes:
        first_node.run("ip", "link", "add", node.host_name, "type", "veth", "peer", "uplink", "netns", str(node.pid))
        first_node.run("ip", "link", "set", node.host_name, "up", "master", "eth0")
        node.run("ip", "link", "set", "uplink", "up", "master", "eth0")
    for node, other in permutations(nodes, 2):
        for family in node.control_plane.families:
            node.run("ip", "route", "add", family.pod_network(other.number), "via", family.node_address(other.number))


def _start_control_plane(node: LocalNode, client: Kubectl) -> None:
    control_plane = node.control_plane
    control_plane.write_files()
    node.supervise(control_plane.etcd_command())
    node.supervise(control_plane.api_server_command())
    _wait_for(node, client, "get", "--raw=/readyz")
    options = [f"--kubeconfig={control_plane.kubeconfig}", "--leader-elect=false", "--secure-port=0"]
    files = [f"--root-ca-file={control_plane.certificate}", "--flex-volume-plugin-dir=/var/lib/volume-plugins"]
    node.supervise([program("kube-controller-manager"), *options, *files])
    node.supervise([program("kube-scheduler"), *options])
    coredns = _COREDNS_CONFIG.format(address=control_plane.host, kubeconfig=control_plane.kubeconfig)
    (node.folder / "Corefile").write_text(coredns)
    node.supervise([program("coredns"), "-conf=Corefile"])


def _wait_for(node: LocalNode, client: Kubectl, *words: str) -> None:
    """Wait until a kubectl command succeeds, but fail at once if the node's init process has exited."""
    description = f"`kubectl {' '.join(words)}` succeeds; the logs are in {node.folder}"
    wait_until(lambda: node.pid and client.succeeds(*words), START_TIMEOUT_SECONDS, description, 0.5)


def _storage_resources(node: LocalNode) -> list[Json]:
    """Return a default storage class with `local` volumes, which honor `fsGroup` as the disks of a cloud do."""
    storage_class = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "kubernetes.io/no-provisioner",
    }
    on_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node.host_name]}]}
    volumes = [
        {
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": f"volume-{number}"},
            "spec": {
                "storageClassName": "local",
                "capacity": {"storage": "1Gi"},
                "accessModes": ["ReadWriteOnce"],
                "local": {"path": f"/var/lib/volumes/{number}"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node]}},
            },
        }
        for number in range(_VOLUME_COUNT)
    ]
    return [storage_class, *volumes]
