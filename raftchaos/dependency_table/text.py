"""The wording of the dependency table, which the command line and all formats of reports share."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, assert_never

from raftchaos.common.text import format_names
from raftchaos.common.verdict import Verdict
from raftchaos.dependency_table.history_text import ACCEPTED_MARK, CHANGED_MARK, history_notes
from raftchaos.experiments.table_cells import CellFinding, CellOutcome, CellPosition, FaultKind, TableCell
from raftchaos.reports import fixes
from raftchaos.verdicts.report.tables import Table

TITLE: Final = "Dependencies against faults"
OUTCOME_LABELS: Final = {
    CellOutcome.SURVIVED: "survived",
    CellOutcome.DEGRADED: "degraded and recovered",
    CellOutcome.RESUMED: "resumed",
    CellOutcome.NOT_RECOVERED: "did not recover",
    CellOutcome.UNKNOWN: "could not tell",
    CellOutcome.NOT_APPLICABLE: "does not apply",
    CellOutcome.NOT_TESTED: "not run",
}
EVENT_LABELS: Final = {
    FaultKind.SLOW: "slow",
    FaultKind.ERRORS: "errors",
    FaultKind.SHORT_OUTAGE: "short outage",
    FaultKind.DOWN: "long outage",
    FaultKind.RESTART: "restart",
    FaultKind.FAILOVER: "failover",
    FaultKind.NEW_ADDRESS: "new address",
}
NO_EXPERIMENT: Final = "-"
"""The label of an event that `init` or the user has left out."""
_INSTANCE_LABEL: Final = "one instance"
_FAILOVER_ADVICE: Final = (
    "Give the load balancer a short timeout for connecting, and let it try another instance. In nginx, these are "
    "`proxy_connect_timeout` and `proxy_next_upstream`."
)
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


def build_table(cells: Sequence[TableCell]) -> Table:
    """Return a row for each dependency and then for the service's own instance, and a column for each event."""
    subjects = {(cell.position.service, cell.position.dependency) for cell in cells}
    faults = [fault for fault in FaultKind if any(cell.position.fault is fault for cell in cells)]
    rows = []
    for service, dependency in sorted(subjects, key=lambda subject: (subject[0], subject[1] is None, subject[1])):
        labels = [_label_at(CellPosition(service, dependency, fault), cells) for fault in faults]
        rows.append([_row_name(service, dependency), *labels])
    return Table(["dependency", *(EVENT_LABELS[fault] for fault in faults)], rows, _notes(cells))


def _row_name(service: str, dependency: str | None) -> str:
    return f"{service}: {_INSTANCE_LABEL}" if dependency is None else f"{service} → {dependency}"


def _label_at(position: CellPosition, cells: Sequence[TableCell]) -> str:
    labels = [cell_label(cell) for cell in cells if cell.position == position]
    return "; ".join(labels) or NO_EXPERIMENT


def cell_label(cell: TableCell) -> str:
    """Return what happened in a cell, with marks if it has failed or changed."""
    label = describe_outcome(cell)
    if cell.has_changed:
        label += CHANGED_MARK
    if cell.is_accepted_failure:
        return f"{ACCEPTED_MARK} {label}"
    return f"✗ {label}" if cell.verdict is Verdict.FAILED else label


def describe_outcome(cell: TableCell) -> str:
    """Return the outcome of a cell with what qualifies it, such as "resumed, restarted (65 s)"."""
    label = OUTCOME_LABELS[cell.outcome]
    if cell.outcome is CellOutcome.UNKNOWN and cell.finding is CellFinding.REQUESTS_FAILED:
        label = "degraded, recovery unknown"
    if cell.finding is CellFinding.LOST_WRITES:
        label += ", failed audit"
    if cell.restarts:
        label += ", restarted"
    if cell.outage_seconds is not None:
        label += f" ({cell.outage_seconds:g} s)"
    return label


def cell_subject(position: CellPosition) -> str:
    """Return the row and the column of a cell, such as "shop → redis, short outage"."""
    event = "cut off" if position.dependency is None else EVENT_LABELS[position.fault]
    return f"{_row_name(position.service, position.dependency)}, {event}"


def _list_cells(cells: Sequence[TableCell]) -> str:
    return "; ".join(cell_subject(cell.position) for cell in cells)


