"""The events that Kubernetes itself brings upon a workload: the eviction of a pod, and a rollout.

Their cells have no dependency, and no request may fail in them.
"""

from collections.abc import Iterator
from typing import Final

from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.experiments.cells import FaultKind
from raftchaos.faults.results.inventory import PodController
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.planning.dependency_events import Event, fault_step
from raftchaos.suites.planning.left_out_events import LeftOut
from raftchaos.suites.planning.service_plan import RESTART_SECONDS, ServicePlan

_SECONDS_PER_POD: Final = 120
_MAX_ROLLOUT_SECONDS: Final = 1800
"""A rollout's step ends with the rollout. These only bound the wait for one that replaces a pod at a time."""


def replacements_of(service: SeenService) -> list[FaultKind]:
    """Return the events that can happen to a service's pods.

    A drain leaves the pods of a DaemonSet alone. An Argo Rollout is restarted by evictions, so a single pod would be
    missed, although a real release would start its successor first.
    """
    match service.controller:
        case None:
            return []
        case PodController.DAEMON_SET:
            return [FaultKind.ROLLOUT]
        case PodController.OTHER:
            return [FaultKind.EVICTION]
        case PodController.ARGO_ROLLOUT if service.instance_count == 1:
            return [FaultKind.EVICTION]
        case _:
            return [FaultKind.EVICTION, FaultKind.ROLLOUT]


def why_no_replacement(plan: ServicePlan) -> LeftOut | None:
    """Return why a workload does not get the events that can happen to it, or None if it does, or has none."""
    if not replacements_of(plan.service):
        return None
    if not (plan.service.listens or plan.has_audit):
        return LeftOut.REPLACEMENT_WITHOUT_REQUESTS
    if Consent.REPLACE_PODS not in plan.consents:
        return LeftOut.REPLACEMENT_WITHOUT_CONSENT
    if plan.service.has_volumes and Consent.RESTART_DEPENDENCY not in plan.consents:
        return LeftOut.REPLACEMENT_WITH_VOLUMES
    return None


def workload_events(plan: ServicePlan) -> Iterator[tuple[FaultKind, Event]]:
    """Yield the events that a service gets."""
    if why_no_replacement(plan) is not None:
        return
    service = plan.service
    parameters = {"service": service.name}
    consents = [Consent.REPLACE_PODS, *([Consent.RESTART_DEPENDENCY] if service.has_volumes else [])]
    for fault in replacements_of(service):
        if fault is FaultKind.EVICTION:
            step = fault_step("a pod is evicted", "pod_evict", RESTART_SECONDS, parameters)
            yield fault, Event("one of its pods is evicted", [step], consents)
        else:
            seconds = min(RESTART_SECONDS + _SECONDS_PER_POD * service.instance_count, _MAX_ROLLOUT_SECONDS)
            step = fault_step("all pods are replaced", "pod_rollout", seconds, parameters)
            yield fault, Event("it is rolled out", [step], consents)
