"""Checks `spec.explore`, and makes of it one step, and a steady state that does not see who takes part."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, Final

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.model.checking_faults import Use, scenario_faults
from raftchaos.model.checking_probes import shortest_stage
from raftchaos.model.documents import OrchestrationSpec
from raftchaos.model.explore_document import DEFAULT_FAULTS, DrawnFault, Explore
from raftchaos.model.faults import FAULTS
from raftchaos.model.fitting import read
from raftchaos.model.one_by_one import SET_SECONDS, sets_of, step_of
from raftchaos.model.probes import health, traffic
from raftchaos.model.problems import Path, shown
from raftchaos.model.proxy_faults import EXPLORE
from raftchaos.model.proxy_faults.explore import validate_candidate
from raftchaos.model.resolved import Phase, ResolvedFault, ResolvedOrchestration, ResolvedProbe, ResolvedStep
from raftchaos.model.safety import CUSTOMERS_PERCENT, FAILED_REQUESTS
from raftchaos.model.violations import DuplicateName, FieldConflict, SizeLimitExceeded, UnknownReference
from raftchaos.model.weak_spots import NO_HEADER, Candidate, Exploration, Faults
from raftchaos.records.record import pack, to_plain

STEP: Final = "search"
"""The name of its step."""
_OTHERS: Final = "other customers"  # the probe that is added
_ERROR_SHARE: Final = 0.01
_LOOK: Final = 90.0  # seconds after which a look ends, however few requests it has seen
_SHORTEST: Final = 20.0  # seconds; it takes half of them to know the endpoints
_ROOM: Final = limits.CONTROL_FRAME * 3 // 4  # each proxy is told the whole search, and all of a node in one frame


def with_search(use: Use, spec: OrchestrationSpec, wanted: ResolvedOrchestration) -> ResolvedOrchestration | None:
    """An orchestration that has no steps yet with the search of its spec, whose path `use` has. None if there is a
    problem."""
    said = spec.explore
    before = len(use.problems.found)
    assert said is not None, "only a search has no steps"
    for path, found, expected in _beside(spec):
        use.tell((*use.path, *path), found, FieldConflict(expected))
    inner = Use(use.origin, (*use.path, "explore"), use.problems)
    _check_proxies(inner, said)
    candidates = _candidates(inner, said)
    if len(use.problems.found) > before:
        return None
    promised = _promised(wanted.steady_state, said.entry)
    percent = spec.safety.customers_percent or (100.0 if spec.load else CUSTOMERS_PERCENT)
    exploration = Exploration(
        entry=said.entry,
        candidates=candidates,
        at_once=said.at_once,
        header=said.identity.lower(),
        known=_known(inner, said, candidates),
        error_share=promised["errorShareBelow"],
        late_ms=promised.get("latency", {}).get("belowMs"),
        error_texts=tuple(said.error_texts),
        customers_share=percent / 100,
        failures_at_most=spec.safety.failed_requests_at_most or FAILED_REQUESTS,
        look_only=said.look_only,
    )
    if exploration.one_by_one and len(candidates) <= limits.EXPLORE_FAULTS:
        return _one_by_one(inner, spec, wanted, exploration, promised) if len(use.problems.found) == before else None
    if len(candidates) > limits.EXPLORE_FAULTS or len(pack(exploration)) * (len(said.proxies) + 1) > _ROOM:
        found = f"{len(candidates)} faults at {len(said.proxies)} proxies, which is too large a search"
        use.tell(inner.path, found, SizeLimitExceeded("fewer proxies or faults, or shorter parameters"))
    if len(use.problems.found) > before:
        return None
    seconds = min(wanted.deadline_seconds, _LOOK) if said.look_only else wanted.deadline_seconds
    step = ResolvedStep(
        STEP,
        EXPLORE,
        (ResolvedFault(EXPLORE, {"exploration": to_plain(exploration)}),),
        seconds,
        retries=limits.STEP_RETRIES,
        disarm=tuple(spec.safety.disarm),
    )
    wanted = replace(wanted, explore=exploration, steps=(step,), deadline_seconds=seconds)
    if said.look_only:
        return replace(wanted, steady_state=(), assertions=(), hooks=())
    return replace(wanted, steady_state=_of_the_others(wanted.steady_state, exploration, promised))


def _one_by_one(
    use: Use,
    spec: OrchestrationSpec,
    wanted: ResolvedOrchestration,
    exploration: Exploration,
    promised: Mapping[str, Any],
) -> ResolvedOrchestration | None:
    """A step for each set, and a steady state that sees the customers during all of them."""
    assert spec.explore is not None
    sets = list(islice(sets_of(exploration), limits.STEPS + 1))
    if not 0 < len(sets) <= limits.STEPS:
        found = f"more than {limits.STEPS} sets of faults to try one after another"
        expected = "fewer proxies or faults, a lower atOnce, or a header that services pass on as identity"
        if sets:
            use.tell(use.path, found, SizeLimitExceeded(expected))
        else:
            use.tell(use.path, "only known faults", FieldConflict("at least one fault to try"))
        return None
    probes = wanted.steady_state
    at_entry = (
        one for one in probes if one.type == traffic.PROBE.type and one.parameters.get("proxy") == exploration.entry
    )
    if all(Phase.CHAOS not in one.during for one in at_entry):
        probes = (*probes, _at_entry("customers", probes, exploration, promised))
    needed = max(shortest_stage(one) for one in probes if Phase.CHAOS in one.during)
    seconds = spec.explore.duration_seconds or max(SET_SECONDS, needed)
    if seconds < needed:
        found = f"{seconds:g}: too short to show what the service survives"
        use.tell(
            (*use.path, "durationSeconds"),
            found,
            FieldConflict(f"at least {needed:g}, or probes with fewer hiccupSeconds"),
        )
        return None
    candidates = tuple(replace(one, everybody=False) for one in exploration.candidates)  # these do not take turns
    exploration = replace(exploration, candidates=candidates, customers_share=1.0)
    steps = tuple(step_of(exploration, faults, seconds, tuple(spec.safety.disarm)) for faults in sets)
    return replace(wanted, explore=exploration, steps=steps, steady_state=probes)


def _beside(spec: OrchestrationSpec) -> Iterator[tuple[Path, str, str]]:
    """What a document says that a search cannot do: where, what was found, and what is expected."""
    nodes = spec.target_nodes
    safety = spec.safety
    rules: tuple[tuple[object, Path, str, str], ...] = (
        (spec.target_pods, ("targetPods",), "pods", "nodes, whose proxies stand before the pods"),
        (spec.target_services, ("targetServices",), "services", "nodes, whose proxies stand before the services"),
        (spec.rollout, ("rollout",), "a rollout", "one or the other; safety.customersPercent limits a search"),
        (spec.max_iterations > 1, ("maxIterations",), f"{spec.max_iterations}", "1; `schedule` repeats a search"),
        (
            spec.coordination_mode != "parallel",
            ("coordinationMode",),
            spec.coordination_mode,
            "parallel: a request meets the proxies of all nodes",
        ),
        (spec.steps_in_parallel, ("stepsInParallel",), "true", "false: a search has no steps"),
        (spec.retarget != "never", ("retarget",), spec.retarget, "never: a search is done to proxies"),
        (
            nodes.count or nodes.percent,
            ("targetNodes",),
            "a part of the nodes",
            "names or selector; of these all take part that have one of the proxies",
        ),
        (
            safety.abort_on_health_below,
            ("safety", "abortOnHealthBelow"),
            "the health of nodes",
            "a probe of the entry's traffic: health also counts the requests that take part",
        ),
        (
            safety.deadline_seconds > limits.STEP_DURATION,
            ("safety", "deadlineSeconds"),
            f"{safety.deadline_seconds:g}",
            f"at most {limits.STEP_DURATION:g}, a day",
        ),
    )
    yield from ((path, f"{found}, and a search", expected) for wrong, path, found, expected in rules if wrong)
    assert spec.explore is not None
    said = spec.explore
    if said.identity.lower() == NO_HEADER:
        header_rules: tuple[tuple[object, Path, str], ...] = (
            ((safety.customers_percent or 100) < 100, ("safety", "customersPercent"), "100: all get the same faults"),
            (said.error_texts, ("explore", "errorTexts"), "a probe of the type http with expect.body"),
            (said.look_only, ("explore", "lookOnly"), "a header to look for"),
        )
        yield from (
            (path, "this field, and identity: none", expected) for wrong, path, expected in header_rules if wrong
        )
        return
    if safety.deadline_seconds < _SHORTEST:
        found = f"{safety.deadline_seconds:g}: too short for any search"
        yield ("safety", "deadlineSeconds"), found, f"at least {_SHORTEST:g}; most need some minutes"
    if said.duration_seconds is not None:
        yield ("explore", "durationSeconds"), "a duration, and a header", "identity: none, or safety.deadlineSeconds"
    for index, probe in enumerate(spec.steady_state):
        if probe.during == ["chaos"] and _sees_participants(probe.type, probe.parameters, probe.expect, spec.explore):
            found = "chaos alone, and a probe that also counts the requests that take part"
            yield ("steadyState", index, "during"), found, "before or after, or errors and latency at the entry"


def _check_proxies(use: Use, said: Explore) -> None:
    if said.entry in said.proxies:
        path = (*use.path, "proxies", said.proxies.index(said.entry))
        use.tell(
            path, f"{said.entry}, which is the entry", FieldConflict("only the proxies of what the service depends on")
        )
    lists: list[tuple[Path, list[str]]] = [(("everybody",), said.everybody)]
    lists += [(("faults", index, "proxies"), fault.proxies) for index, fault in enumerate(said.faults)]
    for path, names in lists:
        for index, name in enumerate(names):
            if name not in said.proxies:
                violation = UnknownReference(tuple(said.proxies), "a name in explore.proxies")
                use.tell((*use.path, *path, index), shown(name), violation, word=name)


def _candidates(use: Use, said: Explore) -> tuple[Candidate, ...]:
    """Proxy by proxy, each kind of fault."""
    kinds = said.faults or DEFAULT_FAULTS
    path = (*use.path, "faults")
    written = [{"type": kind.type, "parameters": kind.parameters} for kind in kinds]
    faults = scenario_faults(Use(use.origin, path, use.problems), written)
    if faults is None:
        return ()
    for index, (kind, fault) in enumerate(zip(kinds, faults, strict=True)):
        if kind.name in [other.name for other in kinds[:index]]:
            use.tell((*path, index, "name"), f"{shown(kind.name)} again", DuplicateName("each name of a fault once"))
        everybody = said.identity.lower() == NO_HEADER or set(kind.proxies or said.proxies) <= set(said.everybody)
        if violation := validate_candidate(fault.type, fault.parameters, is_global=everybody):
            use.tell((*path, index), f"the fault {kind.name} of the type {fault.type}", violation)
    for index, proxy in enumerate(said.proxies):
        if all(kind.proxies and proxy not in kind.proxies for kind in kinds):
            use.tell(
                (*use.path, "proxies", index), f"{proxy}, which gets no fault", FieldConflict("a fault for each proxy")
            )
    return tuple(
        _candidate(proxy, kind, fault, everybody=proxy in said.everybody)
        for proxy in said.proxies
        for kind, fault in zip(kinds, faults, strict=True)
        if proxy in (kind.proxies or said.proxies)
    )


def _candidate(proxy: str, kind: DrawnFault, fault: ResolvedFault, *, everybody: bool) -> Candidate:
    if everybody and fault.type == "http_error":  # most of them do not speak HTTP
        fault = ResolvedFault("reset_peer", {})
    complete = read(FAULTS[fault.type].parameters, fault.parameters).complete()
    parameters = {word: value for word, value in complete.items() if word != "probability"}
    return Candidate(proxy, kind.name, fault.type, parameters, everybody)


def _known(use: Use, said: Explore, candidates: Sequence[Candidate]) -> tuple[Faults, ...]:
    places = {f"{one.proxy}.{one.name}": place for place, one in enumerate(candidates)}
    found: dict[Faults, None] = {}
    for index, names in enumerate(said.known):
        path = (*use.path, "known", index)
        for inner, name in enumerate(names):
            if name not in places:
                use.tell((*path, inner), shown(name), UnknownReference(tuple(places), "PROXY.FAULT"), word=name)
        faults = tuple(sorted(places[name] for name in names if name in places))
        if len({candidates[place].proxy for place in faults}) < len(faults):
            use.tell(
                path,
                " and ".join(names),
                FieldConflict("at most one fault of each proxy; each weak spot is a list of its own"),
            )
        found[faults] = None
    return tuple(found)


# ---- the steady state


def _promised(probes: Sequence[ResolvedProbe], entry: str) -> dict[str, Any]:
    """`errorShareBelow` and, if there is one, `latency`: as the entry's traffic is to be, else that of a load, else all
    traffic. What is promised of one endpoint, or behind the entry, says nothing about all customers."""
    ranks = [("proxy", entry), ("load", None), (None, None)]
    asked = [probe for probe in probes if probe.type == traffic.PROBE.type]
    ordered = [
        probe
        for word, value in ranks
        for probe in asked
        if next(iter(probe.parameters), None) == word and value in (None, probe.parameters.get("proxy"))
    ]
    promised: dict[str, Any] = {"errorShareBelow": _ERROR_SHARE}
    for probe in reversed(ordered):
        promised |= {word: probe.expect[word] for word in ("errorShareBelow", "latency") if word in probe.expect}
    return promised


def _sees_participants(
    type_: str, parameters: Mapping[str, Any], expect: Mapping[str, Any], search: Explore | Exploration | None
) -> bool:
    """Only the entry leaves out the requests that have drawn a fault, and they are missing from its throughput."""
    if type_ != traffic.PROBE.type:
        return type_ == health.PROBE.type
    return search is None or parameters.get("proxy") != search.entry or "requestsPerSecondAbove" in expect


def _of_the_others(
    probes: Sequence[ResolvedProbe], exploration: Exploration, promised: Mapping[str, Any]
) -> tuple[ResolvedProbe, ...]:
    """The probes, with one of the entry's traffic if they have none. Requests that take part are meant to fail, so what
    counts them holds only before and after the search. If all take part, there are no others to watch meanwhile."""
    found = []
    guarded = False
    for probe in probes:
        sees = _sees_participants(probe.type, probe.parameters, probe.expect, exploration)
        guarded |= probe.type == traffic.PROBE.type and not sees
        found.append(_not_meanwhile(probe) if sees else probe)
    if not guarded:
        found.append(_at_entry(_OTHERS, probes, exploration, promised))
    if exploration.customers_share < 1:
        return tuple(found)
    return tuple(_not_meanwhile(probe) if probe.type == traffic.PROBE.type else probe for probe in found)


def _at_entry(
    name: str, probes: Sequence[ResolvedProbe], exploration: Exploration, promised: Mapping[str, Any]
) -> ResolvedProbe:
    """A probe of the entry's traffic, with a name that none of these has."""
    names = {probe.name for probe in probes}
    own = next(one for count in range(len(names) + 1) if (one := name + "'" * count) not in names)
    return ResolvedProbe(own, traffic.PROBE.type, {"proxy": exploration.entry}, dict(promised))


def _not_meanwhile(probe: ResolvedProbe) -> ResolvedProbe:
    return replace(probe, during=tuple(phase for phase in probe.during if phase is not Phase.CHAOS))
