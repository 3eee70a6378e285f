"""An ordinary experiment that shows one weak spot again, and passes once it is fixed."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.errors import NotFound, UsageError
from raftchaos.model.api.report import TaskReport
from raftchaos.model.candidate_faults import CandidateFault, decode_candidate, over_grpc, over_http
from raftchaos.model.documents import API_VERSION, OrchestrationSpec
from raftchaos.model.hiding import HIDDEN
from raftchaos.model.hooks import Hook
from raftchaos.model.load_document import Load
from raftchaos.model.part import Part, fields_of
from raftchaos.model.probes import declared, traffic
from raftchaos.model.proxy_faults.explore import ON_BYTES
from raftchaos.model.resolved import Askers, Phase, ResolvedOrchestration, ResolvedProbe, TargetRule
from raftchaos.model.safety import Safety
from raftchaos.model.steady_state import Probe
from raftchaos.model.targets import TargetNodes
from raftchaos.model.weak_spots import Candidate, Exploration, Reach, WeakSpot
from raftchaos.records.record import to_plain
from raftchaos.report.weak_spots import weak_spots

Json = dict[str, Any]

_SECONDS: Final = 30
"""Of the step: several times the burst of failures that a probe tolerates."""


class Regression(NamedTuple):
    """The experiment of a weak spot."""

    remarks: list[str]
    """What to know before it is run, a line each."""
    document: Json
    incomplete: bool
    """Reports hide secrets, and it needs some of them."""


def regression(report: TaskReport, number: int) -> Regression:
    """The experiment of the weak spot with this number, from 1: its faults for all requests, with the steady state,
    load, hooks, nodes and safety of the search.

    Raises UsageError if the task was no search, and NotFound if it has no such weak spot, or no node knows it any more.
    """
    task = report.task
    if task.exploration is None:
        raise UsageError(f"the task {task.id} is not a search for weak spots", hint="leave out --experiment")
    found = task.findings.weak_spots if task.findings else ()
    if task.findings is None or not 1 <= number <= len(found):
        has = f"it has found {len(found) or 'none'}"
        raise NotFound(f"{task.id} has no weak spot {number}: {has}", hint=f"see `raftchaos task show {task.id}`")
    if report.experiment is None:
        raise NotFound(
            f"no node has kept the steady state and the load of {task.id}",
            hint="run the search again, without `enableReporting: false`",
        )
    spot, told = found[number - 1], weak_spots(task.exploration, task.findings)[number - 1]
    faults = [task.exploration.candidates[place] for place in spot.faults]
    reach = {one.proxy: one for one in task.findings.reach}
    written = [_fault(one.proxy, fault) for one in faults for fault in _as_injected(one, reach.get(one.proxy))]
    step = {"name": told.name[: limits.NAME].strip(), "durationSeconds": _SECONDS, "faults": written}
    question = f"Does the service survive {' and '.join(map(str, faults))}?"
    spec = _spec(report.experiment, task.exploration, question, step)
    name = re.sub("[^a-z0-9]+", "-", "-and-".join(map(str, faults)).lower())[: limits.NAME].strip("-")
    document = {"apiVersion": API_VERSION, "kind": "ChaosOrchestration", "metadata": {"name": name}, "spec": spec}
    incomplete = HIDDEN in str(spec)
    remarks = [
        f"Weak spot {number} of {task.id}: {told.name} {told.effect}.",
        told.evidence,
        *_cautions(task.exploration, spot),
        *[f"Replace each {HIDDEN} before you run it: reports do not contain secrets."] * incomplete,
    ]
    return Regression([" ".join(line.split()) for line in remarks], _whole_numbers(document), incomplete)


def _cautions(exploration: Exploration, spot: WeakSpot) -> Iterator[str]:
    unlike = "Like" if exploration.one_by_one else "Unlike"
    yield f"{unlike} the search, this injects the faults into all requests, until the steady state breaks."
    if spot.endpoints:
        yield f"If few of them are {spot.endpoints[0]}, send more of those with `load`."
    if exploration.error_texts:
        yield "A probe of traffic does not see `errorTexts`: add a probe of the type http with `expect.body`."


def _spec(search: ResolvedOrchestration, exploration: Exploration, question: str, step: Json) -> Json:
    targets = to_plain(search.targets) | {"onNoTargets": search.on_no_targets.value}
    safety = to_plain(search.limits) | {"requireApproval": search.require_approval}
    loads = [{"name": one.name, **to_plain(one.sends), "from": _nodes(one.sent_by)} for one in search.load]
    hooks = [{"at": [at.value for at in one.at], **_asked(one.asks)} for one in search.hooks]
    spec = {
        "description": question,
        "environment": search.environment or None,
        "targetNodes": _said(TargetNodes, targets) or None,
        "load": [_said(Load, load) for load in loads],
        "steadyState": [_said(Probe, _asked(probe)) for probe in _steady_state(search, exploration)],
        "recoverWithinSeconds": search.recover_within_seconds,
        "steps": [step],
        "hooks": [_said(Hook, hook) for hook in hooks],
        "safety": _said(Safety, safety) or None,
    }
    return _said(OrchestrationSpec, spec)


def _steady_state(search: ResolvedOrchestration, exploration: Exploration) -> Iterator[ResolvedProbe]:
    """A search does not watch the customers that are meant to fail. Here they are what matters: the probes of the entry
    and of loads hold during the faults again, and the entry's promises all that the search took for a failure."""
    promised: Json = {"errorShareBelow": exploration.error_share} if exploration.error_share else {}
    promised |= {"latency": {"belowMs": exploration.late_ms}} if exploration.late_ms else {}
    for probe in search.steady_state:
        at_entry = probe.parameters.get("proxy") == exploration.entry
        if probe.type == traffic.PROBE.type and (at_entry or "load" in probe.parameters):
            during = tuple(phase for phase in Phase if phase in (*probe.during, Phase.CHAOS))
            yield replace(probe, during=during, expect={**promised, **probe.expect} if at_entry else probe.expect)
        elif probe.during:
            yield probe


