"""The `pod_failure` fault, which stops pods by giving their containers an invalid image.

Its parameters are defined in `raftchaos.faults.catalog.pod_failure`.
"""

from collections.abc import Iterator

from raftchaos.common.errors import Refused
from raftchaos.common.network.kubernetes import Kubernetes, long_running_containers
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.catalog.pod_failure import FAULT, PodFailureParameters
from raftchaos.faults.kubernetes.patch_fault import PatchFault, ResourceChange, fetch_pod, pod_api_path
from raftchaos.faults.kubernetes.remote_journal import INVALID_IMAGE


class PodFailure(PatchFault[PodFailureParameters]):
    """Keeps pods from running. A target is `pod:<namespace>/<name>`."""

    def plan_changes(
        self, server: Kubernetes, parameters: PodFailureParameters, node: NodeContext
    ) -> Iterator[tuple[str, ResourceChange]]:
        """For each pod, yield a change that replaces the images of all its containers, including sidecars."""
        for pod in node.pods:
            spec = fetch_pod(server, pod)["spec"]
            if spec.get("restartPolicy", "Always") != "Always":
                raise Refused(f"the pod {pod} would not start again: its restartPolicy is {spec['restartPolicy']}")
            images = {
                f"{pointer}/image": container["image"] for pointer, container in long_running_containers(spec).items()
            }
            yield (
                f"pod:{pod}",
                ResourceChange(pod_api_path(pod), pod.name, pod.uid, images, dict.fromkeys(images, INVALID_IMAGE)),
            )


def make(host: Host) -> PodFailure:
    """Create the fault."""
    return PodFailure(FAULT, PodFailureParameters, host)
