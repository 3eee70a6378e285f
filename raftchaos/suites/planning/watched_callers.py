"""Finds the callers that a service's cells watch, from the service up to the front."""

from collections import deque
from collections.abc import Collection
from typing import Final

from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.faults.results.inventory import ServiceKind
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.selection import Exclusions
from raftchaos.suites.planning.service_plan import Caller
from raftchaos.suites.planning.system_programs import is_raftchaos, is_system_program

MAX_CALLERS: Final = 10
"""Each instance of a watched caller costs a process on its node."""


def find_callers(
    service: str,
    system: SeenSystem,
    listed: Collection[str],
    exclusions: Exclusions,
    namespaces: Collection[str] | None = None,
) -> list[Caller]:
    """Return the nearest callers of a service, direct ones first.

    Args:
        listed: The services that the suite tests.
        namespaces: If given, only the workloads of these Kubernetes namespaces count as callers.
    """
    callers: dict[str, Caller] = {}
    pending = deque([service])
    while pending and len(callers) < MAX_CALLERS:
        called = pending.popleft()
        for name in sorted(system.callers_of(called).difference(callers, [service])):
            seen = system.services.get(name)
            if seen is None or (namespaces is not None and not _is_workload_in(seen, namespaces)):
                continue
            if _is_part_of_system(seen, listed) and not exclusions.is_protected(name):
                callers[name] = Caller(name, called)
                pending.append(name)
    return list(callers.values())[:MAX_CALLERS]


def _is_workload_in(service: SeenService, namespaces: Collection[str]) -> bool:
    return service.kind is ServiceKind.WORKLOAD and service.name.partition("/")[0] in namespaces


def _is_part_of_system(service: SeenService, listed: Collection[str]) -> bool:
    """Return whether a caller has to keep running. A program that serves nobody and has no supervisor may just end."""
    if service.is_gone or is_raftchaos(service):
        return False
    is_lasting = service.listens or service.kind is not ServiceKind.PROGRAM
    return service.name in listed or (is_lasting and not is_system_program(service))
