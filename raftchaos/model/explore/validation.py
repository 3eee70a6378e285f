"""Validation of `spec.explore`, and its translation into steps and a steady state.

An *exploration*, or *search*, looks for *weak spots*: minimal sets of faults that break a service. The *steady state*
is the list of probes that a healthy service passes. A *candidate* is one kind of fault at one proxy, and a *fault set*
is a combination of candidates. A *global fault* affects all requests, and is used at the proxies listed in
`explore.everybody`.

An exploration becomes a single step with the fault `explore`. The *entry* is the proxy in front of the
service. During that step, it selects the requests that get faults, which are called *participants*. Participants are
expected to fail, so the steady state is adjusted to watch only the other requests during the search.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.model.explore.findings import Candidate, Exploration, FaultSet
from raftchaos.model.explore.spec import DEFAULT_FAULTS, Explore, ExploreFault
from raftchaos.model.faults.catalog import FAULTS
from raftchaos.model.faults.proxy import EXPLORE
from raftchaos.model.faults.proxy.explore import validate_candidate
from raftchaos.model.probes import health, traffic
from raftchaos.model.schema.errors import Path, format_value
from raftchaos.model.schema.validator import parse_model_or_raise
from raftchaos.model.schema.violations import DuplicateName, FieldConflict, SizeLimitExceeded, UnknownReference
from raftchaos.model.spec.documents import OrchestrationSpec
from raftchaos.model.spec.safety import DEFAULT_CUSTOMERS_PERCENT, DEFAULT_MAX_FAILED_REQUESTS
from raftchaos.model.state.resolved import ProbePhase, ResolvedFault, ResolvedOrchestration, ResolvedProbe, ResolvedStep
from raftchaos.model.validation.faults import ValidationContext, resolve_fault_list
from raftchaos.records.record import pack, to_plain

EXPLORE_STEP_NAME: Final = "search"
_NON_PARTICIPANTS_PROBE_NAME: Final = "other customers"
_DEFAULT_ERROR_SHARE: Final = 0.01
# The time limit of a dry run (`lookOnly`). The dry run ends by then, even if it sees few requests.
_MAX_LOOK_ONLY_SECONDS: Final = 90.0
# The search spends half of this time discovering the service's endpoints.
_MIN_DEADLINE_SECONDS: Final = 20.0
_MAX_EXPLORATION_BYTES: Final = limits.MAX_CONTROL_FRAME_BYTES * 3 // 4
"""The limit on the combined size of all copies of an `Exploration`.

