"""The content of a task's report for people, from which HTML and Markdown are written."""

from collections.abc import Iterator
from typing import Final

import msgspec
import yaml

from raftchaos.cluster.state.run_reasons import LATE
from raftchaos.common.text import format_names
from raftchaos.common.verdict import Verdict
from raftchaos.reports.document import (
    Block,
    BulletList,
    Code,
    CodeBlock,
    Conclusion,
    Document,
    Facts,
    Figure,
    Folded,
    HtmlOnly,
    Paragraph,
    Section,
    Span,
    Strong,
    Table,
    Text,
    note,
    with_code_spans,
)
from raftchaos.reports.text import (
    VERDICT_SYMBOLS,
    format_count,
    format_duration,
    format_timestamp,
    time_of_day,
)
from raftchaos.verdicts.evaluation.active_intervals import merge_intervals
from raftchaos.verdicts.report import charts, tables
from raftchaos.verdicts.report import text as report_text
from raftchaos.verdicts.report.advice import advice_for
from raftchaos.verdicts.report.moved_section import moved_blocks
from raftchaos.verdicts.results.report import ReportedProbe, TaskReport
from raftchaos.verdicts.wording.explanations import explain_run

_NOT_REACHED: Final = "notReached"
"""The status of a step that never began."""
_MAX_EXPANDED_RUNS: Final = 6
"""A table with more runs than this is collapsed, so that it does not hide the sections below it."""


def experiment_document(report: TaskReport) -> Document:
    """Return the report as a document."""
    task = report.task
    timeline = [Figure(charts.render_timeline(report))] if report.traffic.requests else []
    return Document(
        subject=task.name,
        status=task.verdict or task.status,
        kind="Chaos experiment",
        description=task.description,
        conclusion=Conclusion(task.verdict or Verdict.INCONCLUSIVE, report_text.headline(report)),
        facts=_key_facts(report),
        sections=[
            _diagnoses_section(report),
            Section("What clients saw", tables.clients_table(report).as_blocks()),
            _assertions_section(report),
            Section("What happened when", timeline),
            *_further_sections(report),
        ],
        footnote="Times are those of the cluster's log, in UTC.",
    )


def experiment_section(report: TaskReport) -> Section:
    """Return the report as one section of a document about several tasks.

    Only the verdict and what clients saw are open. The timeline is left out, because a page can have only one.
    """
    task = report.task
    details: list[Block] = [
        Paragraph(task.description),
        _key_facts(report),
        _diagnoses_section(report),
        _assertions_section(report),
        *_further_sections(report),
    ]
    blocks: list[Block] = [
        Paragraph(report_text.headline(report)),
        *tables.clients_table(report).as_blocks(),
        HtmlOnly(note(("For its charts: ", Code(f"raftchaos report {task.id} --output-file task.html")))),
        Folded("Details", details),
    ]
    return Section(f"{task.name}: {task.verdict or task.status}", blocks)


def _further_sections(report: TaskReport) -> list[Section]:
    return [
        Section("Calls through the proxies", tables.dependencies_table(report).as_blocks()),
        Section("Metrics that moved", list(moved_blocks(report.moved_metrics))),
        _advice_section(report),
        Section("Commands and queries", [Table(*report_text.operations_table(report))]),
        Section("Anomalies", [Table(report_text.ANOMALY_HEADERS, report_text.anomaly_rows(report))]),
        _steady_state_section(report),
        Section("What each node did", list(_run_blocks(report))),
        Section("What was requested", list(_request_blocks(report))),
    ]


