"""The text about the plan of a suite: what gets faults, how long that takes, and what is left out."""

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

lazy from rich.console import RenderableType

from raftchaos.cli.views.output import escape, format_duration, table
from raftchaos.cli.views.suite import limit_parts
from raftchaos.common.text import format_names
from raftchaos.reports.text import count_of
lazy from raftchaos.cli.views.output import TableContent
lazy from raftchaos.client.messages.suite_plans import LeftOutEvent, PlannedCell, SuitePlanView, UnknownName
lazy from raftchaos.experiments.suite_plan import CellEvent
lazy from raftchaos.experiments.suites import SystemPart
lazy from raftchaos.suites.report.labels import event_label
lazy from raftchaos.suites.report.summary_text import part_name

_MAX_ROWS: Final = 30
"""A summary lists no more links or services, so that the lines below it stay on the screen."""
_MAX_CELL_ROWS: Final = 100
"""A larger plan has a row for each service in place of one for each cell."""
_MAX_SUBJECTS: Final = 8
"""Such a plan names no more of the links that share an omission."""
_INSTANCE: Final = "(one instance)"
_REASONS: Final = {
    "never": "it is in `never`",
    "skip": "it is in `skip`",
    "reachesNever": "it would also affect something in `never`",
    "raftchaos": "it is raftchaos itself",
    "systemProgram": "it is a system program",
    "nothingToTest": "it calls nothing, and has only one instance",
}
_MISSING_EVENTS: Final = {
    "eventsWithoutTraffic": "no event that needs traffic, because none was seen",
    "errorsOfUnknownProtocol": "no errors, because the protocol is unknown; if it is plain HTTP, list it in `http`",
    "errorsOfUnsupportedProtocol": "no errors, because the protocol is not supported",
    "errorsWithoutConsent": "no errors without `allow: [closeDatabaseConnections]`",
    "errorsUnderTls": "no errors without `allow: [disableTls]`, because the calls are encrypted",
    "eventsBeyondReconnecting": "not all events, because the link seems to be used only on reconnecting",
    "replicasUnknown": "no replica down, because only one address is known, which may be a virtual one",
    "replicasWithRoles": "no replica down, because one client's fault moves no primary or shard",
    "replicasNotChosen": "no replica down, because the service was seen to know only one instance",
    "failoverWithoutConnections": "no failover, because no connection stays open",
    "restartWithoutConsent": "no restart without `allow: [restartDependency]`",
    "restartOfSystemProgram": "no restart of a system program, unless `restartCommands` has one",
    "restartWithoutSupervisor": "no restart, because nothing is known to start it again; see `restartCommands`",
    "restartTakesDownOthers": "no restart, because systemd would also restart a service that lacks `restartService`",
    "newAddressWithoutName": "no new address, because no lookup of its name was seen; see `dnsNames`",
    "dnsWithoutLookup": "no DNS failure, because no lookup of a name was seen",
    "dnsBesideOtherLinks": "no DNS failure, because that would also reach links that are excluded or not listed",
    "startWithoutConsent": "no start during an outage without `allow: [restartService]`",
    "startWithoutSupervisor": "no start during an outage, because nothing is known to start the service again",
    "startInContainer": "no start during an outage, because a new container would not have the fault",
    "replacementWithoutConsent": "no eviction and no rollout without `allow: [replacePods]`",
    "replacementWithVolumes": "no eviction and no rollout without `allow: [restartDependency]`, because of volumes",
    "replacementWithoutRequests": "no eviction and no rollout, because it serves no requests, and no job is audited",
    "startTakesDownOthers": (
        "no start during an outage, because systemd would also restart a service that lacks `restartService`"
    ),
}


def summary_parts(plan: SuitePlanView, *, may_restart_services: bool) -> list[RenderableType]:
    """Return which links get faults, how long that takes, and what the user should know before a run."""
    parts = _fault_parts(plan.cells)
    if other_names := [cell.experiment for cell in plan.cells if cell.position is None]:
        parts.append(escape(f"Experiments outside the result matrix: {', '.join(other_names)}"))
    if plan.excluded_experiments:
        parts.append(escape(f"Excluded by `never` or `skip`: {format_names(plan.excluded_experiments)}."))
    parts += _time_parts(plan, may_restart_services=may_restart_services)
    return [*parts, *_gap_parts(plan, _MAX_ROWS)]