def _notes(cells: Sequence[TableCell]) -> list[str]:
    verdicts = [cell.verdict for cell in cells if cell.is_applicable]
    counts = [
        f"{verdicts.count(verdict)} {verdict or 'not run'}" for verdict in (*Verdict, None) if verdict in verdicts
    ]
    if len(verdicts) < len(cells):
        counts.append(f"{len(cells) - len(verdicts)} did not apply")
    notes = [f"Experiments: {', '.join(counts)}. Only the requests and the work that occurred meanwhile were judged."]
    notes += history_notes(cells, OUTCOME_LABELS)
    if _has_gaps(cells):
        notes.append(
            f"A {NO_EXPERIMENT} was not tested, because it has no experiment. `init` says why it leaves one out."
        )
    if workers := sorted({cell.position.service for cell in cells if cell.has_unchecked_work}):
        notes.append(
            f"Not checked: whether {format_names(workers)} lost jobs. Traffic shows only that the work went on. "
            f"To check it, repeat init with --force {fixes.AUDIT_EXAMPLE}."
        )
    for cell in cells:
        if cell.inapplicable_step is not None:
            notes.append(f"Not checked at {cell_subject(cell.position)}: {cell.inapplicable_step}.")
    if hidden := [cell for cell in cells if cell.finding is CellFinding.ONLY_INSTANCE_DEGRADED]:
        notes.append(f"The instance with the fault degraded, but the service's pages did not: {_list_cells(hidden)}.")
    if redirected := [cell for cell in cells if cell.has_redirect_errors]:
        notes.append(
            "Checks failed while connections were moved to or from the proxy, which did not count: "
            f"{_list_cells(redirected)}."
        )
    return notes


def _has_gaps(cells: Sequence[TableCell]) -> bool:
    """Return whether a dependency lacks an event that another one has."""
    positions = {cell.position for cell in cells if cell.position.dependency is not None}
    links = {(position.service, position.dependency) for position in positions}
    return len(positions) < len(links) * len({cell.position.fault for cell in cells})


def remarks(cells: Sequence[TableCell]) -> list[Remark]:
    """Return a remark on each cell that calls for action, beginning with the failures."""
    ordered_cells = sorted(cells, key=lambda cell: cell.verdict is not Verdict.FAILED)
    return [remark for remark in map(remark_on, ordered_cells) if remark is not None]


def remark_on(cell: TableCell) -> Remark | None:
    """Return what happened in a cell and what to do, or None if it calls for no action.

    The text begins with the outcome. The table may wrap that, but here it shares a line with the cell's subject.
    """
    advice = _advice(cell)
    if advice is None:
        return None
    if cell.position.fault is FaultKind.NEW_ADDRESS and cell.outcome is CellOutcome.NOT_RECOVERED:
        advice += f" {fixes.resolve_again(cell.position.dependency or 'the dependency')}"
    explanation = _EXPLANATIONS.get(cell.finding, cell.explanation)
    return Remark(cell_subject(cell.position), f"{cell_label(cell)}: {explanation}.", advice)


def _advice(cell: TableCell) -> str | None:  # noqa: C901 - one flat case for each finding
    service = cell.position.service
    dependency = cell.position.dependency or "each dependency"
    fix = cell.advice
    match cell.finding:
        case None | CellFinding.ONLY_INSTANCE_DEGRADED:
            return None
        case CellFinding.STAYED_BROKEN:
            place = f" on {format_names(cell.nodes)}" if cell.nodes else ""
            return f"Restart {service}{place} now. {fix or fixes.restore_state(dependency)}"
        case CellFinding.STUCK_UNDER_FAULT:
            return fix or fixes.leave_old_connections(dependency)
        case CellFinding.RESTARTED:
            return fix or fixes.keep_running(dependency)
        case CellFinding.RECOVERED_LATE:
            return fix or f"{fixes.recover_sooner()} If this time is acceptable, raise `recoveryTimeoutSeconds`."
        case CellFinding.LOST_WRITES:
            return fixes.keep_jobs(dependency)
        case CellFinding.UNHEALTHY_BEFORE:
            check = f"If it is healthy, correct the `steadyState` of {cell.experiment}."
            return fix or f"Repair or restart {service}. {check}"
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
            return _FAILOVER_ADVICE
        case CellFinding.REQUESTS_FAILED:
            return fix or (_FAILOVER_ADVICE if cell.position.dependency is None else fixes.add_fallback(dependency))
        case _:
            assert_never(cell.finding)
