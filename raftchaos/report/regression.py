"""Generate a regression test for a weak spot: an ordinary experiment that fails until the weak spot is fixed.

A *weak spot* is a minimal set of faults that breaks a service. It is found by a *search*, an experiment that tries
*candidate* faults on selected requests. `Exploration` holds the settings of a search. The search's *entry* is the proxy
in front of the service.

An experiment's *steady state* is the set of health checks (*probes*) that the service must pass, and a *load* is
traffic that raftchaos itself sends.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.errors import NotFound, UsageError
from raftchaos.model.api.report import TaskReport
from raftchaos.model.explore.candidate_faults import CandidateFault, decode_candidate, grpc_equivalent, http_equivalent
from raftchaos.model.explore.findings import Candidate, Exploration, ProxyReach, WeakSpot
from raftchaos.model.faults.proxy.explore import BYTE_STREAM_TYPES
from raftchaos.model.probes import probe_type, traffic
from raftchaos.model.schema.base import SpecModel, document_fields
from raftchaos.model.schema.secrets import HIDDEN
from raftchaos.model.spec.documents import API_VERSION, OrchestrationSpec
from raftchaos.model.spec.hooks import Hook
from raftchaos.model.spec.load import Load
from raftchaos.model.spec.safety import Safety
from raftchaos.model.spec.steady_state import Probe
from raftchaos.model.spec.targets import TargetNodes
from raftchaos.model.state.resolved import ProbePhase, ResolvedOrchestration, ResolvedProbe, SourcePolicy, TargetRule
from raftchaos.records.record import to_plain
from raftchaos.report.weak_spots import describe_weak_spots

Json = dict[str, Any]

_STEP_SECONDS: Final = 30
"""The duration of the generated experiment's only step.

