"""Turns a `service` that is a Kubernetes workload into pod rules.

The experiment then targets pods like any other. So their opt-in, the rights of its user, the limit on pods and the
search for replacements apply, however the pods were named.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from raftchaos.common.errors import Refused
from raftchaos.common.schema.names import FORBIDDEN_NAMESPACE
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.faults.spec.resolved import PodRule, ResolvedStep


def target_workloads(orchestration: ResolvedOrchestration, workloads: Mapping[str, str]) -> ResolvedOrchestration:
    """Return the experiment with the default pod rule in each step.

    Args:
        workloads: The NAMESPACE/WORKLOAD for each value of `service` that names one.

    Raises:
        Refused: The experiment cannot target pods.
    """
    finding = f"the service {min(workloads)} runs in pods"
    if orchestration.rollout is not None:
        raise Refused(f"{finding}, but a rollout needs nodes as targets", hint="replace it with targetNodes.count")
    if orchestration.mode not in (CoordinationMode.PARALLEL, CoordinationMode.SEQUENTIAL):
        raise Refused(
            f"{finding}, which the mode {orchestration.mode} cannot target", hint="use parallel or sequential"
        )
    steps = []
    for step in orchestration.steps:
        if not _acts_only_on(step, workloads):
            raise Refused(
                f"{finding}, but the step {step.name!r} has a fault on nodes",
                hint="give each fault a `service` in pods, or select the pods with targetServices",
            )
        namespace, _, _ = workloads[step.services[0]].partition("/")
        if namespace == FORBIDDEN_NAMESPACE:
            raise Refused(f"raftchaos never injects faults into {namespace}", hint="choose another service")
        steps.append(replace(step, pod_rules=(PodRule(namespace, is_default=True),)))
    return replace(orchestration, steps=tuple(steps))


def _acts_only_on(step: ResolvedStep, workloads: Mapping[str, str]) -> bool:
    return all(
        fault.target_service in workloads and FAULTS[fault.type].parameters.supports_pods for fault in step.faults
    )
