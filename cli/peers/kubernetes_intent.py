"""Keeps faults that may be meant for this machine out of the current Kubernetes context.

Unlike a login, a kubeconfig is no decision about raftchaos. A name such as `web` would be found in its cluster too, on
any day on which the user has forgotten to start the local peer.
"""

from collections.abc import Iterable, Mapping
from typing import Any

from raftchaos.cli.options import chosen_namespace
from raftchaos.cli.peers.connection import select_cluster
from raftchaos.common.errors import Refused
from raftchaos.common.network.address import AUTO_PEER
lazy from raftchaos.client.contexts import KUBERNETES_PEER
lazy from raftchaos.experiments.cells import SERVICE_ANNOTATION
lazy from raftchaos.experiments.validation.loader import Document


def check_context_is_meant(peers: str, *, has_cluster_names: bool) -> None:
    """Raise `Refused` if faults would go to the Kubernetes context although nothing that the user gave points to it.

    Args:
        has_cluster_names: Whether the command names a namespace, pods, or a node that would have to exist there.
    """
    if has_cluster_names or peers != AUTO_PEER or chosen_namespace() is not None:
        return
    _, credentials = select_cluster(peers)
    if credentials is not None and credentials.gateway is not None:
        raise Refused(
            f"no peer of yours is running, and without a namespace, faults do not go to {credentials.gateway.name}",
            hint=f"start your peer with `raftchaos peer`, or add -n NAMESPACE or --peer {KUBERNETES_PEER}",
        )


def names_pods(document: Mapping[str, Any]) -> bool:
    """Return whether a valid document has a namespace, or selects pods."""
    spec = document.get("spec") or {}
    sections = [spec, *(spec.get("steps") or ())]
    has_pod_rule = any(section.get("targetPods") or section.get("targetServices") for section in sections)
    return has_pod_rule or bool(document["metadata"].get("namespace"))


def names_workloads(documents: Iterable[Document]) -> bool:
    """Return whether any of some valid documents `names_pods`, or tests a service of the form NAMESPACE/NAME."""
    return any(_names_workloads(document.data) for document in documents)


def _names_workloads(document: Mapping[str, Any]) -> bool:
    spec = document.get("spec") or {}
    annotations = document["metadata"].get("annotations") or {}
    services = [annotations.get(SERVICE_ANNOTATION, ""), *(spec.get("services") or ())]
    has_full_name = any("/" in service for service in services)
    return has_full_name or names_pods(document) or any(map(_names_workloads, spec.get("experiments") or ()))
