"""The checks of documents: first the form of each, then what their steps and scenarios mean together."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from raftchaos.model.checking_assertions import check_assertion
from raftchaos.model.checking_conditions import check_conditions, named_in, with_conditions
from raftchaos.model.checking_faults import Scenarios, Use, scenario_faults, with_values
from raftchaos.model.checking_nested import Inner, Inners, check_number, inner_of, inner_steps, names_in, within
from raftchaos.model.checking_pods import check_pods, rules_of, with_pods
from raftchaos.model.checking_probes import (
    Said,
    check_load,
    check_thresholds,
    probe_says,
    resolved_hook,
    resolved_probe,
)
from raftchaos.model.documents import API_VERSION, DOCUMENT_KINDS, ChaosOrchestration, ChaosScenario
from raftchaos.model.faults import FAULTS
from raftchaos.model.fitting import fitted
from raftchaos.model.problems import A_VALUE, Origin, Path, Problems, nulls, path_text, shown
from raftchaos.model.resolved import (
    OnNoTargets,
    Phase,
    ResolvedFault,
    ResolvedOrchestration,
    ResolvedStep,
    Stage,
    seed_of_name,
)
from raftchaos.model.statuses import CoordinationMode
from raftchaos.model.steps import entries
from raftchaos.model.strengths import Strength, strengths
from raftchaos.model.unsupported_formats import migration_advice, unsupported_tool
from raftchaos.model.variables import rendered
from raftchaos.model.violations import (
    DuplicateName,
    FieldConflict,
    InvalidValue,
    MissingField,
    NotAChoice,
    UnsupportedFormat,
    WrongType,
)

_CHAOS_MESH: Final = "chaos-mesh.org/"


class Document(Struct, frozen=True):
    """A document of a known kind: its data with the values of its expressions, where it was written, and its model
    (None if its form is wrong)."""

    kind: str
    name: str
    data: Mapping[str, Any]
    origin: Origin
    model: ChaosOrchestration | ChaosScenario | None
    prefix: Path
    written: Mapping[str, Any]
    """The data with its expressions, as a peer is to get it."""


def check_form(data: object, origin: Origin, problems: Problems, prefix: Path = ()) -> Document | None:
    """One document by itself. None if unknown what it is."""
    if not isinstance(data, Mapping):
        problems.add(origin, prefix, shown(data), WrongType("a mapping with apiVersion, kind, metadata and spec"))
        return None
    if tool := unsupported_tool(data):
        violation = UnsupportedFormat(f"one for raftchaos; {migration_advice(tool)}")
        problems.add(origin, prefix, f"a document for {tool}", violation)
        return None
    kind = data.get("kind")
    if not isinstance(kind, str) or kind not in DOCUMENT_KINDS:
        found = shown(kind) if "kind" in data else "nothing"
        word = kind if isinstance(kind, str) else ""
        kind_violation = (
            NotAChoice(tuple(DOCUMENT_KINDS)) if "kind" in data else MissingField(" or ".join(DOCUMENT_KINDS))
        )
        problems.add(origin, (*prefix, "kind"), found, kind_violation, word=word)
        if data.get("apiVersion") != API_VERSION:
            found = shown(data["apiVersion"]) if "apiVersion" in data else "nothing"
            more = (
                "; `raftchaos import FILE` translates it" if str(data.get("apiVersion")).startswith(_CHAOS_MESH) else ""
            )
            problems.add(origin, (*prefix, "apiVersion"), found, InvalidValue(API_VERSION + more))
        return None
    model_class = DOCUMENT_KINDS[kind]
    filled, origin = rendered(data, origin, problems, prefix)
    model = fitted(model_class, filled, partial(problems.add, origin), prefix)
    if model is not None:
        for field in ("targetNodes", "safety"):  # elsewhere nothing is as good as absent
            for path in nulls(_inner(filled, "spec").get(field, {}), (*prefix, "spec", field)):
                problems.add(origin, path, shown(None), A_VALUE)
    name = _inner(filled, "metadata").get("name")
    return Document(kind, name if isinstance(name, str) else "", filled, origin, model, prefix, data)


def check_together(documents: Sequence[Document], problems: Problems) -> list[ResolvedOrchestration]:
    """What the documents mean together: the orchestrations that have no problem, in their order."""
    _check_names(documents, problems)
    scenarios: dict[str, tuple[ResolvedFault, ...] | None] = {}
    for document in documents:
        if document.kind == "ChaosScenario":
            faults = _inner(document.data, "spec").get("faults")
            use = Use(document.origin, (*document.prefix, "spec", "faults"), problems)
            scenarios[document.name] = scenario_faults(use, faults) if isinstance(faults, list) else None
    waiting = [document for document in documents if document.kind == "ChaosOrchestration"]
    inners: dict[str, Inner] = {}
    resolved: dict[int, ResolvedOrchestration | None] = {}
    outermost = experiments(documents)
    while waiting:
        names = {document.name for document in waiting}
        ready = [one for one in waiting if names.isdisjoint(names_in(_inner(one.data, "spec")))]
        if not ready:
            path = (*waiting[0].prefix, "spec", "steps")
            problems.add(
                waiting[0].origin, path, "orchestrations that are steps of each other", FieldConflict("an end to that")
            )
            return []
        for one in ready:
            alone = any(one is top for top in outermost)
            found = resolved[id(one)] = _orchestration(one, scenarios, inners, problems, alone=alone)
            inners[one.name] = inner_of(_inner(one.data, "spec"), found)
        waiting = [document for document in waiting if id(document) not in resolved]
    return [found for document in outermost if (found := resolved[id(document)]) is not None]


def experiments(documents: Sequence[Document]) -> list[Document]:
    """The orchestrations that are to be run: those that are no step of another one."""
    inner = {name for document in documents for name in names_in(_inner(document.data, "spec"))}
    return [one for one in documents if one.kind == "ChaosOrchestration" and one.name not in inner]


def documents_used(orchestration: Document, documents: Sequence[Document]) -> list[Document]:
    """The documents that the steps of an orchestration name, and those that these name."""
    spec = _inner(orchestration.data, "spec")
    scenarios = {step.get("scenario") for _, step in entries(spec, "steps")}
    inner = names_in(spec)
    named = [one for one in documents if one.name in (scenarios if one.kind == "ChaosScenario" else inner)]
    more = [other for one in named if one.kind == "ChaosOrchestration" for other in documents_used(one, documents)]
    return list({id(one): one for one in [*named, *more]}.values())


def _check_names(documents: Sequence[Document], problems: Problems) -> None:
    seen: dict[tuple[str, str], Document] = {}
    for document in documents:
        path = (*document.prefix, "metadata", "name")
        if document.kind == "ChaosScenario" and document.name in FAULTS:
            problems.add(
                document.origin,
                path,
                f"{document.name}, which is a fault type",
                DuplicateName("a name that no fault has"),
            )
        first = seen.setdefault((document.kind, document.name), document)
        if first is not document and document.name:
            line = first.origin.line((*first.prefix, "metadata", "name"))
            where = first.origin.file if line is None else f"{first.origin.file}:{line}"
            problems.add(
                document.origin,
                path,
                f"{document.name} again (as in {where})",
                DuplicateName("each name once for a kind"),
            )


def _orchestration(
    document: Document, scenarios: Scenarios, inners: Inners, problems: Problems, *, alone: bool
) -> ResolvedOrchestration | None:
    """None if there is a problem. `alone`: it is no step of another one, whose deadline would hold for it."""
    before = len(problems.found)
    spec = _inner(document.data, "spec")
    whole = Use(document.origin, (*document.prefix, "spec"), problems)
    if isinstance(document.data.get("spec"), Mapping):
        _check_either(whole, spec)
    faults = [
        inner_steps(use, step, inners)
        if isinstance(step.get("orchestration"), str)
        else strengths(use, with_pods(step, spec), scenarios)
        for use, step in _named(document, "steps", "a step", problems)
    ]
    if names_in(spec):
        check_number(whole, sum(len(found) for found in faults if found is not None))
    probes = [probe_says(use, probe) for use, probe in _named(document, "steadyState", "a probe", problems)]
    hooks = [probe_says(use, hook) for use, hook in _named(document, "hooks", "a hook", problems)]
    for use, load in _named(document, "load", "a load", problems):
        with_values(use, use.path, load)
    if not isinstance(document.model, ChaosOrchestration) or document.origin.spoiled:
        return None
    if len(problems.found) > before or None in faults or None in (*probes, *hooks):
        return None
    known = [stronger for stronger in faults if stronger is not None]
    resolved = _resolved(document.model, known, [said for said in probes if said is not None], inners)
    called = zip(document.model.spec.hooks, hooks, strict=True)
    resolved = replace(resolved, hooks=tuple(resolved_hook(hook, said) for hook, said in called if said is not None))
    if document.model.spec.explore is not None:
        from raftchaos.model.checking_explore import with_search  # late: commands start faster without it

        if (searching := with_search(whole, document.model.spec, resolved)) is None:
            return None
        resolved = searching
    _check_pulses(document, document.model, known, problems)
    check_pods(whole, document.model.spec, [step.pod_rules for step in resolved.steps])
    if alone and not resolved.one_by_one:  # for a search the deadline is a normal end
        _check_deadline(document, resolved, problems)
    _check_searches(document, resolved, problems)
    _check_rollout(document, resolved, problems)
    if resolved.steps[0].retarget and resolved.mode is CoordinationMode.PEER_TO_PEER:
        found = f"replacements, and {resolved.mode}"
        expected = "another mode: here any node may take the rest of a step"
        problems.add(document.origin, (*whole.path, "retarget"), found, FieldConflict(expected))
    check_conditions(whole, _inner(document.data, "spec"), resolved)
    for index, probe in enumerate(resolved.steady_state[: len(probes)]):
        use = Use(document.origin, (*document.prefix, "spec", "steadyState", index), problems)
        check_thresholds(use, probe, resolved.steps, resolved.recover_within_seconds)
        check_load(use, probe, [load.name for load in resolved.load])
    names = [probe.name for probe in document.model.spec.steady_state]
    for index, assertion in enumerate(resolved.assertions[: len(document.model.spec.assertions)]):
        use = Use(document.origin, (*document.prefix, "spec", "assertions", index), problems)
        check_assertion(use, assertion, resolved, names)
    return None if len(problems.found) > before else resolved


def _named(document: Document, field: str, what: str, problems: Problems) -> Iterator[tuple[Use, Mapping[str, Any]]]:
    """The mappings in a list of the spec, each of which must have a name of its own."""
    first: dict[str, Path] = {}
    for place, entry in entries(_inner(document.data, "spec"), field):
        path = (*document.prefix, "spec", *place)
        yield Use(document.origin, path, problems), entry
        name = entry.get("name")
        if isinstance(name, str) and first.setdefault(name, place) != place:
            found = f"{shown(name)} again (as in {path_text(first[name])})"
            problems.add(document.origin, (*path, "name"), found, DuplicateName(f"each name of {what} once"))


def _check_deadline(document: Document, resolved: ResolvedOrchestration, problems: Problems) -> None:
    """A task that cannot end before its deadline would only ever be cut off."""
    searches = Counter(step.stage.of for step in resolved.steps if step.stage is not None)
    branches: dict[tuple[int, bool], float] = defaultdict(float)  # of a step and its `else` only one takes place
    for index, step in enumerate(resolved.steps):
        # a search of n stages runs at most twice as many of them as n has binary digits
        part = 1.0 if step.stage is None else min(1.0, 2 * (size := searches[step.stage.of]).bit_length() / size)
        branch = (step.when.of, step.when.holds) if step.when else (index, True)
        waits = step.delay_before_seconds + (step.when.wait_seconds if step.when else 0)
        branches[branch] += part * (waits + step.lasts * step.duration_seconds)
    times = [max(branches[of, True], branches[of, False]) for of in {of for of, _ in branches}]
    needed = resolved.iterations * (max(times) if resolved.steps_in_parallel else sum(times))
    if resolved.rollout is not None:
        stages = len(resolved.rollout.stages)
        needed = stages * needed + (stages - 1) * resolved.rollout.hold_seconds
    deadline = resolved.deadline_seconds
    if needed > deadline:
        path = (*document.prefix, "spec", "safety", "deadlineSeconds")
        found = f"{deadline:g}, and steps that take {needed:g} seconds"
        problems.add(
            document.origin, path, found, FieldConflict("a deadline that the steps fit into, or fewer or shorter steps")
        )


def _check_pulses(
    document: Document, model: ChaosOrchestration, found: Sequence[list[Strength]], problems: Problems
) -> None:
    """A fault whose first pulse comes after its step would never be active."""
    places = (place for place, _ in entries(_inner(document.data, "spec"), "steps"))
    for place, (step, stronger, _) in zip(places, with_conditions(model.spec.steps, found), strict=True):
        pulses = [fault.common.pulse for strength in stronger for fault in strength.faults]
        first = max((pulse.initial_delay_seconds for pulse in pulses if pulse), default=0.0)
        if step.orchestration is None and first >= step.duration_seconds:
            told = f"{step.duration_seconds:g}, and a fault that is first active after {first:g} seconds"
            path = (*document.prefix, "spec", *place, "durationSeconds")
            problems.add(
                document.origin, path, told, FieldConflict("a longer step, or less initialDelaySeconds in its pulse")
            )


def _check_searches(document: Document, resolved: ResolvedOrchestration, problems: Problems) -> None:
    path = (*document.prefix, "spec")
    if resolved.steps_in_parallel and any(
        step.get("search") or step.get("ramp") for _, step in entries(_inner(document.data, "spec"), "steps")
    ):
        found = "true, and a step with search or ramp"
        expected = "false: its strengths are tried one after another"
        problems.add(document.origin, (*path, "stepsInParallel"), found, FieldConflict(expected))
    if not any(step.stage is not None for step in resolved.steps):
        return
    if resolved.mode is not CoordinationMode.PARALLEL:
        found = f"{resolved.mode}, and a step that searches"
        expected = "parallel: all targets get the same strength"
        problems.add(document.origin, (*path, "coordinationMode"), found, FieldConflict(expected))
    if not any(Phase.CHAOS in probe.during for probe in resolved.steady_state):
        found = "a step that searches, and no probe that detects when the service breaks"
        problems.add(document.origin, (*path, "steadyState"), found, FieldConflict("at least one probe during chaos"))
    elif not any(Phase.AFTER in probe.during for probe in resolved.steady_state):
        found = "a step that searches, and no probe that tells when the service is ready for the next strength"
        problems.add(document.origin, (*path, "steadyState"), found, FieldConflict("at least one probe during after"))
    if resolved.iterations > 1:
        found = f"{resolved.iterations}, and a step that searches"
        problems.add(document.origin, (*path, "maxIterations"), found, FieldConflict("1: a search is done once"))


def _check_rollout(document: Document, resolved: ResolvedOrchestration, problems: Problems) -> None:
    if resolved.rollout is None:
        return
    searches = any(step.stage is not None for step in resolved.steps)
    asked = any(Phase.CHAOS in probe.during for probe in resolved.steady_state)
    rules = (
        (resolved.mode is CoordinationMode.PARALLEL, str(resolved.mode), "the mode parallel"),
        (not resolved.in_pods, "pods", "nodes as targets"),
        (resolved.iterations == 1, f"maxIterations {resolved.iterations}", "1: each stage is an iteration"),
        (not searches, "a step that searches", "one or the other"),
        (asked, "no probe that detects when the service breaks", "at least one probe of steadyState during chaos"),
    )
    for holds, found, expected in rules:
        if not holds:
            problems.add(
                document.origin,
                (*document.prefix, "spec", "rollout"),
                f"a rollout with {found}",
                FieldConflict(expected),
            )


def _resolved(
    model: ChaosOrchestration, faults: Sequence[list[Strength]], probes: Sequence[Said], inners: Inners
) -> ResolvedOrchestration:
    spec = model.spec
    steps = tuple(
        within(step.name, inners[step.orchestration].steps[place], tuple(spec.safety.disarm), when)
        if step.orchestration is not None
        else ResolvedStep(
            name=step.name if strength.value is None else f"{step.name} {strength.value:g}",
            scenario=step.scenario or ", ".join(fault.type for fault in strength.faults),
            faults=strength.faults,
            duration_seconds=step.duration_seconds,
            delay_before_seconds=step.delay_before_seconds,
            continue_on_failure=step.continue_on_failure,
            retries=1 if step.retries is None else step.retries,
            backoff_seconds=step.backoff,
            disarm=tuple(spec.safety.disarm),
            stage=None
            if step.search is None or strength.value is None
            else Stage(step.name, step.search.parameter, float(strength.value)),
            pod_rules=rules_of(step, spec, model.metadata.namespace or "default"),
            when=when,
        )
        for step, found, when in with_conditions(spec.steps, faults)
        for place, strength in enumerate(found)
    )
    steps = tuple(replace(step, retarget=spec.retarget == "replacements") for step in steps)
    return ResolvedOrchestration(
        name=model.metadata.name,
        mode=CoordinationMode(spec.coordination_mode),
        targets=spec.target_nodes.rule(),
        steps=steps,
        limits=spec.safety.bounds(),
        deadline_seconds=spec.safety.deadline_seconds,
        seed=spec.seed if spec.seed is not None else seed_of_name(model.metadata.name),
        description=spec.description,
        environment=spec.environment or "",
        variables=named_in(steps, spec.variables),
        on_no_targets=OnNoTargets(spec.target_nodes.on_no_targets),
        steady_state=(*map(resolved_probe, spec.steady_state, probes), *spec.safety.probes()),
        recover_within_seconds=spec.recover_within_seconds,
        load=tuple(load.resolved() for load in spec.load),
        assertions=(
            *(one.resolved() for one in spec.assertions),
            *(one for load in spec.load for one in load.asserted()),
        ),
        iterations=spec.max_iterations,
        steps_in_parallel=spec.steps_in_parallel,
        reported=spec.enable_reporting,
        require_approval=spec.safety.require_approval,
        rollout=None if spec.rollout is None else spec.rollout.resolved(),
    )


def _inner(data: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    value = data.get(key)
    return value if isinstance(value, Mapping) else {}


def _check_either(use: Use, spec: Mapping[str, Any]) -> None:
    """That a spec of any form has steps or a search; `use.path` is its own."""
    if spec.get("explore") is not None:
        if "steps" in spec:
            use.tell(
                (*use.path, "steps"),
                "steps beside explore",
                FieldConflict("one of them: a search chooses its own faults"),
            )
        return
    if "steps" not in spec:
        use.tell(
            (*use.path, "steps"), "nothing", MissingField("this field (What is done, one after another), or explore")
        )
    safety = spec.get("safety")
    for word in ("customersPercent", "failedRequestsAtMost"):
        if isinstance(safety, Mapping) and word in safety:
            expected = "explore; the fault of a step is limited by its `sample` or `probability`"
            use.tell((*use.path, "safety", word), "a limit of searches, and steps", FieldConflict(expected))
