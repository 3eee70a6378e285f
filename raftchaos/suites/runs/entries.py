"""Completes a suite run with the cells of its suite, so that the rules see one entry for each.

A stored run has an entry for a planned cell only once it has attempted that. The others follow from the suite and from
what discovery has seen, so a saved change or a new link holds from the next cell on.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.seen_services import SeenServices
from raftchaos.cluster.state.suite_runs import MAX_SUITES, MAX_UNFINISHED_SUITE_RUNS, SuiteEntry, SuiteRun
from raftchaos.experiments.suite_plan import SuitePlan
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.probes.catalog import service
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.planner import environments_of
from raftchaos.suites.planning.selection import Selectors
from raftchaos.suites.planning.suite_cells import PlannedSource, SuiteCell, acceptance_of, suite_cells
from raftchaos.suites.runs.start import HistoryReader

_MAX_CACHED_SUITES: Final = MAX_SUITES + MAX_UNFINISHED_SUITE_RUNS
_MAX_CACHED_VERSIONS: Final = 3
"""One name may stand for a saved suite, for a file that is being run, and for the plan of a finished run."""


class _Planned(NamedTuple):
    """The cells of a suite, with everything that they follow from."""

    suite: ResolvedSuite
    system: tuple[SeenServices, Mapping[str, str]]
    """What discovery has seen, and the environments of the nodes."""
    cells: Mapping[str, SuiteCell]


_versions_by_name: Final[dict[str, tuple[_Planned, ...]]] = {}
"""The latest plans of each suite, newest first. Views run in threads, so a value is replaced, and never changed."""


def cells_of_suite(state: ClusterState, suite: ResolvedSuite) -> Mapping[str, SuiteCell]:
    """Return the cells of a suite by name. The result is cached, since 2,000 cells take 0.3 s to plan."""
    system = state.seen_services, environments_of(state.nodes.values())
    versions = [planned for planned in _versions_by_name.get(suite.name, ()) if planned.system == system]
    planned = next((planned for planned in versions if planned.suite is suite or planned.suite == suite), None)
    if planned is None:
        planned = _Planned(suite, system, {cell.name: cell for cell in suite_cells(suite, *system)})
        if suite.name not in _versions_by_name and len(_versions_by_name) >= _MAX_CACHED_SUITES:
            _versions_by_name.clear()
        _versions_by_name[suite.name] = (planned, *versions)[:_MAX_CACHED_VERSIONS]
    return planned.cells


def with_all_entries(state: ClusterState, run: SuiteRun) -> SuiteRun:
    """Return a run with an entry for each cell, in the order of the suite.

    An entry that the suite no longer has is left out, unless its task is current or has left a service broken. If
    nobody has changed the suite, it is the system that has changed, perhaps by the fault, and so a result still counts.
    """
    if run.suite is None:
        return _with_planned_entries(state, run)
    cells = cells_of_suite(state, run.suite)
    stored = {entry.experiment: entry for entry in run.entries}
    histories = HistoryReader(state, run)
    entries = [_current_entry(cell, stored.get(name), histories) for name, cell in cells.items()]
    current_name = None if run.current is None else run.current.experiment
    for name, entry in stored.items():
        if name in cells:
            continue
        if name == current_name or entry.broken_service is not None:
            entries.append(replace(entry, is_excluded=True, may_restart_service=False))
        elif run.revision == 0 and _is_settled(entry):
            entries.append(replace(entry, may_restart_service=False))
    return replace(run, entries=tuple(entries))


def _is_settled(entry: SuiteEntry) -> bool:
    """Return whether an entry has a conclusive result of this run, which neither a repetition nor a restart follows."""
    if entry.result is None or not entry.has_new_conclusion:
        return False
    return not (entry.result.should_repeat or entry.refusal is not None or entry.due_restarts)


def _with_planned_entries(state: ClusterState, run: SuiteRun) -> SuiteRun:
    """Complete a finished run, which has kept its plan but not its handwritten experiments."""
    kept = [entry for entry in run.entries if not entry.is_excluded or entry.broken_service is not None]
    if run.plan is None:
        return replace(run, entries=tuple(kept))
    stored = {entry.experiment: entry for entry in kept}
    taken_places = set(map(_place, kept))
    histories = HistoryReader(state, run)
    entries = []
    # A save may have changed an acceptance after the attempt, and the run's outcome has followed that.
    for name, cell in cells_of_suite(state, _suite_with_plan(state, run.name, run.plan)).items():
        if name in stored:
            entries.append(_with_acceptance(stored.pop(name), cell.definition.acceptance if cell.definition else None))
        elif _place(entry := _current_entry(cell, None, histories)) not in taken_places:
            entries.append(entry)
    system = SeenSystem(state.seen_services).as_named_by(run.plan)
    accepted = Selectors(run.plan.accepted, system)
    others = (
        _with_acceptance(each, acceptance_of(each.cell, accepted, system) if each.cell else None)
        for each in stored.values()
    )
    return replace(run, entries=(*entries, *others))


def _suite_with_plan(state: ClusterState, name: str, plan: SuitePlan) -> ResolvedSuite:
    """Return a suite that has only a plan. That is the saved one if possible, whose cells are probably cached."""
    saved = state.suites.get(name)
    if saved is not None and saved.suite.plan == plan and not saved.suite.experiments:
        return saved.suite
    return ResolvedSuite(name, (), plan=plan)


def _with_acceptance(entry: SuiteEntry, acceptance: str | None) -> SuiteEntry:
    return entry if entry.cell is None else replace(entry, cell=replace(entry.cell, acceptance=acceptance))


def _place(entry: SuiteEntry) -> Sequence[str | None]:
    return () if entry.cell is None else (entry.cell.service, entry.cell.dependency, entry.cell.fault)


def _watched_callers(cell: SuiteCell) -> tuple[str, ...]:
    if isinstance(cell.source, PlannedSource):
        probes = cell.source.experiment.document["spec"]["steadyState"]
        watches = [probe["parameters"] for probe in probes if probe.get("type") == service.PROBE.type]
    else:
        watches = [probe.parameters for probe in cell.source.steady_state if probe.watches_service]
    return tuple(watch["service"] for watch in watches if watch.get("role") == "caller")


def _current_entry(cell: SuiteCell, stored: SuiteEntry | None, histories: HistoryReader) -> SuiteEntry:
    """Return the entry of a cell. One that has begun keeps the history that it had then."""
    entry = replace(
        stored or SuiteEntry(cell.name),
        environment=cell.environment,
        namespace=cell.namespace,
        cell=cell.definition,
        release=cell.release,
        may_restart_service=cell.may_restart_service,
        is_excluded=False,
        watched_callers=_watched_callers(cell),
    )
    if entry.attempts:
        return entry
    history = histories.history(entry, int(1000 * cell.estimated_seconds))
    return replace(entry, history=history if entry.result is None else replace(history, earlier=entry.history.earlier))
