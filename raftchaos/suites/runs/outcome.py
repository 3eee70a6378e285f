"""The counts and the exit code of a suite run."""

from collections.abc import Iterator, Sequence
from typing import Final

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.damage import short_name
from raftchaos.cluster.state.suite_runs import Attempt, SuiteEntry, SuiteRun
from raftchaos.cluster.state.unconfirmed import left_behind
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common.errors import Halted, Refused, RevertFailed
from raftchaos.common.verdict import EXIT_CODES, Verdict
from raftchaos.experiments.cells import CellStatus, MatrixCell, RestartEffect
from raftchaos.experiments.suites import StopReason, SuiteCounts, SuiteOutcome, counts_in_trend
from raftchaos.suites.runs.entries import with_all_entries
from raftchaos.suites.runs.matrix import count_cells, run_cells
from raftchaos.suites.runs.order import gone_experiments, pending_entries
from raftchaos.suites.runs.restarts import marks_in
from raftchaos.suites.runs.start import stored_cell

_PASSED: Final = EXIT_CODES[Verdict.PASSED]
_INCOMPLETE: Final = EXIT_CODES[Verdict.INCONCLUSIVE]
_FAILED: Final = EXIT_CODES[Verdict.FAILED]
_EXIT_CODES_BY_SEVERITY: Final = (_PASSED, _INCOMPLETE, _FAILED)
_EXIT_CODES_OF_STANDING_RESULTS: Final = {
    CellStatus.PASSED: _PASSED,
    CellStatus.ACCEPTED: _PASSED,
    CellStatus.DOES_NOT_APPLY: _PASSED,
    CellStatus.FAILED: _FAILED,
}


def run_counts(state: ClusterState, run: SuiteRun, now_ms: int) -> SuiteCounts:
    """Return the stored counts of a finished run, or those that an unfinished one has reached."""
    if run.outcome is not None:
        return run.outcome.counts
    return count_cells(run_cells(state, with_all_entries(state, run), now_ms), run.untested_count)


def run_outcome(state: ClusterState, run: SuiteRun, now_ms: int) -> SuiteOutcome:
    """Return the outcome of a run that has all its entries, and starts no further task."""
    cells = run_cells(state, run, now_ms)
    return SuiteOutcome(count_cells(cells, run.untested_count), _exit_code(state, run, cells))


def _exit_code(state: ClusterState, run: SuiteRun, cells: Sequence[MatrixCell]) -> int:
    tasks = set(_tasks_of(state.suite_runs.get(run.id, run)))
    if any(fault.task in tasks for fault in left_behind(unconfirmed_faults(state))):
        return RevertFailed.spec.exit_code
    if run.stop_reason is StopReason.HALTED and pending_entries(run):
        return Halted.spec.exit_code
    if all(entry.result is None for entry in run.entries) and any(entry.refusal for entry in run.entries):
        return Refused.spec.exit_code
    cells_by_name = {cell.experiment: cell for cell in cells}
    codes = [_entry_exit_code(state, run, entry, cells_by_name.get(entry.experiment)) for entry in run.entries]
    has_tested = any(_has_new_result(entry, cells_by_name.get(entry.experiment)) for entry in run.entries)
    if not has_tested or _may_have_gaps(run) or gone_experiments(run):  # A kept failure may be accepted.
        codes.append(_INCOMPLETE)
    if any(_has_left_damage(state, entry) for entry in run.entries):
        codes.append(_INCOMPLETE)
    return max(codes, key=_EXIT_CODES_BY_SEVERITY.index)


def _has_left_damage(state: ClusterState, entry: SuiteEntry) -> bool:
    """Return whether an entry's task, or a restart after it, has left a service broken or under suspicion.

    An acceptance excuses the failure of a cell, but neither of these.
    """
    if entry.result is None or entry.cell is None or not entry.attempts:
        return False
    if entry.broken_service is not None or (entry.restart and entry.restart.effect is RestartEffect.UNKNOWN):
        return True
    services = set(map(short_name, (entry.cell.service, *entry.watched_callers)))
    marks = (stored for stored in marks_in(state, entry.environment) if stored.since_ms >= entry.result.ended_ms)
    return any(stored.damage.service in services for stored in marks)


