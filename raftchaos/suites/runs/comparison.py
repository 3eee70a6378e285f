"""Compares a suite with the running system when a run begins, in the form in which the run stores that."""

from collections.abc import Callable, Iterable
from typing import Final

from raftchaos.cluster.state.suite_runs import MAX_COMPARISON_BYTES, Comparison
from raftchaos.common.records.record import pack
from raftchaos.common.text import clip
from raftchaos.experiments.cell_definition import MAX_CELL_TEXT_LENGTH
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suites import ResolvedSuite, SystemPart
from raftchaos.faults.results.service_map import ServiceMap
from raftchaos.suites.planning.comparison import compare_suite

_MAX_LIST_BYTES: Final = MAX_COMPARISON_BYTES // 2 - 64
"""The size of each of the two lists of a comparison, with room for its keys and its count."""


def needs_service_map(suite: ResolvedSuite) -> bool:
    """Return whether the running system could differ from a suite. If not, nobody has to watch it."""
    return suite.known is not None or any(map(_selects_its_service, suite.experiments))


def compare_with_system(
    service_map: ServiceMap, suite: ResolvedSuite, is_live: Callable[[str], bool]
) -> Comparison | None:
    """Return how the running system differs from a suite.

    The result is None if nothing untested was found, but a node that `is_live` has not said what it runs.
    """
    cells = [experiment.cell for experiment in suite.experiments if experiment.cell is not None]
    discovered_cells = [
        experiment.cell for experiment in suite.experiments if experiment.cell and _selects_its_service(experiment)
    ]
    untested = compare_suite(service_map, suite.known, cells).untested
    gone = compare_suite(service_map, suite.known, discovered_cells).gone
    if suite.experiments[0].impersonation is not None:
        # Whoever can read the result of a Kubernetes resource may have no access to other namespaces.
        namespaces = {_namespace_of(cell.service) for cell in cells}
        untested = tuple(part for part in untested if _namespace_of(part.service) in namespaces)
    if not untested and any(is_live(node.name) for node in service_map.missing_nodes):
        return None
    return Comparison(untested=_first_that_fit(untested), untested_count=len(untested), gone=_first_that_fit(gone))


def _selects_its_service(experiment: ResolvedOrchestration) -> bool:
    """Return whether a cell's service is a name that the nodes look up. With faults on proxies, it may be any label."""
    watched = {probe.watched_service for probe in experiment.steady_state}
    return experiment.cell is not None and experiment.cell.service in {*watched, *experiment.services}


def _namespace_of(service: str) -> str:
    return service.partition("/")[0]


def _first_that_fit(parts: Iterable[SystemPart]) -> tuple[SystemPart, ...]:
    """Return the parts that can be stored. A cell whose gone service is left out is refused when its turn comes."""
    fitting = []
    free_bytes = _MAX_LIST_BYTES
    for part in parts:
        dependency = part.dependency and clip(part.dependency, MAX_CELL_TEXT_LENGTH)
        stored = SystemPart(clip(part.service, MAX_CELL_TEXT_LENGTH), dependency)
        free_bytes -= len(pack(stored))
        if free_bytes < 0:
            break
        fitting.append(stored)
    return tuple(fitting)
