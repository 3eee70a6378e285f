"""Compares a suite with the running system. It does no I/O.

What is untested is what `raftchaos init --all` would add now: both ask `find_omission` and `find_dependencies`.
"""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.cells import CellPosition
from raftchaos.experiments.suites import SystemPart
from raftchaos.faults.parameters.common_parameters import is_address
from raftchaos.faults.results.service_map import ServiceMap
from raftchaos.suites.planning.all_services import find_omission
from raftchaos.suites.planning.known_parts import canonical
from raftchaos.suites.planning.service_experiments import find_dependencies


class SuiteComparison(NamedTuple):
    """The differences between a suite and the running system."""

    untested: tuple[SystemPart, ...]
    """The new services, and the new links of the services that have cells."""
    gone: tuple[SystemPart, ...]
    """The services with cells that run nowhere, and the links of the others whose dependency runs nowhere."""


def compare_suite(
    service_map: ServiceMap, known: Collection[SystemPart] | None, cells: Iterable[CellDefinition | CellPosition]
) -> SuiteComparison:
    """Return what runs but is unknown to a suite, and what the suite tests but no longer runs.

    Args:
        known: The parts on which `init --all` has decided. Without them, only the services of `cells` are compared.
    """
    tested = dict.fromkeys(SystemPart(cell.service, cell.dependency) for cell in cells)
    tested_services = {part.service for part in tested}
    decided = set(map(canonical, (*tested, *(known or ()))))
    untested = []
    for service in service_map.services:
        if service.name in tested_services:
            links = (SystemPart(service.name, other.name) for other in find_dependencies(service_map, service))
            untested += [link for link in links if canonical(link) not in decided]
            continue
        is_new = known is not None and canonical(SystemPart(service.name)) not in decided
        if is_new and find_omission(service, service_map, earlier_choice=None) is None:
            untested.append(SystemPart(service.name))
    gone = []
    for part in tested:
        if service_map.lacks(part.service):
            gone.append(SystemPart(part.service))
        elif part.dependency is not None and not is_address(part.dependency) and service_map.lacks(part.dependency):
            gone.append(part)
    return SuiteComparison(tuple(untested), tuple(dict.fromkeys(gone)))
