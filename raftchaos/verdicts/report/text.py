"""The phrases and the rows of tables that all formats of a task's report share."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from raftchaos.analytics.results.recorded_metrics import metric_label
from raftchaos.common.runs import RunStatus
from raftchaos.common.schema.base import document_fields
from raftchaos.common.text import format_names
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.statuses import InterruptReason, ReasonCategory
from raftchaos.measurements.operation_view import OperationView
from raftchaos.proxy.results.effects import AFFECTED_COUNTER, AWAY_MS_COUNTER, PROXY_TARGET_PREFIX
from raftchaos.reports.text import (
    as_sentence,
    format_count,
    format_duration,
    format_latency,
    format_percentage,
    time_of_day,
)
from raftchaos.verdicts.results.report import ReportedProbe, TaskPeriod, TaskReport
from raftchaos.verdicts.results.tasks import AssertionOutcome, FaultView, RunView, StepView
from raftchaos.verdicts.wording.unconfirmed_text import describe_faults
lazy from raftchaos.faults.spec.registry import FAULTS

VERDICT_BY_ASSERTION_RESULT: Final = {True: Verdict.PASSED, False: Verdict.FAILED, None: Verdict.INCONCLUSIVE}
PHASE_LABELS: Final[dict[TaskPeriod, str]] = {"before": "before", "faults": "under faults", "after": "afterwards"}
ANOMALY_HEADERS: Final = ("Since", "Where", "What", "Explained by the faults")
UNKNOWN_TIME: Final = "an unknown time"
"""The duration of a fault whose run has ended without a confirmed revert."""
_IMMEDIATE_MS: Final = 100
"""A shorter delay would be shown as 0 s."""
_MAX_TABLE_RUNS: Final = 200


def headline(report: TaskReport) -> str:
    """Return the explanation of the verdict as a sentence, followed by another if a revert is not confirmed."""
    explanation = as_sentence(report.summary) if report.summary else "The reason is unknown."
    return " ".join(filter(None, (explanation, unconfirmed_sentence(report))))


def unconfirmed_sentence(report: TaskReport) -> str | None:
    """Return a sentence that names the faults which may still be active, or None if there are none."""
    lines = describe_faults(report.task.unconfirmed_faults)
    return f"Not every revert is confirmed. {'; '.join(lines)}." if lines else None


def operations_table(report: TaskReport) -> tuple[list[str], list[list[str]]]:
    """Return the headers and rows of the table of *operations*, the commands and queries that the proxies observed.

    Each phase that had operations gets a column. The rows are sorted by the number of failures during the faults, and
    then by frequency, both in descending order.
    """
    columns = {
        label: {(operation.proxy, operation.name): operation for operation in report.operations[name]}
        for name, label in PHASE_LABELS.items()
        if report.operations.get(name)
    }
    by_failures = sorted(report.operations.get("faults", ()), key=lambda operation: -operation.failed)
    keys = [(operation.proxy, operation.name) for operation in by_failures]
    keys += [key for column in columns.values() for key in column]
    rows = [[*key, *(_operation_cell(column.get(key)) for column in columns.values())] for key in dict.fromkeys(keys)]
    return ["Proxy", "Name", *map(str.capitalize, columns)], rows


def _operation_cell(operation: OperationView | None) -> str:
    if operation is None:
        return "–"
    failed = f", {format_percentage(operation.failed, operation.requests)} failed" if operation.failed else ""
    times = (
        "" if operation.p50 is None else f"; p50 {format_latency(operation.p50)}, p95 {format_latency(operation.p95)}"
    )
    return f"{format_count(operation.requests)} sent{failed}{times}"


def format_parameters(parameters: Mapping[str, Any]) -> str:
    """Format parameters in one line, omitting those that are empty, zero or false."""
    pairs = (
        f"{name} {_format_parameter(value)}"
        for name, value in parameters.items()
        if value not in (None, [], {}, "", False)
    )
    return ", ".join(pairs)


def _format_parameter(value: Any) -> str:
    if isinstance(value, float):
        return f"{value:g}"
    if isinstance(value, Mapping):
        return f"({format_parameters(value)})"
    if isinstance(value, Sequence) and not isinstance(value, str):
        return ", ".join(map(_format_parameter, value))
    return str(value)


def runs_for_table(report: TaskReport) -> tuple[list[tuple[StepView, RunView]], int]:
    """Return the runs to show in a table, sorted by node, and the number of omitted runs.

    If there are too many runs, only those that did not succeed are shown.
    """

    def sort_key(step_and_run: tuple[StepView, RunView]) -> tuple[str, int, int, int]:
        step, run = step_and_run
        return run.node, run.iteration, step.index, run.attempt

    runs = sorted(all_runs(report), key=sort_key)
    if len(runs) <= _MAX_TABLE_RUNS:
        return runs, 0
    unsuccessful_runs = [(step, run) for step, run in runs if run.status not in (RunStatus.SUCCEEDED, RunStatus.DONE)]
    shown_runs = unsuccessful_runs[:_MAX_TABLE_RUNS]
    return shown_runs, len(runs) - len(shown_runs)


def all_runs(report: TaskReport) -> Iterator[tuple[StepView, RunView]]:
    """Yield each run together with its step."""
    for step in report.task.steps:
        for run in step.runs:
            yield step, run


def step_label(step: StepView, run: RunView) -> str:
    """Return the name of a run's step, followed by the number of the run's iteration if it is not the first.

    In a staged rollout, which repeats a step in several stages, the iteration is the number of the stage.
    """
    return step.name if run.iteration == 1 else f"{step.name} (iteration {run.iteration})"


def target_label(name: str) -> str:
    """Return the name of a target without the prefix that marks a proxy."""
    return name.removeprefix(PROXY_TARGET_PREFIX)


def active_seconds(run: RunView) -> float:
    """Return the number of seconds for which the faults of a run were active."""
    return max(0, run.faults_ended_ms - run.active_ms) / 1000 if run.active_ms and run.ended_ms else 0.0


def format_active_time(run: RunView) -> str:
    """Format the time for which the faults of a run were active."""
    return UNKNOWN_TIME if run.has_ended_without_revert and run.granted_ms else format_duration(active_seconds(run))


def format_time_to_stop(report: TaskReport) -> str:
    """Return how long a step's faults were active before a breach stopped the run, and name the step.

    If several runs were stopped, the longest time is used. If none was, the result is an empty string.
    """
    stopped_runs = [
        (active_seconds(run), step.name) for step, run in all_runs(report) if run.reason == InterruptReason.STEADY_STATE
    ]
    seconds, step_name = max(stopped_runs, default=(0.0, ""))
    return f"{format_duration(seconds)} into the step “{step_name}”" if stopped_runs else ""


def format_effects(run: RunView) -> str:
    """Format how often each fault of a run had an effect, and the downtime of any killed target."""
    return ", ".join(
        format_count(effect.get(AFFECTED_COUNTER, 0))
        + (f" (down for {format_duration(effect[AWAY_MS_COUNTER] / 1000)})" if AWAY_MS_COUNTER in effect else "")
        for effect in run.effects
    )


def format_time_to_breach(report: TaskReport) -> str:
    """Return how long a step's faults were active before the breach that failed the task, and name the step.

    `report.task.breach` records that breach. If it is None, the result is an empty string.
    """
    breach = report.task.breach
    if breach is None:
        return ""
    step_name = report.task.steps[breach.step].name
    if breach.after_ms < _IMMEDIATE_MS:
        return f"as soon as the step “{step_name}” began"
    return f"{format_duration(breach.after_ms / 1000)} into the step “{step_name}”"


def format_time_to_detection(report: TaskReport) -> str:
    """Return the time until a probe first noticed a fault, with the name of that probe.

    The result is empty if no probe noticed a fault. It is also empty if a breach failed the task, because
    `format_time_to_breach` reports that case.
    """
    if report.task.breach:
        return ""
    detections = ((probe.detected_ms, probe.name) for probe in report.probes if probe.detected_ms is not None)
    earliest = min(detections, default=None)
    if earliest is None:
        return ""
    detected_ms, probe_name = earliest
    return f"{format_duration(detected_ms / 1000)} ({probe_name})"


def assertion_results(report: TaskReport) -> Sequence[AssertionOutcome]:
    """Return the results of the task's assertions."""
    return report.task.service.assertions if report.task.service else ()


