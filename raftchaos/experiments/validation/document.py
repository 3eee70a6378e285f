"""Validation of whole documents, and their resolution into experiments.

There are two passes. `check_structure` validates one document against its model class. `resolve_documents` then looks
up the references between documents, checks the rules that span several fields, and builds a `ResolvedOrchestration` for
each experiment.

A document with structural errors has no model. The second pass therefore reads the raw data where it can, so that the
other problems of such a document are reported too.

A step with `bisect` or `ramp` tries a fault at several strengths, and has one *variant* per strength. Any other step
has a single variant. A step with `bisect` is a *bisection*, and each of its variants becomes a resolved step called a
stage.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence, Set
from functools import partial
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from raftchaos.common.schema.errors import (
    MISSING_VALUE,
    Origin,
    Path,
    Problems,
    find_null_paths,
    format_path,
    format_value,
)
from raftchaos.common.schema.validator import parse_model
from raftchaos.common.schema.violations import (
    DuplicateName,
    FieldConflict,
    InvalidValue,
    MissingField,
    NotAChoice,
    UnsupportedFormat,
    WrongType,
)
from raftchaos.experiments.resolved import (
    DEFAULT_RECOVERY_TIMEOUT_SECONDS,
    SERVICE_RECOVERY_TIMEOUT_SECONDS,
    OnNoTargets,
    ResolvedOrchestration,
    seed_of_name,
)
from raftchaos.experiments.spec.documents import API_VERSION, DOCUMENT_KINDS, ChaosOrchestration, DocumentModel
from raftchaos.experiments.spec.steps import UnconditionalStep, iter_spec_entries
from raftchaos.experiments.spec.variables import environment_values, render_document, variable_values
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.experiments.validation.cell import REPAIRED_ANNOTATION, resolve_cell
from raftchaos.experiments.validation.default_pods import (
    default_pod_rule,
    expand_step_with_default,
    names_target_on_node,
)
from raftchaos.experiments.validation.faults import (
    ScenarioTable,
    ValidationContext,
    reject_nulls_and_references,
    resolve_fault_list,
)
from raftchaos.experiments.validation.probes import (
    ProbeArguments,
    check_assertion,
    check_load_reference,
    check_thresholds,
    may_hide_scattered_errors,
    parse_probe_arguments,
    recovery_checks,
    resolve_hook,
    resolve_probe,
)
from raftchaos.experiments.validation.secrets import find_header_credentials, reject_secret_arguments, with_secrets
from raftchaos.experiments.validation.step_variants import StepVariant
from raftchaos.experiments.validation.steps import (
    NestedExperiment,
    NestedExperiments,
    as_nested_experiment,
    check_conditions,
    check_pod_targets,
    check_step_count,
    check_until,
    check_watched_dependencies,
    embed_nested_step,
    expand_nested_step,
    inherit_pod_targets,
    iter_step_branches,
    nested_experiment_names,
    resolve_pod_rules,
    variables_in_conditions,
)
from raftchaos.experiments.validation.unsupported_formats import migration_advice, unsupported_tool
from raftchaos.faults.spec.registry import FAULTS, traits_of
from raftchaos.faults.spec.resolved import Condition, PodRule, ResolvedFault, ResolvedStep, StepStage
from raftchaos.probes.catalog.http_requests import FIELDS_WITH_SECRETS
from raftchaos.probes.spec.resolved import ProbePhase


class Document(Struct, frozen=True):
    """A document of a known kind, which may still be invalid."""

    kind: str
    name: str
    data: Mapping[str, Any]
    """The raw data, with each `{{ ... }}` expression replaced by its value."""
    origin: Origin
    model: DocumentModel | None
    """The parsed document, or None if its structure is invalid."""
    prefix: Path
    """The path of the document within the API request that contains it. Empty for a document in a file."""
    source_data: Mapping[str, Any]
    """The raw data with its expressions intact. This is the form that a client sends to a peer."""

    @property
    def environment_values(self) -> dict[str, str]:
        """The values that the document's variables have got from the user's environment, by their names there."""
        return environment_values(_mapping_at(_mapping_at(self.data, "spec"), "variables"))


def check_structure(data: object, origin: Origin, problems: Problems, prefix: Path = ()) -> Document | None:
    """Validate the structure of a single document. Return None if its kind cannot be determined."""
    if not isinstance(data, Mapping):
        # A lone value is not quoted, because it may be the content of an unrelated file that holds a secret.
        actual = format_value(data) if isinstance(data, list | None) else "a single value"
        problems.add(origin, prefix, actual, WrongType("a mapping with apiVersion, kind, metadata and spec"))
        return None
    if tool := unsupported_tool(data):
        violation = UnsupportedFormat(f"one for raftchaos; {migration_advice(tool)}")
        problems.add(origin, prefix, f"a document for {tool}", violation)
        return None
    kind = data.get("kind")
    if not isinstance(kind, str) or kind not in DOCUMENT_KINDS:
        actual = format_value(kind) if "kind" in data else "nothing"
        misspelled_kind = kind if isinstance(kind, str) else ""
        kind_violation = (
            NotAChoice(tuple(DOCUMENT_KINDS)) if "kind" in data else MissingField(" or ".join(DOCUMENT_KINDS))
        )
        problems.add(origin, (*prefix, "kind"), actual, kind_violation, word=misspelled_kind)
        if data.get("apiVersion") != API_VERSION:
            actual = format_value(data["apiVersion"]) if "apiVersion" in data else "nothing"
            problems.add(origin, (*prefix, "apiVersion"), actual, InvalidValue(API_VERSION))
        return None
    model_class = DOCUMENT_KINDS[kind]
    if kind == "ChaosSuite":  # The expressions in it belong to its experiments, each of which has its own variables.
        rendered_data = dict(data)
    else:
        rendered_data, origin = render_document(data, origin, problems, prefix)
    model = parse_model(model_class, rendered_data, partial(problems.add, origin), prefix)
    if model is not None:
        # A null value is an error in `targetNodes` and `safety`. Elsewhere, it is equivalent to an absent field.
        for field in ("targetNodes", "safety"):
            for path in find_null_paths(_mapping_at(rendered_data, "spec").get(field, {}), (*prefix, "spec", field)):
                problems.add(origin, path, format_value(None), MISSING_VALUE)
    name = _mapping_at(rendered_data, "metadata").get("name")
    return Document(
        kind=kind,
        name=name if isinstance(name, str) else "",
        data=rendered_data,
        origin=origin,
        model=model,
        prefix=prefix,
        source_data=data,
    )


def resolve_documents(documents: Sequence[Document], problems: Problems) -> list[ResolvedOrchestration]:
    """Validate documents against each other, and return the valid top-level experiments in their original order."""
    _check_document_names(documents, problems)
    scenarios: dict[str, tuple[ResolvedFault, ...] | None] = {}
    for document in documents:
        if document.kind == "ChaosScenario":
            faults = _mapping_at(document.data, "spec").get("faults")
            context = ValidationContext(document.origin, (*document.prefix, "spec", "faults"), problems)
            scenarios[document.name] = resolve_fault_list(context, faults) if isinstance(faults, list) else None
    pending_documents = [document for document in documents if document.kind == "ChaosOrchestration"]
    nested: dict[str, NestedExperiment] = {}
    resolved: dict[int, ResolvedOrchestration | None] = {}
    top_level = top_level_experiments(documents)
    # The steps of a nested experiment bring their secrets along.
    secrets = {name: value for document in documents for name, value in document.environment_values.items()}
    # Resolve in dependency order: an experiment comes after those that it uses as steps.
    while pending_documents:
        pending_names = {document.name for document in pending_documents}
        ready_documents = [
            document
            for document in pending_documents
            if pending_names.isdisjoint(nested_experiment_names(_mapping_at(document.data, "spec")))
        ]
        if not ready_documents:
            path = (*pending_documents[0].prefix, "spec", "steps")
            problems.add(
                pending_documents[0].origin,
                path,
                "orchestrations that are steps of each other",
                FieldConflict("no cycle of references"),
            )
            return []
        for document in ready_documents:
            is_top_level = any(document is candidate for candidate in top_level)
            experiment = _resolve_experiment(document, scenarios, nested, problems, is_top_level=is_top_level)
            if experiment is not None:
                experiment = _resolve_secrets(document, experiment, secrets, problems, is_top_level=is_top_level)
            resolved[id(document)] = experiment
            nested[document.name] = as_nested_experiment(_mapping_at(document.data, "spec"), experiment)
        pending_documents = [document for document in pending_documents if id(document) not in resolved]
    return [experiment for document in top_level if (experiment := resolved[id(document)]) is not None]


def top_level_experiments(documents: Sequence[Document]) -> list[Document]:
    """Return the experiments to run, which are those that no other experiment uses as a step."""
    nested_names = {
        name for document in documents for name in nested_experiment_names(_mapping_at(document.data, "spec"))
    }
    return [
        document
        for document in documents
        if document.kind == "ChaosOrchestration" and document.name not in nested_names
    ]


def referenced_documents(orchestration: Document, documents: Sequence[Document]) -> list[Document]:
    """Return the documents that an experiment's steps refer to, directly or indirectly."""
    spec = _mapping_at(orchestration.data, "spec")
    scenarios = {step.get("scenario") for _, step in iter_spec_entries(spec, "steps")}
    names_by_kind: dict[str, Set[object]] = {
        "ChaosScenario": scenarios,
        "ChaosOrchestration": nested_experiment_names(spec),
    }
    direct_references = [document for document in documents if document.name in names_by_kind.get(document.kind, ())]
    indirect_references: list[Document] = []
    for document in direct_references:
        if document.kind == "ChaosOrchestration":
            indirect_references += referenced_documents(document, documents)
    return list({id(document): document for document in [*direct_references, *indirect_references]}.values())


