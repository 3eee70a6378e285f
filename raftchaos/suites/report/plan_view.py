"""The view of a suite's plan: its cells, what it leaves out, and the names in it that stand for nothing."""

from collections.abc import Iterator, Mapping, Sequence

from raftchaos.client.messages.suite_plans import (
    LeftOutEvent,
    LeftOutService,
    PlannedCell,
    SuitePlanView,
    UnknownName,
)
from raftchaos.cluster.state.cells import CellKey, StoredCell
from raftchaos.cluster.state.seen_services import SeenServices
from raftchaos.cluster.state.suite_runs import WINDOW_MARGIN_MS
from raftchaos.common.errors import NotFound, UsageError
from raftchaos.common.schema.errors import closest_match
from raftchaos.experiments.suite_plan import SuitePlan, event_of
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.onboarding.http_request import Json
from raftchaos.suites.judging.history import position_of
from raftchaos.suites.planning.comparison import current_services, find_omission, find_untested
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.left_out_events import left_out_events
from raftchaos.suites.planning.plan_check import check_cells
from raftchaos.suites.planning.selection import Exclusions
from raftchaos.suites.planning.service_experiments import plan_experiments
from raftchaos.suites.planning.suite_cells import (
    PlannedSource,
    SuiteCell,
    cell_document,
    service_plans,
    suite_cells,
    with_past_duration,
)
from raftchaos.suites.planning.workload_events import why_no_replacement
from raftchaos.verdicts.results.tasks import RefusalView


def plan_view(
    suite: ResolvedSuite,
    seen: SeenServices,
    environments: Mapping[str, str],
    now_ms: int,
    cell_name: str | None = None,
    saved_suites: Sequence[ResolvedSuite] = (),
    stored_cells: Mapping[CellKey, StoredCell] | None = None,
) -> SuitePlanView:
    """Return the plan of a suite, with the experiment of one cell if `cell_name` is given.

    Args:
        stored_cells: The cluster's cells, whose histories give the estimates.

    Raises:
        NotFound: The suite has no cell of that name.
        UsageError: That cell is handwritten.
    """
    system = SeenSystem(seen).as_named_by(suite.plan)
    exclusions = Exclusions(suite.plan, system)
    cells = suite_cells(suite, seen, environments)
    timed_cells = [with_past_duration(cell, stored_cells or {}) for cell in cells]
    return SuitePlanView(
        name=suite.name,
        cells=tuple(map(_planned_cell, timed_cells)),
        estimated_seconds=sum(cell.estimated_seconds for cell in timed_cells),
        window_seconds=suite.window_seconds,
        runs_per_pass=_count_runs(timed_cells, suite.window_seconds),
        untested=tuple(find_untested(suite, system, now_ms, saved_suites)),
        unknown_names=tuple(find_unknown_names(suite.plan, system)),
        left_out_services=tuple(_left_out_services(suite, cells, system, now_ms)),
        left_out_events=tuple(dict.fromkeys(_left_out_events(suite.plan, system, environments))),
        excluded_experiments=tuple(each.name for each in suite.experiments if exclusions.excludes_experiment(each)),
        refusal=_refusal(suite, cells),
        cell_document=None if cell_name is None else _document_of(suite, cells, cell_name),
    )


def check_runnable(suite: ResolvedSuite, cells: Sequence[SuiteCell]) -> None:
    """Raise `UsageError` if a suite has no cell, too many, or one that does not fit into its window."""
    if not cells:
        raise UsageError(
            f"the suite {suite.name} has no cell",
            hint="list a service with its `dependencies` that neither `never` nor `skip` has; "
            "`raftchaos init --all` adds those that run",
        )
    check_cells(suite, cells)


def find_unknown_names(plan: SuitePlan, system: SeenSystem) -> Iterator[UnknownName]:
    """Yield the names in a plan that stand for nothing that was seen. Those in `never` come first."""
    services = plan.services or ()
    names_by_field = {
        "never": plan.never,
        "services": [settings.name for settings in services],
        "dependencies": [name for settings in services for name in settings.dependencies],
        "skip": [name for selector in plan.skip for name in (selector.service, selector.dependency)],
        "accepted": [name for selector in plan.accepted for name in (selector.service, selector.dependency)],
    }
    linked_names = {link.dependency for service in system.services.values() for link in service.links}
    known_names = sorted({*system.services, *linked_names})
    for field, names in names_by_field.items():
        for name in dict.fromkeys(names):
            if name is not None and not system.knows(name):
                yield UnknownName(name=name, field=field, suggestion=closest_match(name, known_names))


