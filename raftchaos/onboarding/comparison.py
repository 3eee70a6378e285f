"""Compares a suite with the running system. It does no I/O.

What is untested is what `raftchaos init --all` would add now, so both decide with `find_omission` and `find_new_links`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import NamedTuple

from raftchaos.experiments.cell_definition import CellDefinition
from raftchaos.experiments.suites import SystemPart
from raftchaos.experiments.table_cells import CellPosition
from raftchaos.faults.parameters.common_parameters import is_address
from raftchaos.faults.results.service_map import MappedService, ServiceMap
from raftchaos.onboarding.all_services import find_omission
from raftchaos.onboarding.service_experiments import find_dependencies
from raftchaos.onboarding.service_folders import folder_name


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
    known_folders = {folder_name(part.service) for part in known or () if part.dependency is None}
    untested = []
    for service in service_map.services:
        if service.name in tested_services:
            untested += find_new_links(service_map, service, {*tested, *(known or ())})
            continue
        is_new = known is not None and folder_name(service.name) not in known_folders
        if is_new and find_omission(service, service_map, earlier_choice=None) is None:
            untested.append(SystemPart(service.name))
    gone = []
    for part in tested:
        if service_map.lacks(part.service):
            gone.append(SystemPart(part.service))
        elif part.dependency is not None and not is_address(part.dependency) and service_map.lacks(part.dependency):
            gone.append(part)
    return SuiteComparison(tuple(untested), tuple(dict.fromkeys(gone)))


def find_new_links(service_map: ServiceMap, service: MappedService, known: Collection[SystemPart]) -> list[SystemPart]:
    """Return the links of a service that can get experiments, and are not among the known ones."""
    links = (SystemPart(service.name, dependency.name) for dependency in find_dependencies(service_map, service))
    return [link for link in links if link not in known]
