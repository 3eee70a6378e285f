"""Checks the parameters of faults, after those of a step have replaced those of its scenario."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from types import MappingProxyType
from typing import Any, Final

from msgspec import Struct

from raftchaos import limits
from raftchaos.model.faults import FAULTS
from raftchaos.model.fitting import Tell, fitted
from raftchaos.model.parameters import WHERE
from raftchaos.model.part import words_of
from raftchaos.model.problem_text import format_choices
from raftchaos.model.problems import A_VALUE, Origin, Path, Problems, nulls, quote_name, shown
from raftchaos.model.resolved import ResolvedFault
from raftchaos.model.scenarios import BUILT_IN
from raftchaos.model.targets import PODS
from raftchaos.model.violations import FieldConflict, InvalidValue, UnknownField, UnknownReference
from raftchaos.records.record import is_plain

Scenarios = Mapping[str, tuple[ResolvedFault, ...] | None]
"""The scenarios of the files by name; None for one that has problems of its own, which are reported where it is
defined."""

_OF_PODS: Final = {name: f"`targetPods: {{{name}: …}}`" for name in ("container", "port")}
"""What is said with the pods, though other tools have it beside the fault."""


class Use(Struct, frozen=True):
    """A list of faults or a step in a document, and where problems with it are told."""

    origin: Origin
    path: Path
    problems: Problems

    @property
    def tell(self) -> Tell:
        """Takes problems of this document."""
        return partial(self.problems.add, self.origin)


def scenario_faults(use: Use, faults: Sequence[object], *, in_pods: bool = False) -> tuple[ResolvedFault, ...] | None:
    """The faults of a ChaosScenario, or of a step, whose pods say where; `use.path` is that of the list. None if any
    of them has a problem."""
    resolved: list[ResolvedFault] = []
    before = len(use.problems.found)
    for index, fault in enumerate(faults):
        if not isinstance(fault, Mapping) or not isinstance(fault.get("type"), str):
            continue  # told by the check of the document's form
        path = (*use.path, index)
        type_ = fault["type"]
        parameters = fault.get("parameters", {})
        if type_ not in FAULTS:
            use.problems.add(
                use.origin,
                (*path, "type"),
                f"the unknown fault {quote_name(type_)}",
                UnknownReference(tuple(FAULTS)),
                word=type_,
            )
        elif isinstance(parameters, Mapping):
            own = with_values(use, (*path, "parameters"), parameters)
            _unknown_parameters(use, (*path, "parameters"), own, [type_])
            known = {key: value for key, value in own.items() if key in words_of(FAULTS[type_].parameters)}
            whole = FAULTS[type_].parameters.all_inside(known) if in_pods else known
            if (
                _validated(use, (*path, "parameters"), type_, whole) is not None
                # What the author wrote, without defaults, so that a step can still lay its own over it.
                and are_plain(use, (*path, "parameters"), known)
            ):
                resolved.append(ResolvedFault(type_, known))
    return tuple(resolved) if len(use.problems.found) == before and len(resolved) == len(faults) else None


def step_faults(use: Use, step: Mapping[str, Any], scenarios: Scenarios) -> tuple[ResolvedFault, ...] | None:
    """The faults of a step with complete parameters, `use.path` being that of the step. None if there is a problem."""
    name = step.get("scenario")
    inline = step.get("faults")
    parameters = step.get("parameters", {})
    if not (isinstance(inline, list) or (isinstance(name, str) and name)) or not isinstance(parameters, Mapping):
        return None  # told by the check of the document's form
    path = (*use.path, "parameters")
    before = len(use.problems.found)
    own = with_values(use, path, parameters)
    in_pods = any(step.get(name) for name in PODS)
    if isinstance(inline, list):
        faults = scenario_faults(Use(use.origin, (*use.path, "faults"), use.problems), inline, in_pods=in_pods)
    else:
        faults = _look_up(use, str(name), scenarios)
    if faults is None:
        return None
    _unknown_parameters(use, path, own, [fault.type for fault in faults], _OF_PODS if in_pods else {})
    resolved: list[ResolvedFault] = []
    for fault in faults:
        model = FAULTS[fault.type].parameters
        mine = {key: value for key, value in own.items() if key in words_of(model)}
        mine = model.merged(fault.parameters, mine)
        if in_pods:
            mine = _in_pods(use, path, fault.type, mine)
        elif model.only_in_pods:
            use.problems.add(
                use.origin, use.path, f"{fault.type}, and no pods", FieldConflict("targetPods or targetServices")
            )
        elif mine.get("calls"):
            use.problems.add(
                use.origin, (*path, "calls"), "calls, and no pods", FieldConflict("targetPods; on a node, `proxy`")
            )
        complete = _validated(use, path, fault.type, mine)
        if complete is not None and are_plain(use, path, complete):
            resolved.append(ResolvedFault(fault.type, complete, FAULTS[fault.type].kind == "oneShot"))
    return tuple(resolved) if len(use.problems.found) == before else None


def _in_pods(use: Use, path: Path, type_: str, parameters: dict[str, Any]) -> dict[str, Any]:
    """The parameters of a fault that is done to pods. These say where; without a selection all their processes are
    meant."""
    model = FAULTS[type_].parameters
    if not model.in_pods:
        can = [name for name in FAULTS if FAULTS[name].parameters.in_pods]
        use.problems.add(
            use.origin, use.path, f"{type_}, which cannot be done to pods", FieldConflict(format_choices(can))
        )
    if type_ == "tls_handshake" and not parameters.get("calls"):  # the certificates of pods are their own
        use.problems.add(
            use.origin, path, f"{type_} on the ports of pods", FieldConflict("`calls`, a host that they call")
        )
    for name in WHERE:
        if name in parameters:
            expected = _OF_PODS.get(
                name, "`calls`, a host that they call" if name == "proxy" else "no such parameter here"
            )
            use.problems.add(use.origin, (*path, name), "another place than the pods", FieldConflict(expected))
    return model.all_inside(parameters)


def _look_up(use: Use, name: str, scenarios: Scenarios) -> tuple[ResolvedFault, ...] | None:
    if name in FAULTS:
        return (ResolvedFault(name, {}),)
    if name in scenarios:
        return scenarios[name]
    if name in BUILT_IN:
        return BUILT_IN[name]
    known = [*FAULTS, *scenarios, *(built_in for built_in in BUILT_IN if built_in not in scenarios)]
    use.problems.add(
        use.origin,
        (*use.path, "scenario"),
        f"the unknown scenario {quote_name(name)}",
        UnknownReference(tuple(known), "a fault type, a built-in scenario or a ChaosScenario of the same files"),
        word=name,
    )
    return None


def _unknown_parameters(
    use: Use,
    path: Path,
    parameters: Mapping[str, Any],
    types: list[str],
    elsewhere: Mapping[str, str] = MappingProxyType({}),
) -> None:
    """`elsewhere` says where else parameters are written, by their names."""
    known = tuple(dict.fromkeys(name for type_ in types for name in FAULTS[type_].parameters.field_names()))
    for key in parameters:
        if key not in known:
            what = f"an unknown parameter of {' and '.join(dict.fromkeys(types))}"
            if key in elsewhere:
                use.problems.add(use.origin, (*path, key), what, UnknownField((), elsewhere[key]))
            else:
                use.problems.add(use.origin, (*path, key), what, UnknownField(known), word=key)


def _validated(use: Use, path: Path, type_: str, parameters: Mapping[str, Any]) -> dict[str, Any] | None:
    found = fitted(FAULTS[type_].parameters, parameters, use.tell, path)
    return None if found is None else found.complete()


def are_plain(use: Use, path: Path, parameters: Mapping[str, Any]) -> bool:
    """Whether the log can hold these parameters; a plug-in or the body of a message may be given any number."""
    strange = [key for key, value in parameters.items() if not is_plain({key: value}, limits.DOCUMENT_DEPTH)]
    for key in strange:
        use.problems.add(
            use.origin,
            (*path, key),
            "a number that is not finite or needs more than 64 bits",
            InvalidValue("another one"),
        )
    return not strange


def with_values(use: Use, path: Path, parameters: Mapping[str, Any], message: str | None = "body") -> dict[str, Any]:
    """The parameters that have a value. Only headers may refer to one instead. A name with nothing after it is refused:
    `hosts:` would else mean every host. Only what is sent as the `message` may hold anything."""
    plain: dict[str, Any] = {}
    for key, value in parameters.items():
        empties = nulls(value, (*path, key)) if key != message or value is None else ()
        if key != "headers" and _refers(value):
            expected = "a plain value: only headers of probes and hooks can be secrets of a peer"
            use.problems.add(use.origin, (*path, key), "valueFrom", InvalidValue(expected))
        elif places := list(empties):
            for place in places:
                use.problems.add(use.origin, place, shown(None), A_VALUE)
        else:
            plain[key] = value
    return plain


def _refers(value: object) -> bool:
    if isinstance(value, Mapping):
        return "valueFrom" in value or any(map(_refers, value.values()))
    return isinstance(value, list) and any(map(_refers, value))
