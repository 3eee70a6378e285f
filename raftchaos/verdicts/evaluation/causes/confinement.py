"""Decide whether the faults of one experiment could have reached the service of another.

A single task does not know which service calls which. A fault is therefore assumed to reach every service, unless it
is *confined*: it acts only inside Kubernetes pods, and uses up nothing that those pods share with their neighbors. A
confined fault reaches the services in the namespaces of its pods, because namespaces are how Kubernetes separates
applications.

The service of an experiment is taken to live in the namespaces that the experiment names: those of its target pods,
and those that its probes and loads address.
"""

from collections.abc import Collection, Iterator

from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.spec.registry import traits_of
from raftchaos.probes.catalog.base import find_hosts


def confining_namespaces(experiment: ResolvedOrchestration) -> tuple[str, ...]:
    """Return the sorted namespaces outside of which an experiment's faults cannot act, or () if there are none."""
    if not all(traits_of(fault.type).stays_in_pods for step in experiment.steps for fault in step.faults):
        return ()
    return _target_namespaces(experiment)


def could_reach(confined_to: Collection[str], experiment: ResolvedOrchestration) -> bool:
    """Return whether the faults of another experiment could reach the service of `experiment`.

    Args:
        confined_to: The `confining_namespaces` of the other experiment.
    """
    target_namespaces = _target_namespaces(experiment)
    if not confined_to or not target_namespaces:
        return True
    return not {*target_namespaces, *_addressed_namespaces(experiment)}.isdisjoint(confined_to)


def _target_namespaces(experiment: ResolvedOrchestration) -> tuple[str, ...]:
    """Return the sorted namespaces of an experiment's target pods, or () if any of its steps targets nodes."""
    if not all(step.pod_rules for step in experiment.steps):
        return ()
    return tuple(sorted({rule.namespace for step in experiment.steps for rule in step.pod_rules}))


def _addressed_namespaces(experiment: ResolvedOrchestration) -> Iterator[str]:
    """Yield the names by which an experiment's probes and loads might refer to namespaces."""
    hosts: list[str] = []
    for probe in experiment.steady_state:
        yield str(probe.parameters.get("namespace", ""))
        hosts += find_hosts(probe.traits.parameters, probe.parameters)
    for load in experiment.load:
        hosts += find_hosts(type(load.parameters), load.parameters.to_document())
    for host in hosts:
        # The cluster's DNS has the names SERVICE.NAMESPACE and POD.SERVICE.NAMESPACE, optionally followed by `.svc`.
        _, *parent_domains = host.lower().partition(".svc.")[0].split(".")
        yield from parent_domains