def _check_document_names(documents: Sequence[Document], problems: Problems) -> None:
    """Check that names are unique within each kind, and that no scenario is named like a fault type."""
    first_by_name: dict[tuple[str, str], Document] = {}
    for document in documents:
        if document.kind == "Application":
            continue  # Experiments refer to an application by its file, so two of them may have the same name.
        path = (*document.prefix, "metadata", "name")
        if document.kind == "ChaosScenario" and document.name in FAULTS:
            problems.add(
                document.origin,
                path,
                f"{document.name}, which is a fault type",
                DuplicateName("a name that is not a fault type"),
            )
        first = first_by_name.setdefault((document.kind, document.name), document)
        if first is not document and document.name:
            line = first.origin.line((*first.prefix, "metadata", "name"))
            location = first.origin.file if line is None else f"{first.origin.file}:{line}"
            problems.add(
                document.origin,
                path,
                f"{document.name} again (as in {location})",
                DuplicateName("a unique name among documents of this kind"),
            )


def _resolve_experiment(
    document: Document, scenarios: ScenarioTable, nested: NestedExperiments, problems: Problems, *, is_top_level: bool
) -> ResolvedOrchestration | None:
    """Validate and resolve one experiment. Return None if it has a problem.

    The deadline is checked only if `is_top_level` is true. An experiment that is used as a step runs under the deadline
    of the experiment that uses it.
    """
    initial_problem_count = len(problems.recorded)
    spec = _mapping_at(document.data, "spec")
    spec_context = ValidationContext(document.origin, (*document.prefix, "spec"), problems)
    default_rule = default_pod_rule(document.data)
    variants_by_step = [
        expand_nested_step(context, step, nested)
        if isinstance(step.get("orchestration"), str)
        else expand_step_with_default(context, inherit_pod_targets(step, spec), scenarios, default_rule)
        for context, step in _uniquely_named_entries(document, "steps", "a step", problems)
    ]
    if nested_experiment_names(spec):
        check_step_count(spec_context, sum(len(variants) for variants in variants_by_step if variants is not None))
    probe_arguments = [
        parse_probe_arguments(context, probe)
        for context, probe in _uniquely_named_entries(document, "steadyState", "a probe", problems)
    ]
    hook_arguments = [
        parse_probe_arguments(context, hook)
        for context, hook in _uniquely_named_entries(document, "hooks", "a hook", problems)
    ]
    for context, load in _uniquely_named_entries(document, "load", "a load", problems):
        reject_nulls_and_references(context, context.path, load, secret_keys=FIELDS_WITH_SECRETS)
    if not isinstance(document.model, ChaosOrchestration) or document.origin.unreadable_paths:
        return None
    if (
        len(problems.recorded) > initial_problem_count
        or None in variants_by_step
        or None in (*probe_arguments, *hook_arguments)
    ):
        return None
    valid_variants = [variants for variants in variants_by_step if variants is not None]
    resolved = _build_experiment(
        document.model,
        valid_variants,
        [arguments for arguments in probe_arguments if arguments is not None],
        nested,
        default_rule,
    )
    hook_pairs = zip(document.model.spec.hooks, hook_arguments, strict=True)
    resolved = replace(
        resolved, hooks=tuple(resolve_hook(hook, arguments) for hook, arguments in hook_pairs if arguments is not None)
    )
    _check_pulses(document, document.model, valid_variants, problems)
    check_pod_targets(spec_context, document.model.spec, [step.pod_rules for step in resolved.steps])
    if is_top_level:
        _check_deadline(document, resolved, problems)
    _check_bisections(document, resolved, problems)
    _check_rollout(document, resolved, problems)
    check_until(spec_context, resolved)
    check_watched_dependencies(spec_context, resolved)
    # All steps have the same value of `retarget`, which moves a fault to the replacement of a process or pod.
    if resolved.steps[0].retarget and resolved.mode is CoordinationMode.PEER_TO_PEER:
        actual = f"replacements together with the mode {resolved.mode}"
        expected = "another mode, because in peerToPeer mode any node may take over the rest of a step"
        problems.add(document.origin, (*spec_context.path, "retarget"), actual, FieldConflict(expected))
    check_conditions(spec_context, _mapping_at(document.data, "spec"), resolved)
    for index, probe in enumerate(resolved.steady_state[: len(probe_arguments)]):
        context = ValidationContext(document.origin, (*document.prefix, "spec", "steadyState", index), problems)
        check_thresholds(context, probe, resolved.steps, resolved.recovery_timeout_seconds)
        check_load_reference(context, probe, [load.name for load in resolved.load])
    probe_names = [probe.name for probe in document.model.spec.steady_state]
    for index, assertion in enumerate(resolved.assertions[: len(document.model.spec.assertions)]):
        context = ValidationContext(document.origin, (*document.prefix, "spec", "assertions", index), problems)
        check_assertion(context, assertion, resolved, probe_names)
    annotations_context = ValidationContext(document.origin, (*document.prefix, "metadata", "annotations"), problems)
    if cell := resolve_cell(annotations_context, document.model.metadata.annotations):
        resolved = replace(resolved, cell=cell)
    if repaired := document.model.metadata.annotations.get(REPAIRED_ANNOTATION):
        resolved = replace(resolved, repaired_services=tuple(repaired.splitlines()))
    return None if len(problems.recorded) > initial_problem_count else resolved


