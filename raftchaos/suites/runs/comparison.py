"""Compares a suite with the running system when a run begins, in the form in which the run stores that."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state.suite_runs import MAX_COMPARISON_BYTES, Comparison, SuiteRun
from raftchaos.common.records.record import pack
from raftchaos.common.text import clip
from raftchaos.experiments.cell_definition import MAX_CELL_TEXT_LENGTH
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suites import ResolvedSuite, SystemPart
from raftchaos.faults.results.service_map import ServiceMap
from raftchaos.suites.planning.comparison import find_gone, find_untested
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.runs.entries import cells_of_suite

_MAX_LIST_BYTES: Final = MAX_COMPARISON_BYTES // 2 - 64
"""The size of each of the two lists of a comparison, with room for its keys and its count."""


def needs_service_map(suite: ResolvedSuite) -> bool:
    """Return whether the running system could differ from a suite. If not, nobody has to watch it."""
    return suite.covers_system or any(map(_selects_its_service, suite.experiments))


def compare_with_system(
    state: ClusterState, service_map: ServiceMap, suite: ResolvedSuite, now_ms: int
) -> Comparison | None:
    """Return how the running system differs from a suite. The state must remember the map already.

    The result is None if nothing untested was found, but a node that has not failed has not said what it runs.
    """
    discovered_cells = [
        cell.definition
        for cell in cells_of_suite(state, suite).values()
        if cell.definition and (not isinstance(cell.source, ResolvedOrchestration) or _selects_its_service(cell.source))
    ]
    gone = _first_that_fit(find_gone(service_map, discovered_cells))
    comparison = _with_untested(Comparison(gone=gone), suite, state, now_ms)
    missing_nodes = (state.nodes.get(node.name) for node in service_map.missing_nodes)
    lacks_live_node = any(node is not None and node.status is not NodeStatus.FAILED for node in missing_nodes)
    return None if lacks_live_node and not comparison.untested_count else comparison


def with_current_comparison(state: ClusterState, run: SuiteRun, now_ms: int) -> SuiteRun:
    """Return a run with what its suite leaves untested now. A save or a further watch may have changed that."""
    if run.suite is None or not needs_service_map(run.suite) or not state.seen_services:
        return run
    comparison = _with_untested(run.comparison or Comparison(), run.suite, state, now_ms)
    # Finding nothing in the memory does not make up for a watch that has failed.
    return run if run.comparison is None and not comparison.untested_count else replace(run, comparison=comparison)


def _with_untested(comparison: Comparison, suite: ResolvedSuite, state: ClusterState, now_ms: int) -> Comparison:
    """Return a comparison with what a suite leaves untested, by all that discovery has seen."""
    saved_suites = [saved.suite for saved in state.suites.values()]
    untested = find_untested(suite, SeenSystem(state.seen_services), now_ms, saved_suites)
    return replace(comparison, untested=_first_that_fit(untested), untested_count=len(untested))


def _selects_its_service(experiment: ResolvedOrchestration) -> bool:
    """Return whether a cell's service is a name that the nodes look up. With faults on proxies, it may be any label."""
    watched = {probe.watched_service for probe in experiment.steady_state}
    return experiment.cell is not None and experiment.cell.service in {*watched, *experiment.services}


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
