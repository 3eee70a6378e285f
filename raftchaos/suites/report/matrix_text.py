"""The wording of the result matrix, which the command line and all formats of reports share."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from raftchaos.client.messages.suite_summary import LinkResult
from raftchaos.common.text import format_names
from raftchaos.experiments.cells import (
    WORKLOAD_FAULTS,
    CellFinding,
    CellPosition,
    CellStatus,
    MatrixCell,
    RestartEffect,
)
from raftchaos.reports import fixes
from raftchaos.reports.text import count_of
from raftchaos.suites.report.history_text import status_notes
from raftchaos.suites.report.labels import (
    CHANGED_MARK,
    CUT_OFF_LABEL,
    EVENT_LABELS,
    cell_label,
    describe_age,
    event_label,
    on_one_line,
    outcome_words,
    row_name,
)
from raftchaos.suites.report.links import link_results
from raftchaos.suites.report.weakness_fixes import urgent_step
from raftchaos.verdicts.wording.service_sentences import describe_requests

TITLE: Final = "Results of all tests"
NO_EXPERIMENT: Final = "-"
"""The label of an event that `init` or the user has left out."""
_OWN_EVENT_LABELS: Final = (CUT_OFF_LABEL, *(EVENT_LABELS[fault] for fault in WORKLOAD_FAULTS))
_MAX_WAITING_ROWS: Final = 12
"""If more rows than this have nothing but "not run", they would hide the results, so a note counts them."""
_EXPLANATIONS: Final[Mapping[CellFinding | None, str]] = {
    CellFinding.SLOW_FAILOVER: "checks failed or were too slow, although other instances were running",
    CellFinding.NO_OPEN_CONNECTION: "no connection was open when the failover began",
    CellFinding.NOT_OBSERVED: "all checks passed, but nothing shows that their requests met the fault",
}
"""The explanations of the findings that the experiment's own verdict does not mention."""


class Remark(NamedTuple):
    """The description of one cell, with its advice."""

    subject: str
    text: str
    advice: str


class MatrixTable(NamedTuple):
    """The table in plain text. Each row begins with its name."""

    headers: list[str]
    rows: list[list[str]]
    statuses: list[list[CellStatus | None]]
    """The status for each text of `rows`, or None where that is no cell."""
    notes: list[str]
    """Sentences that belong below the table."""


class MatrixRow(NamedTuple):
    """A link with its cells."""

    link: LinkResult
    places: list[list[MatrixCell]]
    """The cells for each event. Several experiments may share a place."""

    @property
    def name(self) -> str:
        """The text at the start of the row."""
        has_pods = any(cell.position.fault in WORKLOAD_FAULTS for place in self.places for cell in place)
        return row_name(self.link.service, self.link.dependency, has_pods=has_pods)


class MatrixGrid(NamedTuple):
    """The cells in their rows and columns."""

    events: list[str]
    rows: list[MatrixRow]
    """The worst comes first."""
    notes: list[str]
    """Sentences that belong below the table."""


def build_grid(cells: Sequence[MatrixCell], *, is_planned: bool = False) -> MatrixGrid:
    """Return a row for each link and for each service's own instances, and a column for each event.

    Args:
        is_planned: Whether the cells are planned from a suite's file. Advice then names that file, here and below.
    """
    subjects = {(cell.position.service, cell.position.dependency) for cell in cells}
    waiting = subjects - {(cell.position.service, cell.position.dependency) for cell in cells if not _is_waiting(cell)}
    hidden = waiting if len(waiting) > _MAX_WAITING_ROWS else set()
    present_events = {event_label(cell.position) for cell in cells}
    events = [event for event in (*EVENT_LABELS.values(), CUT_OFF_LABEL) if event in present_events]
    cells_at = defaultdict(list)
    for cell in cells:
        cells_at[cell.position.service, cell.position.dependency, event_label(cell.position)].append(cell)
    rows = [
        MatrixRow(link, [cells_at[link.service, link.dependency, event] for event in events])
        for link in link_results(cells)
        if (link.service, link.dependency) not in hidden
    ]
    has_gaps = any(
        not place and gap_label(row.link.dependency, event)
        for row in rows
        for event, place in zip(events, row.places, strict=True)
    )
    notes = _notes(cells, has_gaps=has_gaps, is_planned=is_planned)
    if hidden:
        notes.insert(0, f"Not shown: {count_of(len(hidden), 'row')} in which no test has run yet.")
    return MatrixGrid(events, rows, list(map(on_one_line, notes)))


