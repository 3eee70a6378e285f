"""Validation and resolution of three features of steps: conditions, nested experiments, and pod targets.

One step of a document can expand into several resolved steps, and its `when` condition is attached to each of them.
Validation evaluates each condition once with placeholder results, to find errors in the expression.

A step can name another experiment in its field `orchestration`. The step is then replaced by all steps of that *nested*
experiment.

A step can select Kubernetes pods itself. If it does not, it inherits the selection of its experiment's spec.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.schema.errors import ExpressionError, Path
from raftchaos.common.schema.violations import FieldConflict, SizeLimitExceeded, UnknownReference
from raftchaos.experiments.probe_summaries import StoredProbeSummary
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.spec.conditions import EarlierStep, evaluate_condition
from raftchaos.experiments.spec.documents import OrchestrationSpec
from raftchaos.experiments.spec.steps import Step, UnconditionalStep, iter_spec_entries
from raftchaos.experiments.spec.targets import POD_TARGET_FIELDS, TargetNodes
from raftchaos.experiments.spec.variables import MAX_EXPRESSION_CHARS_SHOWN
from raftchaos.experiments.validation.faults import ValidationContext
from raftchaos.experiments.validation.step_variants import StepVariant
from raftchaos.faults.spec.resolved import Condition, PodRule, ResolvedStep
from raftchaos.probes.catalog import probe_type
from raftchaos.probes.catalog.base import EvidenceSource
from raftchaos.probes.spec.resolved import ProbePhase

_NESTING_STEP_FIELDS: Final = frozenset({"name", "orchestration", "when", "else"})
"""The fields that a step may have if it refers to another experiment."""
_NESTED_SPEC_FIELDS: Final = frozenset({"description", "variables", "steps"})
"""The fields that the spec of a nested experiment may have."""
_MODES_FOR_PODS: Final = ("parallel", "sequential")
"""The coordination modes in which steps can target pods."""


def iter_step_branches(
    steps: Sequence[Step], variants_by_step: Sequence[list[StepVariant]]
) -> Iterator[tuple[UnconditionalStep, list[StepVariant], Condition | None]]:
    """Yield a tuple (step, variants, condition) for each step, and then for its `else` step if it has one."""
    remaining_variants = iter(variants_by_step)
    resolved_index = 0
    for step in steps:
        when = None if step.when is None else Condition(resolved_index, step.when, wait_seconds=step.wait_seconds)
        yield step, (variants := next(remaining_variants)), when
        resolved_index += len(variants)
        if step.else_ is not None and when is not None:
            yield step.else_, (variants := next(remaining_variants)), replace(when, expected_value=False)
            resolved_index += len(variants)


def variables_in_conditions(steps: Sequence[ResolvedStep], variables: Mapping[str, Any]) -> dict[str, Any]:
    """Return the variables that conditions refer to. The other variables are dropped, as they may be secret."""
    identifiers = {
        identifier for step in steps if step.when is not None for identifier in re.findall(r"\w+", step.when.expression)
    }
    return {name: value for name, value in variables.items() if name in identifiers}


def check_conditions(context: ValidationContext, spec: Mapping[str, Any], resolved: ResolvedOrchestration) -> None:
    """Evaluate each condition as if all earlier steps had succeeded, to find errors before the experiment runs.

    `context.path` is the path of the spec.
    """
    # The placeholder results show one successful check per probe. A probe type that has a `found_description` also
    # measures a number that conditions can read, so its placeholder needs a value.
    placeholder_probe_results = [
        StoredProbeSummary(probe.name, total=1, latest_value=1.0 if probe_type(probe.type).found_description else None)
        for probe in resolved.steady_state
    ]
    # The 1 is the number of times that the step's faults took effect.
    placeholder_step_outcomes = [EarlierStep(step.name, "succeeded", 1) for step in resolved.steps]
    step_paths = [step_path for step_path, step in iter_spec_entries(spec, "steps") if step.get("when") is not None]
    conditions = dict.fromkeys(step.when for step in resolved.steps if step.when and step.when.expected_value)
    for step_path, condition in zip(step_paths, conditions, strict=True):
        try:
            evaluate_condition(
                condition.expression,
                spec.get("variables", {}),
                placeholder_step_outcomes[: condition.step_index],
                placeholder_probe_results,
            )
        except ExpressionError as error:
            actual = f"{condition.expression[:MAX_EXPRESSION_CHARS_SHOWN]}: {error.found}"
            path = (*context.path, *step_path, "when")
            context.problems.add(context.origin, path, actual, error.violation, word=error.misspelled_word)


def check_until(context: ValidationContext, resolved: ResolvedOrchestration) -> None:
    """Check that the service's recovery can be judged under each step that waits for it."""
    sources_after = {probe.traits.source for probe in resolved.steady_state if ProbePhase.AFTER in probe.during}
    for step in resolved.steps:
        if not step.until_recovered:
            continue
        if sources_after <= {EvidenceSource.MONITORING}:
            expected = "a probe in steadyState that applies `after`, other than metrics and alerts, which come too late"
        elif resolved.steps_in_parallel:
            expected = "until only without stepsInParallel"
        elif not step.runs_full_duration:
            expected = "until only with faults that last"
        else:
            continue
        actual = f"until: recovered in the step {step.name}"
        context.problems.add(context.origin, (*context.path, "steps"), actual, FieldConflict(expected))


