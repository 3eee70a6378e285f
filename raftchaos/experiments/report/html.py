"""Render the report of a task as a self-contained HTML page."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Final

import msgspec
import yaml

from raftchaos.common.text import format_names
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.report import charts, tables
from raftchaos.experiments.report import text as report_text
from raftchaos.experiments.report.advice import advice_for
from raftchaos.experiments.report.html_page import (
    data_table,
    definition_list,
    render_page,
    section,
    verdict_box,
    with_code_spans,
)
from raftchaos.experiments.report.markup import Markup, tag
from raftchaos.experiments.report.moved_html import moved_section
from raftchaos.experiments.results.explanations import explain_run
from raftchaos.experiments.results.report import ProbeState, ReportedProbe, TaskReport
from raftchaos.reports.text import (
    VERDICT_SYMBOLS,
    format_count,
    format_duration,
    format_timestamp,
    time_of_day,
)

_NOT_REACHED: Final = "notReached"
"""The status of a step that never began."""
_MAX_EXPANDED_RUNS: Final = 6
"""A table with more runs than this is collapsed, so that it does not hide the sections below it."""
_PROBE_LEGEND: Final = [
    fragment
    for state, label in charts.PROBE_STATE_LABELS.items()
    for fragment in (" Probes were " if state == ProbeState.OK else ", ", tag("span", label, class_=f"key {state}"))
]


def render(report: TaskReport) -> str:
    """Return the report as an HTML page."""
    task = report.task
    return render_page(
        f"{task.name}: {task.verdict or task.status}",
        _header(report),
        (render_section(report) for render_section in _SECTIONS),
        "Times are those of the cluster's log, in UTC.",
    )


def summary_section(report: TaskReport) -> Markup:
    """Return the verdict of a task and what its clients saw, for a page about several tasks."""
    task = report.task
    clients = tables.clients_table(report)
    return section(
        f"{task.name}: {task.verdict or task.status}",
        tag("p", report_text.headline(report)),
        data_table(clients.headers, clients.rows),
        tag("p", "For its charts: ", tag("code", f"raftchaos report {task.id} --output-file task.html"), class_="hint"),
    )


def _header(report: TaskReport) -> Iterable[Markup | None]:
    task = report.task
    verdict = task.verdict or Verdict.INCONCLUSIVE
    yield tag("p", "Chaos experiment", class_="kind")
    yield tag("h1", task.name)
    yield tag("p", task.description, class_="about") if task.description else None
    yield verdict_box(verdict, report_text.headline(report))
    faults = sorted(
        {fault.type for step, run in report_text.all_runs(report) if run.active_ms for fault in step.faults}
    )
    places = sorted(
        {place for step, run in report_text.all_runs(report) if run.active_ms for place in step.pods or [run.node]}
    )
    targets = sorted(
        {
            report_text.target_label(target)
            for _, run in report_text.all_runs(report)
            if run.active_ms
            for target in run.targets
        }
    )
    fault_duration = "not at all"
    if any(run.granted_ms and run.has_ended_without_revert for _, run in report_text.all_runs(report)):
        fault_duration = f"for {report_text.UNKNOWN_TIME}"
    elif report.faults_ended_ms and task.started_ms:
        fault_duration = format_duration((report.faults_ended_ms - task.started_ms) / 1000)
    fault_names = ", ".join(faults)
    time_to_recovery_ms = task.service.time_to_recovery_ms if task.service else None
    facts = {
        "When": format_timestamp(task.started_ms or task.submitted_ms),
        "Faults were active": fault_duration,
        "What was broken": f"{format_names(targets)} ({fault_names})" if targets else fault_names,
        "Where": format_names(places),
        "First failure": report_text.format_time_to_breach(report),
        "Detected after": report_text.format_time_to_detection(report),
        "Faults stopped": report_text.format_time_to_stop(report),
        "Recovered after": format_duration(time_to_recovery_ms / 1000) if time_to_recovery_ms else "",
    }
    yield definition_list(facts)


def _diagnoses_section(report: TaskReport) -> Markup | None:
    entries = [
        tag("li", tag("b", diagnosis.text), tag("p", *with_code_spans(diagnosis.advice)))
        for diagnosis in report.diagnoses
    ]
    return section("Why it failed", tag("ul", *entries, class_="spots")) if entries else None


def _clients_section(report: TaskReport) -> Markup | None:
    return _totals_section("What clients saw", tables.clients_table(report))


def _dependencies_section(report: TaskReport) -> Markup | None:
    return _totals_section("Calls through the proxies", tables.dependencies_table(report))


def _totals_section(title: str, table: tables.Table) -> Markup | None:
    if not table.rows:
        return None
    headers = [header if header in tables.PERCENTILE_HEADERS else header.capitalize() for header in table.headers]
    return section(title, data_table(headers, table.rows), *(tag("p", note, class_="hint") for note in table.notes))


def _assertions_section(report: TaskReport) -> Markup | None:
    results = [
        (report_text.VERDICT_BY_ASSERTION_RESULT[assertion.passed], assertion.message)
        for assertion in report_text.assertion_results(report)
    ]
    if not results:
        return None
    entries = (
        tag("li", tag("b", VERDICT_SYMBOLS[outcome], title=outcome), text, class_=outcome) for outcome, text in results
    )
    return section("What was asserted", tag("ul", *entries, class_="signs"))


def _operations_section(report: TaskReport) -> Markup | None:
    headers, rows = report_text.operations_table(report)
    table = data_table([header.capitalize() for header in headers], rows)
    return section("Commands and queries", table) if table else None


def _anomalies_section(report: TaskReport) -> Markup | None:
    table = data_table(
        [header.capitalize() for header in report_text.ANOMALY_HEADERS], report_text.anomaly_rows(report)
    )
    return section("Anomalies", table) if table else None


def _timeline_section(report: TaskReport) -> Markup | None:
    if not report.traffic.requests:
        return None
    report = charts.crop_to_timeline(report)
    traffic = report.traffic
    data = {
        "start": report.start_ms,
        "step": report.interval_ms,
        "zero": report.task.started_ms or report.task.submitted_ms,
        "series": {
            "requests": traffic.requests,
            "failed": traffic.failed,
            "p50": traffic.p50,
            "p95": traffic.p95,
            "p99": traffic.p99,
            "stalled": traffic.stalled_intervals,
        },
    }
    instructions = "Hover over the chart, or focus it and use the arrow keys, to see the values."
    return section(
        "What happened when",
        tag(
            "p",
            f"The charts show {traffic.subject}. " if any(traffic.requests) else None,
            "Faults were active in the shaded time." if report.faults_ended_ms else None,
            *(_PROBE_LEGEND if report.probes else ()),
            class_="hint",
        ),
        tag(
            "div",
            charts.render_timeline(report),
            tabindex="0",
            role="group",
            aria_label="Timeline",
            aria_describedby="moment",
        ),
        tag("script", Markup(json.dumps(data).replace("<", "\\u003c")), type="application/json", id="data"),
        tag("p", instructions, id="moment", role="status", hidden=""),
    )


def _advice_section(report: TaskReport) -> Markup:
    entries = []
    for suggestion in advice_for(report):
        command = (" ", tag("code", suggestion.command)) if suggestion.command else ()
        entries.append(tag("li", suggestion.text, *command))
    return section("What to do next", tag("ul", *entries))


def _steady_state_section(report: TaskReport) -> Markup | None:
    if not report.probes:
        return None
    rows = [
        [
            probe.name,
            probe.type,
            # The counts are all checks, the failed checks, and the attempts in which the probe could not run.
            *map(format_count, (probe.total, probe.failed, probe.not_run)),
            _first_failure(probe),
        ]
        for probe in report.probes
    ]
    headers = ["Probe", "Type", "Checks", "Failed", "Could not run", "First failure"]
    return section("The steady state", data_table(headers, rows))


def _first_failure(probe: ReportedProbe) -> str:
    failures = probe.failures
    if not failures:
        return ""
    return f"{time_of_day(failures[0].at_ms)}: {failures[0].text}"


def _runs_section(report: TaskReport) -> Markup:
    runs, omitted_count = report_text.runs_for_table(report)
    rows = [
        [
            run.node,
            report_text.step_label(step, run),
            ", ".join(map(report_text.target_label, run.targets)),
            ", ".join(fault.type for fault in step.faults),
            run.status,
            report_text.format_active_time(run),
            report_text.format_effects(run),
            explain_run(run),
        ]
        for step, run in runs
    ]
    hints = [f"The report has no data from {node.name}: {node.reason}." for node in report.missing_nodes]
    if omitted_count:
        hints.insert(0, f"{format_count(omitted_count)} more runs are in the JSON form of this report.")
    table = data_table(["Node", "Step", "Target", "Fault", "Ended as", "Active for", "Touched", "Why"], rows)
    if table and len(rows) > _MAX_EXPANDED_RUNS:
        table = tag("details", tag("summary", f"{len(rows)} runs"), table, class_="runs")
    empty_notice = None if rows or omitted_count else tag("p", "No step ran on any node.")
    return section("What each node did", table, empty_notice, *(tag("p", hint, class_="hint") for hint in hints))


def _experiment_section(report: TaskReport) -> Markup:
    """Return the section with the steps, the metadata and, in a collapsed element, the complete experiment."""
    facts = {
        "Task": report.task.id,
        "Submitted": format_timestamp(report.task.submitted_ms),
        "Ended": format_timestamp(report.task.ended_ms),
        "Recorded by": "; ".join(
            f"{format_names([node.name for node in report.nodes if node.version == version])} (raftchaos {version})"
            for version in sorted({node.version for node in report.nodes})
        ),
    }
    rows = [
        [
            step.name,
            "; ".join(report_text.format_fault(fault) for fault in step.faults),
            format_duration(step.duration_seconds),
            step.status,
        ]
        for step in report.task.steps
        if step.status != _NOT_REACHED
    ]
    unreached_steps = [step.name for step in report.task.steps if step.status == _NOT_REACHED]
    step_table = tag(
        "div",
        data_table(["Step", "Faults", "For", "Ended as"], rows),
        tag("p", f"Not reached: {format_names(unreached_steps)}.", class_="hint") if unreached_steps else None,
    )
    metadata = definition_list(facts)
    if report.experiment is None:
        return section("What was requested", step_table, metadata)
    document = yaml.safe_dump(msgspec.to_builtins(report.experiment), sort_keys=False, allow_unicode=True, width=100)
    summary = tag("summary", f"The whole experiment, with every default and the seed {report.experiment.seed}")
    return section("What was requested", step_table, metadata, tag("details", summary, tag("pre", document)))


_SECTIONS: Final = (
    _diagnoses_section,
    _clients_section,
    _assertions_section,
    _timeline_section,
    _dependencies_section,
    moved_section,
    _advice_section,
    _operations_section,
    _anomalies_section,
    _steady_state_section,
    _runs_section,
    _experiment_section,
)
