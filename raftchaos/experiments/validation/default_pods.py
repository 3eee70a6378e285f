"""The default target of the steps in a Kubernetes resource.

In a file, a step without a target acts on all nodes. The author of a resource thinks of the pods in its namespace, and
often has no rights beyond them. There, a fault that only disturbs traffic therefore acts on those pods if it has no
target, and any other fault must name one (`Parameters.allows_default_pods`). A `service` counts as a target,
because it narrows the default to one workload.

The default is an ordinary `PodRule`, so it passes the same checks as a target that the author has written.

The documents and steps are raw, so they may still be invalid.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from raftchaos.common.schema.fault_type import LOCATION_PARAMETERS
from raftchaos.common.schema.violations import FieldConflict
from raftchaos.experiments.spec.builtin_scenarios import BUILT_IN_SCENARIOS
from raftchaos.experiments.spec.targets import POD_TARGET_FIELDS, RESOURCE_ANNOTATION, TargetNodes
from raftchaos.experiments.validation.faults import ScenarioTable, ValidationContext
from raftchaos.experiments.validation.step_variants import StepVariant, expand_step
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.faults.spec.resolved import PodRule, ResolvedFault


def default_pod_rule(document: Mapping[str, Any]) -> PodRule | None:
    """Return the rule for a raw document's steps without a target, or None if those steps act on nodes."""
    match document:
        case {"metadata": {"namespace": str(namespace), "annotations": {**annotations}}, "spec": {**spec}}:
            # Kubernetes fills in the default of `targetNodes`, so its presence alone says nothing.
            selects_nodes = spec.get("targetNodes") not in (None, {}, TargetNodes().to_document())
            if RESOURCE_ANNOTATION in annotations and not selects_nodes:
                return PodRule(namespace, is_default=True)
    return None


def names_target_on_node(parameter_sets: Iterable[object]) -> bool:
    """Return whether any of these parameters name a proxy, a container or another target on a node."""
    return _has_any(parameter_sets, LOCATION_PARAMETERS)


def _has_any(parameter_sets: Iterable[object], names: Sequence[str]) -> bool:
    return any(
        isinstance(parameters, Mapping) and parameters.get(name) is not None
        for parameters in parameter_sets
        for name in names
    )


def expand_step_with_default(
    context: ValidationContext, step: Mapping[str, Any], scenarios: ScenarioTable, default_rule: PodRule | None
) -> list[StepVariant] | None:
    """Expand a raw step like `expand_step`, but validate it for the pods of `default_rule` if it has no target."""
    if default_rule is None or any(step.get(field) for field in POD_TARGET_FIELDS):
        return expand_step(context, step, scenarios)
    faults = _faults_of(step, scenarios)
    if names_target_on_node([step.get("parameters"), *(parameters for _, parameters in faults)]):
        return expand_step(context, step, scenarios)
    for type_, parameters in faults:
        names_service = _has_any([step.get("parameters"), parameters], ["service"])
        if expected := _required_target(type_, names_service=names_service):
            context.problems.add(context.origin, context.path, f"{type_} without a target", FieldConflict(expected))
            return None
    return expand_step(context, {**step, "targetPods": {"namespace": default_rule.namespace}}, scenarios)


def _faults_of(step: Mapping[str, Any], scenarios: ScenarioTable) -> list[tuple[str, object]]:
    """Return the type and parameters of each known fault of a raw step. `expand_step` reports the unknown ones."""
    match step:
        case {"faults": [*faults]}:
            return [
                (fault["type"], fault.get("parameters"))
                for fault in faults
                if isinstance(fault, Mapping) and isinstance(fault.get("type"), str) and fault["type"] in FAULTS
            ]
        case {"scenario": str(name)} if name in FAULTS:
            return [(name, None)]
        case {"scenario": str(name)}:
            scenario: Iterable[ResolvedFault] = scenarios.get(name, BUILT_IN_SCENARIOS.get(name)) or ()
            return [(fault.type, fault.parameters) for fault in scenario]
        case _:
            return []


def _required_target(type_: str, *, names_service: bool) -> str | None:
    """Describe the target that a fault needs, or return None if it can act on the default pods."""
    parameters = FAULTS[type_].parameters
    if not parameters.supports_pods:
        return "targetNodes, because this fault cannot act on the pods of targetServices or targetPods"
    if parameters.allows_default_pods or names_service:
        return None
    alternative = "" if parameters.requires_pods else " (or targetNodes for nodes)"
    return f"targetServices or targetPods{alternative}, because this fault is too destructive for a whole namespace"
