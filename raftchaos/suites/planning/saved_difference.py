"""Compares the cells of a saved suite with those of its file, which the user has edited since. It does no I/O."""

from collections.abc import Collection, Iterable, Iterator

from raftchaos.client.messages.suite_plans import PlannedCell
from raftchaos.experiments.cells import CellPosition
from raftchaos.experiments.suite_plan import CellEvent, event_of
from raftchaos.experiments.suites import ResolvedSuite, SystemPart
from raftchaos.suites.planning.comparison import listed_dependencies
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.selection import Exclusions


def find_deleted(suite: ResolvedSuite, saved_cells: Iterable[PlannedCell], system: SeenSystem) -> list[SystemPart]:
    """Return the services and links of some saved cells that a suite neither lists nor excludes."""
    system = system.as_named_by(suite.plan)
    listed = listed_dependencies(suite, system)
    exclusions = Exclusions(suite.plan, system)
    deleted = []
    for position in (_full_position(cell.position, system) for cell in saved_cells if cell.position is not None):
        service = position.service
        dependency = position.dependency
        if service not in listed:
            deleted += [] if exclusions.excludes_service(service) else [SystemPart(service)]
        elif dependency is not None and dependency not in listed[service]:
            deleted += [] if exclusions.excludes_link(service, dependency) else [SystemPart(service, dependency)]
    return list(dict.fromkeys(deleted))


def find_withdrawn(
    suite: ResolvedSuite,
    cells: Collection[PlannedCell],
    saved_cells: Iterable[PlannedCell],
    kept_names: Collection[str],
    system: SeenSystem,
) -> Iterator[PlannedCell]:
    """Yield the saved cells that a suite excludes or has deleted.

    Args:
        cells: The cells of that suite.
        kept_names: Its `savedExperiments`, which are not among those cells.
    """
    system = system.as_named_by(suite.plan)
    listed = listed_dependencies(suite, system)
    exclusions = Exclusions(suite.plan, system)
    places = {_place(cell.position, system) for cell in cells if cell.position is not None}
    names = {cell.experiment for cell in cells}
    for cell in saved_cells:
        if cell.position is None:
            is_withdrawn = cell.experiment not in names and cell.experiment not in kept_names
        elif _place(cell.position, system) in places:
            is_withdrawn = False
        elif cell.is_handwritten:
            # The file of an earlier release may have an event that is planned only once a watch has seen its reason.
            service, dependency, event = _place(cell.position, system)
            is_listed = service in listed and (dependency is None or dependency in listed[service])
            is_kept = is_listed or cell.experiment in kept_names
            is_withdrawn = not is_kept or exclusions.excludes_cell(service, dependency, event)
        else:
            is_withdrawn = True
        if is_withdrawn:
            yield cell


def _full_position(position: CellPosition, system: SeenSystem) -> CellPosition:
    service, dependency = system.full_link(position.service, position.dependency)
    return CellPosition(service, dependency, position.fault)


def _place(position: CellPosition, system: SeenSystem) -> tuple[str, str | None, CellEvent | None]:
    full = _full_position(position, system)
    event = event_of(full.dependency, full.fault)
    return full.service, None if event is CellEvent.DNS_FAILS else full.dependency, event
