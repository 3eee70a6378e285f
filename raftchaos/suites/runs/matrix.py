"""The cells of a suite run: its own results, and the standing ones of the cells that it has not tested."""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from msgspec.structs import asdict, replace

from raftchaos.cluster.state.cells import StoredCell
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import SuiteEntry, SuiteRun
from raftchaos.common.verdict import EXIT_CODES, Verdict
from raftchaos.experiments.cells import CellFinding, CellOutcome, CellPosition, CellStatus, MatrixCell
from raftchaos.experiments.suite_plan import DEFAULT_MAX_RESULT_AGE_DAYS, SuitePlan
from raftchaos.experiments.suites import SuiteCounts
from raftchaos.suites.judging.history import past_result, position_of
from raftchaos.suites.judging.judged_cell import cell_of_entry
from raftchaos.suites.judging.standing import past_figures, standing_cell, standing_result
from raftchaos.suites.planning.discovery_memory import DAY_MS
from raftchaos.suites.runs.order import find_blockers, gone_experiments
from raftchaos.suites.runs.start import MAX_CLOCK_ERROR_MS, has_new_release, stored_cell

_FAILED: Final = EXIT_CODES[Verdict.FAILED]


def run_cells(state: ClusterState, run: SuiteRun, now_ms: int, *, is_current: bool = False) -> list[MatrixCell]:
    """Return the cells of a run that has all its entries, without their sentences.

    A finished run shows the matrix as it was at its end, without the cells that it did not test and a later task has.

    Args:
        is_current: Whether to show the matrix as it is now, with the results of later tasks.
    """
    blockers = find_blockers(run)
    gone = gone_experiments(run)
    as_of_ms = now_ms if is_current or run.ended_ms is None else run.ended_ms
    plan = run.plan if run.suite is None else run.suite.plan
    max_age_ms = DAY_MS * (DEFAULT_MAX_RESULT_AGE_DAYS if plan is None else plan.max_result_age_days)
    has_own_results_only = not is_current and run.outcome is not None and run.outcome.counts.refreshed is None
    cells = []
    for entry in run.entries:
        if entry.cell is None or (position := position_of(entry.cell)) is None:
            continue
        is_gone = entry.experiment in gone
        stored = None if has_own_results_only or is_gone else stored_cell(state, entry)
        cell = None if is_gone and not outlasts_its_service(entry) else _own_cell(entry, position)
        if stored is not None and _shows_standing_result(cell, stored, is_current=is_current):
            carried_over = _carried_over_cell(state, entry, stored)
            if carried_over is not None and not _names_foreign_caller(carried_over, plan):
                cell = carried_over
        if cell is None:
            cell = MatrixCell(position=position, experiment=entry.experiment, outcome=CellOutcome.NOT_TESTED)
        elif cell.is_carried_over and not is_current and _is_after_end(run, cell, now_ms):
            continue
        if cell.task is None or cell.is_carried_over:
            blocked_by = None if is_gone else blockers.get(entry.experiment)
            cell = replace(cell, blocked_by=blocked_by, error=entry.refusal, is_gone=is_gone)
        age_ms = None if cell.ended_ms is None else as_of_ms - cell.ended_ms
        cells.append(
            replace(
                cell,
                acceptance=entry.cell.acceptance,
                earlier=None if cell.is_carried_over else past_result(entry.history.earlier),
                attempts=entry.attempts,
                age_ms=None if age_ms is None else max(age_ms, 0),
                is_outdated=age_ms is not None and not -MAX_CLOCK_ERROR_MS <= age_ms <= max_age_ms,
                past_figures=() if stored is None else past_figures(stored),
            )
        )
    return cells


def _names_foreign_caller(cell: MatrixCell, plan: SuitePlan | None) -> bool:
    """Return whether a user with more rights has got a result from a caller that the suite may not watch."""
    if plan is None or plan.watched_namespaces is None:
        return False
    callers = filter(None, (cell.blamed_instead, cell.counted_at))
    return any(caller.partition("/")[0] not in plan.watched_namespaces for caller in callers)


def _is_after_end(run: SuiteRun, cell: MatrixCell, now_ms: int) -> bool:
    """Return whether a cell got its result after a run had finished. One from the future did not."""
    return run.ended_ms is not None and run.ended_ms < (cell.ended_ms or 0) <= now_ms + MAX_CLOCK_ERROR_MS


def outlasts_its_service(entry: SuiteEntry) -> bool:
    """Return whether a kept result counts although its service or its dependency is gone.

    A failure or a broken service may be the very reason for that. Any other result counts again once all is back.
    """
    return entry.result is not None and (entry.result.exit_code == _FAILED or bool(entry.result.broken_service))


def _shows_standing_result(own: MatrixCell | None, stored: StoredCell, *, is_current: bool) -> bool:
    """Return whether a cell's standing result takes the place of the run's own, as after an interruption."""
    standing = standing_result(stored)
    if standing is None or (own is not None and own.task == standing.task):
        return False
    latest = stored.history.latest
    if own is None or is_current:
        return True
    was_cut_short = latest is not None and latest.task == own.task and latest.was_interrupted
    return was_cut_short and own.broken_service is None


def _own_cell(entry: SuiteEntry, position: CellPosition) -> MatrixCell | None:
    if entry.result is None:
        return None
    judged = cell_of_entry(entry)
    if judged is not None:
        cell = MatrixCell(**asdict(judged.judgment))
    else:  # The task's report could not be judged, so only a failure counts.
        has_failed = entry.result.exit_code == _FAILED
        cell = MatrixCell(
            position=position,
            experiment=entry.experiment,
            outcome=CellOutcome.UNKNOWN,
            finding=CellFinding.REQUESTS_FAILED if has_failed else CellFinding.INCONCLUSIVE,
            verdict=Verdict.FAILED if has_failed else Verdict.INCONCLUSIVE,
        )
    return replace(cell, task=entry.result.task, ended_ms=entry.result.ended_ms)


def _carried_over_cell(state: ClusterState, entry: SuiteEntry, stored: StoredCell) -> MatrixCell | None:
    judged = standing_cell(state, stored)
    result = standing_result(stored)
    if judged is None or result is None or entry.cell is None:
        return None
    return replace(
        MatrixCell(**asdict(judged.judgment)),
        task=result.task,
        ended_ms=result.ended_ms,
        is_carried_over=True,
        is_of_earlier_release=has_new_release(entry, result.release),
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
        outdated=counts[CellStatus.OUTDATED],
        newly_failed=changes[Verdict.PASSED, CellStatus.FAILED],
        newly_passed=changes[Verdict.FAILED, CellStatus.PASSED],
        weaker=sum(cell.is_newly_weaker for cell in cells),
        refreshed=sum(cell.task is not None and not cell.is_carried_over for cell in cells),
        untested=untested_count,
    )
