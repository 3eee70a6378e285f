"""The wording of what a run knows about its cells besides their reports: changes, acceptances, and skipped cells."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Final

from raftchaos.common.verdict import Verdict
from raftchaos.experiments.table_cells import CellOutcome, PastResult, TableCell

ACCEPTED_MARK: Final = "~"
CHANGED_MARK: Final = "*"


def history_notes(cells: Sequence[TableCell], labels: Mapping[CellOutcome, str]) -> list[str]:
    """Return the notes that explain the marks, and why cells did not run. `labels` has the words for the outcomes."""
    notes = []
    for cell in cells:
        if cell.earlier is not None and cell.has_changed:
            notes.append(f"{CHANGED_MARK} {cell.experiment} has changed: {_past_text(cell.earlier, labels)}.")
        elif cell.earlier is not None and cell.earlier.verdict is Verdict.FAILED and not cell.is_conclusive:
            notes.append(f"{cell.experiment} was not tested again: {_past_text(cell.earlier, labels)}.")
    if any(map(_passes_after_failure, cells)):
        notes.append("One pass does not show that a failure is fixed: some, such as a lost job, depend on timing.")
    for cell in cells:
        if cell.is_accepted_failure:
            notes.append(f"{ACCEPTED_MARK} The failure of {cell.experiment} is accepted: {cell.acceptance}")
        elif cell.acceptance is not None and cell.verdict is Verdict.PASSED:
            notes.append(f"{cell.experiment} has passed. Remove its acceptance, which would hide a new failure.")
    notes += [f"{cell.experiment} has no result: {cell.error}." for cell in cells if cell.error is not None]
    for service, count in Counter(cell.blocked_by for cell in cells if cell.blocked_by is not None).items():
        notes.append(
            f"{service} may still be broken, so {count} of the experiments on it and its callers did not run. "
            f"Check or restart it, and repeat the command with --resume --repaired {service}."
        )
    return notes


def _past_text(result: PastResult, labels: Mapping[CellOutcome, str]) -> str:
    ended = datetime.fromtimestamp(result.ended_ms / 1000, UTC)
    label = labels[result.outcome]
    if result.verdict is Verdict.FAILED and result.outcome in (CellOutcome.RESUMED, CellOutcome.DEGRADED):
        # The cause of such a failure, for example lost jobs, is not a part of the outcome.
        return f"on {ended:%Y-%m-%d at %H:%M} UTC, it failed, although the service {label} (task {result.task})"
    return f'on {ended:%Y-%m-%d at %H:%M} UTC, it {result.verdict} with "{label}"'


def _passes_after_failure(cell: TableCell) -> bool:
    return cell.verdict is Verdict.PASSED and cell.earlier is not None and cell.earlier.verdict is Verdict.FAILED
