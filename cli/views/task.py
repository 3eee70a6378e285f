"""The formatting of tasks: their steps, runs, probe results and verdicts.

The *coverage* of a fault counts the requests, bytes or other units that it affected or left alone.

A function that returns parts returns an empty list if it has nothing to show.
"""

import time
from collections.abc import Iterable, Iterator, Sequence

lazy from rich.console import RenderableType

from raftchaos.cli.views.output import colorize, escape, format_age, table
from raftchaos.cli.views.reverts import unconfirmed_exit_code, unconfirmed_parts
from raftchaos.cluster.state.unconfirmed import UnconfirmedFault, UnconfirmedStatus
from raftchaos.common.runs import RunId
from raftchaos.common.text import format_names
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES, InterruptReason, RedirectPhase, TaskStatus, exit_code
from raftchaos.proxy.results.coverage import Coverage
from raftchaos.proxy.results.effects import AFFECTED_COUNTER
from raftchaos.verdicts.wording.explanations import explain_run, explain_task, explain_verdict, status_label
from raftchaos.verdicts.wording.unconfirmed_text import summarize_reverts
lazy from raftchaos.cli.views.output import TableContent
lazy from raftchaos.verdicts.report.tables import Table, clients_table, dependencies_table
lazy from raftchaos.verdicts.results.report import TaskReport
lazy from raftchaos.verdicts.results.tasks import (
    PlannedStep,
    PreviewResponse,
    ProbeOutcome,
    RunView,
    StepDefinition,
    StepView,
    TaskRow,
    TaskView,
)

LATE_REPORT_SECONDS = 5.0
"""If a run's end is reported this long after it was due, its node is assumed to have lost contact with the cluster."""
NO_VERDICT_HINT = "add `steadyState` to the experiment to get a verdict"
_ASSERTION_VERDICTS = {True: Verdict.PASSED, False: Verdict.FAILED, None: Verdict.INCONCLUSIVE}
_WAITING_DESCRIPTIONS = {
    TaskStatus.PENDING: "checking that the service is healthy, and waiting to start",
    TaskStatus.RECOVERING: "waiting for the service to recover",
}
_REDIRECT_DESCRIPTIONS: dict[RedirectPhase | None, str] = {
    RedirectPhase.STARTING: "intercepting connections, and waiting for the service to recover from that",
    RedirectPhase.ENDING: "ending the interception, and waiting for the service to recover from that",
}
_PHASE_LABELS = {"before": "before the faults", "faults": "during the faults", "after": "afterwards"}


def task_exit_code(view: TaskView) -> int:
    """Return the exit code of a command that waited for this task."""
    return unconfirmed_exit_code(view.unconfirmed_faults) or exit_code(view.status, view.verdict)


def current_activity(view: TaskRow) -> str:
    """Describe what an unfinished task is waiting for and, if the task is ending, the reason."""
    reverts = None
    if view.status is TaskStatus.RECOVERING:
        reverts = summarize_reverts([fault for fault in view.unconfirmed_faults if not _is_live_redirect(fault)])
    waiting = _REDIRECT_DESCRIPTIONS.get(view.redirect_phase) or _WAITING_DESCRIPTIONS.get(view.status)
    return "; ".join(filter(None, (explain_task(view), reverts, waiting)))


def _is_live_redirect(fault: UnconfirmedFault) -> bool:
    return fault.status is UnconfirmedStatus.LIVE and RunId.parse(fault.run).is_redirect


def tasks_table(tasks: Sequence[TaskRow]) -> TableContent:
    """Return a table with one row for each task."""
    rows = table(
        "task",
        "mode",
        "status",
        "verdict",
        "step",
        "targets",
        "submitted",
        right=["step"],
        no_wrap=["task", "status", "submitted"],
    )
    now_ms = time.time() * 1000
    for task in tasks:
        rows.add_row(
            escape(task.id),
            escape(task.coordination_mode),
            colorize(status_label(task)),
            colorize(task.verdict),
            f"{task.current_step}/{task.step_count}" if task.step_count else "-",
            escape(format_names(task.pods or task.targets)),
            f"{format_age(task.submitted_ms, now_ms)} ago",
        )
    return rows