def build_table(cells: Sequence[MatrixCell], *, is_planned: bool = False) -> MatrixTable:
    """Return the grid of some cells in plain text."""
    return as_table(build_grid(cells, is_planned=is_planned))


def as_table(grid: MatrixGrid) -> MatrixTable:
    """Return a grid in plain text."""
    rows = []
    statuses = []
    for row in grid.rows:
        link, places = row
        labels = [_place_label(place, link.dependency, event) for place, event in zip(places, grid.events, strict=True)]
        rows.append([row.name, *labels])
        statuses.append([None, *map(_most_urgent_status, places)])
    return MatrixTable(["dependency", *grid.events], rows, statuses, grid.notes)


def _is_waiting(cell: MatrixCell) -> bool:
    """Return whether all that is known of a cell is that it has not had its turn."""
    return cell.status is CellStatus.NOT_RUN and cell.error is None and cell.blocked_by is None


def _place_label(cells: Sequence[MatrixCell], dependency: str | None, event: str) -> str:
    if cells:
        return "; ".join(map(cell_label, cells))
    return gap_label(dependency, event)


def gap_label(dependency: str | None, event: str) -> str:
    """Return the text at a place without a cell. It is blank where no experiment is to be expected."""
    return "" if dependency is None or event in _OWN_EVENT_LABELS else NO_EXPERIMENT


def _most_urgent_status(cells: Sequence[MatrixCell]) -> CellStatus | None:
    """Return the status of a place in the table, which several experiments may share."""
    return min((cell.status for cell in cells), key=list(CellStatus).index, default=None)


def cell_subject(position: CellPosition) -> str:
    """Return the row and the column of a cell, such as "shop → redis, short outage"."""
    name = row_name(position.service, position.dependency, has_pods=position.fault in WORKLOAD_FAULTS)
    return f"{name}, {event_label(position)}"


def _list_cells(cells: Sequence[MatrixCell]) -> str:
    return "; ".join(cell_subject(cell.position) for cell in cells)


def _notes(cells: Sequence[MatrixCell], *, has_gaps: bool, is_planned: bool) -> list[str]:
    notes = ["Only the requests and the work that occurred meanwhile were judged."]
    if any(cell.requests is not None and cell.requests.bad for cell in cells):
        notes[0] += " The counts are of the requests that failed or were late."
    if any(cell.has_changed or cell.is_newly_weaker for cell in cells):
        notes.append(f"A {CHANGED_MARK} marks a result that has changed.")
    notes += status_notes(cells, is_planned=is_planned)
    if has_gaps and is_planned:
        notes.append("A dash marks an event without a test, and `raftchaos suite plan` says why.")
    elif has_gaps:
        notes.append(
            f"A {NO_EXPERIMENT} was not tested, because it has no experiment. `init` says why it leaves one out."
        )
    if workers := sorted({cell.position.service for cell in cells if cell.has_unchecked_work}):
        remedy = f"repeat init with --force {fixes.AUDIT_EXAMPLE}"
        if is_planned:
            remedy = "add an audit to the `checks` in the suite's file"
        notes.append(
            f"Not checked: whether {format_names(workers)} lost jobs. Traffic shows only that the work went on. "
            f"To check it, {remedy}."
        )
    for cell in cells:
        if cell.inapplicable_step is not None:
            notes.append(f"Not checked at {cell_subject(cell.position)}: {cell.inapplicable_step}.")
    if hidden := [cell for cell in cells if cell.finding is CellFinding.ONLY_INSTANCE_DEGRADED]:
        notes.append(f"The instance with the fault degraded, but the service's URLs did not: {_list_cells(hidden)}.")
    if redirected := [cell for cell in cells if cell.has_redirect_errors]:
        notes.append(
            "Checks failed while connections were moved to or from the proxy, which did not count: "
            f"{_list_cells(redirected)}."
        )
    return notes


def remarks(cells: Sequence[MatrixCell], *, is_planned: bool = False) -> list[Remark]:
    """Return a remark on each cell that calls for action, although it has not failed."""
    return [remark for cell in cells if (remark := remark_on(cell, is_planned=is_planned))]