def _resolve_secrets(
    document: Document,
    experiment: ResolvedOrchestration,
    from_environment: Mapping[str, str],
    problems: Problems,
    *,
    is_top_level: bool,
) -> ResolvedOrchestration:
    """Return the experiment with its secrets, and report those that it cannot keep."""
    spec = _mapping_at(document.data, "spec")
    context = ValidationContext(document.origin, (*document.prefix, "spec"), problems)
    source_spec = _mapping_at(document.source_data, "spec")
    reject_secret_arguments(context, spec, source_spec, document.environment_values)
    if not is_top_level:  # A nested experiment sends no requests.
        return experiment
    from_headers = find_header_credentials(context, spec, source_spec)
    return with_secrets(experiment, from_environment, from_headers)


def _uniquely_named_entries(
    document: Document, field: str, entry_noun: str, problems: Problems
) -> Iterator[tuple[ValidationContext, Mapping[str, Any]]]:
    """Yield each mapping in a list field of the spec with its context, and report duplicate names."""
    first_paths: dict[str, Path] = {}
    for entry_path, entry in iter_spec_entries(_mapping_at(document.data, "spec"), field):
        path = (*document.prefix, "spec", *entry_path)
        yield ValidationContext(document.origin, path, problems), entry
        name = entry.get("name", entry.get("objective"))
        if isinstance(name, str) and first_paths.setdefault(name, entry_path) != entry_path:
            actual = f"{format_value(name)} again (as in {format_path(first_paths[name])})"
            problems.add(document.origin, (*path, "name"), actual, DuplicateName(f"{entry_noun} with a unique name"))


