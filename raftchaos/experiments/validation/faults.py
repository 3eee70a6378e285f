"""Validation and resolution of the faults in scenarios and steps.

A step names a fault type or a scenario, or lists its faults inline. The step's parameters override those of the
scenario, and the merged parameters are validated against the model class of each fault type.
"""

from collections.abc import Container, Mapping, Sequence
from functools import partial
from typing import Any, Final

from msgspec import Struct

from raftchaos.common import limits
from raftchaos.common.records.record import is_plain
from raftchaos.common.schema.base import document_keys
from raftchaos.common.schema.error_text import format_choices
from raftchaos.common.schema.errors import (
    MISSING_VALUE,
    Origin,
    Path,
    Problems,
    find_null_paths,
    format_value,
    quote_name,
)
from raftchaos.common.schema.fault_type import LOCATION_PARAMETERS
from raftchaos.common.schema.validator import ProblemReporter, parse_model
from raftchaos.common.schema.violations import FieldConflict, InvalidValue, UnknownField, UnknownReference
from raftchaos.experiments.spec.builtin_scenarios import BUILT_IN_SCENARIOS
from raftchaos.experiments.spec.targets import POD_TARGET_FIELDS
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.proxy.catalog import PROXY_FAULTS, proxy_fault_type

ScenarioTable = Mapping[str, tuple[ResolvedFault, ...] | None]
"""The faults of each ChaosScenario, by name. An invalid scenario maps to None; its problems are already reported."""

_POD_FIELD_HINTS: Final = {name: f"`targetPods: {{{name}: …}}`" for name in ("container", "port")}
"""Hints for settings that other tools treat as fault parameters, but that raftchaos expects in `targetPods`."""


class ValidationContext(Struct, frozen=True):
    """The part of a document that is being validated, and the collection that receives its problems."""

    origin: Origin
    path: Path
    problems: Problems

    @property
    def report(self) -> ProblemReporter:
        """A callback that records a problem in this document."""
        return partial(self.problems.add, self.origin)


def resolve_fault_list(
    context: ValidationContext, faults: Sequence[object], *, in_pods: bool = False
) -> tuple[ResolvedFault, ...] | None:
    """Validate the list of faults at `context.path`, in a scenario or a step. Return None if any fault is invalid.

    If `in_pods` is true, the step targets Kubernetes pods, so the faults need not name a target of their own.
    """
    resolved: list[ResolvedFault] = []
    initial_problem_count = len(context.problems.recorded)
    for index, fault in enumerate(faults):
        if not isinstance(fault, Mapping) or not isinstance(fault.get("type"), str):
            continue  # Structural validation reports this.
        path = (*context.path, index)
        type_ = fault["type"]
        parameters = fault.get("parameters", {})
        if type_ not in FAULTS:
            context.problems.add(
                context.origin,
                (*path, "type"),
                f"the unknown fault {quote_name(type_)}",
                UnknownReference(tuple(FAULTS)),
                word=type_,
            )
        elif isinstance(parameters, Mapping):
            non_null_parameters = reject_nulls_and_references(context, (*path, "parameters"), parameters)
            _check_unknown_parameters(context, (*path, "parameters"), non_null_parameters, [type_])
            known_parameters = {
                key: value
                for key, value in non_null_parameters.items()
                if key in document_keys(FAULTS[type_].parameters)
            }
            effective_parameters = (
                FAULTS[type_].parameters.with_pod_defaults(known_parameters) if in_pods else known_parameters
            )
            if (
                _validate_parameters(context, (*path, "parameters"), type_, effective_parameters) is not None
                # Store only the parameters that the document gives. Defaults are added after merging a step's
                # overrides.
                and check_serializable(context, (*path, "parameters"), known_parameters)
            ):
                resolved.append(ResolvedFault(type_, known_parameters))
    has_new_problems = len(context.problems.recorded) > initial_problem_count
    return None if has_new_problems or len(resolved) != len(faults) else tuple(resolved)


