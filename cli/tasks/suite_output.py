"""Prints the results of a suite run, and writes its report files."""

import contextlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace
lazy from rich.console import RenderableType

from raftchaos.cli.report_files import write_suite_report
from raftchaos.cli.tasks.runner import verdicts_table
from raftchaos.cli.tasks.task_reports import failure_cause_parts, fetch_moved_metrics
from raftchaos.cli.views.matrix import suite_run_parts
from raftchaos.cli.views.output import OutputClosedError, escape, print_note, show
from raftchaos.cli.views.reverts import unconfirmed_parts
from raftchaos.cli.views.suite import run_heading
from raftchaos.common.errors import RaftchaosError
from raftchaos.suites.report.summary_text import describe_other
lazy from raftchaos.cli.tasks.suite_watcher import SuiteResults
lazy from raftchaos.verdicts.results.tasks import TaskView


def present_results(
    peers: str,
    output: str,
    results: SuiteResults,
    files: Sequence[Path],
    *,
    heading: Sequence[RenderableType] = (),
    more_data: dict[str, Any] | None = None,
) -> None:
    """Write the reports, and print the table after `heading`, or the data with `more_data`.

    The moved metrics are added to the files last, so that the table does not wait for Prometheus.
    """
    assert results.view is not None
    _write_reports(results, files)
    data = {"tasks": results.result_tasks, "matrix": results.view.cells, "suiteRun": results.view, **(more_data or {})}
    causes = failure_cause_parts(peers, output, _tasks_without_cell(results))
    show(output, data, *heading, *_table_parts(results), *causes, *_unconfirmed_parts(results))
    if not results.needs_analytics:
        return
    reported_ids = [task_id for task_id in results.own_ids if task_id in results.reports]
    for task_id, moved in fetch_moved_metrics(peers, reported_ids).items():
        results.reports[task_id] = replace(results.reports[task_id], moved_metrics=moved)
    if any(report.moved_metrics for report in results.reports.values()):
        _write_reports(results, [file for file in files if file.is_file()])  # A pipe cannot be written anew.


def present_partial_results(output: str, results: SuiteResults, files: Sequence[Path]) -> None:
    """Write and print what is known after an interrupted wait. It raises no error, which would hide the first."""
    if results.view is None:
        return
    for file in files:
        try:
            _write_reports(results, [file])
        except RaftchaosError as error:
            print_note(f"there is no report: {error}")
    if output == "table" and results.own_ids:
        with contextlib.suppress(OutputClosedError, RaftchaosError):
            show(output, None, *_table_parts(results))


def _write_reports(results: SuiteResults, files: Sequence[Path]) -> None:
    assert results.view is not None
    reports = [results.reports[task_id] for task_id in results.result_ids if task_id in results.reports]
    for file in files:
        write_suite_report(results.view, reports, file)


def _tasks_without_cell(results: SuiteResults) -> list[TaskView]:
    assert results.view is not None
    task_ids = {other.task for other in results.view.other_experiments}
    return [task for task in results.result_tasks if task.id in task_ids]


def _table_parts(results: SuiteResults) -> list[RenderableType]:
    """Return the table, and the verdicts of the experiments that have no cell in it."""
    assert results.view is not None
    parts = ["", run_heading(results.view), *suite_run_parts(results.view)]
    if other_tasks := _tasks_without_cell(results):
        parts.append(verdicts_table(other_tasks))
    without_result = [other for other in results.view.other_experiments if other.task is None]
    parts += [escape(f"{other.experiment}: {describe_other(other)}") for other in without_result]
    return parts


def _unconfirmed_parts(results: SuiteResults) -> list[str]:
    return unconfirmed_parts([fault for task in results.tasks.values() for fault in task.unconfirmed_faults])
