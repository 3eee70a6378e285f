"""An experiment as people may see it: with its secrets hidden, see `model.hiding`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from raftchaos.model.api.tasks import FaultView
from raftchaos.model.faults import FAULTS
from raftchaos.model.hiding import HIDDEN, shown
from raftchaos.model.load import LoadParameters
from raftchaos.model.probes import declared as probe_type
from raftchaos.model.proxy_faults import EXPLORE
from raftchaos.model.resolved import ResolvedOrchestration, ResolvedProbe, ResolvedStep
from raftchaos.model.weak_spots import Exploration, Findings
from raftchaos.records.record import from_plain, to_plain


def fault_view(type_: str, parameters: Mapping[str, Any], one_shot: bool = False) -> FaultView:
    """A fault, as the API answers it. What a search explores stands beside its steps."""
    return FaultView(type_, {} if type_ == EXPLORE else _parameters(type_, parameters), one_shot)


def _parameters(type_: str, said: Mapping[str, Any]) -> dict[str, Any]:
    """Of a fault from a package that this machine lacks nobody knows which are secret."""
    if type_ == EXPLORE:
        return {"exploration": to_plain(exploration_for_people(from_plain(said["exploration"], Exploration)))}
    return shown(FAULTS[type_].parameters, said) if type_ in FAULTS else dict.fromkeys(said, HIDDEN)


def experiment_for_people(wanted: ResolvedOrchestration) -> ResolvedOrchestration:
    """The whole experiment."""
    probes = map(_probe, wanted.steady_state)
    hooks = tuple(replace(one, asks=_probe(one.asks)) for one in wanted.hooks)
    loads = (replace(one, sends=load_for_people(one.sends)) for one in wanted.load)
    steps = tuple(map(_step, wanted.steps))
    variables = dict.fromkeys(wanted.variables, HIDDEN)
    wanted = replace(wanted, explore=wanted.explore and exploration_for_people(wanted.explore))
    return replace(wanted, steps=steps, steady_state=tuple(probes), load=tuple(loads), hooks=hooks, variables=variables)


def exploration_for_people(wanted: Exploration) -> Exploration:
    """What a search explores."""
    candidates = (replace(one, parameters=_parameters(one.type, one.parameters)) for one in wanted.candidates)
    return replace(wanted, candidates=tuple(candidates))


def findings_for_people(findings: Findings) -> Findings:
    """What it has found."""
    return replace(findings, memory=b"")


def load_for_people(sends: LoadParameters) -> LoadParameters:
    """What a load sends."""
    return from_plain(shown(LoadParameters, to_plain(sends)), LoadParameters)


def _probe(probe: ResolvedProbe) -> ResolvedProbe:
    return replace(probe, parameters=shown(probe_type(probe.type).parameters, probe.parameters))


def _step(step: ResolvedStep) -> ResolvedStep:
    faults = (replace(one, parameters=_parameters(one.type, one.parameters)) for one in step.faults)
    return replace(step, faults=tuple(faults))