def check_watched_dependencies(context: ValidationContext, resolved: ResolvedOrchestration) -> None:
    """Check that a tested service has a probe for each dependency with a fault, and that watchers have such a service.

    The dependency tells which requests met the fault.
    """
    if resolved.watchers and not resolved.tested_probes:
        actual = "only service probes with a role"
        expected = "also a service probe without a role, for the service that is tested"
        context.problems.add(context.origin, (*context.path, "steadyState"), actual, FieldConflict(expected))
    watched = {(probe.parameters["service"], probe.watched_dependency) for probe in resolved.tested_probes}
    services = {service for service, _ in watched}
    faulted = [(fault.common.service, fault.common.called) for step in resolved.steps for fault in step.faults]
    for service, called in dict.fromkeys(faulted):
        if service in services and called is not None and (service, called) not in watched:
            actual = f"no service probe of {service} that names {called}"
            expected = "a service probe with the same dependency or externalHost as each fault on that service"
            context.problems.add(context.origin, (*context.path, "steadyState"), actual, FieldConflict(expected))


class NestedExperiment(NamedTuple):
    """The parts of an experiment that another experiment needs in order to use it as a step."""

    steps: tuple[ResolvedStep, ...]
    """The experiment's steps. Empty if the experiment is invalid, in which case its problems are already reported."""
    forbidden_fields: tuple[str, ...] = ()
    """The names of the fields that this experiment sets but that a nested experiment must not set."""


NestedExperiments = Mapping[str, NestedExperiment]


def as_nested_experiment(spec: Mapping[str, Any], resolved: ResolvedOrchestration | None) -> NestedExperiment:
    """Prepare an experiment for use as a step of other experiments."""
    if resolved is None:
        return NestedExperiment(())
    forbidden_keys = [key for key in spec if key not in _NESTED_SPEC_FIELDS]
    condition_keys = ["when"] if any(step.when for step in resolved.steps) else []
    return NestedExperiment(resolved.steps, (*forbidden_keys, *condition_keys))


def nested_experiment_names(spec: Mapping[str, Any]) -> set[str]:
    """Return the names of the experiments that a raw spec uses as steps."""
    references = (step.get("orchestration") for _, step in iter_spec_entries(spec, "steps"))
    return {name for name in references if isinstance(name, str)}


