"""Makes the plan for one service from the user's settings and from what discovery has seen. It does no I/O."""

import json
from collections.abc import Iterable, Mapping
from functools import partial

from msgspec.structs import replace

from raftchaos.client.messages.cluster import NodeView
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.seen_services import SeenLink, SeenService
from raftchaos.experiments.spec.suite import split_command
from raftchaos.experiments.suite_plan import ServiceSettings, SuitePlan
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.suites.planning.audit_load import audit_load
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.selection import Exclusions
from raftchaos.suites.planning.service_plan import STEP_SECONDS, Dependency, ServicePlan
from raftchaos.suites.planning.system_programs import is_system_program
from raftchaos.suites.planning.user_requests import shared_requests
from raftchaos.suites.planning.watched_callers import find_callers


def environments_of(nodes: Iterable[Node | NodeView]) -> dict[str, str]:
    """Return the environment of each node that is restricted to one."""
    return {node.name: node.environment for node in nodes if node.environment}


def plan_service(
    settings: ServiceSettings,
    suite: SuitePlan,
    system: SeenSystem,
    environments: Mapping[str, str],
    exclusions: Exclusions,
) -> ServicePlan:
    """Return the plan for the links of a service that its settings list. `plan_experiments` makes its documents.

    A service or a link that was never seen gets the events that need no knowledge of it.

    Raises:
        UsageError: The audit is invalid.
    """
    system = system.with_host_names([settings])
    name = system.full_name(settings.name)
    settings = _with_full_names(settings, name, system)
    service = system.services.get(name) or _unseen_service(name)
    links = {link.dependency: link for link in service.links}
    listed = sorted(set(settings.dependencies) - {name})
    tested = [dependency for dependency in listed if not exclusions.excludes_link(name, dependency)]
    application = _decode(settings.application)
    audit = _decode(settings.audit)
    bound_services = {bound for each in (name, *tested) for bound in system.bound_to(each)}
    listed_services = {system.full_name(each.name) for each in suite.services or ()}
    dependencies = [
        _dependency(links.get(each) or _unseen_link(service, each, system), settings, system)._replace(
            may_be_disconnected=not exclusions.excludes_outage(name, each)
        )
        for each in tested
    ]
    return ServicePlan(
        service=service,
        dependencies=dependencies,
        application=application,
        objectives=settings.objectives,
        checks=suite.checks,
        shared_requests=shared_requests(name, suite, system, exclusions, environments),
        consents=frozenset((*suite.allow, *settings.allow)),
        instance_parameters=_decode(settings.instance),
        environments=environments,
        step_seconds=max(settings.fault_seconds or 0, STEP_SECONDS),
        audit_load=None if audit is None else audit_load(audit, application),
        outage_seconds=settings.outage_seconds or suite.outage_seconds,
        other_dependencies=frozenset({*links, *listed}.difference(tested)),
        restart_command=_restart_command(settings, name),
        namespace=suite.namespace,
        callers=find_callers(name, system, listed_services, exclusions, suite.watched_namespaces),
        restartable_others=frozenset(filter(exclusions.may_restart, bound_services - {name})),
    )


def _with_full_names(settings: ServiceSettings, service: str, system: SeenSystem) -> ServiceSettings:
    """Return the settings of a service with the full names of its dependencies, in the order of the suite's file."""
    full_name = partial(system.dependency_name, service)
    return replace(
        settings,
        dependencies=tuple(dict.fromkeys(map(full_name, settings.dependencies))),
        optional=tuple(map(full_name, settings.optional)),
        http=tuple(map(full_name, settings.http)),
        dns_names={full_name(key): host_name for key, host_name in settings.dns_names.items()},
        restart_commands={full_name(key): command for key, command in settings.restart_commands.items()},
    )


def _decode(text: str | None) -> dict[str, object] | None:
    return None if text is None else dict(json.loads(text))


def _unseen_service(name: str) -> SeenService:
    return SeenService(name=name, kind=ServiceKind.PROGRAM, nodes=(), seen_day=0)


def _unseen_link(service: SeenService, dependency: str, system: SeenSystem) -> SeenLink:
    """Return a link whose calls no watch has met, with what other callers have shown of its dependency."""
    server = system.services.get(dependency)
    links = (link for caller in sorted(system.callers_of(dependency)) for link in system.links_of(caller))
    other = next((link for link in links if link.dependency == dependency), None)
    return SeenLink(
        dependency=dependency,
        node=min(service.nodes, default=""),
        seen_day=0,
        protocol=None if other is None else other.protocol,
        server_nodes=() if server is None else server.nodes,
    )


def _dependency(link: SeenLink, settings: ServiceSettings, system: SeenSystem) -> Dependency:
    name = link.dependency
    server = system.services.get(name)
    is_declared_http = name in settings.http
    return Dependency(
        name=name,
        protocol="http" if is_declared_http else link.protocol,
        node=link.node,
        is_optional=name in settings.optional,
        speaks_http=is_declared_http or link.speaks_http,
        server_nodes=link.server_nodes,
        has_lasting_connections=link.has_lasting_connections,
        is_idle=link.is_idle,
        kind=None if server is None else server.kind,
        restart_command=_restart_command(settings, name),
        host_name=settings.dns_names.get(name, link.host_name or link.cluster_host_name),
        addresses=link.addresses,
        is_looked_up=link.host_name is not None,
        is_cluster_service=link.cluster_host_name is not None,
        list_index=settings.dependencies.index(name),
        is_system_program=server is not None and is_system_program(server),
        bound_services=system.bound_to(name),
        is_quiet=link.is_quiet,
        is_encrypted=link.is_encrypted,
        instance_count=link.instance_count,
        instance_choice=link.instance_choice,
        name_server_count=link.name_server_count,
    )


def _restart_command(settings: ServiceSettings, name: str) -> tuple[str, ...]:
    return split_command(settings.restart_commands.get(name, "")) or ()
