"""Checks what an orchestration does to pods of Kubernetes instead of nodes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from raftchaos.model.checking_faults import Use
from raftchaos.model.documents import OrchestrationSpec
from raftchaos.model.problems import Path
from raftchaos.model.resolved import PodRule
from raftchaos.model.steps import Alternative
from raftchaos.model.targets import PODS, TargetNodes
from raftchaos.model.violations import FieldConflict

_MODES: Final = ("parallel", "sequential")


def with_pods(step: Mapping[str, Any], spec: Mapping[str, Any]) -> Mapping[str, Any]:
    """A step as it was written, with the pods of its document if it names none."""
    return step if any(step.get(name) for name in PODS) else {**step, **{name: spec.get(name) for name in PODS}}


def rules_of(step: Alternative, spec: OrchestrationSpec, namespace: str) -> tuple[PodRule, ...]:
    """Which pods a step is done to; none if it is done to nodes."""
    part = step if step.target_pods or step.target_services else spec
    pods = [part.target_pods] if part.target_pods else []
    return tuple(one.rule(namespace) for one in [*pods, *part.target_services])


def check_pods(use: Use, spec: OrchestrationSpec, rules: Sequence[tuple[PodRule, ...]]) -> None:
    """What steps with pods and the rest of the document say together; `use.path` is that of the spec."""

    def tell(path: Path, found: str, expected: str) -> None:
        use.problems.add(use.origin, (*use.path, *path), found, FieldConflict(expected))

    if not any(rules):
        return
    if spec.target_nodes != TargetNodes():
        tell(("targetNodes",), "nodes beside pods", "one of them: the nodes follow from the pods")
    if spec.coordination_mode not in _MODES:
        tell(
            ("coordinationMode",),
            f"{spec.coordination_mode}, and pods",
            f"{' or '.join(_MODES)}: each pod has its node",
        )
    for index, found in enumerate(rules):
        if not found:
            tell(("steps", index), "a step without pods among others with pods", "pods for each step, or for none")