def expand_nested_step(
    context: ValidationContext, step: Mapping[str, Any], nested: NestedExperiments
) -> list[StepVariant] | None:
    """Return one variant for each step of the nested experiment that a raw step names, or None on an error."""
    name = step["orchestration"]
    path = (*context.path, "orchestration")
    if extra_keys := [key for key in step if key not in _NESTING_STEP_FIELDS]:
        context.problems.add(
            context.origin,
            context.path,
            ", ".join(extra_keys),
            FieldConflict("only name, when and else together with orchestration"),
        )
        return None
    if name not in nested:
        requirement = (
            "a ChaosOrchestration in the same files" if nested else "an orchestration defined in the same files"
        )
        violation = UnknownReference(tuple(nested), requirement)
        context.problems.add(context.origin, path, f"the unknown orchestration {name}", violation, word=name)
        return None
    experiment = nested[name]
    if experiment.forbidden_fields:
        actual = f"{name}, which sets {', '.join(experiment.forbidden_fields)}"
        context.problems.add(
            context.origin,
            path,
            actual,
            FieldConflict("an orchestration with only steps; set everything else in this document"),
        )
        return None
    return [StepVariant(step.faults, None) for step in experiment.steps] or None


def embed_nested_step(
    name: str, step: ResolvedStep, disabled_safeguards: tuple[str, ...], when: Condition | None
) -> ResolvedStep:
    """Return a step of a nested experiment, adapted to replace the outer step called `name`.

    `disabled_safeguards` names the safeguards (built-in protections) that the outer experiment switches off. `when` is
    the outer step's condition.
    """
    return replace(step, name=f"{name}: {step.name}", disabled_safeguards=disabled_safeguards, when=when)


def check_step_count(context: ValidationContext, count: int) -> None:
    """Check the number of steps after nested experiments are expanded. `context.path` is the path of the spec."""
    if count > limits.MAX_STEPS:
        actual = f"{count} steps, including those of nested orchestrations"
        context.problems.add(
            context.origin, (*context.path, "steps"), actual, SizeLimitExceeded(f"at most {limits.MAX_STEPS}")
        )


def inherit_pod_targets(step: Mapping[str, Any], spec: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the raw step with the spec's pod targets added, or unchanged if the step has its own pod targets."""
    if any(step.get(name) for name in POD_TARGET_FIELDS):
        return step
    return {**step, **{name: spec.get(name) for name in POD_TARGET_FIELDS}}


def resolve_pod_rules(step: UnconditionalStep, spec: OrchestrationSpec, namespace: str) -> tuple[PodRule, ...]:
    """Return the rules for the pods that a step or its spec selects. The result is empty if neither selects pods."""
    step_or_spec = step if step.target_pods or step.target_services else spec
    pod_selections = [step_or_spec.target_pods] if step_or_spec.target_pods else []
    return tuple(selection.to_rule(namespace) for selection in [*pod_selections, *step_or_spec.target_services])


def check_pod_targets(
    context: ValidationContext, spec: OrchestrationSpec, rules: Sequence[tuple[PodRule, ...]]
) -> None:
    """Check that the rest of the spec at `context.path` is compatible with the pod `rules` of its steps."""

    # An author who has selected no pods needs to learn why the experiment targets them.
    has_only_default_pods = all(rule.is_default for step_rules in rules for rule in step_rules)

    def report_conflict(path: Path, actual: str, expected: str) -> None:
        if has_only_default_pods:
            expected += "; a step without a target acts on pods, unless you set targetNodes"
        context.problems.add(context.origin, (*context.path, *path), actual, FieldConflict(expected))

    if not any(rules):
        return
    if spec.target_nodes != TargetNodes():
        report_conflict(("targetNodes",), "both nodes and pods", "either nodes or pods, not both")
    if spec.coordination_mode not in _MODES_FOR_PODS:
        report_conflict(
            ("coordinationMode",),
            f"the mode {spec.coordination_mode}",
            f"{' or '.join(_MODES_FOR_PODS)} when targeting pods",
        )
    for index, step_rules in enumerate(rules):
        if not step_rules:
            report_conflict(
                ("steps", index),
                "a step without pods, while other steps target pods",
                "target pods in every step or in none",
            )