def full_parts(plan: SuitePlanView, command: str) -> list[RenderableType]:
    """Return the cells of a plan, and what it leaves out. A large one is shown by service.

    Args:
        command: The command line that has asked for the plan.
    """
    if len(plan.cells) <= _MAX_CELL_ROWS:
        parts = listing_parts(plan)
    else:
        hint = f"`{command} SERVICE` lists the cells of a service, and all that is left out of it."
        parts = [_services_table(plan.cells), *_left_out_parts(plan, _MAX_SUBJECTS), "", escape(hint)]
    return [*parts, "", *_time_parts(plan, may_restart_services=False), *_gap_parts(plan, len(plan.untested))]


def listing_parts(plan: SuitePlanView) -> list[RenderableType]:
    """Return every cell of a plan, and everything that it leaves out."""
    return [*([_cells_table(plan.cells)] if plan.cells else []), *_left_out_parts(plan, None)]


def _fault_parts(cells: Sequence[PlannedCell]) -> list[RenderableType]:
    events_by_link: dict[tuple[str, str], list[str]] = defaultdict(list)
    has_planned_cells = not all(cell.is_handwritten for cell in cells)
    for cell in sorted(cells, key=_place_in_matrix):
        if (position := cell.position) is not None:
            mark = " (handwritten)" if cell.is_handwritten and has_planned_cells else ""
            events_by_link[position.service, position.dependency or _INSTANCE].append(event_label(position) + mark)
    if len(events_by_link) > _MAX_ROWS:
        return _service_parts(list(events_by_link))
    rows = table("service", "dependency", "events", no_wrap=["service", "dependency"])
    for (service, dependency), events in events_by_link.items():
        rows.add_row(escape(service), escape(dependency), escape(", ".join(dict.fromkeys(events))))
    return ["These get faults:", rows] if events_by_link else []


def _service_parts(links: Sequence[tuple[str, str]]) -> list[RenderableType]:
    dependencies_by_service: dict[str, list[str]] = defaultdict(list)
    for service, dependency in links:
        dependencies_by_service[service].append(dependency)
    rows = table("service", "dependencies", no_wrap=["service"])
    for service, dependencies in list(dependencies_by_service.items())[:_MAX_ROWS]:
        rows.add_row(escape(service), escape(", ".join(dependencies)))
    parts: list[RenderableType] = ["These get faults:", rows]
    if (further_count := len(dependencies_by_service) - _MAX_ROWS) > 0:
        parts.append(f"… and {count_of(further_count, 'further service')}, which `raftchaos suite plan` lists.")
    return parts


def _time_parts(plan: SuitePlanView, *, may_restart_services: bool) -> list[RenderableType]:
    if not plan.cells:
        return []
    cells = count_of(len(plan.cells), "cell")
    duration = format_duration(plan.estimated_seconds)
    parts: list[RenderableType] = [
        f"A full pass over {cells} takes about {duration}, plus 2 to 3 min for each that newly fails.",
        *limit_parts(plan.window_seconds, may_restart_services=may_restart_services),
    ]
    if plan.runs_per_pass > 1 and plan.refusal is None:
        parts.append(f"So it takes about {plan.runs_per_pass} runs, each of which continues with the oldest results.")
    return parts


def _gap_parts(plan: SuitePlanView, max_names: int) -> list[RenderableType]:
    parts: list[RenderableType] = []
    if plan.untested:
        names = escape(_list_parts(plan.untested, max_names))
        parts.append(f"[yellow]Untested:[/] {names}. `raftchaos init --all` adds them; `never` or `skip` spares them.")
    protections = [unknown for unknown in plan.unknown_names if unknown.field in ("never", "skip")]
    for unknown in protections:
        warning = escape(f"`{unknown.field}` has {_with_suggestion(unknown)}, which discovery has never seen.")
        parts.append(f"[bold red]{warning}[/] A misspelled name spares nothing.")
    if others := list(dict.fromkeys(_with_suggestion(each) for each in plan.unknown_names if each not in protections)):
        parts.append(f"[yellow]Discovery has never seen:[/] {escape(_shorten(others, _MAX_ROWS))}.")
    if plan.refusal is not None:
        parts += [
            f"[bold red]It would be refused:[/] {escape(plan.refusal.error)}",
            escape(f"hint: {plan.refusal.hint}"),
        ]
    return parts


