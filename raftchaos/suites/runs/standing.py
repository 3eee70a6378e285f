"""The standing matrix of a suite: each cell that it has now, with its latest result, whichever run gave that."""

from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.state.cells import CellKey, StoredCell
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import SuiteRun
from raftchaos.experiments.cells import MatrixCell
from raftchaos.experiments.suite_plan import event_of
from raftchaos.experiments.suites import SuiteCounts
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.selection import Exclusions
from raftchaos.suites.runs.comparison import with_current_comparison
from raftchaos.suites.runs.entries import with_all_entries
from raftchaos.suites.runs.matrix import count_cells, run_cells
from raftchaos.suites.runs.start import key_of


class StandingMatrix(NamedTuple):
    """The cells of a suite as they are now."""

    run: SuiteRun
    """The suite's latest run, with an entry for each cell. If it has had none, the run is empty and has no ID."""
    cells: list[MatrixCell]
    counts: SuiteCounts


def latest_run(state: ClusterState, name: str) -> SuiteRun | None:
    """Return the unfinished run of a suite whose turn is next, or else its last finished one."""
    runs = (*state.suite_runs.values(), *reversed(state.finished_suite_runs.values()))
    return next((run for run in runs if run.name == name), None)


def standing_matrix(state: ClusterState, name: str, now_ms: int) -> StandingMatrix | None:
    """Return the matrix of a saved suite or, if none has the name, of the latest run with it."""
    run = _run_with_current_cells(state, name)
    if run is None:
        return None
    run = with_current_comparison(state, run, now_ms)
    cells = run_cells(state, run, now_ms, is_current=True)
    counts = replace(count_cells(cells, run.untested_count), weaker=sum(cell.is_weaker for cell in cells))
    return StandingMatrix(run, cells, counts)


def standing_counts(state: ClusterState, name: str, now_ms: int) -> SuiteCounts | None:
    """Return the counts of `standing_matrix`."""
    matrix = standing_matrix(state, name, now_ms)
    return None if matrix is None else matrix.counts


def suite_cell_keys(state: ClusterState, name: str) -> set[CellKey]:
    """Return the identities of the cells in the standing matrix of a suite."""
    run = _run_with_current_cells(state, name)
    return set() if run is None else {key for key in map(key_of, run.entries) if key is not None}


def alerting_cells(state: ClusterState) -> Iterator[StoredCell]:
    """Yield the cells that fail or are weaker, and that the user has neither accepted nor excluded.

    What a saved suite says holds at once. For a cell of no saved suite, the acceptance in its latest task counts.
    """
    troubled = [cell for cell in state.cells.values() if cell.history.failing_since_ms or cell.history.weaker_since_ms]
    if not troubled:
        return
    is_accepted: dict[CellKey | None, bool] = {}
    for name in state.suites:
        run = _run_with_current_cells(state, name)
        for entry in () if run is None else run.entries:
            if entry.cell is not None and not entry.is_excluded:
                key = key_of(entry)
                is_accepted[key] = is_accepted.get(key, True) and entry.cell.acceptance is not None
    system = SeenSystem(state.seen_services)
    exclusions = [(saved.suite, Exclusions(saved.suite.plan, system)) for saved in state.suites.values()]
    for cell in troubled:
        definition = cell.definition
        event = event_of(definition.dependency, definition.fault)
        is_excluded = any(
            each.excludes_cell(definition.service, definition.dependency, event)
            for suite, each in exclusions
            if suite.speaks_for(definition.service)
        )
        if not is_accepted.get(cell.key, is_excluded or definition.acceptance is not None):
            yield cell


def _run_with_current_cells(state: ClusterState, name: str) -> SuiteRun | None:
    run = latest_run(state, name)
    saved = state.suites.get(name)
    if saved is None:
        return None if run is None else with_all_entries(state, run)
    run = run or SuiteRun(id="", name=name, submitted_ms=0, suite=None, entries=())
    return with_all_entries(state, replace(run, suite=saved.suite, covers_system=saved.suite.covers_system))