def task_parts(view: TaskView, report: TaskReport | None = None, *, verbose: bool = False) -> list[RenderableType]:
    """Return the parts that describe a task: what clients saw, its runs, the verdict, and what to fix.

    Args:
        report: The report of the finished task. Without it, only the probes' stored totals can be shown.
        verbose: Whether the table of runs includes all counters of each fault.
    """
    heading = f"[bold]{escape(view.id)}[/]{mode_suffix(view)}: {colorize(status_label(view))}"
    if view.status not in FINAL_TASK_STATUSES and (activity := current_activity(view)):
        heading += f" ({escape(activity)})"
    numeric_columns = ["iteration", "attempt", "seconds", "affected", "not matched", "could not be affected"]
    has_iterations = any(run.iteration > 1 for _, run in runs_of(view))
    has_retries = any(run.attempt > 1 for _, run in runs_of(view))
    has_reasons = any(explain_run(run) for _, run in runs_of(view))
    coverages = [coverage for _, run in runs_of(view) for coverage in _coverages(run)]
    has_unmatched = any(coverage.not_matched for coverage in coverages)
    has_misses = any(coverage.could_not_be_affected for coverage in coverages)
    columns = [
        *(["iteration"] if has_iterations else []),
        "step",
        "fault",
        "node",
        *(["attempt"] if has_retries else []),
        "status",
        "seconds",
        "affected",
        *(["not matched"] if has_unmatched else []),
        *(["could not be affected"] if has_misses else []),
        *(["effect"] if verbose else []),
        *(["reason"] if has_reasons else []),
    ]
    rows = table(*columns, right=numeric_columns, no_wrap=["node", "status"])
    for step, run in sorted(runs_of(view), key=_iteration_of):
        rows.add_row(
            *([str(run.iteration)] if has_iterations else []),
            escape(step.name),
            escape(format_fault_types(step)),
            escape(run.node),
            *([str(run.attempt)] if has_retries else []),
            colorize(run.status),
            format_active_seconds(run, step.duration_seconds),
            format_affected(run) or "-",
            *([_format_per_fault(coverage.not_matched for coverage in _coverages(run))] if has_unmatched else []),
            *([_format_per_fault(coverage.missed_count for coverage in _coverages(run))] if has_misses else []),
            *([escape(format_counters(run))] if verbose else []),
            *([escape(explain_run(run))] if has_reasons else []),
        )
    parts: list[RenderableType] = [
        heading,
        *_approval_part(view),
        *disabled_safeguards_part(view),
        *(_report_parts(report) if report and report.experiment else _stored_probe_parts(view)),
        *([rows] if rows.row_count else []),
    ]
    parts += pods_part(view.steps) + conditions_part(view.steps)
    if dropped_details := view.omitted_fields:
        parts.append(f"[dim]{', '.join(dropped_details)}: see `raftchaos report {escape(view.id)}`[/]")
    return [
        *parts,
        *_assertion_parts(view),
        *_verdict_part(view),
        *diagnosis_parts(report),
        *unconfirmed_parts(view.unconfirmed_faults),
    ]


def _iteration_of(step_and_run: tuple[StepView, RunView]) -> int:
    _, run = step_and_run
    return run.iteration


def mode_suffix(view: TaskView | PreviewResponse) -> str:
    """Return the task's coordination mode, such as `parallel`, in parentheses.

    Return an empty string if the task targets a single node, because the mode then has no effect.
    """
    return f" ({escape(view.coordination_mode)})" if len(view.targets) > 1 else ""


def _report_parts(report: TaskReport) -> list[RenderableType]:
    """Return the tables of what clients saw, and of the calls through the other proxies."""
    return [*_totals_parts(clients_table(report).without_details()), *_totals_parts(dependencies_table(report))]


def _totals_parts(totals: Table) -> list[RenderableType]:
    """Return a table of the report with its notes. The first cell is shown only where it changes."""
    if not totals.rows:
        return []
    _, phase_header, *numeric_headers = totals.headers
    rows = table(*totals.headers, right=numeric_headers, no_wrap=[phase_header])
    previous_subject = ""
    for subject, *cells in totals.rows:
        # An empty cell would be shown as a dash.
        texts = [" " if subject == previous_subject else subject, *cells]
        rows.add_row(*(escape(text.replace("\N{NO-BREAK SPACE}", " ")) for text in texts))
        previous_subject = subject
    return [rows, *(f"[dim]{escape(note)}[/]" for note in totals.notes)]


def _stored_probe_parts(view: TaskView) -> list[RenderableType]:
    """Return the results of the probes as the cluster stores them with the task."""
    if view.service is None or not view.service.probes:
        return []
    numeric_columns = ["checks in all", "failed"]
    if any(probe.not_run for probe in view.service.probes):
        numeric_columns.append("could not run")
    rows = table("probe", *numeric_columns, right=numeric_columns)
    for probe in view.service.probes:
        counts = (probe.total, probe.failed, probe.not_run)
        rows.add_row(escape(probe.name), *map(str, counts[: len(numeric_columns)]))
    return [rows, *latency_part(view.service.probes)]


def _assertion_parts(view: TaskView) -> list[RenderableType]:
    """Return a line for each assertion, unless the verdict is `observed`, whose explanation already covers them."""
    if view.service is None or view.verdict == Verdict.OBSERVED:
        return []
    return [
        f"assertion {colorize(_ASSERTION_VERDICTS[assertion.passed])}: {escape(assertion.message)}"
        for assertion in view.service.assertions
    ]


