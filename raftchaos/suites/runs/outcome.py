"""The cells of a suite run, their counts, and the run's exit code."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import asdict, replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import Attempt, SuiteEntry, SuiteRun
from raftchaos.cluster.state.unconfirmed import left_behind
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common.errors import Halted, Refused, RevertFailed
from raftchaos.common.verdict import EXIT_CODES, Verdict
from raftchaos.experiments.cells import CellFinding, CellOutcome, CellPosition, CellStatus, MatrixCell
from raftchaos.experiments.suites import StopReason, SuiteCounts, SuiteOutcome
from raftchaos.suites.judging.history import past_result, position_of
from raftchaos.suites.judging.judged_cell import cell_of_entry
from raftchaos.suites.runs.order import find_blockers, is_gone, pending_entries

_PASSED: Final = EXIT_CODES[Verdict.PASSED]
_INCOMPLETE: Final = EXIT_CODES[Verdict.INCONCLUSIVE]
_FAILED: Final = EXIT_CODES[Verdict.FAILED]
_EXIT_CODES_BY_SEVERITY: Final = (_PASSED, _INCOMPLETE, _FAILED)


def run_cells(run: SuiteRun) -> list[MatrixCell]:
    """Return all cells of a run, with their acceptances and earlier results, but without their sentences."""
    blockers = find_blockers(run)
    cells = []
    for entry in run.entries:
        if entry.cell is None or (position := position_of(entry.cell)) is None:
            continue
        if entry.result is None or is_result_outdated(run, entry):
            cell = MatrixCell(
                position=position,
                experiment=entry.experiment,
                outcome=CellOutcome.NOT_TESTED,
                blocked_by=None if is_gone(run, entry) else blockers.get(entry.experiment),
                error=entry.refusal,
                is_gone=is_gone(run, entry),
            )
        else:
            judged = cell_of_entry(entry)
            cell = _cell_without_report(entry, position) if judged is None else MatrixCell(**asdict(judged.judgment))
            cell = replace(cell, task=entry.result.task, ended_ms=entry.result.ended_ms)
        earlier = past_result(entry.history.earlier)
        cells.append(replace(cell, acceptance=entry.cell.acceptance, earlier=earlier, attempts=entry.attempts))
    return cells


def is_result_outdated(run: SuiteRun, entry: SuiteEntry) -> bool:
    """Return whether a kept result says nothing now, because its service or its dependency is gone.

    A failure or a broken service may be the very reason for that, so those stay. Any other result counts again in a
    later resumed run, once all is back.
    """
    result = entry.result
    return result is not None and is_gone(run, entry) and result.exit_code != _FAILED and not result.broken_service


def _cell_without_report(entry: SuiteEntry, position: CellPosition) -> MatrixCell:
    """Return the cell of a task whose report could not be judged. Only a failure counts."""
    has_failed = entry.result is not None and entry.result.exit_code == _FAILED
    return MatrixCell(
        position=position,
        experiment=entry.experiment,
        outcome=CellOutcome.UNKNOWN,
        finding=CellFinding.REQUESTS_FAILED if has_failed else CellFinding.INCONCLUSIVE,
        verdict=Verdict.FAILED if has_failed else Verdict.INCONCLUSIVE,
    )


def count_cells(cells: Sequence[MatrixCell], untested_count: int = 0) -> SuiteCounts:
    """Return the number of cells with each kind of result."""
    counts = Counter(cell.status for cell in cells)
    changes = Counter((cell.earlier.verdict, cell.status) for cell in cells if cell.earlier is not None)
    return SuiteCounts(
        passed=counts[CellStatus.PASSED],
        failed=counts[CellStatus.FAILED],
        accepted=counts[CellStatus.ACCEPTED],
        could_not_tell=counts[CellStatus.COULD_NOT_TELL],
        not_applicable=counts[CellStatus.DOES_NOT_APPLY],
        not_run=counts[CellStatus.NOT_RUN],
        gone=counts[CellStatus.GONE],
        newly_failed=changes[Verdict.PASSED, CellStatus.FAILED],
        newly_passed=changes[Verdict.FAILED, CellStatus.PASSED],
        untested=untested_count,
    )


def run_counts(run: SuiteRun) -> SuiteCounts:
    """Return the stored counts of a finished run, or those that an unfinished one has reached."""
    if run.outcome is not None:
        return run.outcome.counts
    return count_cells(run_cells(run), 0 if run.comparison is None else run.comparison.untested_count)


def run_outcome(state: ClusterState, run: SuiteRun) -> SuiteOutcome:
    """Return the outcome of a run that starts no further task."""
    return SuiteOutcome(run_counts(run), _exit_code(state, run))


def _exit_code(state: ClusterState, run: SuiteRun) -> int:
    tasks = set(_tasks_of(run))
    if any(fault.task in tasks for fault in left_behind(unconfirmed_faults(state))):
        return RevertFailed.spec.exit_code
    if run.stop_reason is StopReason.HALTED and pending_entries(run):
        return Halted.spec.exit_code
    if all(entry.result is None for entry in run.entries) and any(entry.refusal for entry in run.entries):
        return Refused.spec.exit_code
    cells_by_name = {cell.experiment: cell for cell in run_cells(run)}
    codes = [_entry_exit_code(entry, cells_by_name.get(entry.experiment)) for entry in run.entries]
    if _may_have_gaps(run) or any(is_gone(run, entry) for entry in run.entries):  # A kept failure may be accepted.
        codes.append(_INCOMPLETE)
    return max(codes, key=_EXIT_CODES_BY_SEVERITY.index)


def _may_have_gaps(run: SuiteRun) -> bool:
    """Return whether a suite that should cover the whole system has left a part of it untested, or cannot know."""
    return run.covers_system and (run.comparison is None or run.comparison.untested_count > 0)


def _entry_exit_code(entry: SuiteEntry, cell: MatrixCell | None) -> int:
    if entry.result is None:
        return _INCOMPLETE
    return entry.result.exit_code if cell is None else cell_exit_code(cell, entry.result.exit_code)


def cell_exit_code(cell: MatrixCell, code: int) -> int:
    """Return the exit code of a cell whose task has the exit code `code`.

    It is 0 for an accepted failure and an event that does not apply, and 4 for a cell without a verdict.
    """
    if (code == _FAILED and cell.is_accepted_failure) or (code == _INCOMPLETE and not cell.is_applicable):
        return _PASSED
    return _INCOMPLETE if code == _PASSED and cell.verdict is not Verdict.PASSED else code


def _tasks_of(run: SuiteRun) -> Iterator[str]:
    """Yield the IDs of all tasks that a run may have started, or whose results it has kept."""
    for entry in run.entries:
        yield from (Attempt(entry.experiment, number).task_id(run.id) for number in range(1, entry.attempts + 1))
        yield from (restart.task for restart in entry.restarts if restart.task is not None)
        if entry.result is not None:
            yield entry.result.task
