"""Divides a system that is too large for one suite. Each service belongs to the suite that lists it first."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from raftchaos.experiments.suite_plan import MAX_SUITE_CELLS, MAX_SUITE_SERVICES, ServiceSettings
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.suite_cells import suite_cells

_FILLED_CELLS: Final = MAX_SUITE_CELLS * 4 // 5
"""A suite that cannot take every service gets this many cells, which leaves room for further links and events."""

type Additions = Mapping[str, Sequence[str]]
"""The dependencies to add to each service of a suite. The service may be new."""


def with_additions(suite: ResolvedSuite, additions: Additions) -> ResolvedSuite:
    """Return a suite with further services and links. It may exceed the limits."""
    services = {settings.name: settings for settings in suite.plan.services or ()}
    for name, dependencies in additions.items():
        settings = services.get(name) or ServiceSettings(name=name)
        services[name] = replace(settings, dependencies=(*settings.dependencies, *dependencies))
    return replace(suite, plan=replace(suite.plan, services=tuple(services.values())))


def find_overflow(suite: ResolvedSuite, additions: Additions, system: SeenSystem) -> list[str]:
    """Return the new services among some additions for which a suite has no room."""
    listed = {settings.name for settings in suite.plan.services or ()}
    new_services = [name for name in additions if name not in listed]
    if not new_services:
        return []
    cells = suite_cells(with_additions(suite, additions), system.services, {})
    service_count = len(listed) + len(new_services)
    if len(cells) <= MAX_SUITE_CELLS and service_count <= MAX_SUITE_SERVICES:
        return []
    cell_counts = Counter(cell.definition.service for cell in cells if cell.definition is not None)
    cell_count = len(cells)
    overflow = []
    for name in reversed(new_services):
        if service_count == 1 or (cell_count <= _FILLED_CELLS and service_count <= MAX_SUITE_SERVICES):
            break
        overflow.append(name)
        cell_count -= cell_counts[name]
        service_count -= 1
    return overflow[::-1]
