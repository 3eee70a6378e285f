"""The wording of what a run knows about its cells besides their reports: changes, acceptances, and skipped cells."""

from collections import Counter
from collections.abc import Sequence
from datetime import UTC, datetime

from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import MatrixCell, PastResult
from raftchaos.suites.report.labels import ACCEPTED_MARK, CHANGED_MARK, outcome_words, past_words


def history_notes(cells: Sequence[MatrixCell]) -> list[str]:
    """Return the changes and the `status_notes` of cells that are shown without a summary."""
    changes = [
        f"{CHANGED_MARK} {cell.experiment} has changed: {describe_change(cell, cell.earlier)}."
        for cell in cells
        if cell.earlier is not None and cell.has_changed
    ]
    return [*changes, *status_notes(cells)]


def describe_change(cell: MatrixCell, earlier: PastResult) -> str:
    """Return a clause with the present and the earlier result of a cell."""
    present = outcome_words(cell)
    if cell.is_conclusive:
        present = _with_verdict(cell.verdict, present)
    return f"now {present}; {_past_text(earlier)}"


def status_notes(cells: Sequence[MatrixCell]) -> list[str]:
    """Return the notes on earlier and accepted failures, and on the cells that a broken service has blocked."""
    notes = [
        f"{cell.experiment} was not tested again: {_past_text(cell.earlier)}."
        for cell in cells
        if cell.earlier is not None and cell.earlier.verdict is Verdict.FAILED and cell.verdict is None
    ]
    if any(map(_passes_after_failure, cells)):
        notes.append("One pass does not show that a failure is fixed: some, such as a lost job, depend on timing.")
    for cell in cells:
        if cell.is_accepted_failure:
            notes.append(f"{ACCEPTED_MARK} The failure of {cell.experiment} is accepted: {cell.acceptance}")
        elif cell.acceptance is not None and cell.verdict is Verdict.PASSED:
            notes.append(f"{cell.experiment} has passed. Remove its acceptance, which would hide a new failure.")
    for service, count in Counter(cell.blocked_by for cell in cells if cell.blocked_by is not None).items():
        notes.append(
            f"{service} may still be broken, so {count} of the experiments on it and its callers did not run. "
            f"Check or restart it, and pass --resume --repaired {service} to `run` or `suite start`."
        )
    return notes


def _past_text(result: PastResult) -> str:
    ended = datetime.fromtimestamp(result.ended_ms / 1000, UTC)
    text = f"on {ended:%Y-%m-%d at %H:%M} UTC, it {_with_verdict(result.verdict, past_words(result))}"
    # Only the task still knows the cause of a failure, such as lost jobs.
    return f"{text}, in the task {result.task}" if result.verdict is Verdict.FAILED else text


def _with_verdict(verdict: Verdict | None, words: str) -> str:
    return words if words == verdict else f"{verdict} ({words})"


def _passes_after_failure(cell: MatrixCell) -> bool:
    return cell.verdict is Verdict.PASSED and cell.earlier is not None and cell.earlier.verdict is Verdict.FAILED