def _with_suggestion(unknown: UnknownName) -> str:
    return unknown.name if unknown.suggestion is None else f"{unknown.name} (did you mean {unknown.suggestion}?)"


def _list_parts(parts: Sequence[SystemPart], max_names: int) -> str:
    return _shorten([part_name(part) for part in parts], max_names)


def _shorten(names: Sequence[str], max_names: int) -> str:
    shown = ", ".join(names[:max_names])
    return f"{shown} and {len(names) - max_names} more" if len(names) > max_names else shown


def _services_table(cells: Sequence[PlannedCell]) -> TableContent:
    cells_by_service: dict[str | None, list[PlannedCell]] = defaultdict(list)
    for cell in cells:
        cells_by_service[None if cell.position is None else cell.position.service].append(cell)
    rows = table("service", "dependencies", "cells", "time", right=["cells", "time"], no_wrap=["service", "time"])
    for service, own_cells in cells_by_service.items():
        dependencies = dict.fromkeys(cell.position.dependency or _INSTANCE for cell in own_cells if cell.position)
        rows.add_row(
            escape(service or "(outside the matrix)"),
            escape(", ".join(dependencies)),
            str(len(own_cells)),
            format_duration(sum(cell.estimated_seconds for cell in own_cells)),
        )
    return rows


def _place_in_matrix(cell: PlannedCell) -> tuple[bool, str, str, int]:
    """Return a key that puts the cells of a link together, and those without a place last."""
    if cell.position is None or cell.event is None:
        return True, "", "", 0
    return False, cell.position.service, cell.position.dependency or "", list(CellEvent).index(cell.event)


def _cells_table(cells: Sequence[PlannedCell]) -> TableContent:
    rows = table("service", "dependency", "event", "cell", "time", "note", right=["time"], no_wrap=["event", "cell"])
    for cell in sorted(cells, key=_place_in_matrix):
        notes = ["handwritten"] if cell.is_handwritten else []
        if cell.acceptance is not None:
            notes.append(f"accepted: {cell.acceptance}")
        rows.add_row(
            escape(cell.position and cell.position.service),
            escape(cell.position and cell.position.dependency),
            escape(cell.event),
            escape(cell.experiment),
            format_duration(cell.estimated_seconds),
            escape("; ".join(notes)) if notes else "",
        )
    return rows


def _left_out_parts(plan: SuitePlanView, max_subjects: int | None) -> list[RenderableType]:
    """Return a line for each omission. Most apply to many links, which then share their line."""
    subjects_by_text: dict[str, list[str]] = defaultdict(list)
    dependencies = {cell.position.dependency for cell in plan.cells if cell.position is not None}
    for service in plan.left_out_services:
        missing = "no cell of its own" if service.service in dependencies else "no cell"
        subjects_by_text[f"{missing}, because {_REASONS.get(service.reason, service.reason)}"].append(service.service)
    for name in plan.excluded_experiments:
        subjects_by_text["does not run, because of `never` or `skip`"].append(name)
    for event in plan.left_out_events:
        subjects_by_text[_describe_left_out(event)].append(part_name(SystemPart(event.service, event.dependency)))
    lines = [
        escape(f"  {_shorten(subjects, max_subjects or len(subjects))}: {text}")
        for text, subjects in subjects_by_text.items()
    ]
    return ["", "[bold]Left out[/]", *lines] if lines else []


def _describe_left_out(left_out: LeftOutEvent) -> str:
    if left_out.reason not in _REASONS:
        return _MISSING_EVENTS.get(left_out.reason, left_out.reason)
    missing = "no cell" if left_out.event is None else f'no "{left_out.event}"'
    return f"{missing}, because {_REASONS[left_out.reason]}"
