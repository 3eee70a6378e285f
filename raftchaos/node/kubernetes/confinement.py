"""Holds the experiments that the leader plans for a Kubernetes user to the rules of that user's own experiments.

The operator checks a handwritten experiment before the cluster gets it. A planned one depends on what runs when it is
due: `shop/web` may turn out to be a Compose service on a host that knows nothing of Kubernetes. So the operator sends
what it has checked as a `Confinement`, and every experiment passes `confine` before its targets are looked up.
"""

from typing import Final

from msgspec.structs import replace

from raftchaos.common.errors import Refused
from raftchaos.experiments.resolved import ResolvedOrchestration

_HINT: Final = "add the cell to the suite's `skip`, or replace it with a handwritten experiment"


def confine(experiment: ResolvedOrchestration) -> ResolvedOrchestration:
    """Return an experiment with the limits of its user's confinement, if there is one.

    Raises:
        Refused: The experiment targets nodes or a namespace for which the user's rights have not been checked.
    """
    confinement = None if experiment.impersonation is None else experiment.impersonation.confinement
    if confinement is None:
        return experiment
    if "" not in confinement.namespaces:
        _check_targets(experiment, confinement.namespaces)
    limits = replace(
        experiment.limits,
        max_nodes=_lower(experiment.limits.max_nodes, confinement.max_nodes),
        max_pods=_lower(experiment.limits.max_pods, confinement.max_pods),
    )
    return replace(experiment, limits=limits)


def _check_targets(experiment: ResolvedOrchestration, namespaces: tuple[str, ...]) -> None:
    scope = f"its ChaosSuite may affect only pods in {', '.join(namespaces)}"
    if not experiment.targets_pods:
        raise Refused(f"{experiment.name} names no workload that discovery has seen, and {scope}", hint=_HINT)
    for rule in (rule for step in experiment.steps for rule in step.pod_rules):
        if rule.namespace not in namespaces:
            raise Refused(f"{experiment.name} targets another namespace, but {scope}", hint=_HINT)


def _lower(first: int | None, second: int | None) -> int | None:
    return min((limit for limit in (first, second) if limit is not None), default=None)