def _check_deadline(document: Document, resolved: ResolvedOrchestration, problems: Problems) -> None:
    """Check that the steps fit into the deadline, since the task would otherwise always be cut off."""
    stage_counts = Counter(step.stage.bisection_name for step in resolved.steps if step.stage is not None)
    # A step and its `else` step are two branches, of which only one runs. The key is the step's index and the value of
    # the condition that selects the branch.
    seconds_by_branch: dict[tuple[int, bool], float] = defaultdict(float)
    for index, step in enumerate(resolved.steps):
        max_run_fraction = 1.0
        if step.stage is not None:
            # A bisection over n stages runs at most 2 * n.bit_length() of them.
            stage_count = stage_counts[step.stage.bisection_name]
            max_run_fraction = min(1.0, 2 * stage_count.bit_length() / stage_count)
        branch = (step.when.step_index, step.when.expected_value) if step.when else (index, True)
        wait_seconds = step.delay_before_seconds + (step.when.wait_seconds if step.when else 0)
        active_seconds = step.duration_seconds if step.runs_full_duration else 0.0
        seconds_by_branch[branch] += max_run_fraction * (wait_seconds + active_seconds)
    step_indexes = {index for index, _ in seconds_by_branch}
    durations = [max(seconds_by_branch[index, True], seconds_by_branch[index, False]) for index in step_indexes]
    needed_seconds = resolved.iterations * (max(durations) if resolved.steps_in_parallel else sum(durations))
    if resolved.rollout is not None:
        rollout_stage_count = len(resolved.rollout.stages)
        needed_seconds = (
            rollout_stage_count * needed_seconds + (rollout_stage_count - 1) * resolved.rollout.hold_seconds
        )
    deadline = resolved.deadline_seconds
    if needed_seconds > deadline:
        path = (*document.prefix, "spec", "safety", "deadlineSeconds")
        actual = f"{deadline:g}, but the steps take {needed_seconds:g} seconds"
        problems.add(
            document.origin,
            path,
            actual,
            FieldConflict("a deadline that the steps fit into, or fewer or shorter steps"),
        )