def format_fault(fault: FaultView) -> str:
    """Format a fault with its parameters.

    A parameter that has its default value is omitted, unless that default is a number other than 0 or 1. Such a number
    (a latency, for example) indicates the strength of the fault, and is therefore always shown.
    """
    fields = document_fields(FAULTS[fault.type].parameters) if fault.type in FAULTS else ()
    defaults = {field.key: field.default for field in fields}
    strength_names = {
        name for name, value in defaults.items() if isinstance(value, int | float) and value not in (0, 1)
    }
    parameter_text = format_parameters(
        {
            name: value
            for name, value in fault.parameters.items()
            if name in strength_names or value != defaults.get(name)
        }
    )
    return f"{fault.type} ({parameter_text})" if parameter_text else fault.type


def caused_verdict(report: TaskReport, probe: ReportedProbe) -> bool:
    """Return whether the task's verdict was caused by this probe, and not by another probe or by an assertion."""
    if report.task.reason_category in (ReasonCategory.ASSERTION, ReasonCategory.UNDECIDED):
        return False
    return any(probe.name in reason.probes for reason in report.task.reasons)


def anomaly_rows(report: TaskReport) -> list[list[str]]:
    """Return a table row for each anomaly, with the columns of `ANOMALY_HEADERS`."""
    return [
        [
            time_of_day(int(1000 * anomaly.opened_at)),
            format_names(anomaly.nodes),
            f"{anomaly.type.replace('_', ' ')} ({metric_label(anomaly.metric)})",
            "yes" if anomaly.expected else "no",
        ]
        for anomaly in report.anomalies or ()
    ]
