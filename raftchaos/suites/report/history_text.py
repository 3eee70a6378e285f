"""The wording of what a run knows about its cells besides their reports: changes, acceptances, and skipped cells."""

from collections import Counter
from collections.abc import Sequence
from datetime import UTC, datetime

from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellOutcome, MatrixCell, PastResult
from raftchaos.reports.text import count_of
from raftchaos.suites.report.figures_text import describe_weakening
from raftchaos.suites.report.labels import ACCEPTED_MARK, CHANGED_MARK, outcome_words, past_words


def history_notes(cells: Sequence[MatrixCell]) -> list[str]:
    """Return the changes and the `status_notes` of cells that are shown without a summary."""
    changes = [
        f"{CHANGED_MARK} {cell.experiment} has changed: {describe_change(cell, cell.earlier)}."
        for cell in cells
        if cell.earlier is not None and cell.has_changed
    ]
    changes += [
        f"{CHANGED_MARK} {cell.experiment} is weaker: {describe_weakening(cell.figures, cell.weakening)}."
        for cell in cells
        if cell.is_newly_weaker and cell.figures and cell.weakening
    ]
    return [*changes, *status_notes(cells)]


def describe_change(cell: MatrixCell, earlier: PastResult) -> str:
    """Return a clause with the present and the earlier result of a cell."""
    if cell.is_conclusive and cell.verdict is earlier.verdict is Verdict.FAILED:
        if cell.outcome is CellOutcome.NOT_RECOVERED:
            return f"failed again, and no longer recovers; {_past_time(earlier)}, it did, in the task {earlier.task}"
        return f"failed again, but now recovers; {_past_time(earlier)}, it did not, in the task {earlier.task}"
    present = outcome_words(cell)
    if cell.is_conclusive:
        present = _with_verdict(cell.verdict, present)
    return f"now {present}; {_past_text(earlier)}"


def describe_earlier(earlier: PastResult) -> str:
    """Return a sentence on the result that a cell had before."""
    return f"Before, {_past_text(earlier)}."


def status_notes(cells: Sequence[MatrixCell], *, is_planned: bool = False) -> list[str]:
    """Return the notes on earlier results and accepted failures, and on the cells that a broken service has blocked.

    Args:
        is_planned: Whether the cells are planned from a suite's file, and so have no files of their own.
    """
    notes = [
        f"{cell.experiment} was not tested again: {_past_text(cell.earlier)}."
        for cell in cells
        if cell.earlier is not None and cell.earlier.verdict is Verdict.FAILED and cell.verdict is None
    ]
    if any(map(_passes_after_failure, cells)):
        notes.append("One pass does not show that a failure is fixed: some, such as a lost job, depend on timing.")
    if any(cell.is_carried_over for cell in cells):
        notes.append("A test that was not part of this run shows its latest result.")
    if any(cell.is_of_earlier_release for cell in cells):
        notes.append('"Old release" means that the service has been released again since, so its tests run first.')
    acceptance = "its entry under `accepted` in the suite's file" if is_planned else "its acceptance"
    for cell in cells:
        if cell.is_weaker and not cell.is_newly_weaker and cell.figures and cell.weakening:
            notes.append(f"{cell.experiment} is still weaker: {describe_weakening(cell.figures, cell.weakening)}.")
        if cell.is_accepted_failure:
            notes.append(f"{ACCEPTED_MARK} The failure of {cell.experiment} is accepted: {cell.acceptance}")
        elif cell.acceptance is not None and cell.verdict is Verdict.PASSED:
            notes.append(f"{cell.experiment} has passed. Remove {acceptance}, which would hide a new failure.")
    for service, count in Counter(cell.blocked_by for cell in cells if cell.blocked_by is not None).items():
        notes.append(
            f"{service} may still be broken, so {count_of(count, 'test')} involving it did not run. "
            f"Check or restart it, and pass `--resume --repaired {service}` to `run` or `suite start`."
        )
    return notes


def _past_time(result: PastResult) -> str:
    return f"on {datetime.fromtimestamp(result.ended_ms / 1000, UTC):%Y-%m-%d at %H:%M} UTC"


def _past_text(result: PastResult) -> str:
    text = f"{_past_time(result)}, it {_with_verdict(result.verdict, past_words(result))}"
    # Only the task still knows the cause of a failure, such as lost jobs.
    return f"{text}, in the task {result.task}" if result.verdict is Verdict.FAILED else text


def _with_verdict(verdict: Verdict | None, words: str) -> str:
    return words if words == verdict else f"{verdict} ({words})"


def _passes_after_failure(cell: MatrixCell) -> bool:
    has_failed_before = cell.earlier is not None and cell.earlier.verdict is Verdict.FAILED
    return has_failed_before and cell.verdict is Verdict.PASSED and not cell.is_carried_over
