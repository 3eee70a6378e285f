"""Connects the suite runner to `raftchaos.onboarding`, which knows what `init` would write for the running system."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from raftchaos.client.slow_nodes import BUSY_PAUSES_SECONDS
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import MAX_COMPARISON_BYTES, Comparison, SuiteEntry, SuiteRun
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.common.errors import Busy
from raftchaos.common.records.record import pack
from raftchaos.common.text import clip
from raftchaos.experiments.cell_definition import MAX_CELL_TEXT_LENGTH
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suites import ResolvedSuite, SystemPart
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS, ServiceMap
from raftchaos.suites.planning.comparison import compare_suite
from raftchaos.suites.planning.service_restart import restart_experiment
from raftchaos.suites.runs.entry_results import judged_cell

_MAX_LIST_BYTES: Final = MAX_COMPARISON_BYTES // 2 - 64
"""The size of each of the two lists of a comparison, with room for its keys and its count."""

MapReader = Callable[[int], Awaitable[ServiceMap]]
"""A function that lets all nodes watch their connections for some seconds. It may raise `Busy`."""


async def compare_with_system(
    read_map: MapReader, suite: ResolvedSuite, is_live: Callable[[str], bool]
) -> Comparison | None:
    """Watch the running system, and return how it differs from a suite. Raises `Busy` if it never gets its turn.

    The result is None if nothing untested was found, but a node that `is_live` has not said what it runs.
    """
    cells = [experiment.cell for experiment in suite.experiments if experiment.cell is not None]
    discovered_cells = [
        experiment.cell for experiment in suite.experiments if experiment.cell and _selects_its_service(experiment)
    ]
    if not discovered_cells and suite.known is None:
        return Comparison()
    service_map = await _read_when_free(read_map)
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


async def _read_when_free(read_map: MapReader) -> ServiceMap:
    for pause_seconds in BUSY_PAUSES_SECONDS:
        try:
            return await read_map(DEFAULT_WATCH_SECONDS)
        except Busy:  # Users are watching with `discover` or `init`.
            await asyncio.sleep(pause_seconds)
    return await read_map(DEFAULT_WATCH_SECONDS)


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


def restart_after(state: ClusterState, run: SuiteRun, entry: SuiteEntry) -> ResolvedOrchestration:
    """Return the experiment that restarts the instances which the latest task of an entry has left broken."""
    assert run.suite is not None
    broken = run.suite.experiment(entry.experiment)
    cell = judged_cell(entry)
    return restart_experiment(
        broken,
        nodes=() if cell is None else cell.nodes,
        pods=_pods_of_service(state, entry, broken),
        others=run.suite.experiments,
    )


def _pods_of_service(state: ClusterState, entry: SuiteEntry, broken: ResolvedOrchestration) -> list[str]:
    """Return the names of the service's pods that an entry's latest task has targeted, as far as they are known."""
    if entry.result is None or entry.result.task not in state.finished_tasks:
        return []
    summary = decode_summary(state.finished_tasks[entry.result.task])
    # The step that restarts a dependency targets the pods of that dependency.
    own_steps = {index for index, step in enumerate(broken.steps) if entry.broken_service in step.services}
    return sorted({pod.partition("/")[2] for step in summary.steps if step.index in own_steps for pod in step.pods})
