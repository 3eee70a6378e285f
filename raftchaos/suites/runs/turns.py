"""Decides which suite runs go side by side, and which wait for each other.

Runs are *independent* if the scopes of their suites are disjoint (see `planning.scope`). Of two others, the older goes
first. A save or a watch may change a scope at any time, so the question is asked again before each cell.
"""

from collections.abc import Mapping
from typing import Final

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import MAX_UNFINISHED_SUITE_RUNS, SuiteRun
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.scope import Scope, suite_scope
from raftchaos.suites.planning.suite_cells import SuiteCell
from raftchaos.suites.runs.entries import cells_of_suite

_scopes_by_run: Final[dict[str, tuple[Mapping[str, SuiteCell], Scope | None]]] = {}
"""The scope of each run, with the cells that it follows from. Those are replaced if the suite or the system changes."""


def scope_of(state: ClusterState, run: SuiteRun) -> Scope | None:
    """Return the scope of an unfinished run, or None if that may be the whole system."""
    assert run.suite is not None
    cells = cells_of_suite(state, run.suite)
    cached = _scopes_by_run.get(run.id)
    if cached is None or cached[0] is not cells:
        if len(_scopes_by_run) > 2 * MAX_UNFINISHED_SUITE_RUNS:
            _scopes_by_run.clear()
        cached = cells, suite_scope(run.suite, cells.values(), SeenSystem(state.seen_services))
        _scopes_by_run[run.id] = cached
    return cached[1]


def independent_runs(state: ClusterState, run: SuiteRun) -> tuple[str, ...]:
    """Return the other unfinished runs that are independent of a run."""
    others = [other for other in state.suite_runs.values() if other.name != run.name]
    scope = scope_of(state, run) if others else None
    if scope is None:
        return ()
    independent = []
    for other in others:
        other_scope = scope_of(state, other)
        is_apart = other_scope is not None and other_scope.isdisjoint(scope)
        if is_apart and not (_old_task_may_reach(state, run, other) or _old_task_may_reach(state, other, run)):
            independent.append(other.id)
    return tuple(independent)


def _old_task_may_reach(state: ClusterState, run: SuiteRun, other: SuiteRun) -> bool:
    """Return whether a run's task may come from an earlier version of its suite, whose scope has met another run's."""
    task = None if run.revision == 0 or run.current_task is None else state.tasks.get(run.current_task)
    if task is None:
        return False
    independence = task.orchestration.independence
    return independence is None or not independence.includes(other.id)


def awaited_runs(state: ClusterState, run: SuiteRun) -> list[str]:
    """Return the runs for which a run waits, oldest first. A younger one only gets to finish its current task."""
    independent = independent_runs(state, run)
    awaited = []
    is_older = True
    for other in state.suite_runs.values():
        if other.id == run.id:
            is_older = False
        elif other.id not in independent and (is_older or other.current is not None):
            awaited.append(other.id)
    return awaited


def waiting_runs(state: ClusterState, run: SuiteRun) -> tuple[str, ...]:
    """Return the runs that have no task, and wait for a run."""
    idle_runs = (other for other in state.suite_runs.values() if other.current is None and other.id != run.id)
    return tuple(other.id for other in idle_runs if run.id in awaited_runs(state, other))


def services_under_test(state: ClusterState) -> set[str]:
    """Return the scopes of the runs that have a task. A watch would take what their faults do for the normal state."""
    busy_runs = (run for run in state.suite_runs.values() if run.current is not None)
    return {name for run in busy_runs for name in scope_of(state, run) or ()}