def _check_pulses(
    document: Document, model: ChaosOrchestration, variants_by_step: Sequence[list[StepVariant]], problems: Problems
) -> None:
    """Check that each pulsed fault (one that is switched on and off repeatedly) starts before its step ends.

    Otherwise, the fault would never be active.
    """
    step_paths = (step_path for step_path, _ in iter_spec_entries(_mapping_at(document.data, "spec"), "steps"))
    for step_path, (step, variants, _) in zip(
        step_paths, iter_step_branches(model.spec.steps, variants_by_step), strict=True
    ):
        pulses = [fault.common.pulse for variant in variants for fault in variant.faults]
        first_pulse_seconds = max((pulse.initial_delay_seconds for pulse in pulses if pulse), default=0.0)
        if step.orchestration is None and first_pulse_seconds >= step.duration_seconds:
            actual = f"{step.duration_seconds:g}, but a fault is first active after {first_pulse_seconds:g} seconds"
            path = (*document.prefix, "spec", *step_path, "durationSeconds")
            problems.add(
                document.origin,
                path,
                actual,
                FieldConflict("a longer step, or a smaller initialDelaySeconds in the fault's pulse"),
            )


def _check_bisections(document: Document, resolved: ResolvedOrchestration, problems: Problems) -> None:
    """Check that the experiment's settings are compatible with its steps that have `bisect` or `ramp`."""
    path = (*document.prefix, "spec")
    if resolved.steps_in_parallel and any(
        step.get("bisect") or step.get("ramp")
        for _, step in iter_spec_entries(_mapping_at(document.data, "spec"), "steps")
    ):
        actual = "true together with a step that has search or ramp"
        expected = "false, because the step tries its strengths one after another"
        problems.add(document.origin, (*path, "stepsInParallel"), actual, FieldConflict(expected))
    if not any(step.stage is not None for step in resolved.steps):
        return
    if resolved.mode is not CoordinationMode.PARALLEL:
        actual = f"{resolved.mode} together with a step that has `bisect`"
        expected = "parallel, so that all targets get the same strength"
        problems.add(document.origin, (*path, "coordinationMode"), actual, FieldConflict(expected))
    if not any(ProbePhase.CHAOS in probe.during for probe in resolved.steady_state):
        actual = "a step with `bisect`, but no probe that detects when the service breaks"
        problems.add(
            document.origin,
            (*path, "steadyState"),
            actual,
            FieldConflict("at least one probe with `chaos` in its `during`"),
        )
    elif not any(ProbePhase.AFTER in probe.during and not probe.is_recovery_check for probe in resolved.steady_state):
        actual = "a step with `bisect`, but no probe that tells when the service is ready for the next strength"
        problems.add(
            document.origin,
            (*path, "steadyState"),
            actual,
            FieldConflict("at least one probe with `after` in its `during`"),
        )
    if resolved.iterations > 1:
        actual = f"{resolved.iterations} together with a step that has `bisect`"
        problems.add(
            document.origin, (*path, "maxIterations"), actual, FieldConflict("1, because a bisection runs only once")
        )


