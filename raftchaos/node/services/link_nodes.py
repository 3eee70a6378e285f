"""Prefers the nodes on which a link is in use, if an experiment may choose among those that run a service.

A fault on a standby, or a restart of a server that the service does not call, would show nothing. The link is the one
that the experiment's `service` probe watches. If it is not seen anywhere, no node is preferred.
"""

from collections.abc import Collection

from msgspec.structs import replace

from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.results.service_map import ServiceMap
from raftchaos.probes.spec.resolved import ResolvedProbe


def has_choice_of_nodes(experiment: ResolvedOrchestration) -> bool:
    """Return whether an experiment watches a link, and needs only some of the nodes that were found for it."""
    probe = _link_probe(experiment)
    return probe is not None and (len(probe.preferred_nodes) > 1 or _target_count(experiment) is not None)


def with_link_nodes(experiment: ResolvedOrchestration, service_map: ServiceMap) -> ResolvedOrchestration:
    """Return the experiment with only those candidates for its targets and probes that are an end of its link."""
    tested = _link_probe(experiment)
    if tested is None:
        return experiment
    clients = _full_names(service_map, tested.watched_service)
    servers = _full_names(service_map, tested.watched_dependency)
    links = [link for link in service_map.links if link.service in clients]
    links = [link for link in links if not servers.isdisjoint({link.dependency, *map(str, link.addresses)})]
    links = [link for link in links if not link.is_idle] or links
    client_nodes = {node for link in links for node in link.nodes}
    if (count := _target_count(experiment)) is not None and experiment.service_nodes is not None:
        targets_server = experiment.services == [tested.watched_dependency]
        ends = {node for link in links for node in link.dependency_nodes} if targets_server else client_nodes
        targets = _prefer(experiment.service_nodes, ends, count)
        if targets_server and count == 1 and set(targets) <= set(_prefer(tested.preferred_nodes, client_nodes, 1)):
            # Each instance may call only the server beside it, and a probe would otherwise avoid the target.
            targets = targets[:1]
            client_nodes = set(targets)
        experiment = replace(experiment, service_nodes=targets)
    probes = [
        replace(probe, preferred_nodes=_prefer(probe.preferred_nodes, client_nodes, 1))
        if probe is tested or probe.calls_loopback
        else probe
        for probe in experiment.steady_state
    ]
    return replace(experiment, steady_state=tuple(probes))


def _link_probe(experiment: ResolvedOrchestration) -> ResolvedProbe | None:
    return next((probe for probe in experiment.tested_probes if probe.watched_dependency), None)


def _target_count(experiment: ResolvedOrchestration) -> int | None:
    """Return how many nodes the experiment needs, if more than that run its services."""
    count = experiment.targets.count
    if count is None or experiment.targets.names or experiment.mode is CoordinationMode.PEER_TO_PEER:
        return None
    return count if len(experiment.service_nodes or ()) > count else None


def _full_names(service_map: ServiceMap, name: str | None) -> set[str | None]:
    return {name, *(service.name for service in service_map.services_named(name or ""))}


def _prefer(candidates: tuple[str, ...], preferred: Collection[str], count: int) -> tuple[str, ...]:
    narrowed = tuple(node for node in candidates if node in preferred)
    return narrowed if len(narrowed) >= count else candidates
