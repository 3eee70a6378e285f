"""Completes a suite run with the cells of its suite, so that the rules see one entry for each.

A stored run has an entry for a planned cell only once it has attempted that. The others follow from the suite and from
what discovery has seen, so a saved change or a new link holds from the next cell on.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.seen_services import SeenServices
from raftchaos.cluster.state.suite_runs import MAX_SUITES, SuiteEntry, SuiteRun
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.suites.planning.planner import environments_of
from raftchaos.suites.planning.suite_cells import SuiteCell, suite_cells
from raftchaos.suites.runs.start import HistoryReader

_MAX_CACHED_SUITES: Final = MAX_SUITES + 8


class _Planned(NamedTuple):
    """The cells of a suite, with everything that they follow from."""

    inputs: tuple[ResolvedSuite, SeenServices, Mapping[str, str]]
    cells: Mapping[str, SuiteCell]


_planned_by_suite: Final[dict[str, _Planned]] = {}


def cells_of_suite(state: ClusterState, suite: ResolvedSuite) -> Mapping[str, SuiteCell]:
    """Return the cells of a suite by name. The last result for each suite is kept, as thousands take 0.1 s to plan."""
    inputs = suite, state.seen_services, environments_of(state.nodes.values())
    planned = _planned_by_suite.get(suite.name)
    if planned is None or planned.inputs != inputs:
        planned = _Planned(inputs, {cell.name: cell for cell in suite_cells(*inputs)})
        if len(_planned_by_suite) >= _MAX_CACHED_SUITES:
            _planned_by_suite.clear()
        _planned_by_suite[suite.name] = planned
    return planned.cells


def with_all_entries(state: ClusterState, run: SuiteRun, suite: ResolvedSuite | None = None) -> SuiteRun:
    """Return a run with an entry for each cell, in the order of the suite.

    An entry that the suite no longer has is left out, unless its task is current or has left a service broken.

    Args:
        suite: The suite to complete it with, instead of its own.
    """
    suite = suite or run.suite
    if suite is None:
        return _with_planned_entries(state, run)
    cells = cells_of_suite(state, suite)
    stored = {entry.experiment: entry for entry in run.entries}
    histories = HistoryReader(state, run)
    entries = [_current_entry(cell, stored.get(name), histories) for name, cell in cells.items()]
    current_name = None if run.current is None else run.current.experiment
    for name, entry in stored.items():
        if name not in cells and (name == current_name or entry.broken_service is not None):
            entries.append(replace(entry, is_excluded=True, may_restart_service=False))
    return replace(run, entries=tuple(entries))


def _with_planned_entries(state: ClusterState, run: SuiteRun) -> SuiteRun:
    """Complete a finished run, which has kept its plan but not its handwritten experiments."""
    kept = [entry for entry in run.entries if not entry.is_excluded or entry.broken_service is not None]
    if run.plan is None:
        return replace(run, entries=tuple(kept))
    saved = state.suites.get(run.name)
    is_saved = saved is not None and saved.suite.plan == run.plan and not saved.suite.experiments
    suite = saved.suite if saved is not None and is_saved else ResolvedSuite(run.name, (), plan=run.plan)
    stored = {entry.experiment: entry for entry in kept}
    taken_places = set(map(_place, kept))
    histories = HistoryReader(state, run)
    entries = []
    for name, cell in cells_of_suite(state, suite).items():
        if name in stored:
            entries.append(stored.pop(name))
        elif _place(entry := _current_entry(cell, None, histories)) not in taken_places:
            entries.append(entry)
    return replace(run, entries=(*entries, *stored.values()))


def _place(entry: SuiteEntry) -> Sequence[str | None]:
    return () if entry.cell is None else (entry.cell.service, entry.cell.dependency, entry.cell.fault)


def _current_entry(cell: SuiteCell, stored: SuiteEntry | None, histories: HistoryReader) -> SuiteEntry:
    """Return the entry of a cell. One that has begun keeps the history that it had then."""
    entry = replace(
        stored or SuiteEntry(cell.name),
        environment=cell.environment,
        namespace=cell.namespace,
        cell=cell.definition,
        may_restart_service=cell.may_restart_service,
        is_excluded=False,
    )
    if entry.attempts:
        return entry
    history = histories.history(entry, int(1000 * cell.estimated_seconds))
    return replace(entry, history=history if entry.result is None else replace(history, earlier=entry.history.earlier))