def _has_new_result(entry: SuiteEntry, cell: MatrixCell | None) -> bool:
    """Return whether a run has got the result that an entry shows. A task that the window cut short has got none."""
    return entry.attempts > 0 and entry.result is not None and not (cell is not None and cell.is_carried_over)


def _may_have_gaps(run: SuiteRun) -> bool:
    """Return whether a suite that should cover the whole system has left a part of it untested, or cannot know."""
    return run.covers_system and (run.comparison is None or run.untested_count > 0)


def _entry_exit_code(state: ClusterState, run: SuiteRun, entry: SuiteEntry, cell: MatrixCell | None) -> int:
    if cell is not None and cell.is_carried_over:
        return _standing_exit_code(state, run, entry, cell)
    if entry.result is None:
        return _INCOMPLETE
    if cell is None:
        return entry.result.exit_code
    return cell_exit_code(cell, entry.result.exit_code, is_repaired=entry.broken_service is None)


def _standing_exit_code(state: ClusterState, run: SuiteRun, entry: SuiteEntry, cell: MatrixCell) -> int:
    """Return the exit code of a cell that a run has not tested.

    A schedule with a window is meant to test its cells in turn, so its runs count the standing results. Whoever starts
    a run may just have deployed something, and gets no exit code from an earlier result.
    """
    tests_in_turn = run.is_scheduled and run.window_ends_ms is not None and counts_in_trend(run.stop_reason)
    was_left_for_later = cell.blocked_by is None and cell.error is None
    if not (tests_in_turn and was_left_for_later):
        return _INCOMPLETE
    is_left_broken = (entry.environment, short_name(cell.broken_service or "")) in state.broken_services
    if cell.status is CellStatus.ACCEPTED and is_left_broken:
        return _FAILED
    code = _EXIT_CODES_OF_STANDING_RESULTS.get(cell.status, _INCOMPLETE)
    return _INCOMPLETE if code == _PASSED and _is_changed_since_result(state, entry, cell) else code


def _is_changed_since_result(state: ClusterState, entry: SuiteEntry, cell: MatrixCell) -> bool:
    """Return whether a standing result is that of another release, or of another version of the experiment."""
    if entry.history.is_changed or cell.is_of_earlier_release:
        return True
    # An interrupted task was the turn of an edited cell, but has left the result of the version before.
    stored = stored_cell(state, entry)
    if entry.cell is None or stored is None or stored.history.standing == stored.history.latest:
        return False
    return stored.history.source_digest not in (None, entry.cell.source_digest)


def cell_exit_code(cell: MatrixCell, code: int, *, is_repaired: bool = False) -> int:
    """Return the exit code of a cell whose task has the exit code `code`.

    It is 4 for a cell without a verdict. It is 0 for an event that does not apply, and for an accepted failure unless
    that has left a service broken.
    """
    is_harmless = cell.is_accepted_failure and (is_repaired or cell.broken_service is None)
    if (code == _FAILED and is_harmless) or (code == _INCOMPLETE and not cell.is_applicable):
        return _PASSED
    return _INCOMPLETE if code == _PASSED and cell.verdict is not Verdict.PASSED else code


def _tasks_of(run: SuiteRun) -> Iterator[str]:
    """Yield the IDs of all tasks that a run may have started, or whose results it has kept."""
    for entry in run.entries:
        yield from (Attempt(entry.experiment, number).task_id(run.id) for number in range(1, entry.attempts + 1))
        yield from (restart.task for restart in entry.restarts if restart.task is not None)
        if entry.result is not None:
            yield entry.result.task