def _asked(probe: ResolvedProbe) -> Json:
    """A probe or the question of a hook, with the words of documents."""
    kind = declared(probe.type)
    return {
        **to_plain(probe),
        "parameters": _said(kind.parameters, probe.parameters),
        "expect": _said(kind.expect, probe.expect),
        "during": [phase.value for phase in probe.during],
        "from": _nodes(probe.asked_by),
        "timeoutSeconds": probe.timeout_seconds,
    }


def _nodes(rule: Askers | TargetRule) -> Any:
    return rule.value if isinstance(rule, Askers) else to_plain(rule)


def _as_injected(candidate: Candidate, reach: Reach | None) -> list[CandidateFault]:
    """A fault for each protocol that its proxy has carried: outside of a search, none stands for another."""
    fault = decode_candidate(candidate)
    if reach is None or not reach.requests:
        return [fault]
    http = over_http(fault, in_turns=candidate.everybody)
    grpc = over_grpc(fault) if reach.calls and candidate.type not in ON_BYTES else None
    if grpc is None:
        return [http]
    return [http, grpc] if reach.calls < reach.requests else [grpc]


def _fault(proxy: str, fault: CandidateFault) -> Json:
    """Its times and its status stay, also if they are the default."""
    parameters = fault.parameters.complete()
    said = _said(type(fault.parameters), parameters)
    strong = {name: value for name, value in parameters.items() if value and name.endswith(("Ms", "Code"))}
    return {"type": fault.type, "parameters": {"proxy": proxy, **strong, **said}}


def _said(part: type[Part], values: Mapping[str, Any]) -> Json:
    """What a person would write: only the fields of this part, and none that has its default."""
    usual = {field.word: field.default for field in fields_of(part)}
    return {name: value for name, value in values.items() if name in usual and value not in (None, usual[name])}


def _whole_numbers(data: Any) -> Any:
    """With 30 in place of 30.0."""
    if isinstance(data, Mapping):
        return {name: _whole_numbers(value) for name, value in data.items()}
    if isinstance(data, list | tuple):
        return [*map(_whole_numbers, data)]
    return int(data) if isinstance(data, float) and data.is_integer() else data
