"""The wording of the dependency matrix, which the command line and all formats of reports share."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple, assert_never

from raftchaos.common.text import format_names
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.report.tables import Table
from raftchaos.experiments.results.dependency_matrix import (
    CellFinding,
    CellOutcome,
    CellPosition,
    FaultKind,
    MatrixCell,
)
from raftchaos.reports import fixes

TITLE: Final = "Dependencies against faults"
OUTCOME_LABELS: Final = {
    CellOutcome.SURVIVED: "survived",
    CellOutcome.DEGRADED: "degraded and recovered",
    CellOutcome.NOT_RECOVERED: "did not recover",
    CellOutcome.NOT_TESTED: "not tested",
}
_INSTANCE_LABEL: Final = "one instance"
_FAILOVER_ADVICE: Final = (
    "Give the load balancer a short timeout for connecting, and let it try another instance. In nginx, these are "
    "`proxy_connect_timeout` and `proxy_next_upstream`."
)


class Remark(NamedTuple):
    """The description of one cell, with its advice."""

    subject: str
    text: str
    advice: str


def matrix_table(cells: Sequence[MatrixCell]) -> Table:
    """Return a row for each dependency, and last for the service's own instance."""
    subjects = {(cell.position.service, cell.position.dependency) for cell in cells}
    faults = [fault for fault in FaultKind if any(cell.position.fault is fault for cell in cells)]
    rows = []
    for service, dependency in sorted(subjects, key=lambda subject: (subject[0], subject[1] is None, subject[1])):
        labels = [_label_at(CellPosition(service, dependency, fault), cells) for fault in faults]
        rows.append([f"{service}: {_INSTANCE_LABEL}" if dependency is None else f"{service} → {dependency}", *labels])
    return Table(["dependency", *(fault.value for fault in faults)], rows, _notes(cells))


def _label_at(position: CellPosition, cells: Sequence[MatrixCell]) -> str:
    labels = [cell_label(cell) for cell in cells if cell.position == position]
    return "; ".join(labels) or "-"


def cell_label(cell: MatrixCell) -> str:
    """Return the outcome of a cell, with a mark if its experiment failed."""
    label = OUTCOME_LABELS[cell.outcome]
    return f"✗ {label}" if cell.verdict is Verdict.FAILED else label


def cell_subject(position: CellPosition) -> str:
    """Return the row and the column of a cell, such as "redis slow"."""
    return f"{position.dependency or _INSTANCE_LABEL} {position.fault}"


def _notes(cells: Sequence[MatrixCell]) -> list[str]:
    verdicts = [cell.verdict for cell in cells]
    counts = [
        f"{verdicts.count(verdict)} {verdict or 'not run'}" for verdict in (*Verdict, None) if verdict in verdicts
    ]
    notes = [f"Experiments: {', '.join(counts)}. Only the requests and objectives that they probe were judged."]
    broken = next((cell for cell in cells if cell.is_service_broken), None)
    if broken is not None and None in verdicts:
        notes.append(f"The run stopped after {broken.experiment}, because {broken.position.service} was still broken.")
    if hidden := [cell_subject(cell.position) for cell in cells if cell.finding is CellFinding.ONLY_INSTANCE_DEGRADED]:
        notes.append(f"Only the instance with the fault degraded, not the service as a whole: {', '.join(hidden)}.")
    if redirected := [cell_subject(cell.position) for cell in cells if cell.has_redirect_errors]:
        notes.append(
            "Checks failed while connections were moved to or from the proxy, which did not count: "
            f"{', '.join(redirected)}."
        )
    return notes


def remarks(cells: Sequence[MatrixCell]) -> list[Remark]:
    """Return a remark on each cell that calls for action, beginning with the failures."""
    ordered_cells = sorted(cells, key=lambda cell: cell.verdict is not Verdict.FAILED)
    return [remark for remark in map(remark_on, ordered_cells) if remark is not None]


def remark_on(cell: MatrixCell) -> Remark | None:
    """Return what happened in a cell and what to do, or None if it calls for no action."""
    advice = _advice(cell)
    if advice is None:
        return None
    text = f"{cell.verdict}: {cell.explanation}."
    if cell.finding is CellFinding.SLOW_FAILOVER:
        text = "checks failed or were too slow, although other instances were running."
    return Remark(cell_subject(cell.position), text, advice)


def _advice(cell: MatrixCell) -> str | None:
    service = cell.position.service
    dependency = cell.position.dependency or "each dependency"
    match cell.finding:
        case None | CellFinding.ONLY_INSTANCE_DEGRADED:
            return None
        case CellFinding.STAYED_BROKEN:
            return f"Restart {service} on {format_names(cell.nodes)} now. {fixes.reconnect(dependency)}"
        case CellFinding.RECOVERED_LATE:
            return f"{fixes.reconnect(dependency)} If this time is acceptable, raise `recoveryTimeoutSeconds`."
        case CellFinding.UNHEALTHY_BEFORE:
            return f"Repair or restart {service}. If it is healthy, correct the `steadyState` of {cell.experiment}."
        case CellFinding.INCONCLUSIVE:
            return f"`raftchaos report {cell.task}` shows the evidence, and what to change."
        case CellFinding.SLOW_FAILOVER:
            return _FAILOVER_ADVICE
        case _ if cell.position.dependency is None:
            return _FAILOVER_ADVICE
        case CellFinding.WAITED_TOO_LONG:
            return fixes.add_timeout(dependency)
        case CellFinding.STOPPED_LISTENING:
            return fixes.keep_running(dependency)
        case CellFinding.REQUESTS_FAILED:
            return (
                f"Catch {fixes.errors_from(dependency)}, and use a fallback. If {service} cannot work without it, "
                f"respond with 503, which passes unless {dependency} is declared optional."
            )
        case _:
            assert_never(cell.finding)