def _key_facts(report: TaskReport) -> Facts:
    task = report.task
    faults = sorted(
        {fault.type for step, run in report_text.all_runs(report) if run.active_ms for fault in step.faults}
    )
    pods_or_nodes = sorted(
        {name for step, run in report_text.all_runs(report) if run.active_ms for name in step.pods or [run.node]}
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
        active_ms = sum(max(0, end_ms - begin_ms) for begin_ms, end_ms in charts.fault_periods(report))
        fault_duration = format_duration(active_ms / 1000)
        late_runs = [run for _, run in report_text.all_runs(report) if run.reason in LATE and not run.active_ms]
        if late_intervals := merge_intervals((run.granted_ms, run.ended_ms) for run in late_runs if run.granted_ms):
            late_ms = sum(end_ms - begin_ms for begin_ms, end_ms in late_intervals)
            fault_duration += f", and for up to {format_duration(late_ms / 1000)} in attempts that began late"
    fault_names = ", ".join(faults)
    time_to_recovery_ms = task.service.time_to_recovery_ms if task.service else None
    facts = {
        "When": format_timestamp(task.started_ms or task.submitted_ms),
        "Faults were active": fault_duration,
        "What was broken": f"{format_names(targets)} ({fault_names})" if targets else fault_names,
        "Where": format_names(pods_or_nodes),
        "First failure": report_text.format_time_to_breach(report),
        "Detected after": report_text.format_time_to_detection(report),
        "Faults stopped": report_text.format_time_to_stop(report),
        "Recovered after": format_duration(time_to_recovery_ms / 1000) if time_to_recovery_ms else "",
    }
    return Facts(facts)


def _diagnoses_section(report: TaskReport) -> Section:
    entries: list[Text] = [
        (Strong(diagnosis.text), " ", Span(with_code_spans(diagnosis.advice), "advice"))
        for diagnosis in report.diagnoses
    ]
    return Section("Why it failed", [BulletList(entries, "spots")])


def _assertions_section(report: TaskReport) -> Section:
    entries: list[Text] = []
    for assertion in report_text.assertion_results(report):
        verdict = report_text.VERDICT_BY_ASSERTION_RESULT[assertion.passed]
        entries.append((Span(VERDICT_SYMBOLS[verdict], verdict, tooltip=verdict), " ", assertion.message))
    return Section("What was asserted", [BulletList(entries, "signs")])


def _advice_section(report: TaskReport) -> Section:
    entries: list[Text] = []
    for suggestion in advice_for(report):
        text = with_code_spans(suggestion.text)
        entries.append((text, " ", Code(suggestion.command)) if suggestion.command else text)
    return Section("What to do next", [BulletList(entries)])


def _steady_state_section(report: TaskReport) -> Section:
    rows = [
        [
            probe.name,
            probe.type,
            # The counts are all checks or requests, the failed ones, and the attempts in which the probe could not run.
            *map(format_count, (probe.total, probe.failed, probe.not_run)),
            _first_failure(probe),
        ]
        for probe in report.probes
    ]
    headers = ["Probe", "Type", "Checks or requests", "Failed", "Could not run", "First failure"]
    return Section("The steady state", [Table(headers, rows)])


def _first_failure(probe: ReportedProbe) -> str:
    failures = probe.failures
    if not failures:
        return ""
    return f"{time_of_day(failures[0].at_ms)}: {failures[0].text}"


def _run_blocks(report: TaskReport) -> Iterator[Block]:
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
    table = Table(["Node", "Step", "Target", "Fault", "Ended as", "Active for", "Affected", "Why"], rows)
    yield Folded(f"{len(rows)} runs", [table], "runs") if len(rows) > _MAX_EXPANDED_RUNS else table
    if omitted_count:
        yield note(f"{format_count(omitted_count)} more runs are in the JSON form of this report.")
    elif not rows:
        yield Paragraph("No step ran on any node.")
    for node in report.missing_nodes:
        yield note(f"The report has no data from {node.name}: {node.reason}.")


def _request_blocks(report: TaskReport) -> Iterator[Block]:
    """Yield the steps, the metadata and the complete experiment."""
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
    yield Table(["Step", "Faults", "For", "Ended as"], rows)
    if unreached_steps := [step.name for step in report.task.steps if step.status == _NOT_REACHED]:
        yield note(f"Not reached: {format_names(unreached_steps)}.")
    yield Facts(facts)
    if report.experiment is not None:
        source = yaml.safe_dump(msgspec.to_builtins(report.experiment), sort_keys=False, allow_unicode=True, width=100)
        label = f"The whole experiment, with every default and the seed {report.experiment.seed}"
        yield HtmlOnly(Folded(label, [CodeBlock(source)]))
