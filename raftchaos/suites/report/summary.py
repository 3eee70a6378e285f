"""Summarize a suite run: the share of cells that passed, its trend, the changes, and the failures by their harm."""

from collections.abc import Sequence

from raftchaos.client.messages.suite_summary import (
    CellChange,
    ChangeKind,
    LabeledCell,
    RankedFailure,
    SuiteSummary,
    TrendPoint,
)
from raftchaos.client.messages.suites import SuiteRunRow
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellStatus, Harm, MatrixCell
from raftchaos.experiments.suites import counts_in_trend
from raftchaos.suites.report.figures_text import describe_weakening
from raftchaos.suites.report.history_text import describe_change
from raftchaos.suites.report.labels import describe_outcome
from raftchaos.suites.report.matrix_text import remark_on


def summarize(
    run: SuiteRunRow, cells: Sequence[MatrixCell], earlier_runs: Sequence[SuiteRunRow] = (), *, is_planned: bool = False
) -> SuiteSummary:
    """Return the summary of a run with these cells.

    Args:
        earlier_runs: Those of the same suite, oldest first.
        is_planned: Whether the cells are planned from a suite's file, which the advice then names.
    """
    # A trend of the earlier runs alone would make a run without a result look as good as they were.
    trend_runs = [] if _trend_point(run) is None else [*earlier_runs, run]
    changes = [change for change in map(_change, cells) if change is not None]
    failures = [failure for cell in cells if (failure := _failure(cell, is_planned=is_planned))]
    return SuiteSummary(
        passed_share=None if run.ended_ms is None else run.counts.passed_share,
        trend=tuple(point for point in map(_trend_point, trend_runs) if point is not None),
        changes=tuple(sorted(changes, key=lambda change: list(ChangeKind).index(change.kind))),
        failures=tuple(sorted(failures, key=_rank)),
        cells=tuple(
            LabeledCell(experiment=cell.experiment, status=cell.status, label=describe_outcome(cell)) for cell in cells
        ),
    )


def _trend_point(run: SuiteRunRow) -> TrendPoint | None:
    counts = run.counts
    if run.ended_ms is None or counts.passed_share is None or not counts.tested or not counts_in_trend(run.stop_reason):
        return None
    return TrendPoint(
        run=run.id,
        ended_ms=run.ended_ms,
        passed=counts.passed,
        applicable=counts.applicable,
        passed_share=counts.passed_share,
    )


def _change(cell: MatrixCell) -> CellChange | None:
    if cell.is_newly_weaker and cell.figures is not None and cell.weakening is not None:
        text = f"weaker: {describe_weakening(cell.figures, cell.weakening)}"
        return CellChange(experiment=cell.experiment, position=cell.position, kind=ChangeKind.WEAKER, text=text)
    if cell.earlier is None or not cell.has_changed:
        return None
    if not cell.is_conclusive:
        kind = ChangeKind.UNDECIDED
    elif cell.verdict is cell.earlier.verdict:
        kind = ChangeKind.OTHER_OUTCOME
    else:
        kind = ChangeKind.NEWLY_FAILED if cell.verdict is Verdict.FAILED else ChangeKind.NEWLY_PASSED
    text = describe_change(cell, cell.earlier)
    return CellChange(experiment=cell.experiment, position=cell.position, kind=kind, text=text)


def _failure(cell: MatrixCell, *, is_planned: bool) -> RankedFailure | None:
    if cell.harm is None or (remark := remark_on(cell, is_planned=is_planned)) is None:
        return None
    return RankedFailure(
        experiment=cell.experiment,
        position=cell.position,
        harm=cell.harm,
        requests=cell.requests,
        is_new=cell.has_changed and cell.earlier is not None and cell.earlier.verdict is Verdict.PASSED,
        is_accepted=cell.status is CellStatus.ACCEPTED,
        text=remark.text,
        fix=remark.advice,
    )


def _rank(failure: RankedFailure) -> tuple[bool, int, int]:
    bad_requests = 0 if failure.requests is None else failure.requests.bad
    return failure.is_accepted, list(Harm).index(failure.harm), -bad_requests
