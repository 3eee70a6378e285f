"""Checks and writes the report files that a command was asked for. Both halves use it."""

import contextlib
import os
from collections.abc import Sequence
from pathlib import Path

from raftchaos.cli.views.output import add_peer_option, sanitize
from raftchaos.common.errors import RaftchaosError, UsageError
from raftchaos.reports.formats import format_for_path
lazy from raftchaos.client.messages.suites import SuiteRunView
lazy from raftchaos.suites.report.formats import render_suite_run
lazy from raftchaos.verdicts.report import render_reports
lazy from raftchaos.verdicts.report.junit import MissingReport
lazy from raftchaos.verdicts.results.report import TaskReport

REPORTS_HELP = "its format follows from the name: .html, .md, .xml (JUnit), .json. May be given several times."


def check_report(file: Path, report_format: str | None = None) -> None:
    """Raise `UsageError` if a report cannot be written to `file`. Call this before the experiment starts."""
    if report_format is None:
        format_for_path(file)
    if os.path.isdir(file) or not os.path.isdir(file.parent):
        raise UsageError(f"{file} cannot be written: it is a folder, or the folder {file.parent} does not exist")
    if not os.access(file if os.path.exists(file) else file.parent, os.W_OK):
        raise UsageError(f"{file} cannot be written: it is read-only for this user", hint="name another file")


def report_text(reports: Sequence[TaskReport | MissingReport], report_format: str) -> str:
    """Render reports in the given format. In Markdown, suggested commands get the current `--peer` option."""
    text = render_reports(*reports, form=report_format)
    return add_peer_option(text) if report_format == "markdown" else text


def write_reports(reports: Sequence[TaskReport | MissingReport], file: Path, report_format: str | None = None) -> None:
    """Write reports to a file. The format defaults to the one that the file's suffix implies.

    Only the JUnit format can hold more than one report, or a `MissingReport`.
    """
    write_report_file(report_text(reports, report_format or format_for_path(file)), file)


def write_suite_report(view: SuiteRunView, reports: Sequence[TaskReport], file: Path) -> None:
    """Write the table of a suite run, followed by these reports of its tasks."""
    report_format = format_for_path(file)
    text = render_suite_run(view, report_format, reports)
    write_report_file(add_peer_option(text) if report_format == "markdown" else text, file)


def write_missing_junit(name: str, error: RaftchaosError, files: Sequence[Path]) -> None:
    """Write an error into each JUnit report, so that a CI server does not pick up the file of an earlier job."""
    for file in files:
        if format_for_path(file) == "junit":
            with contextlib.suppress(UsageError):  # It would hide `error`.
                write_reports([MissingReport(name, error)], file)


def write_report_file(text: str, file: Path) -> None:
    """Write a rendered report. Raises `UsageError` if the file cannot be written."""
    try:
        # Control characters are removed because the file may be shown in a terminal.
        file.write_text(sanitize(text), encoding="utf-8")
    except OSError as error:
        raise UsageError(f"{file} cannot be written: {error.strerror}", hint="name another file") from None
