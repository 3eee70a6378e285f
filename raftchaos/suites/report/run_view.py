"""The one view of a suite run, which the command line, the console, the notifiers and the reports render."""

from collections.abc import Sequence

from msgspec.structs import replace

from raftchaos.client.messages.suites import OtherExperiment, RestartView, SuiteProgress, SuiteRunRow, SuiteRunView
from raftchaos.cluster.state.cells import CellKey
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.suite_runs import Comparison, SuiteEntry, SuiteRun
from raftchaos.experiments.cells import MatrixCell
from raftchaos.experiments.suites import StopReason, SuiteCounts, SuiteRunStatus
from raftchaos.suites.judging.history import position_of
from raftchaos.suites.judging.standing import grounds_of_task
from raftchaos.suites.report.cell_text import with_words
from raftchaos.suites.report.links import omitted_links
from raftchaos.suites.report.summary import summarize
from raftchaos.suites.report.summary_text import run_headline
from raftchaos.suites.runs.check_trial import failed_check
from raftchaos.suites.runs.entries import with_all_entries
from raftchaos.suites.runs.matrix import count_cells, outlasts_its_service, run_cells
from raftchaos.suites.runs.order import gone_experiments, next_attempt, overlapping_task, pending_entries
from raftchaos.suites.runs.outcome import run_counts
from raftchaos.suites.runs.standing import standing_matrix
from raftchaos.suites.runs.start import key_of
from raftchaos.suites.runs.turns import awaited_runs


def run_view(state: ClusterState, run: SuiteRun, now_ms: int) -> SuiteRunView:
    """Return the view of an unfinished or a finished run."""
    whole_run = with_all_entries(state, run)
    cells = run_cells(state, whole_run, now_ms)
    counts = count_cells(cells, run.untested_count) if run.outcome is None else run.outcome.counts
    return _view(state, whole_run, cells, counts, now_ms)


def matrix_view(state: ClusterState, name: str, now_ms: int) -> SuiteRunView | None:
    """Return the view of a suite's latest run with the suite's standing matrix, or None if it has had no run."""
    matrix = standing_matrix(state, name, now_ms)
    if matrix is None or not matrix.run.id:
        return None
    if matrix.run.outcome is None:
        return run_view(state, state.suite_runs[matrix.run.id], now_ms)
    return _view(state, matrix.run, matrix.cells, matrix.counts, now_ms)


def _view(
    state: ClusterState, run: SuiteRun, plain_cells: Sequence[MatrixCell], counts: SuiteCounts, now_ms: int
) -> SuiteRunView:
    keys = {entry.experiment: key_of(entry) for entry in run.entries}
    cells = [_with_words(state, cell, keys[cell.experiment]) for cell in plain_cells]
    comparison = run.comparison or Comparison()
    without_cells = (*comparison.untested, *omitted_links(cells, state.seen_services))
    earlier_runs = _earlier_rows(state, run)
    gone = gone_experiments(run)
    kept_entries = [entry for entry in run.entries if entry.result is not None and entry.attempts == 0]
    other_entries = [entry for entry in run.entries if entry.cell is None or position_of(entry.cell) is None]
    view = SuiteRunView(
        id=run.id,
        suite=run.name,
        status=run.status,
        stop_reason=run.stop_reason,
        submitted_ms=run.submitted_ms,
        ended_ms=run.ended_ms,
        counts=counts,
        exit_code=None if run.outcome is None else run.outcome.exit_code,
        submitted_by=run.owner,
        is_scheduled=run.is_scheduled,
        is_attended=run.options.is_attended,
        window_ends_ms=run.window_ends_ms,
        progress=_progress(state, run, now_ms) if run.outcome is None else None,
        summary=summarize(_row(run, counts), cells, earlier_runs, without_cells),
        has_details=bool(run.entries),
        cells=tuple(cells),
        other_experiments=tuple(map(_other, other_entries)),
        restarts=_restarts(run),
        is_compared=run.comparison is not None,
        covers_system=run.covers_system,
        untested=comparison.untested,
        gone=comparison.gone,
        resumed_run=run.resumed_run,
        failed_check=failed_check(run) if run.stop_reason is StopReason.CHECK_FAILED else None,
        kept_count=sum(entry.experiment not in gone or outlasts_its_service(entry) for entry in kept_entries),
        earlier_runs=earlier_runs,
    )
    return replace(view, summary=replace(view.summary, headline=run_headline(view)))