def _check_rollout(document: Document, resolved: ResolvedOrchestration, problems: Problems) -> None:
    """Check that the experiment's settings allow a *rollout*, which repeats the steps on more and more nodes."""
    if resolved.rollout is None:
        return
    has_bisection = any(step.stage is not None for step in resolved.steps)
    has_chaos_probe = any(ProbePhase.CHAOS in probe.during for probe in resolved.steady_state)
    rules = (
        (resolved.mode is CoordinationMode.PARALLEL, str(resolved.mode), "the mode parallel"),
        (not resolved.targets_pods, "pods", "nodes as targets"),
        (
            resolved.iterations == 1,
            f"maxIterations {resolved.iterations}",
            "maxIterations 1, because each stage is an iteration",
        ),
        (not has_bisection, "a step that has `bisect`", "either a rollout or a bisection, not both"),
        (
            has_chaos_probe,
            "no probe that detects when the service breaks",
            "at least one probe in steadyState with `chaos` in its `during`",
        ),
    )
    for is_satisfied, actual, expected in rules:
        if not is_satisfied:
            problems.add(
                document.origin,
                (*document.prefix, "spec", "rollout"),
                f"a rollout with {actual}",
                FieldConflict(expected),
            )


def _build_experiment(
    model: ChaosOrchestration,
    variants_by_step: Sequence[list[StepVariant]],
    probes: Sequence[ProbeArguments],
    nested: NestedExperiments,
    default_rule: PodRule | None,
) -> ResolvedOrchestration:
    spec = model.spec
    steps: list[ResolvedStep] = []
    for step, variants, when in iter_step_branches(spec.steps, variants_by_step):
        for index, variant in enumerate(variants):
            if step.orchestration is None:
                resolved_step = _build_step(model, step, variant, when, default_rule)
            else:
                nested_step = nested[step.orchestration].steps[index]
                resolved_step = embed_nested_step(step.name, nested_step, tuple(spec.safety.disable_safeguards), when)
            steps.append(resolved_step)
    traffic_faults = [fault for step in steps for fault in step.faults if fault.restarted_name is None]
    names_service = any(fault.common.service or fault.common.dependency for fault in traffic_faults)
    follows_service = names_service and CoordinationMode(spec.coordination_mode) is not CoordinationMode.PEER_TO_PEER
    retarget = follows_service if spec.retarget is None else spec.retarget == "replacements"
    steps = [replace(step, retarget=retarget) for step in steps]
    # The assertions about a proxy count its requests, and a fault may reject those above a rate.
    request_rate_matters = any(assertion.proxy for assertion in spec.assertions) or any(
        traits_of(fault.type).depends_on_request_rate for step in steps for fault in step.faults
    )
    expects_scattered_errors = any(map(may_hide_scattered_errors, steps))
    steady_state = [
        resolve_probe(
            probe,
            arguments,
            request_rate_matters=request_rate_matters,
            expects_scattered_errors=expects_scattered_errors,
        )
        for probe, arguments in zip(spec.steady_state, probes, strict=False)
    ]
    steady_state += spec.safety.implied_probes()
    steady_state += recovery_checks([load.name for load in spec.load], tuple(steady_state))
    watches_service = any(probe.watches_service for probe in steady_state)
    default_recovery_seconds = SERVICE_RECOVERY_TIMEOUT_SECONDS if watches_service else DEFAULT_RECOVERY_TIMEOUT_SECONDS
    return ResolvedOrchestration(
        name=model.metadata.name,
        mode=CoordinationMode(spec.coordination_mode),
        targets=spec.target_nodes.to_rule(),
        steps=tuple(steps),
        limits=spec.safety.to_limits(),
        deadline_seconds=spec.safety.deadline_seconds,
        seed=spec.seed if spec.seed is not None else seed_of_name(model.metadata.name),
        description=spec.description,
        namespace=model.metadata.namespace or "",
        environment=spec.environment or "",
        variables=variables_in_conditions(steps, variable_values(spec.variables)),
        on_no_targets=OnNoTargets(spec.target_nodes.on_no_targets),
        steady_state=tuple(steady_state),
        recovery_timeout_seconds=spec.recovery_timeout_seconds or float(default_recovery_seconds),
        load=tuple(load.resolve() for load in spec.load),
        assertions=(
            *(assertion.resolve() for assertion in spec.assertions),
            *(assertion for load in spec.load for assertion in load.implied_assertions()),
        ),
        iterations=spec.max_iterations,
        steps_in_parallel=spec.steps_in_parallel,
        reporting_enabled=spec.enable_reporting,
        require_approval=spec.safety.require_approval,
        consents=tuple(sorted(spec.safety.allow)),
        rollout=None if spec.rollout is None else spec.rollout.resolve(),
    )


