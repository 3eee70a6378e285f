"""The `pod_rollout` fault, which makes a workload's own controller replace all pods with the same release.

Its parameters are defined in `raftchaos.faults.catalog.pod_rollout`.

`kubectl rollout restart` annotates the workload's template, which a GitOps tool may undo with a second rollout. Flux
removes what kubectl has written, and Argo CD finds the workload out of sync if its manifest has empty annotations
(argoproj/argo-cd#3150). These tools compare only the objects that they have applied. So the fault leaves the template
alone, and makes the *pods* look outdated instead:

- A Deployment finds its current ReplicaSet by comparing templates. Once that ReplicaSet's own template has an
  annotation, none matches. The controller treats the taken name as a collision of hashes, and rolls out a new one.
- A StatefulSet or a DaemonSet replaces each pod whose label names another revision than the current one.
- An Argo Rollout would go through its canary steps, which may wait for a person. It gets `spec.restartAt`, as from
  Argo CD's own action "restart". Argo CD ignores a field that the manifest lacks, and Flux keeps it unless kubectl
  wrote it. The controller then evicts the pods in turn, without starting their replacements first.
"""

import asyncio
import json
import math
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final, NamedTuple

from raftchaos.common.errors import Refused
from raftchaos.common.network.kubernetes import Json, Kubernetes, controller_of, in_cluster_url
from raftchaos.common.system.threads import run_blocking
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.catalog.pod_rollout import FAULT, PodRolloutParameters
from raftchaos.faults.kubernetes.authorization import ConsentChecker
from raftchaos.faults.kubernetes.replacement import PodReplacement, Replacement, Workload, traits_of_workload
from raftchaos.faults.results.inventory import PodController
from raftchaos.faults.spec.resolved import Pod
from raftchaos.proxy.results.effects import WorkloadTrait

_MERGE_PATCH: Final = "application/merge-patch+json"
_COLLECTIONS: Final = {
    PodController.DEPLOYMENT: "/apis/apps/v1/namespaces/{}/deployments",
    PodController.STATEFUL_SET: "/apis/apps/v1/namespaces/{}/statefulsets",
    PodController.DAEMON_SET: "/apis/apps/v1/namespaces/{}/daemonsets",
    PodController.ARGO_ROLLOUT: "/apis/argoproj.io/v1alpha1/namespaces/{}/rollouts",
}
_REPLACED_ANNOTATION: Final = "raftchaos.io/replaced-at"
_OUTDATED_LABELS: Final = {"controller-revision-hash": "replaced-by-raftchaos", "pod-template-generation": None}
"""A DaemonSet takes a pod for current if either label matches."""
_LAST_APPLIED_ANNOTATION: Final = "kubectl.kubernetes.io/last-applied-configuration"


class Patch(NamedTuple):
    """A merge patch for one resource."""

    path: str
    body: Json


def workload_path(workload: Workload) -> str:
    """Return the API path of a workload's controller. Raises `Refused` if that has no rollouts."""
    if workload.controller not in _COLLECTIONS:
        raise Refused(
            f"{workload} is no Deployment, StatefulSet, DaemonSet or Argo Rollout", hint="evict its pods with pod_evict"
        )
    return f"{_COLLECTIONS[workload.controller].format(workload.namespace)}/{workload.name}"


def find_obstacle(workload: Workload, resource: Json) -> str | None:
    """Return why a controller would not replace all pods with the release that they run, or None if it would."""
    spec = resource["spec"]
    status = resource.get("status", {})
    strategy = spec.get("updateStrategy", {})
    owners = {controller_of(pod["metadata"]) for pod in workload.current_pods}
    if spec.get("paused"):
        return "it is paused"
    if strategy.get("type") == "OnDelete":
        return "its strategy is OnDelete"
    if strategy.get("rollingUpdate", {}).get("partition"):
        return "its strategy has a partition"
    if len(owners) > 1 or status.get("currentRevision") != status.get("updateRevision"):
        return "another rollout is under way"
    if workload.controller is PodController.ARGO_ROLLOUT and _declares_restart(resource["metadata"]):
        return "its manifest sets restartAt, which a GitOps tool would set back"
    return None


def max_unavailable(workload: Workload, spec: Json) -> int:
    """Return how many pods a controller may stop before their successors are ready, with Kubernetes' defaults."""
    replicas = len(workload.current_pods)
    strategy = spec.get("strategy") or spec.get("updateStrategy") or {}
    if strategy.get("type") == "Recreate":
        return replicas
    limits = strategy.get("rollingUpdate") or strategy.get("canary") or strategy.get("blueGreen") or {}
    has_replica_sets = workload.controller in (PodController.DEPLOYMENT, PodController.ARGO_ROLLOUT)
    match limits.get("maxUnavailable", "25%" if has_replica_sets else 1):
        case str(percentage):
            share = int(percentage.removesuffix("%")) * replicas / 100
            unavailable = math.floor(share) if has_replica_sets else math.ceil(share)
        case count:
            unavailable = int(count)
    match workload.controller:
        case PodController.DEPLOYMENT:
            can_surge = limits.get("maxSurge") not in (0, "0%")
        case PodController.DAEMON_SET:
            can_surge = limits.get("maxSurge", 0) not in (0, "0%")
        case _:
            can_surge = False
    return min(unavailable if can_surge else max(unavailable, 1), replicas)