Each proxy gets a copy, and the copies for all proxies of a node are sent in a single message.
"""


def resolve_exploration(
    context: ValidationContext, spec: OrchestrationSpec, experiment: ResolvedOrchestration
) -> ResolvedOrchestration | None:
    """Return `experiment`, which has no steps yet, with the exploration of `spec` and its steps added.

    If the exploration is invalid, report the problems to `context` and return None. `context.path` must be the location
    of `spec` in the document.
    """
    explore = spec.explore
    initial_problem_count = len(context.problems.recorded)
    assert explore is not None, "only a search has no steps"
    for path, actual, expected in _find_conflicts(spec):
        context.report((*context.path, *path), actual, FieldConflict(expected))
    explore_context = ValidationContext(context.origin, (*context.path, "explore"), context.problems)
    _check_proxies(explore_context, explore)
    candidates = _resolve_candidates(explore_context, explore)
    if len(context.problems.recorded) > initial_problem_count:
        return None
    objectives = _entry_objectives(experiment.steady_state, explore.entry)
    participant_percent = spec.safety.customers_percent or (100.0 if spec.load else DEFAULT_CUSTOMERS_PERCENT)
    exploration = Exploration(
        entry=explore.entry,
        candidates=candidates,
        at_once=explore.at_once,
        header=explore.identity.lower(),
        known=_resolve_known_weak_spots(explore_context, explore, candidates),
        error_share=objectives["errorShareBelow"],
        late_ms=objectives.get("latency", {}).get("belowMs"),
        error_texts=tuple(explore.error_texts),
        customers_share=participant_percent / 100,
        failures_at_most=spec.safety.failed_requests_at_most or DEFAULT_MAX_FAILED_REQUESTS,
        look_only=explore.look_only,
    )
    if (
        len(candidates) > limits.MAX_EXPLORE_FAULTS
        or len(pack(exploration)) * (len(explore.proxies) + 1) > _MAX_EXPLORATION_BYTES
    ):
        actual = f"{len(candidates)} faults at {len(explore.proxies)} proxies, which is too large a search"
        context.report(
            explore_context.path, actual, SizeLimitExceeded("fewer proxies or faults, or shorter parameters")
        )
    if len(context.problems.recorded) > initial_problem_count:
        return None
    duration_seconds = (
        min(experiment.deadline_seconds, _MAX_LOOK_ONLY_SECONDS) if explore.look_only else experiment.deadline_seconds
    )
    step = ResolvedStep(
        EXPLORE_STEP_NAME,
        EXPLORE,
        (ResolvedFault(EXPLORE, {"exploration": to_plain(exploration)}),),
        duration_seconds,
        retries=limits.MAX_STEP_RETRIES,
        disarmed_safety_nets=tuple(spec.safety.disarm),
    )
    experiment = replace(experiment, explore=exploration, steps=(step,), deadline_seconds=duration_seconds)
    if explore.look_only:
        return replace(experiment, steady_state=(), assertions=(), hooks=())
    return replace(experiment, steady_state=_exclude_participants(experiment.steady_state, exploration, objectives))


def _find_conflicts(spec: OrchestrationSpec) -> Iterator[tuple[Path, str, str]]:
    """Yield (path, actual, expected) for each setting that is incompatible with an exploration."""
    nodes = spec.target_nodes
    safety = spec.safety
    rules: tuple[tuple[object, Path, str, str], ...] = (
        (spec.target_pods, ("targetPods",), "pods", "nodes, whose proxies are in front of the pods"),
        (spec.target_services, ("targetServices",), "services", "nodes, whose proxies are in front of the services"),
        (spec.rollout, ("rollout",), "a rollout", "no rollout; use safety.customersPercent to limit a search"),
        (spec.max_iterations > 1, ("maxIterations",), f"{spec.max_iterations}", "1; use `schedule` to repeat a search"),
        (
            spec.coordination_mode != "parallel",
            ("coordinationMode",),
            spec.coordination_mode,
            "parallel, because a request may pass through the proxies of any node",
        ),
        (
            any(load.command is not None for load in spec.load),
            ("load",),
            "a load of jobs",
            "loads that send requests to the entry proxy; for a worker, use steps or `raftchaos scan --enqueue`",
        ),
        (spec.steps_in_parallel, ("stepsInParallel",), "true", "false: a search has no steps"),
        (spec.retarget != "never", ("retarget",), spec.retarget, "never, because a search targets proxies"),
        (
            nodes.count or nodes.percent,
            ("targetNodes",),
            "a count or percentage of nodes",
            "names or selector; every matching node with one of the proxies takes part",
        ),
        (
            safety.abort_on_health_below,
            ("safety", "abortOnHealthBelow"),
            "a limit on the health score of nodes",
            "a probe of the entry's traffic: the health score also counts requests with injected faults",
        ),
        (
            safety.deadline_seconds > limits.MAX_STEP_DURATION,
            ("safety", "deadlineSeconds"),
            f"{safety.deadline_seconds:g}",
            f"at most {limits.MAX_STEP_DURATION:g}, a day",
        ),
    )
    yield from (
        (path, f"{actual} together with `explore`", expected)
        for is_violated, path, actual, expected in rules
        if is_violated
    )
    assert spec.explore is not None
    if safety.deadline_seconds < _MIN_DEADLINE_SECONDS:
        actual = f"{safety.deadline_seconds:g}: too short for any search"
        yield (
            ("safety", "deadlineSeconds"),
            actual,
            f"at least {_MIN_DEADLINE_SECONDS:g}; most searches need several minutes",
        )
    for index, probe in enumerate(spec.steady_state):
        if probe.during == ["chaos"] and _sees_participants(probe.type, probe.parameters, probe.expect, spec.explore):
            actual = "chaos as the only phase of a probe that also counts requests with injected faults"
            yield (
                ("steadyState", index, "during"),
                actual,
                "before or after, or a probe of the errors and latency at the entry proxy",
            )


def _check_proxies(context: ValidationContext, explore: Explore) -> None:
    """Check that `explore.proxies` excludes the entry, and includes every proxy that the other lists name."""
    if explore.entry in explore.proxies:
        path = (*context.path, "proxies", explore.proxies.index(explore.entry))
        context.report(
            path,
            f"{explore.entry}, which is the entry",
            FieldConflict("only the proxies of the service's dependencies"),
        )
    proxy_lists: list[tuple[Path, list[str]]] = [(("everybody",), explore.everybody)]
    proxy_lists += [(("faults", index, "proxies"), fault.proxies) for index, fault in enumerate(explore.faults)]
    for path, names in proxy_lists:
        for index, name in enumerate(names):
            if name not in explore.proxies:
                violation = UnknownReference(tuple(explore.proxies), "a name in explore.proxies")
                context.report((*context.path, *path, index), format_value(name), violation, word=name)


def _resolve_candidates(context: ValidationContext, explore: Explore) -> tuple[Candidate, ...]:
    """Return a candidate for each kind of fault at each proxy, ordered by proxy."""
    fault_specs = explore.faults or DEFAULT_FAULTS
    path = (*context.path, "faults")
    raw_faults = [{"type": fault_spec.type, "parameters": fault_spec.parameters} for fault_spec in fault_specs]
    faults = resolve_fault_list(ValidationContext(context.origin, path, context.problems), raw_faults)
    if faults is None:
        return ()
    for index, (fault_spec, fault) in enumerate(zip(fault_specs, faults, strict=True)):
        if fault_spec.name in [other.name for other in fault_specs[:index]]:
            context.report(
                (*path, index, "name"),
                f"{format_value(fault_spec.name)} again",
                DuplicateName("a unique name for each fault"),
            )
        proxies = set(fault_spec.proxies or explore.proxies)
        is_global = proxies <= set(explore.everybody)
        if violation := validate_candidate(fault.type, fault.parameters, is_global=is_global):
            context.report((*path, index), f"the fault {fault_spec.name} of the type {fault.type}", violation)
    for index, proxy in enumerate(explore.proxies):
        if all(fault_spec.proxies and proxy not in fault_spec.proxies for fault_spec in fault_specs):
            context.report(
                (*context.path, "proxies", index),
                f"{proxy}, which gets no fault",
                FieldConflict("a fault for each proxy"),
            )
    return tuple(
        _build_candidate(proxy, fault_spec, fault, is_global=proxy in explore.everybody)
        for proxy in explore.proxies
        for fault_spec, fault in zip(fault_specs, faults, strict=True)
        if proxy in (fault_spec.proxies or explore.proxies)
    )


def _build_candidate(proxy: str, kind: ExploreFault, fault: ResolvedFault, *, is_global: bool) -> Candidate:
    # A global `http_error` is replaced by a connection reset, because most proxies with global faults do not carry
    # HTTP.
    if is_global and fault.type == "http_error":
        fault = ResolvedFault("reset_peer", {})
    complete_parameters = parse_model_or_raise(FAULTS[fault.type].parameters, fault.parameters).to_document()
    parameters = {key: value for key, value in complete_parameters.items() if key != "probability"}
    return Candidate(proxy, kind.name, fault.type, parameters, is_global)


def _resolve_known_weak_spots(
    context: ValidationContext, explore: Explore, candidates: Sequence[Candidate]
) -> tuple[FaultSet, ...]:
    """Convert the weak spots that the user accepts (`explore.known`) from `PROXY.FAULT` names to fault sets."""
    indexes_by_name = {
        f"{candidate.proxy}.{candidate.name}": fault_index for fault_index, candidate in enumerate(candidates)
    }
    fault_sets: dict[FaultSet, None] = {}
    for index, names in enumerate(explore.known):
        path = (*context.path, "known", index)
        for position, name in enumerate(names):
            if name not in indexes_by_name:
                context.report(
                    (*path, position),
                    format_value(name),
                    UnknownReference(tuple(indexes_by_name), "PROXY.FAULT"),
                    word=name,
                )
        faults = tuple(sorted(indexes_by_name[name] for name in names if name in indexes_by_name))
        if len({candidates[fault_index].proxy for fault_index in faults}) < len(faults):
            context.report(
                path,
                " and ".join(names),
                FieldConflict("at most one fault per proxy; write each weak spot as a separate list"),
            )
        fault_sets[faults] = None
    return tuple(fault_sets)


# The steady state of an exploration


def _entry_objectives(probes: Sequence[ResolvedProbe], entry: str) -> dict[str, Any]:
    """Return the objectives for requests at the entry: `errorShareBelow` and, if a probe sets it, `latency`.

    The objectives are taken from the traffic probes. Probes of the entry have the highest precedence, followed by
    probes of a generated load, and then by probes of all traffic. Probes of a single endpoint or of a proxy behind the
    entry are ignored, because they cover only some of the requests.
    """
    # A traffic probe has at most one parameter. Each pair is that parameter's name and its required value. A name of
    # None stands for a probe without parameters, and a value of None accepts any value.
    precedence = [("proxy", entry), ("load", None), (None, None)]
    traffic_probes = [probe for probe in probes if probe.type == traffic.PROBE.type]
    probes_by_precedence = [
        probe
        for key, value in precedence
        for probe in traffic_probes
        if next(iter(probe.parameters), None) == key and value in (None, probe.parameters.get("proxy"))
    ]
    objectives: dict[str, Any] = {"errorShareBelow": _DEFAULT_ERROR_SHARE}
    for probe in reversed(probes_by_precedence):
        objectives |= {key: probe.expect[key] for key in ("errorShareBelow", "latency") if key in probe.expect}
    return objectives


def _sees_participants(
    type_: str, parameters: Mapping[str, Any], expect: Mapping[str, Any], search: Explore | Exploration | None
) -> bool:
    """Return whether a probe's result would be distorted by the participants.

    Health probes and traffic probes count the participants' failures. The exception is a traffic probe of the entry,
    because the entry leaves participants out of its counts. However, leaving them out lowers the measured throughput,
    so a throughput objective is distorted even at the entry.
    """
    if type_ != traffic.PROBE.type:
        return type_ == health.PROBE.type
    return search is None or parameters.get("proxy") != search.entry or "requestsPerSecondAbove" in expect


def _exclude_participants(
    probes: Sequence[ResolvedProbe], exploration: Exploration, objectives: Mapping[str, Any]
) -> tuple[ResolvedProbe, ...]:
    """Adjust the probes so that only non-participants are watched during the exploration.

    Participants are expected to fail, so probes that count participants apply only before and after the faults. A probe
    of the entry's traffic is added if there is none. If all requests are participants, no traffic probe applies during
    the faults.
    """
    adjusted_probes = []
    has_entry_probe = False
    for probe in probes:
        sees_participants = _sees_participants(probe.type, probe.parameters, probe.expect, exploration)
        has_entry_probe |= probe.type == traffic.PROBE.type and not sees_participants
        adjusted_probes.append(_without_chaos_phase(probe) if sees_participants else probe)
    if not has_entry_probe:
        adjusted_probes.append(_entry_traffic_probe(probes, exploration, objectives))
    if exploration.customers_share < 1:
        return tuple(adjusted_probes)
    return tuple(
        _without_chaos_phase(probe) if probe.type == traffic.PROBE.type else probe for probe in adjusted_probes
    )


def _entry_traffic_probe(
    probes: Sequence[ResolvedProbe], exploration: Exploration, objectives: Mapping[str, Any]
) -> ResolvedProbe:
    """Return a probe of the entry's traffic. Apostrophes are appended to its name until it is unique."""
    name = _NON_PARTICIPANTS_PROBE_NAME
    names = {probe.name for probe in probes}
    while name in names:
        name += "'"
    return ResolvedProbe(name, traffic.PROBE.type, {"proxy": exploration.entry}, dict(objectives))


def _without_chaos_phase(probe: ResolvedProbe) -> ResolvedProbe:
    return replace(probe, during=tuple(phase for phase in probe.during if phase is not ProbePhase.CHAOS))
