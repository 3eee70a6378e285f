"""Summarize a suite run: its weaknesses, its links, its changes, and the share of cells that passed with its trend."""

from collections.abc import Sequence

from raftchaos.client.messages.suite_summary import (
    CellChange,
    ChangeKind,
    LabeledCell,
    RankedFailure,
    SuiteSummary,
    TrendPoint,
    Weakness,
)
from raftchaos.client.messages.suites import SuiteRunRow
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellStatus, MatrixCell
from raftchaos.experiments.suites import SystemPart, counts_in_trend
from raftchaos.suites.report import weakness_text
from raftchaos.suites.report.figures_text import describe_weakening
from raftchaos.suites.report.history_text import describe_change
from raftchaos.suites.report.labels import describe_age, describe_outcome
from raftchaos.suites.report.links import link_results
from raftchaos.suites.report.summary_text import describe_fix
from raftchaos.suites.report.weakness_fixes import fix_for, last_seen_well, place_of_fix, urgent_step
from raftchaos.suites.report.weaknesses import CellGroup, group_failures


def summarize(
    run: SuiteRunRow,
    cells: Sequence[MatrixCell],
    earlier_runs: Sequence[SuiteRunRow] = (),
    untested: Sequence[SystemPart] = (),
) -> SuiteSummary:
    """Return the summary of a run with these cells. Its headline needs the whole view, and is left empty.

    Args:
        earlier_runs: Those of the same suite, oldest first.
        untested: The services and links that the map shows although they have no cell.
    """
    # A trend of the earlier runs alone would make a run without a result look as good as they were.
    trend_runs = [] if _trend_point(run) is None else [*earlier_runs, run]
    changes = [change for change in map(_change, cells) if change is not None]
    groups = group_failures(cells)
    well_ms = last_seen_well(cells)
    weaknesses = tuple(_weakness(group, well_ms.get(group.service)) for group in groups)
    failures = []
    for group, weakness in zip(groups, weaknesses, strict=True):
        failures += [_failure(cell, weakness) for cell in group.cells]
    return SuiteSummary(
        passed_share=None if run.ended_ms is None else run.counts.passed_share,
        trend=tuple(point for point in map(_trend_point, trend_runs) if point is not None),
        changes=tuple(sorted(changes, key=lambda change: list(ChangeKind).index(change.kind))),
        failures=tuple(failures),
        weaknesses=weaknesses,
        links=tuple(link_results(cells, untested)),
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


def _weakness(group: CellGroup, well_ms: int | None) -> Weakness:
    worst = group.cells[0]
    assert worst.harm is not None
    advice = fix_for(group)
    return Weakness(
        cause=group.cause,
        service=group.service,
        harm=worst.harm,
        experiments=tuple(cell.experiment for cell in group.cells),
        is_new=any(map(_is_new_failure, group.cells)),
        is_accepted=worst.status is CellStatus.ACCEPTED,
        title=weakness_text.title(worst),
        action=weakness_text.describe_action(worst),
        impact=weakness_text.describe_impact(worst),
        evidence=weakness_text.describe_evidence(worst),
        urgent_step=_urgent_step(group, well_ms),
        fix_place=place_of_fix(group),
        fix=advice.fix,
        other_causes=advice.alternatives,
    )


def _urgent_step(group: CellGroup, well_ms: int | None) -> str | None:
    worst, *others = (urgent_step(cell, well_ms) for cell in group.cells)
    # The card tells how the worst cell has ended, which may have been with a restart.
    return worst or next((f"{step} Another test has left it broken." for step in others if step), None)


def _failure(cell: MatrixCell, weakness: Weakness) -> RankedFailure:
    assert cell.harm is not None
    age = f" ({describe_age(cell)})" if cell.is_carried_over else ""
    sentences = (
        f"{weakness_text.title(cell)}{age}.",
        weakness_text.describe_action(cell),
        weakness_text.describe_impact(cell),
        weakness_text.describe_evidence(cell),
    )
    return RankedFailure(
        experiment=cell.experiment,
        position=cell.position,
        harm=cell.harm,
        requests=cell.requests,
        is_new=_is_new_failure(cell),
        is_accepted=weakness.is_accepted,
        text=" ".join(sentences),
        fix=" ".join(filter(None, (weakness.urgent_step, describe_fix(weakness)))),
    )


def _is_new_failure(cell: MatrixCell) -> bool:
    had_passed = cell.earlier is not None and cell.earlier.verdict is Verdict.PASSED
    return had_passed and cell.has_changed and not cell.is_accepted_failure