def resolve_step_faults(
    context: ValidationContext, step: Mapping[str, Any], scenarios: ScenarioTable
) -> tuple[ResolvedFault, ...] | None:
    """Return the faults of the raw step at `context.path` with complete parameters, or None if it is invalid."""
    scenario_name = step.get("scenario")
    inline_faults = step.get("faults")
    parameters = step.get("parameters", {})
    has_faults = isinstance(inline_faults, list) or (isinstance(scenario_name, str) and scenario_name != "")
    if not has_faults or not isinstance(parameters, Mapping):
        return None  # Structural validation reports this.
    path = (*context.path, "parameters")
    initial_problem_count = len(context.problems.recorded)
    overrides = reject_nulls_and_references(context, path, parameters)
    in_pods = any(step.get(field) for field in POD_TARGET_FIELDS)
    if isinstance(inline_faults, list):
        faults = resolve_fault_list(
            ValidationContext(context.origin, (*context.path, "faults"), context.problems),
            inline_faults,
            in_pods=in_pods,
        )
    else:
        faults = _look_up_scenario(context, str(scenario_name), scenarios)
    if faults is None:
        return None
    _check_unknown_parameters(
        context, path, overrides, [fault.type for fault in faults], _POD_FIELD_HINTS if in_pods else {}
    )
    resolved: list[ResolvedFault] = []
    for fault in faults:
        model_class = FAULTS[fault.type].parameters
        fault_parameters = {key: value for key, value in overrides.items() if key in document_keys(model_class)}
        fault_parameters = model_class.merge(fault.parameters, fault_parameters)
        if in_pods:
            fault_parameters = _adapt_to_pods(context, path, fault.type, fault_parameters)
        elif model_class.requires_pods:
            context.problems.add(
                context.origin,
                context.path,
                f"{fault.type} without target pods",
                FieldConflict("targetPods or targetServices"),
            )
        _check_selection(context, path, fault.type, fault_parameters)
        complete_parameters = _validate_parameters(context, path, fault.type, fault_parameters)
        if complete_parameters is not None and check_serializable(context, path, complete_parameters):
            names_server = any(complete_parameters.get(name) for name in ("dependency", "externalHost"))
            resolved.append(
                ResolvedFault(
                    fault.type,
                    complete_parameters,
                    one_shot=FAULTS[fault.type].kind == "oneShot",
                    is_redirected=fault.type in PROXY_FAULTS and names_server,
                )
            )
    return tuple(resolved) if len(context.problems.recorded) == initial_problem_count else None


def _check_selection(context: ValidationContext, path: Path, type_: str, parameters: Mapping[str, Any]) -> None:
    """Check that a fault names its called end at most once, and that a proxy fault with `service` names it."""
    called_ends = [name for name in ("dependency", "externalHost", "proxy") if name in parameters]
    if len(called_ends) > 1:
        context.problems.add(context.origin, path, " and ".join(called_ends), FieldConflict("only one of them"))
    elif type_ in PROXY_FAULTS and "service" in parameters and called_ends in ([], ["proxy"]):
        expected = FieldConflict("`dependency` or `externalHost`, naming what the service calls")
        context.problems.add(context.origin, (*path, "service"), f"{type_} with only the calling service", expected)


def _adapt_to_pods(context: ValidationContext, path: Path, type_: str, parameters: dict[str, Any]) -> dict[str, Any]:
    """Check that a fault can target pods, and return its parameters with the defaults for pods.

    The parameters must not name a target of their own. If they do not select specific processes, the fault affects all
    processes of the pods.
    """
    model_class = FAULTS[type_].parameters
    if not model_class.supports_pods:
        supported_types = [name for name in FAULTS if FAULTS[name].parameters.supports_pods]
        context.problems.add(
            context.origin,
            context.path,
            f"{type_}, which cannot target pods",
            FieldConflict(format_choices(supported_types)),
        )
    needs_outgoing_calls = type_ in PROXY_FAULTS and not proxy_fault_type(type_).supports_pod_ports
    if needs_outgoing_calls and not (parameters.get("externalHost") or parameters.get("dependency")):
        context.problems.add(
            context.origin,
            path,
            f"{type_} on the ports of pods",
            FieldConflict("`externalHost`, naming a host that the pods call"),
        )
    for name in LOCATION_PARAMETERS:
        if name in parameters:
            expected = _POD_FIELD_HINTS.get(
                name,
                "`externalHost`, naming a host that the pods call" if name == "proxy" else "no such parameter here",
            )
            context.problems.add(
                context.origin, (*path, name), "a target other than the step's pods", FieldConflict(expected)
            )
    return model_class.with_pod_defaults(parameters)