def _build_step(
    model: ChaosOrchestration,
    step: UnconditionalStep,
    variant: StepVariant,
    when: Condition | None,
    default_rule: PodRule | None,
) -> ResolvedStep:
    pod_rules = resolve_pod_rules(step, model.spec, model.metadata.namespace or "default")
    if default_rule and not pod_rules and not names_target_on_node(fault.parameters for fault in variant.faults):
        pod_rules = (default_rule,)
    stage = None
    if step.bisect is not None and variant.strength is not None:
        stage = StepStage(step.name, step.bisect.parameter, float(variant.strength))
    return ResolvedStep(
        name=step.name if variant.strength is None else f"{step.name} {variant.strength:g}",
        scenario=step.scenario or ", ".join(fault.type for fault in variant.faults),
        faults=tuple(replace(fault, until_recovered=step.until == "recovered") for fault in variant.faults),
        duration_seconds=step.duration_seconds,
        delay_before_seconds=step.delay_before_seconds,
        continue_on_failure=step.continue_on_failure,
        retries=1 if step.retries is None else step.retries,
        backoff_seconds=step.effective_backoff_seconds,
        disabled_safeguards=tuple(model.spec.safety.disable_safeguards),
        stage=stage,
        pod_rules=pod_rules,
        when=when,
    )


def _mapping_at(data: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    """Return the mapping under a key, or an empty one if the value is absent or of another type."""
    value = data.get(key)
    return value if isinstance(value, Mapping) else {}
