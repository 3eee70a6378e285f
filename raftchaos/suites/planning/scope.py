"""The scope of a suite: everything that its faults can harm, and everything on which its verdicts depend.

Two suites with disjoint scopes cannot change each other's results. That is claimed only on evidence, so a suite has no
scope if discovery has not seen one of its services, or if an experiment may reach or measure anything else.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import filterfalse
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.common.network.address import is_loopback
from raftchaos.experiments.cells import FaultKind
from raftchaos.experiments.resolved import ResolvedOrchestration, SafetyLimits
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.faults.spec.registry import traits_of
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.suite_cells import PlannedSource, SuiteCell
from raftchaos.suites.planning.system_programs import is_raftchaos, is_system_program, is_tunnel

_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_PLATFORM_SOCKET: Final = re.compile(r"/(dbus|nscd|sss|containerd|podman)/|/docker\.sock$")
"""The Unix sockets that unrelated services of a host have in common."""

type Scope = frozenset[str]
"""The full names of services and dependencies, and the HOST:PORT of each server that a check calls."""


class _Reach(NamedTuple):
    """What one cell names."""

    harmed: set[str]
    """The services that get a fault or a restart, which their callers may feel too."""
    used: set[str]
    """The dependencies that its faults name, and the services that it watches."""
    servers: set[tuple[str, int]]
    """The hosts and ports that its checks call."""


class _CallGraph(NamedTuple):
    """The neighbors of each service and dependency, by every kind of evidence."""

    dependencies: dict[str, set[str]]
    dependents: dict[str, set[str]]
    """Its callers, and the services that systemd takes down with it."""


def suite_scope(suite: ResolvedSuite, cells: Iterable[SuiteCell], system: SeenSystem) -> Scope | None:
    """Return the scope of a suite with these cells, or None if that may be the whole system."""
    confinement = None if suite.impersonation is None else suite.impersonation.confinement
    if confinement is not None and (confinement.max_nodes or confinement.max_pods):
        return None  # A blast radius counts the faults of all tasks.
    system = system.as_named_by(suite.plan)
    harmed: set[str] = set()
    used: set[str] = set()
    servers = set(_servers([check.url for check in suite.plan.checks]))
    for cell in cells:
        reach = _reach_of(cell)
        if reach is None or cell.definition is None:
            return None
        names = system.within(cell.namespace)
        service = names.full_name(cell.definition.service)
        if service not in system.services:
            return None
        harmed |= {service, *(names.dependency_name(service, name) for name in reach.harmed)}
        used |= {names.dependency_name(service, name) for name in reach.used}
        servers |= reach.servers
    for host, port in servers:
        used |= system.names_of_address(f"{'localhost' if is_loopback(host) else host}:{port}")
        used |= _possible_servers(host, port, system)
    graph = _call_graph(system)
    return frozenset(_closure(_closure(harmed, graph.dependents, system) | used, graph.dependencies, system))


def _possible_servers(host: str, port: int, system: SeenSystem) -> set[str]:
    """Return the service that a check names or, if its host names none, all that may answer it."""
    in_cluster, is_cluster_name, _ = f"{host}.".partition(".svc.")
    name = system.full_name(in_cluster if is_cluster_name else host)
    if name in system.services:
        return {name}
    if named := {seen.name for seen in system.services.values() if name in seen.aliases}:
        return named
    if is_cluster_name:
        namespace = in_cluster.rpartition(".")[2]
        return {other for other in system.services if other.startswith(f"{namespace}/")}
    listeners = (seen for seen in system.services.values() if port in seen.ports)
    return {seen.name for seen in listeners if seen.kind is not ServiceKind.WORKLOAD and not _is_platform(seen)}


def _reach_of(cell: SuiteCell) -> _Reach | None:
    if not isinstance(cell.source, PlannedSource):
        return _reach_of_experiment(cell.source)
    plan, experiment = cell.source
    if plan.objectives:  # A metric may measure any part of the system.
        return None
    dependency = set(filter(None, [experiment.position.dependency]))
    restarted = dependency if experiment.position.fault is FaultKind.RESTART else set()
    return _Reach(restarted, dependency, set(_servers([plan.application, plan.audit_load])))


def _reach_of_experiment(experiment: ResolvedOrchestration) -> _Reach | None:
    faults = [fault for step in experiment.steps for fault in step.faults]
    probes = experiment.steady_state
    is_contained = (
        all(map(_stays_in_service, faults))
        and all(probe.watches_service or probe.sends_requests for probe in probes)
        and not experiment.hooks
        and experiment.limits == SafetyLimits()
    )
    if not is_contained:
        return None
    harmed = {name for fault in faults for name in (fault.common.service, fault.restarted_name, *fault.also_restarted)}
    used = {*(fault.common.called for fault in faults), *(probe.watched_service for probe in probes)}
    requests = [*(probe.parameters for probe in probes), *(load.parameters.to_document() for load in experiment.load)]
    return _Reach(set(filter(None, harmed)), set(filter(None, used)), set(_servers(requests)))


def _stays_in_service(fault: ResolvedFault) -> bool:
    """Return whether a fault acts on one named service, and uses up nothing that its host shares with others."""
    return fault.restarted_name is not None or (
        fault.common.service is not None and traits_of(fault.type).stays_in_pods
    )


def _servers(value: object) -> Iterator[tuple[str, int]]:
    """Yield the host and the port of each URL and each `address` in the plain data of some requests."""
    match value:
        case str() if "://" in value:
            with suppress(ValueError):  # The text of a body may only resemble a URL.
                parts = urlsplit(value)
                if parts.hostname is not None:
                    yield parts.hostname, parts.port or _DEFAULT_PORTS.get(parts.scheme, 0)
        case Mapping():
            for key, item in value.items():
                yield from _servers(f"tcp://{item}" if key == "address" and isinstance(item, str) else item)
        case list() | tuple():
            for item in value:
                yield from _servers(item)


def _call_graph(system: SeenSystem) -> _CallGraph:
    graph = _CallGraph(defaultdict(set), defaultdict(set))
    holders: dict[tuple[str, str], set[str]] = defaultdict(set)
    for name, seen in system.services.items():
        # A server without a peer has the addresses too by which others may know it.
        called = {each for link in seen.links for each in (link.dependency, *link.addresses)}
        for dependency in (*called, *seen.other_calls):
            graph.dependencies[name].add(dependency)
            graph.dependents[dependency].add(name)
        graph.dependents[name].update(seen.bound_services)
        for path in filterfalse(_PLATFORM_SOCKET.search, seen.unix_sockets):
            for node in seen.nodes:
                holders[node, path].add(name)
    for names in holders.values():  # Any of them may be the socket's server.
        for name in names:
            graph.dependencies[name] |= names
            graph.dependents[name] |= names
    return graph


def _closure(names: set[str], neighbors: Mapping[str, set[str]], system: SeenSystem) -> set[str]:
    """Return some names with all that can be reached from them, without passing through the platform."""
    reached = set(names)
    pending = list(names)
    while pending:
        for name in neighbors.get(pending.pop(), ()):
            seen = system.services.get(name)
            if name not in reached and (seen is None or not _is_platform(seen)):
                reached.add(name)
                pending.append(name)
    return reached


def _is_platform(service: SeenService) -> bool:
    """Return whether a service carries no fault to another, like Prometheus, which calls all, or the name server."""
    return is_raftchaos(service) or (is_system_program(service) and not is_tunnel(service))
