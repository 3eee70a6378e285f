"""Copies of an experiment and its parts with all secrets redacted, for API responses and reports.

`raftchaos.common.schema.secrets` defines how a field is declared secret, and `raftchaos.cluster.state.secrets`
removes the secret values from all other fields.
"""

import re
from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from raftchaos.common.records.record import from_plain, to_plain
from raftchaos.common.schema.secrets import HIDDEN, redact_secrets
from raftchaos.experiments.resolved import ResolvedHook, ResolvedOrchestration
from raftchaos.experiments.secrets import without_secrets
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.probes.catalog import probe_type
from raftchaos.probes.catalog.http_requests import split_origin
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.results.tasks import FaultView


def fault_view(type_: str, parameters: Mapping[str, Any], one_shot: bool = False) -> FaultView:
    """Return a fault as the API shows it, with its secrets redacted.

    `one_shot` marks a fault without a duration, such as killing a process.
    """
    return FaultView(type_, _redact_fault_parameters(type_, parameters), one_shot)


def _redact_fault_parameters(type_: str, parameters: Mapping[str, Any]) -> dict[str, Any]:
    """Redact a fault's parameters. If the fault's plug-in is not installed here, all parameters count as secret."""
    if type_ not in FAULTS:
        return dict.fromkeys(parameters, HIDDEN)
    return redact_secrets(FAULTS[type_].parameters, parameters)


def redact_experiment(experiment: ResolvedOrchestration) -> ResolvedOrchestration:
    """Return a copy of an experiment in which every secret and the value of every variable is redacted."""
    experiment = without_secrets(experiment)
    probes = map(_redact_probe, experiment.steady_state)
    hooks = tuple(replace(hook, action=_redact_probe(hook.action)) for hook in experiment.hooks)
    loads = (replace(load, parameters=redact_load(load.parameters)) for load in experiment.load)
    steps = tuple(map(_redact_step, experiment.steps))
    variables = dict.fromkeys(experiment.variables, HIDDEN)
    return replace(
        experiment, steps=steps, steady_state=tuple(probes), load=tuple(loads), hooks=hooks, variables=variables
    )


def hide_hook_paths(experiment: ResolvedOrchestration) -> ResolvedOrchestration:
    """Return an experiment whose hooks show only the origin of their URLs. The path of a webhook is its credential."""
    return replace(experiment, hooks=tuple(map(_hide_paths, experiment.hooks)))


def _hide_paths(hook: ResolvedHook) -> ResolvedHook:
    parameters = dict(hook.action.parameters)
    url = parameters.get("url", "")
    if re.match("https?://", url, re.IGNORECASE):
        origin, path = split_origin(url)
        parameters["url"] = url if path in ("", "/") else f"{origin}/{HIDDEN}"
    elif "/" in url:  # The origin is the placeholder of a secret.
        parameters["url"] = f"{url.partition('/')[0]}/{HIDDEN}"
    for field in ("login", "sequence"):
        if field in parameters:
            parameters[field] = [{**request, "path": f"/{HIDDEN}"} for request in parameters[field]]
    return replace(hook, action=replace(hook.action, parameters=parameters))


def redact_load(parameters: LoadParameters) -> LoadParameters:
    """Return the parameters of a load with their secrets redacted."""
    return from_plain(redact_secrets(LoadParameters, to_plain(parameters)), LoadParameters)


def _redact_probe(probe: ResolvedProbe) -> ResolvedProbe:
    return replace(probe, parameters=redact_secrets(probe_type(probe.type).parameters, probe.parameters))


def _redact_step(step: ResolvedStep) -> ResolvedStep:
    faults = (
        replace(fault, parameters=_redact_fault_parameters(fault.type, fault.parameters)) for fault in step.faults
    )
    return replace(step, faults=tuple(faults))