def _look_up_scenario(
    context: ValidationContext, name: str, scenarios: ScenarioTable
) -> tuple[ResolvedFault, ...] | None:
    if name in FAULTS:
        return (ResolvedFault(name, {}),)
    if name in scenarios:
        return scenarios[name]
    if name in BUILT_IN_SCENARIOS:
        return BUILT_IN_SCENARIOS[name]
    valid_names = [*FAULTS, *scenarios, *(built_in for built_in in BUILT_IN_SCENARIOS if built_in not in scenarios)]
    context.problems.add(
        context.origin,
        (*context.path, "scenario"),
        f"the unknown scenario {quote_name(name)}",
        UnknownReference(tuple(valid_names), "a fault type, a built-in scenario or a ChaosScenario in the same files"),
        word=name,
    )
    return None


def _check_unknown_parameters(
    context: ValidationContext,
    path: Path,
    parameters: Mapping[str, Any],
    types: list[str],
    location_hints: Mapping[str, str] = frozendict(),
) -> None:
    """Report parameters that belong to none of the fault types in `types`.

    `location_hints` maps the name of a misplaced parameter to the place in the document where it belongs.
    """
    valid_keys = tuple(dict.fromkeys(name for type_ in types for name in FAULTS[type_].parameters.field_names()))
    for key in parameters:
        if key not in valid_keys:
            actual = f"an unknown parameter of {' and '.join(dict.fromkeys(types))}"
            if key in location_hints:
                context.problems.add(context.origin, (*path, key), actual, UnknownField((), location_hints[key]))
            else:
                context.problems.add(context.origin, (*path, key), actual, UnknownField(valid_keys), word=key)


def _validate_parameters(
    context: ValidationContext, path: Path, type_: str, parameters: Mapping[str, Any]
) -> dict[str, Any] | None:
    """Validate a fault's parameters. Return them with all defaults filled in, or None if they are invalid."""
    model = parse_model(FAULTS[type_].parameters, parameters, context.report, path)
    return None if model is None else model.to_document()


def check_serializable(context: ValidationContext, path: Path, parameters: Mapping[str, Any]) -> bool:
    """Report parameters that the replicated log cannot store. Return True if all of them can be stored.

    Model validation does not cover the parameters of a plug-in or the body of a message, because both are untyped. They
    can therefore contain a number that is not finite or needs more than 64 bits.
    """
    invalid_keys = [key for key, value in parameters.items() if not is_plain({key: value}, limits.MAX_DOCUMENT_DEPTH)]
    for key in invalid_keys:
        context.problems.add(
            context.origin,
            (*path, key),
            "a number that is not finite or needs more than 64 bits",
            InvalidValue("a finite number of at most 64 bits"),
        )
    return not invalid_keys


def reject_nulls_and_references(
    context: ValidationContext,
    path: Path,
    parameters: Mapping[str, Any],
    body_key: str | None = "body",
    secret_keys: Container[str] = ("headers",),
) -> dict[str, Any]:
    """Report parameters that contain a null or a secret reference (`valueFrom`), and return the other parameters.

    A null is rejected because it would otherwise count as an absent field. For example, `hosts:` without a value would
    select every host. Nulls are allowed only inside a message body, which is sent unchanged: in the parameter named by
    `body_key`, and in the `body` of each request of a login or sequence. Secret references are allowed only in the
    parameters named by `secret_keys`.
    """
    accepted_parameters: dict[str, Any] = {}
    for key, value in parameters.items():
        null_paths = [
            null_path
            for null_path in find_null_paths(value, (*path, key))
            if not _is_inside_body(null_path[len(path) :], body_key)
        ]
        if key not in secret_keys and _has_secret_reference(value):
            expected = (
                "a plain value: only the headers, forms and bodies of HTTP requests can refer to a peer's secrets"
            )
            context.problems.add(context.origin, (*path, key), "valueFrom", InvalidValue(expected))
        elif null_paths:
            for null_path in null_paths:
                context.problems.add(context.origin, null_path, format_value(None), MISSING_VALUE)
        else:
            accepted_parameters[key] = value
    return accepted_parameters


def _is_inside_body(relative_path: Path, body_key: str | None) -> bool:
    """Return whether a path, which starts with the name of a parameter, leads to a value within a message body."""
    match relative_path:
        case ("login" | "sequence", int(), "body", _, *_) | ("audit", "beforeRead", int(), "body", _, *_):
            return True
        case (key, _, *_):
            return key == body_key
        case _:
            return False


def _has_secret_reference(value: object) -> bool:
    if isinstance(value, Mapping):
        return "valueFrom" in value or any(map(_has_secret_reference, value.values()))
    return isinstance(value, list) and any(map(_has_secret_reference, value))