def _declares_restart(metadata: Json) -> bool:
    """Return whether the manifest of an Argo Rollout has `restartAt`, whichever kind of apply has written it."""
    applied = (
        entry.get("fieldsV1", {}) for entry in metadata.get("managedFields", ()) if entry["operation"] == "Apply"
    )
    last_applied = json.loads(metadata.get("annotations", {}).get(_LAST_APPLIED_ANNOTATION, "{}"))
    return "restartAt" in last_applied.get("spec", {}) or any(
        "f:restartAt" in each.get("f:spec", {}) for each in applied
    )


def rollout_patches(workload: Workload, now: datetime) -> Iterator[Patch]:
    """Yield the changes after which a workload's controller replaces all of its pods."""
    timestamp = f"{now:%Y-%m-%dT%H:%M:%SZ}"
    match workload.controller, controller_of(workload.current_pods[0]["metadata"]):
        case PodController.ARGO_ROLLOUT, _:
            yield Patch(workload_path(workload), {"spec": {"restartAt": timestamp}})
        case PodController.DEPLOYMENT, (_, replica_set):
            template = {"metadata": {"annotations": {_REPLACED_ANNOTATION: timestamp}}}
            path = f"/apis/apps/v1/namespaces/{workload.namespace}/replicasets/{replica_set}"
            yield Patch(path, {"spec": {"template": template}})
        case _:
            # A StatefulSet begins with its highest ordinal, and with whichever pod it first finds outdated.
            names = sorted(
                (pod["metadata"]["name"] for pod in workload.current_pods), key=lambda name: (len(name), name)
            )
            for name in reversed(names):
                path = f"/api/v1/namespaces/{workload.namespace}/pods/{name}"
                yield Patch(path, {"metadata": {"labels": _OUTDATED_LABELS}})


class PodRollout(PodReplacement[PodRolloutParameters]):
    """A one-shot fault that rolls out a workload. A target is `workload:<namespace>/<name>`."""

    def __init__(self, host: Host) -> None:
        super().__init__(FAULT, PodRolloutParameters, host)

    def plan(self, server: Kubernetes, pod: Pod, workload: Workload, node: NodeContext) -> tuple[str, Replacement]:
        """Return the workload as the target. Raises `Refused` unless its pods and `maxPods` allow the rollout."""
        resource = server.get(workload_path(workload))
        if obstacle := find_obstacle(workload, resource):
            raise Refused(f"{workload} cannot be rolled out, because {obstacle}", hint="try later, or skip the event")
        unavailable = max_unavailable(workload, resource["spec"])
        if node.max_pods is not None and unavailable > node.max_pods:
            raise Refused(
                f"a rollout of {workload} may take down {unavailable} of its pods at once, "
                f"but the limit leaves room for {node.max_pods} (maxPods)",
                hint="raise the limit, lower the workload's maxUnavailable, or skip the event",
            )
        consent = ConsentChecker(server)
        for each in workload.current_pods:
            consent.check(each, node.protected_namespaces, "")
        traits = set(traits_of_workload(workload))
        if workload.controller is PodController.DEPLOYMENT:
            traits.discard(WorkloadTrait.ONE_REPLICA)  # By default, its successor starts first.
            if unavailable >= len(workload.current_pods):
                traits.add(WorkloadTrait.STOPS_FIRST)
        old_uids = frozenset(each["metadata"]["uid"] for each in workload.current_pods)
        return f"workload:{workload}", Replacement(workload, old_uids, frozenset(traits))

    def dry_run(self, parameters: PodRolloutParameters, target: str) -> str:
        """Say how many pods would be replaced, which is more than the step selects."""
        return f"replaces all of its pods ({len(self._planned[target].old_uids)})"

    async def request(self, key: str, target: str, replacement: Replacement) -> None:
        """Apply the patches. All but the first are sent at once, since a DaemonSet may have hundreds of pods."""
        server = Kubernetes(in_cluster_url())
        first, *others = rollout_patches(replacement.before, datetime.now(UTC))
        await run_blocking(server.request, "PATCH", *first, _MERGE_PATCH)
        await asyncio.gather(*(run_blocking(server.request, "PATCH", *patch, _MERGE_PATCH) for patch in others))


def make(host: Host) -> PodRollout:
    """Create the fault."""
    return PodRollout(host)