def diagnosis_parts(report: TaskReport | None) -> list[RenderableType]:
    """Return why a task failed, and what to change. Diagnoses with the same advice share one line for it."""
    texts_by_advice: dict[str, list[str]] = {}
    for diagnosis in report.diagnoses if report else ():
        texts_by_advice.setdefault(diagnosis.advice, []).append(diagnosis.text)
    parts: list[RenderableType] = []
    for advice, texts in texts_by_advice.items():
        parts += [f"[bold]why:[/] {escape(text)}" for text in texts]
        parts.append(f"[bold]fix:[/] {escape(advice)}")
    return parts


def latency_part(probes: Sequence[ProbeOutcome]) -> list[RenderableType]:
    """Return a table of each probe's latency percentiles before, during and after the faults."""
    numeric_columns = ["p50", "p95", "p99", "limit"]
    rows = table("response time", "", *numeric_columns, right=numeric_columns)
    for probe in probes:
        latencies = {"before": probe.latency_before, "faults": probe.latency_during, "after": probe.latency_after}
        for phase, label in _PHASE_LABELS.items():
            if latency := latencies[phase]:
                expectation = f"< {probe.max_latency_ms} ms" if probe.max_latency_ms else ""
                percentiles = (f"{milliseconds} ms" for milliseconds in (latency.p50, latency.p95, latency.p99))
                rows.add_row(escape(probe.name), label, *percentiles, expectation)
    return [rows] if rows.row_count else []


def _approval_part(view: TaskView) -> list[RenderableType]:
    """Return a line that names the task's approver, or says that it needs one."""
    if view.status == TaskStatus.AWAITING_APPROVAL:
        return [f"[yellow]someone other than its submitter must approve it: `raftchaos task approve {view.id}`[/]"]
    return [f"approved by {escape(view.approved_by)}"] if view.approved_by else []


def _verdict_part(view: TaskView) -> list[RenderableType]:
    """Return the verdict with its explanation."""
    if not view.verdict:
        return []
    explanation = explain_verdict(view)
    verdict_line = f"verdict {colorize(view.verdict)}" + (f": {escape(explanation)}" if explanation else "")
    if view.verdict == Verdict.OBSERVED:
        verdict_line += f"; {NO_VERDICT_HINT}"
    return [verdict_line]


def disabled_safeguards_part(view: TaskView | PreviewResponse) -> list[RenderableType]:
    """Return a line that names the safety checks that the experiment disables."""
    return (
        [f"[yellow]without the safeguard {escape(', '.join(view.disabled_safeguards))}[/]"]
        if view.disabled_safeguards
        else []
    )


def pods_part(steps: Sequence[StepView | PlannedStep]) -> list[RenderableType]:
    """Return a line for each step that targets pods."""
    return [f"{escape(step.name)}: pods {escape(', '.join(step.pods))}" for step in steps if step.pods]


def conditions_part(steps: Sequence[StepView | PlannedStep]) -> list[RenderableType]:
    """Return a line for each step that has a condition."""
    return [f"{escape(step.name)}: only if {escape(step.when)}" for step in steps if step.when]


def runs_of(view: TaskView) -> Iterator[tuple[StepView, RunView]]:
    """Yield every run of a task with its step, in order."""
    for step in view.steps:
        for run in step.runs:
            yield step, run


def format_fault_types(step: StepDefinition) -> str:
    """Return the types of a step's faults, or else the name of its scenario."""
    return ", ".join(fault.type for fault in step.faults) or step.scenario


def _coverages(run: RunView) -> list[Coverage]:
    return [Coverage.from_effect(effect) for effect in run.effects]


def _format_per_fault(counts: Iterable[int]) -> str:
    return ", ".join(map(str, counts))


def format_affected(run: RunView) -> str:
    """Format how much each fault of a run affected, such as `120, 65536` for two faults. Units vary by fault."""
    return _format_per_fault(coverage.affected for coverage in _coverages(run))


def format_counters(run: RunView) -> str:
    """Format each fault's counters except `affected`, such as `requests 120, bytes 4096; bytes 4096`."""
    per_fault = (
        ", ".join(f"{key} {int(value)}" for key, value in effect.items() if key != AFFECTED_COUNTER)
        for effect in run.effects
    )
    return "; ".join(counters for counters in per_fault if counters)


def format_active_seconds(run: RunView, planned_seconds: float) -> str:
    """Format the number of seconds for which a run's faults were active.

    `run.active_ms` is the time at which they became active. The prefix `≤` marks an upper bound: the peer restarted,
    or it lost contact with the cluster and reported the end late.
    """
    if not run.active_ms or not run.ended_ms:
        return "-"
    if run.has_ended_without_revert:
        return "unknown"
    seconds = max(0, run.faults_ended_ms - run.active_ms) / 1000
    was_reported_late = planned_seconds > 0 and seconds - LATE_REPORT_SECONDS > planned_seconds
    is_upper_bound = run.reason == InterruptReason.RESTART or was_reported_late
    return f"{'≤ ' if is_upper_bound else ''}{seconds:.1f}"
