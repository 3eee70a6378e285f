"""A step targets the Kubernetes pods that it selects itself, or otherwise those that its spec selects."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from raftchaos.model.checking_faults import ValidationContext
from raftchaos.model.documents import OrchestrationSpec
from raftchaos.model.problems import Path
from raftchaos.model.resolved import PodRule
from raftchaos.model.steps import UnconditionalStep
from raftchaos.model.targets import POD_TARGET_FIELDS, TargetNodes
from raftchaos.model.violations import FieldConflict

_MODES_FOR_PODS: Final = ("parallel", "sequential")


def inherit_pod_targets(step: Mapping[str, Any], spec: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a raw step with the pod targets of its spec, unless it has its own."""
    return (
        step
        if any(step.get(name) for name in POD_TARGET_FIELDS)
        else {**step, **{name: spec.get(name) for name in POD_TARGET_FIELDS}}
    )


def resolve_pod_rules(step: UnconditionalStep, spec: OrchestrationSpec, namespace: str) -> tuple[PodRule, ...]:
    """Return the rules that select a step's pods. The result is empty if the step targets nodes."""
    owner = step if step.target_pods or step.target_services else spec
    pods = [owner.target_pods] if owner.target_pods else []
    return tuple(selection.to_rule(namespace) for selection in [*pods, *owner.target_services])


def check_pod_targets(
    context: ValidationContext, spec: OrchestrationSpec, rules: Sequence[tuple[PodRule, ...]]
) -> None:
    """Check that the rest of the spec at `context.path` is compatible with the pod `rules` of its steps."""

    def report_conflict(path: Path, actual: str, expected: str) -> None:
        context.problems.add(context.origin, (*context.path, *path), actual, FieldConflict(expected))

    if not any(rules):
        return
    if spec.target_nodes != TargetNodes():
        report_conflict(("targetNodes",), "both nodes and pods", "one of them: the nodes follow from the pods")
    if spec.coordination_mode not in _MODES_FOR_PODS:
        report_conflict(
            ("coordinationMode",),
            f"{spec.coordination_mode}, and pods",
            f"{' or '.join(_MODES_FOR_PODS)}: each pod has its node",
        )
    for index, step_rules in enumerate(rules):
        if not step_rules:
            report_conflict(
                ("steps", index), "a step without pods among others with pods", "pods for each step, or for none"
            )
