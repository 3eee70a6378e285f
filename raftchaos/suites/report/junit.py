"""The test cases of a suite run. A cell is one case, so a CI server counts as many failures as the table has."""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from raftchaos.client.messages.suite_summary import RankedFailure
from raftchaos.client.messages.suites import OtherExperiment, SuiteRunView
from raftchaos.cluster.state.unconfirmed import left_behind
from raftchaos.common.errors import RevertFailed
from raftchaos.experiments.cells import CellStatus, MatrixCell
from raftchaos.reports.junit import STATUS_BY_VERDICT, Case, Result, Status, Suite
from raftchaos.suites.report import matrix_text, summary_text
from raftchaos.suites.report.labels import describe_outcome
from raftchaos.verdicts.report.junit import experiment_suite
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.wording.unconfirmed_text import describe_faults

_STATUSES: Final = {
    CellStatus.PASSED: Status.PASSED,
    CellStatus.FAILED: Status.FAILURE,
    CellStatus.COULD_NOT_TELL: Status.ERROR,
    CellStatus.GONE: Status.ERROR,
    CellStatus.ACCEPTED: Status.SKIPPED,
    CellStatus.DOES_NOT_APPLY: Status.SKIPPED,
    CellStatus.NOT_RUN: Status.SKIPPED,
    CellStatus.OUTDATED: Status.SKIPPED,
}
_RUN_GROUP: Final = "run"


def run_suites(view: SuiteRunView, reports: Sequence[TaskReport]) -> list[Suite]:
    """Return a suite for the table, and one for each experiment without a cell."""
    reports_by_task = {report.task.id: report for report in reports}
    other_suites = [_other_suite(other, reports_by_task.get(other.task or "")) for other in view.other_experiments]
    cells_at = Counter(cell.position for cell in view.cells)
    failures = {failure.experiment: failure for failure in view.summary.failures}
    cells_by_name = {cell.experiment: cell for cell in view.cells}
    cells = [
        *(cells_by_name[name] for name in failures if name in cells_by_name),
        *(cell for cell in view.cells if cell.harm is None),
    ]
    messages = [_message(cell, failures.get(cell.experiment), is_planned=view.covers_system) for cell in cells]
    cases = [
        _cell_case(cell, message, reports_by_task.get(cell.task or ""), has_twin=cells_at[cell.position] > 1)
        for cell, message in zip(cells, messages, strict=True)
    ]
    gap_status = Status.ERROR if view.covers_system else Status.SKIPPED
    cases += [
        Case(summary_text.part_name(part), part.service, Result(gap_status, "untested")) for part in view.untested
    ]
    unconfirmed_faults = [fault for report in reports for fault in report.task.unconfirmed_faults]
    if left_behind(unconfirmed_faults) or view.exit_code == RevertFailed.spec.exit_code:
        message = "\n".join(describe_faults(unconfirmed_faults)) if unconfirmed_faults else summary_text.FAULT_LEFT
        cases.append(Case("reverts", _RUN_GROUP, Result(Status.ERROR, message)))

    summary_lines = [
        summary_text.run_headline(view),
        *filter(None, [summary_text.describe_totals(view)]),
        *summary_text.run_notes(view),
        *summary_text.restart_notes(view),
        *summary_text.describe_gaps(view),
    ]
    all_cases = [*cases, *(case for suite in other_suites for case in suite.cases)]
    if all(case.result.status in (Status.PASSED, Status.SKIPPED) for case in all_cases):
        # A run that has not passed must not look green, as it would if its cells were only skipped.
        status = STATUS_BY_VERDICT[summary_text.run_verdict(view.exit_code)]
        if status is not Status.PASSED:
            cases.append(Case("verdict", _RUN_GROUP, Result(status, " ".join(summary_lines))))
    table_suite = Suite(
        name="dependencies",
        cases=cases,
        seconds=sum(case.seconds for case in cases),
        started_ms=view.submitted_ms,
        output_lines=[*summary_lines, *_output_lines(view, cells, messages)],
    )
    return [table_suite, *other_suites]


def _cell_case(cell: MatrixCell, message: str, report: TaskReport | None, *, has_twin: bool) -> Case:
    name = matrix_text.cell_subject(cell.position)
    if has_twin:
        name += f" ({cell.experiment})"
    seconds = 0.0
    if report is not None and not cell.is_carried_over:
        seconds = (report.task.ended_ms - report.task.submitted_ms) / 1000
    return Case(name, cell.position.service, Result(_status(cell), message), seconds)


def _status(cell: MatrixCell) -> Status:
    """Return the status of a cell's case. Of the results from before the run, only a failure counts."""
    if cell.is_carried_over and cell.status is CellStatus.FAILED:
        return Status.FAILURE
    if cell.error is not None:
        return Status.ERROR
    return Status.SKIPPED if cell.is_carried_over else _STATUSES[cell.status]


def _message(cell: MatrixCell, failure: RankedFailure | None, *, is_planned: bool) -> str:
    if failure is not None:
        message = f"{failure.text} {failure.fix}"
    elif remark := matrix_text.remark_on(cell, is_planned=is_planned):
        message = f"{remark.text} {remark.advice}"
    else:
        message = describe_outcome(cell)
    if cell.is_carried_over:
        message = f"not tested in this run; {message}"
    if cell.error is not None:
        message += f": {cell.error}" if cell.status is CellStatus.NOT_RUN else f"; refused: {cell.error}"
    return f"accepted ({cell.acceptance}): {message}" if cell.is_accepted_failure else message


def _other_suite(other: OtherExperiment, report: TaskReport | None) -> Suite:
    if report is not None:
        return experiment_suite(report)
    if other.exit_code is None and other.error is None:
        status = Status.SKIPPED
    else:
        status = STATUS_BY_VERDICT[summary_text.run_verdict(other.exit_code)]
    result = Result(status, summary_text.describe_other(other))
    return Suite(name=other.experiment, cases=[Case("verdict", "experiment", result)])


def _output_lines(view: SuiteRunView, cells: Sequence[MatrixCell], messages: Sequence[str]) -> list[str]:
    subjects = (matrix_text.cell_subject(cell.position) for cell in cells)
    return [
        *filter(None, [summary_text.describe_trend(view.summary.trend)]),
        *map(summary_text.change_line, view.summary.changes),
        *(f"{subject}: {message}" for subject, message in zip(subjects, messages, strict=True)),
        *matrix_text.build_table(view.cells, is_planned=view.covers_system).notes,
    ]
