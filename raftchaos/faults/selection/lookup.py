"""Finds a service by its name or by an alias. Every `service` and `dependency` of a fault passes `find_instances`.

The errors name no Kubernetes workload, because their reader may have no access to its namespace.
"""

import difflib
import itertools
from collections.abc import Sequence
from typing import Final, NamedTuple

from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.hints import InspectWith
from raftchaos.common.text import join_names
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.results.inventory import OWN_SERVICE, LocalService, NodeInventory, RelatedProcesses, ServiceKind

_MAX_LISTED_PROGRAMS: Final = 5
_ADMINISTRATORS: Final = (None, 0)
"""The starters of the system's units and containers, and of the programs of root."""


class DependencyQuery(NamedTuple):
    """A dependency about which a fault asks the other nodes of its environment."""

    environment: str
    name: str
    former: frozenset[Endpoint] = frozenset()
    """The addresses that the fault has matched so far, and that other services may have taken over."""
    needs_new_readings: bool = False
    """Whether the nodes should read their inventories anew, because a refusal would be final."""


class OtherNodes(NamedTuple):
    """The facts about the other nodes, from the view of one environment."""

    inventories: Sequence[NodeInventory] = ()
    """The inventories of its nodes that have not failed, as far as they concern the dependency."""
    failed: Sequence[str] = ()
    """The names of its nodes that have failed."""
    other_environments: Sequence[str] = ()
    """The environments whose nodes were not asked."""


def find_instances(
    name: str, inventories: Sequence[NodeInventory], *, only_servers: bool = False
) -> list[LocalService]:
    """Return the instances of the service that has this name, or else this alias. There may be none.

    A name takes precedence over an alias only if an administrator has given it. Otherwise any user could divert a fault
    from a container or a unit to a program of their own.

    Args:
        only_servers: Whether to ignore the programs that do not listen.

    Raises:
        NotFound: An inventory was truncated, and may lack an instance.
        Refused: The alias belongs to several services, the name fits unrelated programs of several users on one node,
            or the service is raftchaos itself.
    """
    fitting = []
    for inventory in inventories:
        if inventory.may_omit(name):
            raise omitted_name(name, inventory)
        named = [service for service in inventory.services if service.has_name(name)]
        on_node = [service for service in named if service.listeners or not only_servers]
        _check_related(name, on_node, inventory, only_servers)
        fitting += on_node
    with_full_name = [service for service in fitting if service.name == name]
    instances = fitting if all(map(_is_named_by_ordinary_user, with_full_name)) else with_full_name
    full_names = sorted({instance.name for instance in instances})
    if len(full_names) > 1 and not _are_behind_one_kubernetes_service(instances):
        if any(instance.kind is ServiceKind.WORKLOAD for instance in instances):
            raise Refused(f"the name {name} fits several services", hint="use a full name, such as NAMESPACE/WORKLOAD")
        hint = "use one of these names"
        if name in full_names:
            hint = f"use another of these names, or rename the program {name} if you mean that one"
        raise Refused(f"the name {name} fits several services: {join_names(full_names)}", hint=hint)
    if full_names == [OWN_SERVICE]:
        raise Refused(f"the service {name} is raftchaos itself", hint="choose another service")
    return instances


def _is_named_by_ordinary_user(service: LocalService) -> bool:
    starters = {program.starter for program in service.programs}
    return bool(starters) and starters.isdisjoint(_ADMINISTRATORS)


def _check_related(name: str, services: Sequence[LocalService], inventory: NodeInventory, only_servers: bool) -> None:
    """Raise `Refused` if the services of one node include programs that have neither a starter nor a user in common."""
    programs = [
        (service, program)
        for service in services
        for program in service.programs
        if program.listens or not only_servers
    ]
    users_by_starter: dict[int | None, set[int]] = {}
    for _, program in programs:
        users_by_starter.setdefault(program.starter, set()).update(program.user_ids)
    if any(first.isdisjoint(second) for first, second in itertools.combinations(users_by_starter.values(), 2)):
        descriptions = [_describe_program(service, program) for service, program in programs]
        raise Refused(
            f"several users run unrelated programs called {name} on {inventory.node or 'this node'}: "
            f"{join_names(descriptions, _MAX_LISTED_PROGRAMS)}",
            hint="stop or rename those that are not this service, or run the service in a systemd unit of another name",
        )


def _describe_program(service: LocalService, program: RelatedProcesses) -> str:
    users = " and ".join(map(str, program.user_ids))
    subject = "a pod" if service.kind is ServiceKind.WORKLOAD else service.name
    return f"{subject} (process {program.pid}, user {users})"


def _are_behind_one_kubernetes_service(instances: Sequence[LocalService]) -> bool:
    """Return whether instances with a common alias are workloads of one namespace, such as a release and its canary."""
    namespaces = {instance.name.partition("/")[0] for instance in instances}
    return len(namespaces) == 1 and all(instance.kind is ServiceKind.WORKLOAD for instance in instances)


def omitted_name(name: str, inventory: NodeInventory) -> NotFound:
    """Return the error for a name that a truncated inventory may lack."""
    return NotFound(
        f"{inventory.node or 'this node'} has too many programs or addresses to list them all, "
        f"and {name} may be among the rest",
        hint="stop the programs that are not needed there; a dependency can also be given as `externalHost`",
    )


def unknown_name(
    problem: str, name: str, services: Sequence[LocalService], other_environments: Sequence[str] = ()
) -> NotFound:
    """Return the error for a name that none of the services has, with the most similar name added to `problem`.

    Args:
        other_environments: The environments whose nodes were left out.
    """
    suggested_name = similar_name(name, services)
    suggestion = f" (did you mean {suggested_name}?)" if suggested_name else ""
    if other_environments:
        return NotFound(
            f"{problem}{suggestion}; the nodes of {join_names(list(other_environments), 3)} do not count, "
            "because that is not the experiment's environment",
            hint="check the name with `raftchaos discover`, and the experiment's `environment`",
        )
    return NotFound(problem + suggestion, hint=InspectWith("raftchaos discover", "the services and their dependencies"))


def similar_name(name: str, services: Sequence[LocalService]) -> str | None:
    """Return the name or alias of the services that is most like a mistyped one, if any is close to it."""
    visible = [service for service in services if service.kind is not ServiceKind.WORKLOAD]
    known_names = {known for service in visible for known in (service.name, *service.aliases)} - {name, OWN_SERVICE}
    return next(iter(difflib.get_close_matches(name, sorted(known_names), n=1)), None)
