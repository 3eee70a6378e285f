"""Render the report of a task as Markdown, for a pull request or a wiki."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from raftchaos.analytics.results.moved import MovedMetrics
from raftchaos.experiments.report import moved_text, tables
from raftchaos.experiments.report import text as report_text
from raftchaos.experiments.report.advice import advice_for
from raftchaos.experiments.results.explanations import explain_run
from raftchaos.experiments.results.report import TaskReport
from raftchaos.reports.text import (
    VERDICT_SYMBOLS,
    format_count,
    format_timestamp,
)

_SPECIAL_CHARACTERS: Final = re.compile(r"([\\`*_{}\[\]<>#|~&])")


def render(report: TaskReport) -> str:
    """Return the report as Markdown with tables."""
    return "\n".join(_lines(report)) + "\n"


def _lines(report: TaskReport) -> Iterator[str]:
    task = report.task
    yield f"# {escape(task.name)}: {task.verdict or task.status}"
    yield from ("", f"**{escape(report_text.headline(report))}**")
    if task.description:
        yield from ("", escape(task.description))
    if report.diagnoses:
        yield from ("", "## Why it failed", "")
        for diagnosis in report.diagnoses:
            yield f"- **{escape(diagnosis.text)}** {escape_outside_code(diagnosis.advice)}"
    yield from _totals_lines("What clients saw", tables.clients_table(report))
    if assertions := report_text.assertion_results(report):
        yield from ("", "## What was asserted", "")
        for assertion in assertions:
            verdict = report_text.VERDICT_BY_ASSERTION_RESULT[assertion.passed]
            description = assertion.message
            yield f"- {VERDICT_SYMBOLS[verdict]} {escape(description)}"
    yield from _totals_lines("Calls through the proxies", tables.dependencies_table(report))
    if report.moved_metrics is not None:
        yield from _moved_lines(report.moved_metrics)
    yield from ("", "## What was done", "")
    runs, _ = report_text.runs_for_table(report)
    rows = [
        [
            report_text.step_label(step, run),
            "; ".join(report_text.format_fault(fault) for fault in step.faults),
            run.node,
            ", ".join(map(report_text.target_label, run.targets)),
            run.status,
            report_text.format_active_time(run),
            report_text.format_effects(run),
            explain_run(run),
        ]
        for step, run in runs
    ]
    yield from table_lines(["step", "fault", "node", "target", "ended as", "active for", "affected", "why"], rows)
    if report.probes:
        yield from ("", "## The steady state", "")
        probe_rows = [
            # The counts are all checks, the failed checks, and the attempts in which the probe could not run.
            [probe.name, probe.type, *map(format_count, (probe.total, probe.failed, probe.not_run))]
            for probe in report.probes
        ]
        yield from table_lines(["probe", "type", "checks", "failed", "could not run"], probe_rows)
    if report.operations:
        yield from ("", "## Commands and queries", "")
        yield from table_lines(*report_text.operations_table(report))
    if report.anomalies:
        yield from ("", "## Anomalies", "")
        yield from table_lines(report_text.ANOMALY_HEADERS, report_text.anomaly_rows(report))
    yield from ("", "## What to do next", "")
    for suggestion in advice_for(report):
        yield f"- {escape(suggestion.text)}" + (f" `{suggestion.command}`" if suggestion.command else "")
    yield from ("", f"Task `{task.id}`, {format_timestamp(task.started_ms or task.submitted_ms)}.")
    for node in report.missing_nodes:
        yield from ("", f"The report has no data from {escape(node.name)}: {escape(node.reason)}.")


def _totals_lines(title: str, table: tables.Table) -> Iterator[str]:
    if table.rows:
        yield from ("", f"## {title}", "")
        yield from table_lines(table.headers, table.rows)
        for note in table.notes:
            yield from ("", escape(note))


def _moved_lines(moved: MovedMetrics) -> Iterator[str]:
    yield from ("", f"## {moved_text.TITLE}", "", escape_outside_code(moved.summary))
    if moved.metrics:
        rows = [
            [moved_text.format_series(metric), *moved_text.value_cells(metric), metric.state_text]
            for metric in moved.metrics
        ]
        yield ""
        yield from table_lines(["metric", *moved_text.VALUE_HEADERS, "afterwards"], rows)
    for note in moved.notes:
        yield from ("", escape_outside_code(note))


def table_lines(headers: Sequence[str], rows: Sequence[Sequence[str]]) -> Iterator[str]:
    """Yield the lines of a table, with all text escaped."""
    for row in (headers, ["---"] * len(headers), *rows):
        yield f"| {' | '.join(map(escape, row))} |"


def escape_outside_code(text: str) -> str:
    """Escape text for Markdown, but leave the code spans between backticks unchanged."""
    return "".join(f"`{fragment}`" if index % 2 else escape(fragment) for index, fragment in enumerate(text.split("`")))


def escape(text: str) -> str:
    """Join a text into one line, and escape all characters that Markdown would interpret."""
    return _SPECIAL_CHARACTERS.sub(r"\\\1", " ".join(text.splitlines()))
