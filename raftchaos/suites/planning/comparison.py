"""Compares a suite with the system. What is untested is what `raftchaos init --all` adds. It does no I/O."""

from collections import defaultdict
from collections.abc import Iterable
from enum import StrEnum
from typing import Final

from raftchaos.cluster.state.seen_services import SeenLink, SeenService
from raftchaos.common.schema.names import sanitize_name
from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.suites import ResolvedSuite, SystemPart
from raftchaos.faults.parameters.common_parameters import is_address
from raftchaos.faults.results.service_map import ServiceMap
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.planning.discovery_memory import DAY_MS, SeenSystem
from raftchaos.suites.planning.selection import Exclusions
from raftchaos.suites.planning.service_experiments import can_cut_off_instance, has_own_events
from raftchaos.suites.planning.system_programs import is_raftchaos, is_system_program

_RECENT_DAYS: Final = 35
"""A service or a link that no watch has seen for this long is not missed if a suite lacks it."""


class Omission(StrEnum):
    """The reason why a suite is not expected to test a service."""

    OWN = "raftchaos"
    SYSTEM_PROGRAM = "systemProgram"
    NOTHING_TO_TEST = "nothingToTest"


def find_omission(service: SeenService, system: SeenSystem, now_ms: int) -> Omission | None:
    """Return why a suite is not expected to test a service, or None if it is."""
    if is_raftchaos(service):
        return Omission.OWN
    if is_system_program(service):
        return Omission.SYSTEM_PROGRAM
    if not current_links(service, system, now_ms) and not has_own_events(service):
        return Omission.NOTHING_TO_TEST
    return None


def current_services(system: SeenSystem, now_ms: int) -> list[SeenService]:
    """Return the services that were seen recently and are not known to be gone, sorted by name."""
    services = (system.services[name] for name in sorted(system.services))
    return [service for service in services if not service.is_gone and _is_recent(service.seen_day, now_ms)]


def current_links(service: SeenService, system: SeenSystem, now_ms: int) -> list[SeenLink]:
    """Return the links of a service that were seen recently, and whose dependency is not known to be gone."""

    def is_gone(name: str) -> bool:
        return name in system.services and system.services[name].is_gone

    return [link for link in service.links if _is_recent(link.seen_day, now_ms) and not is_gone(link.dependency)]


def _is_recent(day: int, now_ms: int) -> bool:
    return now_ms // DAY_MS - day <= _RECENT_DAYS


def find_untested(
    suite: ResolvedSuite, system: SeenSystem, now_ms: int, saved_suites: Iterable[ResolvedSuite] = ()
) -> list[SystemPart]:
    """Return the services that a suite neither tests nor excludes, and such links of the services that it tests.

    A suite that is not meant to cover the system is compared only with the services that it has cells for.

    Args:
        saved_suites: The suites of the cluster. A service that another one lists or protects is not expected here.
    """
    system = system.as_named_by(suite.plan)
    exclusions = Exclusions(suite.plan, system)
    tested = listed_dependencies(suite, system)
    known = {(sanitize_name(part.service), part.dependency) for part in suite.known or ()}
    elsewhere = {
        name for other in saved_suites if other.name != suite.name for name in _claimed_services(other, system)
    }
    untested = []
    for service in current_services(system, now_ms):
        name = service.name
        missing = [
            SystemPart(name, link.dependency)
            for link in current_links(service, system, now_ms)
            if link.dependency not in tested.get(name, ())
            and not exclusions.excludes_link(name, link.dependency)
            and known.isdisjoint((sanitize_name(name), each) for each in (link.dependency, *link.addresses))
        ]
        if name in tested:
            untested += missing
        elif suite.covers_system and (sanitize_name(name), None) not in known and not exclusions.excludes_service(name):
            may_replace_pods = Consent.REPLACE_PODS in suite.plan.allow
            has_cells = bool(missing) or (has_own_events if may_replace_pods else can_cut_off_instance)(service)
            if has_cells and name not in elsewhere and find_omission(service, system, now_ms) is None:
                untested.append(SystemPart(name))
    if suite.has_impersonation or "/" in suite.name:
        # Whoever can read the results of a namespace may have no access to other namespaces.
        namespaces = {suite.plan.namespace, *map(_namespace_of, tested)}
        untested = [part for part in untested if "/" in part.service and _namespace_of(part.service) in namespaces]
    return untested


def _claimed_services(suite: ResolvedSuite, system: SeenSystem) -> set[str]:
    """Return the full names of what a suite lists or protects."""
    own_system = system.within(suite.plan.namespace)
    listed = {own_system.full_name(settings.name) for settings in suite.plan.services or ()}
    protected = (full_name for name in suite.plan.never for full_name in own_system.all_names(name))
    return listed.union(filter(suite.speaks_for, protected))


def find_additions(
    suite: ResolvedSuite, system: SeenSystem, now_ms: int, saved_suites: Iterable[ResolvedSuite] = ()
) -> dict[str, list[str]]:
    """Return the dependencies to add to each of a suite's `services`, so that nothing is untested.

    A service that the suite lists already has the name that it has there.
    """
    system = system.as_named_by(suite.plan)
    exclusions = Exclusions(suite.plan, system)
    listed_names = {system.full_name(settings.name): settings.name for settings in suite.plan.services or ()}
    additions: dict[str, list[str]] = {}
    for part in find_untested(suite, system, now_ms, saved_suites):
        links = current_links(system.services[part.service], system, now_ms)
        dependencies = [link.dependency for link in links if part.dependency in (None, link.dependency)]
        added = additions.setdefault(listed_names.get(part.service, part.service), [])
        added += [name for name in dependencies if not exclusions.excludes_link(part.service, name)]
    return additions


def listed_dependencies(suite: ResolvedSuite, system: SeenSystem) -> dict[str, set[str]]:
    """Return the dependencies that a suite lists or has a handwritten cell for, by the full name of their service."""
    listed: dict[str, set[str]] = defaultdict(set)
    for settings in suite.plan.services or ():
        service = system.full_name(settings.name)
        listed[service].update(system.dependency_name(service, name) for name in settings.dependencies)
    for cell in (experiment.cell for experiment in suite.experiments if experiment.cell is not None):
        service, dependency = system.full_link(cell.service, cell.dependency)
        listed[service].update([] if dependency is None else [dependency])
    return dict(listed)


def _namespace_of(service: str) -> str:
    return service.partition("/")[0]


def find_gone(service_map: ServiceMap, cells: Iterable[CellDefinition]) -> list[SystemPart]:
    """Return the services with cells that run nowhere, and the links of the others whose dependency runs nowhere."""
    gone = []
    for part in dict.fromkeys(SystemPart(cell.service, cell.dependency) for cell in cells):
        if service_map.lacks(part.service):
            gone.append(SystemPart(part.service))
        elif part.dependency is not None and not is_address(part.dependency) and service_map.lacks(part.dependency):
            gone.append(part)
    return list(dict.fromkeys(gone))