def _planned_cell(cell: SuiteCell) -> PlannedCell:
    definition = cell.definition
    return PlannedCell(
        position=None if definition is None else position_of(definition),
        event=None if definition is None else event_of(definition.dependency, definition.fault),
        experiment=cell.name,
        estimated_seconds=cell.estimated_seconds,
        acceptance=None if definition is None else definition.acceptance,
        is_handwritten=not isinstance(cell.source, PlannedSource),
    )


def _count_runs(cells: Sequence[SuiteCell], window_seconds: float | None) -> int:
    """Return the number of windows that the cells fill, if a new one begins whenever the next cell does not fit."""
    if window_seconds is None:
        return 1
    usable_seconds = window_seconds - WINDOW_MARGIN_MS / 1000
    run_count = 1
    used_seconds = 0.0
    for cell in cells:
        if used_seconds and used_seconds + cell.estimated_seconds > usable_seconds:
            run_count += 1
            used_seconds = 0.0
        used_seconds += cell.estimated_seconds
    return run_count


def _left_out_services(
    suite: ResolvedSuite, cells: Sequence[SuiteCell], system: SeenSystem, now_ms: int
) -> Iterator[LeftOutService]:
    if not suite.covers_system:
        return
    exclusions = Exclusions(suite.plan, system)
    tested = {system.full_name(cell.definition.service) for cell in cells if cell.definition is not None}
    for service in current_services(system, now_ms):
        if exclusions.excludes_service(service.name):
            yield LeftOutService(service.name, "never" if exclusions.is_protected(service.name) else "skip")
        elif service.name not in tested and (omission := find_omission(service, system, now_ms)) is not None:
            yield LeftOutService(service.name, omission.value)


def _left_out_events(plan: SuitePlan, system: SeenSystem, environments: Mapping[str, str]) -> Iterator[LeftOutEvent]:
    exclusions = Exclusions(plan, system)
    for service_plan in service_plans(plan, system, environments):
        service = service_plan.service.name
        for name in sorted(service_plan.other_dependencies):
            if exclusions.excludes_link(service, name):
                yield LeftOutEvent(service, name, "never" if exclusions.is_protected(name) else "skip")
        for dependency in service_plan.dependencies:
            for reason in sorted(left_out_events(service_plan, dependency)):
                yield LeftOutEvent(service, dependency.name, reason.value)
        if (replacement_reason := why_no_replacement(service_plan)) is not None:
            yield LeftOutEvent(service, None, replacement_reason.value)
        if not plan.never and not plan.skip:
            continue
        for position, _ in plan_experiments(service_plan):
            event = event_of(position.dependency, position.fault)
            if exclusions.excludes_cell(service, position.dependency, event):
                reaches_never = exclusions.reaches_protected(service, position.dependency, event)
                yield LeftOutEvent(service, position.dependency, "reachesNever" if reaches_never else "skip", event)


def _refusal(suite: ResolvedSuite, cells: Sequence[SuiteCell]) -> RefusalView | None:
    try:
        check_runnable(suite, cells)
    except UsageError as error:
        return RefusalView(error.spec.code, str(error), str(error.hint))
    return None


def _document_of(suite: ResolvedSuite, cells: Sequence[SuiteCell], name: str) -> Json:
    cell = next((cell for cell in cells if cell.name == name), None)
    if cell is None:
        suggestion = closest_match(name, (cell.name for cell in cells))
        hint = f"did you mean {suggestion}?" if suggestion else "the plan without a cell lists all of them"
        raise NotFound(f"the suite {suite.name} has no cell {name[:100]!r}", hint=hint)
    document = cell_document(cell)
    if document is None:
        raise UsageError(
            f"the cell {name} is handwritten, and the cluster does not show it because it may hold secrets",
            hint="open its file",
        )
    return document
