"""Prefers the nodes and the pods on which a link is in use, if an experiment may choose among those that run a service.

A fault on a standby, or a restart of a server that the service does not call, would show nothing. The link is the one
that the experiment's `service` probe watches. If it is not seen anywhere, no node is preferred.
"""

from collections.abc import Collection

from msgspec.structs import replace

from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.results.service_map import ServiceLink, ServiceMap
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
    links = _watched_links(tested, service_map)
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


def has_choice_of_pods(experiment: ResolvedOrchestration) -> bool:
    """Return whether an experiment has yet to choose its pods, and expects to leave others of their service alone."""
    has_pods = any(step.pods for step in experiment.steps)
    watches_others = any(watcher.watch_role == "otherInstances" for watcher in experiment.watchers)
    return experiment.targets_pods and watches_others and not has_pods


def find_busy_pods(experiment: ResolvedOrchestration, service_map: ServiceMap) -> frozenset[str]:
    """Return the UIDs of pods that use the watched link. A client that keeps its connection leaves the others idle."""
    links = (link for probe in experiment.tested_probes for link in _watched_links(probe, service_map))
    return frozenset(uid for link in links for uid in link.busy_pod_uids)


def _watched_links(probe: ResolvedProbe, service_map: ServiceMap) -> list[ServiceLink]:
    """Return the links from a probe's service to its dependency, or to any if it names none."""
    clients = _full_names(service_map, probe.watched_service)
    links = [link for link in service_map.links if link.service in clients]
    if probe.watched_dependency is None:
        return links
    servers = _full_names(service_map, probe.watched_dependency)
    return [link for link in links if not servers.isdisjoint({link.dependency, *map(str, link.addresses)})]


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
