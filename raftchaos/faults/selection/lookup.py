"""Finds a service by its name or by an alias.

The errors name no Kubernetes workload, because their reader may have no access to its namespace.
"""

from __future__ import annotations

import difflib
from collections.abc import Sequence

from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.hints import InspectWith
from raftchaos.common.text import join_names
from raftchaos.faults.results.inventory import OWN_SERVICE, LocalService, ServiceKind


def find_instances(name: str, services: Sequence[LocalService]) -> list[LocalService]:
    """Return the instances of the service that has this name, or else this alias. There may be none.

    Raises:
        Refused: The alias belongs to several services, or the service is raftchaos itself.
    """
    instances = [service for service in services if service.name == name]
    instances = instances or [service for service in services if service.has_name(name)]
    full_names = sorted({instance.name for instance in instances})
    if len(full_names) > 1 and not _are_behind_one_kubernetes_service(instances):
        if any(instance.kind is ServiceKind.WORKLOAD for instance in instances):
            raise Refused(f"the name {name} fits several services", hint="use a full name, such as NAMESPACE/WORKLOAD")
        raise Refused(f"the name {name} fits several services: {join_names(full_names)}", hint="use one of these names")
    if full_names == [OWN_SERVICE]:
        raise Refused(f"the service {name} is raftchaos itself", hint="choose another service")
    return instances


def _are_behind_one_kubernetes_service(instances: Sequence[LocalService]) -> bool:
    """Return whether instances with a common alias are workloads of one namespace, such as a release and its canary."""
    namespaces = {instance.name.partition("/")[0] for instance in instances}
    return len(namespaces) == 1 and all(instance.kind is ServiceKind.WORKLOAD for instance in instances)


def unknown_name(problem: str, name: str, services: Sequence[LocalService]) -> NotFound:
    """Return the error for a name that none of the services has, with the most similar name added to `problem`."""
    visible = [service for service in services if service.kind is not ServiceKind.WORKLOAD]
    known_names = {known for service in visible for known in (service.name, *service.aliases)} - {name, OWN_SERVICE}
    similar_names = difflib.get_close_matches(name, sorted(known_names), n=1)
    suggestion = f" (did you mean {similar_names[0]}?)" if similar_names else ""
    return NotFound(problem + suggestion, hint=InspectWith("raftchaos discover", "the services and their dependencies"))
