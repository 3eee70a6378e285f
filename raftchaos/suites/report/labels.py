"""The few words in each cell of the result matrix. A pass and a failure never have the same label."""

import re
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final

from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellOutcome, CellPosition, CellStatus, FaultKind, Harm, MatrixCell, PastResult
from raftchaos.experiments.suite_plan import EVENTS_OF_FAULTS, CellEvent

EVENT_LABELS: Final = {FaultKind(fault): event.value for fault, event in EVENTS_OF_FAULTS.items()}
CUT_OFF_LABEL: Final = "cut off"
"""The event at a service's own instance. Its position has the fault of the long outage, which it does not resemble."""
ACCEPTED_MARK: Final = "~"
CHANGED_MARK: Final = "*"
FAILED_MARK: Final = "✗"
_AGE_UNITS: Final = (("d", 24 * 3600), ("h", 3600), ("min", 60))
"""The units of an age, each with its length in seconds."""
_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")
_OUTCOME_LABELS: Final = {
    CellOutcome.SURVIVED: "survived",
    CellOutcome.DEGRADED: "recovered",
    CellOutcome.RESUMED: "resumed",
    CellOutcome.NOT_RECOVERED: "did not recover",
    CellOutcome.UNKNOWN: "inconclusive",
    CellOutcome.NOT_APPLICABLE: "does not apply",
    CellOutcome.NOT_TESTED: "not run",
}
"""The labels of the cells that have not failed."""
_HARM_LABELS: Final = {
    Harm.STAYED_BROKEN: "did not recover",
    Harm.LOST_WRITES: "failed audit",
    Harm.STUCK_UNDER_FAULT: "did not recover",
    Harm.CRASHED: "crashed",
    Harm.RECOVERED_LATE: "slow recovery",
    Harm.OTHER_ROUTES: "hit other routes",
    Harm.HUNG: "hung",
    Harm.LEAKED: "leaked",
    Harm.OTHER: "failed",
}


def row_name(service: str, dependency: str | None, *, has_pods: bool = False) -> str:
    """Return the name of a link, or that of the row for a service's own instances."""
    own_part = "its pods" if has_pods else CellEvent.ONE_INSTANCE
    return on_one_line(f"{service}: {own_part}" if dependency is None else f"{service} → {dependency}")


def event_label(position: CellPosition) -> str:
    """Return the name of a cell's column."""
    is_cut_off = position.is_cut_off and position.fault is FaultKind.DOWN
    return CUT_OFF_LABEL if is_cut_off else EVENT_LABELS[position.fault]


def cell_label(cell: MatrixCell) -> str:
    """Return what happened in a cell, with marks if it has failed or changed."""
    label = describe_outcome(cell)
    if cell.has_changed or cell.is_newly_weaker:
        label += CHANGED_MARK
    if cell.status is CellStatus.ACCEPTED:
        return f"{ACCEPTED_MARK} {label}"
    return f"{FAILED_MARK} {label}" if cell.status is CellStatus.FAILED else label


def describe_outcome(cell: MatrixCell) -> str:
    """Return the outcome of a cell with what qualifies it, such as "recovered, restarted (65 s), 14 errors"."""
    if cell.status is CellStatus.OUTDATED:
        return f"outdated, {describe_age(cell)}"
    label = ", ".join([outcome_words(cell), *_qualifiers(cell)])
    if cell.outage_seconds is not None:
        label += f" ({cell.outage_seconds:g} s)"
    age = [describe_age(cell)] if cell.is_carried_over else []
    return ", ".join([label, *_costs(cell), *age])


def outcome_details(cell: MatrixCell) -> list[str]:
    """Return the parts of `describe_outcome` that follow its first words, without the times."""
    return [*_qualifiers(cell), *_costs(cell)]


def _qualifiers(cell: MatrixCell) -> Iterator[str]:
    if cell.harm is not None and cell.outcome is CellOutcome.UNKNOWN:
        yield "recovery unknown"
    if cell.restarts and cell.harm is not Harm.CRASHED:
        yield "restarted"


def _costs(cell: MatrixCell) -> Iterator[str]:
    if cell.harm is not None and cell.aftermath is not None and cell.aftermath.have_jobs_stopped:
        yield "jobs stopped"
    # The errors of a service that has survived are its usual ones.
    if cell.requests is not None and cell.outcome is not CellOutcome.SURVIVED:
        if cell.requests.failed:
            yield "1 error" if cell.requests.failed == 1 else f"{cell.requests.failed} errors"
        if cell.requests.late:
            yield f"{cell.requests.late} late"
    if cell.is_weaker:
        yield "weaker"


def describe_age(cell: MatrixCell) -> str:
    """Return when a cell got its result, such as "3 d ago", and whether its service has had a release since."""
    if cell.age_ms is not None:
        seconds = cell.age_ms // 1000
        age = next(
            (f"{seconds // length} {unit} ago" for unit, length in _AGE_UNITS if seconds >= length), "under 1 min ago"
        )
    elif cell.ended_ms is not None:
        age = f"on {datetime.fromtimestamp(cell.ended_ms / 1000, UTC):%Y-%m-%d}"
    else:
        age = "earlier"
    return f"{age}, old release" if cell.is_of_earlier_release else age


def on_one_line(text: str) -> str:
    """Return a text with escapes for its control characters. A process may have any name."""
    return _CONTROL_CHARACTER.sub(lambda match: match[0].encode("unicode_escape").decode(), text)


def outcome_words(cell: MatrixCell) -> str:
    """Return the words with which the label of a cell begins."""
    if cell.status is CellStatus.GONE:
        return "gone"
    if cell.status is CellStatus.NOT_RUN and cell.error is not None:
        return "refused"
    return _OUTCOME_LABELS[cell.outcome] if cell.harm is None else _HARM_LABELS[cell.harm]


def past_words(result: PastResult) -> str:
    """Return the words for an earlier result. The harm of its failure was not kept."""
    if result.verdict is Verdict.FAILED and result.outcome is not CellOutcome.NOT_RECOVERED:
        return _HARM_LABELS[Harm.OTHER]
    return _OUTCOME_LABELS[result.outcome]


def with_unbreakable_parts(label: str) -> str:
    """Return a label in which no line can break between a number and its unit, or after a mark."""
    return re.sub(rf"(?<=[\d{FAILED_MARK}{ACCEPTED_MARK}]) ", "\N{NO-BREAK SPACE}", label)