def remark_on(cell: MatrixCell, *, is_planned: bool = False) -> Remark | None:
    """Return what happened in a cell and what to do, or None if it calls for no action or belongs to a weakness.

    The text begins with the outcome. The table may wrap that, but here it shares a line with the cell's subject.
    """
    if cell.harm is not None or cell.status is CellStatus.OUTDATED:
        return None
    advice = (_advice_for_suite_file(cell) if is_planned else None) or _advice(cell)
    if advice is None:
        return None
    explanation = _EXPLANATIONS.get(cell.finding, cell.explanation)
    outcome = f"{outcome_words(cell)} ({describe_age(cell)})" if cell.is_carried_over else outcome_words(cell)
    if explanation is not None:
        outcome += f": {explanation}"
    caller = None if cell.counted_at == cell.position.service else cell.counted_at
    requests = describe_requests(cell.requests, is_broken=False, are_own=cell.are_own_requests, caller=caller)
    sentences = (f"{outcome}.", _describe_blame(cell), requests)
    return Remark(cell_subject(cell.position), " ".join(filter(None, sentences)), advice)


def _describe_blame(cell: MatrixCell) -> str | None:
    """Return a sentence on the service that was broken or suspected, and on what its restart has shown."""
    service = cell.blamed_service
    match cell.restart_effect:
        case RestartEffect.CURED:
            return f"{service} stayed broken until it was restarted."
        case RestartEffect.WORK_NOT_BACK:
            return f"{service} is well after a restart, which has not brought back the missing traffic."
        case RestartEffect.STILL_HARMED:
            return f"A restart of {service} has not helped."
        case _ if cell.blames_dependency:
            return f"The evidence points to {service}, which fails the calls of {cell.position.service}."
        case _ if cell.blamed_instead is not None:
            return f"The evidence points to {service}, which depends on {cell.position.service}."
        case _:
            return None


def _advise_on_suspicion(cell: MatrixCell) -> str:
    if cell.restart_effect is RestartEffect.WORK_NOT_BACK:
        return "Repeat the experiment, which no longer expects that traffic."
    return cell.advice or f"Check that {cell.blamed_service} still does its work."


def _advice_for_suite_file(cell: MatrixCell) -> str | None:
    """Return the advice for a planned cell, where that for any other would be to change its experiment's file."""
    service = cell.position.service
    match cell.finding:
        case CellFinding.UNHEALTHY_BEFORE if cell.advice is None and cell.restart_effect is None:
            return f"Repair or restart {cell.blamed_service}. If it is healthy, correct the URLs in the suite's file."
        case CellFinding.SLOW_BEFORE:
            return "Repeat the test when the service is less busy."
        case CellFinding.NOT_OBSERVED:
            return f"Add a URL that needs {cell.position.dependency or service} to the `checks` in the suite's file."
        case CellFinding.NO_OPEN_CONNECTION:
            return (
                f"If {service} connects for each call, list the test under `skip` in the suite's file. "
                "Otherwise repeat it under load."
            )
        case _:
            return None


def _advice(cell: MatrixCell) -> str | None:
    service = cell.position.service
    dependency = cell.position.dependency or "each dependency"
    fix = cell.advice
    match cell.finding:
        case CellFinding.WORK_NOT_SEEN:
            return _advise_on_suspicion(cell)
        case CellFinding.UNHEALTHY_BEFORE | CellFinding.MAY_HAVE_STOPPED if cell.restart_effect is not None:
            return urgent_step(cell) or "Repeat the experiment."
        case CellFinding.RESTARTED:
            return fix or fixes.keep_running(dependency)
        case CellFinding.UNHEALTHY_BEFORE:
            check = f"If it is healthy, correct the `steadyState` of {cell.experiment}."
            return fix or f"Repair or restart {cell.blamed_service}. {check}"
        case CellFinding.DEPENDENCY_AVOIDED:
            return fix
        case CellFinding.DEPENDENCY_STAYED_DOWN:
            return f"Check now that {dependency} is running, and start it if it is not. Then check {service}."
        case CellFinding.SLOW_BEFORE:
            return "Repeat the experiment when the service is less busy, or raise the `maxLatencyMs` of the request."
        case CellFinding.NOT_OBSERVED:
            return f"Add a `service` probe to {cell.experiment}, or repeat `raftchaos init` with --force."
        case CellFinding.NO_OPEN_CONNECTION:
            return f"If {service} connects for each call, delete {cell.experiment}. Otherwise repeat it under load."
        case CellFinding.INCONCLUSIVE | CellFinding.MAY_HAVE_STOPPED:
            return fix or f"`raftchaos report {cell.task}` shows the evidence, and what to change."
        case CellFinding.SLOW_FAILOVER:
            return fixes.try_other_instance(service)
        case _:
            return None
