"""The public form of an experiment, with a placeholder for each secret value that was inserted into it.

A value that selects something, such as a proxy or a node, stays visible in that place: the cluster lists these names.
"""

from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import replace

from raftchaos.common.concealment import Concealer
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.probes.spec.resolved import ResolvedProbe

_SELECTING_PARAMETERS: Final = ("proxy", "service", "dependency", "externalHost", "namespace", "load")


def placeholder(name: str) -> str:
    """Return the text that stands for the secret with this name."""
    return f"${name}"


def without_secrets(experiment: ResolvedOrchestration) -> ResolvedOrchestration:
    """Return an experiment with a placeholder wherever a secret value occurs. It can be shown, but not run."""
    placeholders = {value: placeholder(name) for name, value in experiment.secrets.items() if value is not None}
    if not placeholders:
        return experiment
    concealer = Concealer(placeholders)
    return replace(
        experiment,
        steps=tuple(_conceal_step(concealer, step) for step in experiment.steps),
        steady_state=tuple(_conceal_probe(concealer, probe) for probe in experiment.steady_state),
        hooks=tuple(replace(hook, action=_conceal_probe(concealer, hook.action)) for hook in experiment.hooks),
        load=tuple(replace(load, parameters=concealer.conceal(load.parameters)) for load in experiment.load),
        variables=concealer.conceal(experiment.variables),
        secrets=dict.fromkeys(experiment.secrets),
    )


def _conceal_step(concealer: Concealer, step: ResolvedStep) -> ResolvedStep:
    faults = (replace(fault, parameters=_conceal_parameters(concealer, fault.parameters)) for fault in step.faults)
    return replace(step, faults=tuple(faults), when=concealer.conceal(step.when))


def _conceal_probe(concealer: Concealer, probe: ResolvedProbe) -> ResolvedProbe:
    parameters = _conceal_parameters(concealer, probe.parameters)
    return replace(probe, parameters=parameters, expect=concealer.conceal(probe.expect))


def _conceal_parameters(concealer: Concealer, parameters: Mapping[str, Any]) -> dict[str, Any]:
    return {
        name: value if name in _SELECTING_PARAMETERS else concealer.conceal(value) for name, value in parameters.items()
    }