It is several times as long as the burst of failures that a probe tolerates.
"""


class RegressionExperiment(NamedTuple):
    """A generated experiment, with the remarks that accompany it."""

    remarks: list[str]
    """The lines that a user should read before running the experiment."""
    document: Json
    needs_secrets: bool
    """Whether the document has placeholders that the user must replace with secrets. Reports never contain secrets."""


def regression_experiment(report: TaskReport, number: int) -> RegressionExperiment:
    """Return the experiment that reproduces a weak spot.

    The experiment injects the faults of the weak spot into all requests. It keeps the steady state, loads, hooks, nodes
    and safety settings of the search.

    Args:
        report: The report of the search.
        number: The number of the weak spot, starting at 1.

    Raises:
        UsageError: The report does not belong to a search.
        NotFound: The search found no such weak spot, or no node still stores the search's experiment document.
    """
    task = report.task
    if task.is_scan:
        raise UsageError(
            f"the task {task.id} is a scan, whose requests the peer does not know",
            hint="scan again with --save-experiments DIR",
        )
    if task.exploration is None:
        raise UsageError(f"the task {task.id} is not a search for weak spots", hint="leave out --experiment")
    spots = task.findings.weak_spots if task.findings else ()
    if task.findings is None or not 1 <= number <= len(spots):
        detail = f"it has found {len(spots) or 'none'}"
        raise NotFound(f"{task.id} has no weak spot {number}: {detail}", hint=f"see `raftchaos task show {task.id}`")
    if report.experiment is None:
        raise NotFound(
            f"no node has kept the steady state and the load of {task.id}",
            hint="run the search again, without `enableReporting: false`",
        )
    spot = spots[number - 1]
    description = describe_weak_spots(task.exploration, task.findings)[number - 1]
    candidates = [task.exploration.candidates[index] for index in spot.faults]
    reach_by_proxy = {reach.proxy: reach for reach in task.findings.reach}
    fault_documents = [
        _fault_document(candidate.proxy, fault)
        for candidate in candidates
        for fault in _faults_per_protocol(candidate, reach_by_proxy.get(candidate.proxy))
    ]
    step = {
        "name": description.name[: limits.MAX_NAME_LENGTH].strip(),
        "durationSeconds": _STEP_SECONDS,
        "faults": fault_documents,
    }
    question = f"Does the service survive {' and '.join(map(str, candidates))}?"
    spec = _spec(report.experiment, task.exploration, question, step)
    name = re.sub("[^a-z0-9]+", "-", "-and-".join(map(str, candidates)).lower())[: limits.MAX_NAME_LENGTH].strip("-")
    document = {"apiVersion": API_VERSION, "kind": "ChaosOrchestration", "metadata": {"name": name}, "spec": spec}
    needs_secrets = HIDDEN in str(spec)
    remarks = [
        f"Weak spot {number} of {task.id}: {description.name} {description.effect}.",
        description.evidence,
        *_cautions(task.exploration, spot),
    ]
    if needs_secrets:
        remarks.append(f"Replace each {HIDDEN} before you run it: reports do not contain secrets.")
    return RegressionExperiment([" ".join(line.split()) for line in remarks], _with_integers(document), needs_secrets)


def _cautions(exploration: Exploration, spot: WeakSpot) -> Iterator[str]:
    """Yield remarks on how the generated experiment compares with the search."""
    yield "Unlike the search, this injects the faults into all requests, until the steady state breaks."
    if spot.endpoints:
        yield f"If few requests go to {spot.endpoints[0]}, send more with `load`."
    if exploration.error_texts:
        yield "A traffic probe does not check `errorTexts`: add an http probe with `expect.body`."


def _spec(search: ResolvedOrchestration, exploration: Exploration, question: str, step: Json) -> Json:
    targets = to_plain(search.targets) | {"onNoTargets": search.on_no_targets.value}
    safety = to_plain(search.limits) | {"requireApproval": search.require_approval}
    loads = [
        {"name": load.name, **to_plain(load.parameters), "from": _node_selector(load.source_nodes)}
        for load in search.load
    ]
    hooks = [{"at": [event.value for event in hook.at], **_probe_document(hook.action)} for hook in search.hooks]
    spec = {
        "description": question,
        "environment": search.environment or None,
        "targetNodes": _without_defaults(TargetNodes, targets) or None,
        "load": [_without_defaults(Load, load) for load in loads],
        "steadyState": [
            _without_defaults(Probe, _probe_document(probe)) for probe in _steady_state(search, exploration)
        ],
        "recoverWithinSeconds": search.recover_within_seconds,
        "steps": [step],
        "hooks": [_without_defaults(Hook, hook) for hook in hooks],
        "safety": _without_defaults(Safety, safety) or None,
    }
    return _without_defaults(OrchestrationSpec, spec)


def _steady_state(search: ResolvedOrchestration, exploration: Exploration) -> Iterator[ResolvedProbe]:
    """Yield the probes of the search, adjusted so that they cover the requests with faults.

    A search's probes ignore the requests that get faults, but a regression test must check exactly those requests. The
    traffic probes that observe the entry or a load are therefore enabled for the fault phase (`CHAOS`) as well. The
    entry's probe also gets the search's limits on the error rate and on latency. `probe.during` lists the phases in
    which a probe is enabled.
    """
    objectives: Json = {"errorShareBelow": exploration.error_share} if exploration.error_share else {}
    objectives |= {"latency": {"belowMs": exploration.late_ms}} if exploration.late_ms else {}
    for probe in search.steady_state:
        is_entry_probe = probe.parameters.get("proxy") == exploration.entry
        if probe.type == traffic.PROBE.type and (is_entry_probe or "load" in probe.parameters):
            phases = tuple(phase for phase in ProbePhase if phase in (*probe.during, ProbePhase.CHAOS))
            expectations = {**objectives, **probe.expect} if is_entry_probe else probe.expect
            yield replace(probe, during=phases, expect=expectations)
        elif probe.during:
            yield probe


def _probe_document(probe: ResolvedProbe) -> Json:
    """Return a probe, or the request of a hook, in the form that it has in a document."""
    declaration = probe_type(probe.type)
    return {
        **to_plain(probe),
        "parameters": _without_defaults(declaration.parameters, probe.parameters),
        "expect": _without_defaults(declaration.expect, probe.expect),
        "during": [phase.value for phase in probe.during],
        "from": _node_selector(probe.source_nodes),
        "timeoutSeconds": "baseline" if probe.derives_timeout else probe.timeout_seconds,
    }


def _node_selector(rule: SourcePolicy | TargetRule) -> Any:
    return rule.value if isinstance(rule, SourcePolicy) else to_plain(rule)


def _faults_per_protocol(candidate: Candidate, reach: ProxyReach | None) -> list[CandidateFault]:
    """Return a variant of the candidate fault for each protocol (HTTP, gRPC) that its proxy carried.

    A search adapts each fault to the protocol of the request. An ordinary experiment does not, so it needs one variant
    per protocol. `reach` holds the proxy's request counts from the search.
    """
    fault = decode_candidate(candidate)
    if reach is None or not reach.requests:
        return [fault]
    # `candidate.everybody` is true if the search applied this fault to all requests rather than to selected ones.
    http = http_equivalent(fault, is_global=candidate.everybody)
    grpc_request_count = reach.calls
    grpc = grpc_equivalent(fault) if grpc_request_count and candidate.type not in BYTE_STREAM_TYPES else None
    if grpc is None:
        return [http]
    return [http, grpc] if grpc_request_count < reach.requests else [grpc]


def _fault_document(proxy: str, fault: CandidateFault) -> Json:
    """Return a fault in the form that it has in a document.

    Parameters with default values are omitted, except for nonzero durations and status codes.
    """
    parameters = fault.parameters.to_document()
    non_defaults = _without_defaults(type(fault.parameters), parameters)
    durations_and_codes = {name: value for name, value in parameters.items() if value and name.endswith(("Ms", "Code"))}
    return {"type": fault.type, "parameters": {"proxy": proxy, **durations_and_codes, **non_defaults}}


def _without_defaults(model: type[SpecModel], values: Mapping[str, Any]) -> Json:
    """Return the values that a person would write: the fields of the model that differ from their defaults."""
    defaults = {field.key: field.default for field in document_fields(model)}
    return {name: value for name, value in values.items() if name in defaults and value not in (None, defaults[name])}


def _with_integers(data: Any) -> Any:
    """Return the data with whole floats as integers, such as 30 instead of 30.0."""
    if isinstance(data, Mapping):
        return {name: _with_integers(value) for name, value in data.items()}
    if isinstance(data, list | tuple):
        return [*map(_with_integers, data)]
    return int(data) if isinstance(data, float) and data.is_integer() else data