def _with_words(state: ClusterState, cell: MatrixCell, key: CellKey | None) -> MatrixCell:
    if cell.task is None or key is None:
        return cell
    grounds = grounds_of_task(state, key, cell.task)
    if cell.harm is not None and (service := state.seen_services.get(cell.position.service)):
        protocols = (link.protocol for link in service.links if link.dependency == cell.position.dependency)
        cell = replace(cell, protocol=next(protocols, None), program=service.server_program)
    return with_words(cell, grounds)


def run_rows(state: ClusterState, suite: str | None = None) -> tuple[SuiteRunRow, ...]:
    """Return the kept and the unfinished runs of one suite or of all, newest first."""
    runs = (*state.finished_suite_runs.values(), *state.suite_runs.values())
    chosen = [run for run in reversed(runs) if suite in (None, run.name)]
    return tuple(_row(run, run_counts(state, run, max(run.idle_since_ms, run.submitted_ms))) for run in chosen)


def _row(run: SuiteRun, counts: SuiteCounts) -> SuiteRunRow:
    return SuiteRunRow(
        id=run.id,
        suite=run.name,
        status=run.status,
        stop_reason=run.stop_reason,
        submitted_ms=run.submitted_ms,
        ended_ms=run.ended_ms,
        counts=counts,
        exit_code=None if run.outcome is None else run.outcome.exit_code,
    )


def _earlier_rows(state: ClusterState, run: SuiteRun) -> tuple[SuiteRunRow, ...]:
    earlier_runs = []
    for other in state.finished_suite_runs.values():
        if other.id == run.id:
            break
        if other.name == run.name:
            earlier_runs.append(other)
    resumed_ids = {other.resumed_run for other in (*earlier_runs, run)}
    return tuple(
        _row(other, other.outcome.counts) for other in earlier_runs if other.outcome and other.id not in resumed_ids
    )


def _other(entry: SuiteEntry) -> OtherExperiment:
    result = entry.result
    return OtherExperiment(
        experiment=entry.experiment,
        task=None if result is None else result.task,
        exit_code=None if result is None else result.exit_code,
        error=entry.refusal,
    )


def _restarts(run: SuiteRun) -> tuple[RestartView, ...]:
    return tuple(
        RestartView(
            service=restart.service or entry.cell.service,
            experiment=entry.experiment,
            task=restart.task,
            has_succeeded=restart.has_succeeded,
            error=restart.refusal,
            effect=restart.effect,
        )
        for entry in run.entries
        for restart in entry.restarts
        if entry.cell is not None
    )


def _progress(state: ClusterState, run: SuiteRun, now_ms: int) -> SuiteProgress:
    total = len(run.entries)
    waiting_for_run = next(iter(awaited_runs(state, run)), None) if run.current is None else None
    if run.began_ms is None:
        return SuiteProgress(done=0, total=total, remaining_seconds=None, waiting_for_run=waiting_for_run)
    attempt = run.current
    current_entry = None if attempt is None else run.entry(attempt.experiment)
    tested_entry = None if attempt is None or attempt.is_restart else current_entry
    pending = [entry for entry in pending_entries(run) if entry is not tested_entry]
    is_repetition = tested_entry is not None and tested_entry.attempts > 1
    open_count = sum(entry.attempts == 0 for entry in pending) + (tested_entry is not None and not is_repetition)
    restarted_service = None
    if attempt is not None and current_entry is not None and attempt.is_restart:
        restarted_service = attempt.service or current_entry.broken_service
    return SuiteProgress(
        done=total - open_count,
        total=total,
        remaining_seconds=_remaining_ms(state, run, tested_entry, pending, now_ms) // 1000,
        task=run.current_task,
        experiment=None if attempt is None else attempt.experiment,
        is_repetition=is_repetition,
        restarted_service=restarted_service,
        waiting_for_run=waiting_for_run,
        waiting_for_task=_awaited_task(state, run, now_ms),
    )


def _remaining_ms(
    state: ClusterState, run: SuiteRun, tested_entry: SuiteEntry | None, pending: list[SuiteEntry], now_ms: int
) -> int:
    remaining_ms = 0 if run.stop_reason is not None else sum(entry.history.expected_ms for entry in pending)
    if tested_entry is not None and (task := state.tasks.get(run.current_task or "")):
        remaining_ms += max(tested_entry.history.expected_ms - (now_ms - task.submitted_ms), 0)
    return remaining_ms if run.window_ends_ms is None else min(remaining_ms, max(run.window_ends_ms - now_ms, 0))


def _awaited_task(state: ClusterState, run: SuiteRun, now_ms: int) -> str | None:
    if run.status is not SuiteRunStatus.RUNNING or run.current is not None:
        return None
    attempt = next_attempt(run, now_ms)
    entry = None if attempt is None else run.entry(attempt.experiment)
    return None if entry is None else overlapping_task(state, entry)
