"""Makes the plan for one running service from a service map and the user's options. It does no I/O."""

import shlex
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from raftchaos.common.errors import NotFound, UsageError
from raftchaos.common.schema.errors import spelling_hint
from raftchaos.common.schema.names import COMMAND_RULE, is_command
from raftchaos.faults.parameters.network_parameters import is_dns_name
from raftchaos.faults.results.service_map import MappedService, ServiceMap
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.planning.service_experiments import can_cut_off_instance, find_dependencies
from raftchaos.suites.planning.service_plan import Dependency, ServicePlan

WATCH_HINT: Final = "send the service some requests meanwhile, or watch for longer with --seconds"


class ServiceOptions(NamedTuple):
    """The user's choices for the experiments of a running service."""

    objectives: Sequence[str] = ()
    optional: Sequence[str] = ()
    """The dependencies without which the service must keep working."""
    http: Sequence[str] = ()
    """The dependencies that speak plain HTTP, whatever discovery has found."""
    consents: frozenset[Consent] = frozenset()
    outage_seconds: int | None = None
    restart_commands: Sequence[tuple[str, str]] = ()
    """The service or the dependencies for which the user has given a restart command, each with that command."""
    host_names: Sequence[tuple[str, str]] = ()
    """The dependencies for which the user has given the name that the service looks up, each with that name."""


def plan_service(
    service_map: ServiceMap, name: str, options: ServiceOptions, environments: Mapping[str, str]
) -> ServicePlan:
    """Return the plan for one service of a map, without an application. `plan_experiments` makes its documents.

    Args:
        name: The service's name, or an alias.
        environments: The environment of each node that is restricted to one.

    Raises:
        NotFound: The service is missing, or has nothing to test.
        UsageError: The name is ambiguous, or an option is invalid or names an unknown dependency.
    """
    service = find_service(service_map, name)
    own_commands = [pair for pair in options.restart_commands if service_map.services_named(pair[0]) == [service]]
    options = options._replace(restart_commands=[pair for pair in options.restart_commands if pair not in own_commands])
    dependencies = _declare(name, find_dependencies(service_map, service), service_map, options)
    if not dependencies and not can_cut_off_instance(service):
        raise NotFound(f"{service.name} called no other server over TCP, so there is nothing to test", hint=WATCH_HINT)
    return ServicePlan(
        service=service,
        dependencies=dependencies,
        has_application=False,
        objectives=list(dict.fromkeys(options.objectives)),
        consents=options.consents,
        outage_seconds=options.outage_seconds,
        environments=environments,
        restart_command=next((_parse_restart_command(text) for _, text in reversed(own_commands)), ()),
    )


def find_service(service_map: ServiceMap, name: str) -> MappedService:
    """Return the service with a name or an alias. Raises `NotFound`, or `UsageError` if there are several."""
    matches = service_map.services_named(name)
    if not matches:
        names = [service.name for service in service_map.services]
        raise NotFound(f"no node has a service named {name!r}", hint=spelling_hint(name, names))
    if len(matches) > 1:
        raise UsageError(
            f"{name!r} stands for several services: {', '.join(service.name for service in matches)}",
            hint="give one of these names",
        )
    return matches[0]


def _declare(
    service_name: str, dependencies: Sequence[Dependency], service_map: ServiceMap, options: ServiceOptions
) -> list[Dependency]:
    """Return the dependencies with what the user has declared about them."""
    by_name = {dependency.name: dependency for dependency in dependencies}

    def find(name: str) -> Dependency:
        full_names = {name, *(service.name for service in service_map.services_named(name))} & by_name.keys()
        if len(full_names) != 1:
            raise UsageError(
                f"found {name!r}, expected one dependency of {service_name}", hint=spelling_hint(name, by_name)
            )
        return by_name[full_names.pop()]

    for dependency in map(find, options.optional):
        by_name[dependency.name] = dependency._replace(is_optional=True)
    for dependency in map(find, options.http):
        by_name[dependency.name] = dependency._replace(protocol="http", speaks_http=True)
    for name, command in options.restart_commands:
        dependency = find(name)
        by_name[dependency.name] = dependency._replace(restart_command=_parse_restart_command(command))
    for name, host_name in options.host_names:
        if not is_dns_name(host_name):
            raise UsageError(f"found {host_name!r} in --dns-name, expected a host name such as db.example.com")
        dependency = find(name)
        by_name[dependency.name] = dependency._replace(host_name=host_name)
    return list(by_name.values())


def _parse_restart_command(text: str) -> tuple[str, ...]:
    try:
        words = shlex.split(text)
    except ValueError:
        words = []
    if not words or not is_command(words):
        raise UsageError(f"found {text!r} in --restart-command, expected {COMMAND_RULE}")
    return tuple(words)
