"""Derive the cells of the dependency matrix from the reports of their experiments."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from raftchaos.common.verdict import Verdict
from raftchaos.experiments.evaluation.recovery import CONFIRMATION_SECONDS
from raftchaos.experiments.results.dependency_matrix import CellFinding, CellOutcome, CellPosition, MatrixCell
from raftchaos.experiments.results.explanations import explain_verdict
from raftchaos.experiments.results.report import ProbeState, ReportedProbe, TaskReport
from raftchaos.experiments.state.statuses import ReasonCategory, TaskStatus
from raftchaos.probes.results.probe_failures import ConnectRefused, is_slowness
from raftchaos.probes.spec.resolved import SourcePolicy

_NOT_RECOVERED_CODE: Final = "notRecovered"
_BROKEN_BY_SWITCH_CODE: Final = "notRecoveredFromRedirect"
_SWITCH_ERRORS_CODE: Final = "redirectErrorsIgnored"
_RECOVERED_LATE_CODE: Final = "recoveredLate"
_SURVIVED_CODE: Final = "faultsSurvived"
_LAGGING_PROBES: Final = ("prometheus", "alert")
"""The types of probes that may show a fault only long after it has ended."""


def build_matrix(positions: Mapping[str, CellPosition], reports: Iterable[TaskReport]) -> list[MatrixCell]:
    """Return a cell for each experiment that has a position. The keys of `positions` are the experiments' names."""
    reports_by_name = {report.task.name: report for report in reports}
    return [
        judge_cell(position, reports_by_name[name])
        if name in reports_by_name
        else MatrixCell(position=position, experiment=name, outcome=CellOutcome.NOT_TESTED)
        for name, position in positions.items()
    ]


def judge_cell(position: CellPosition, report: TaskReport) -> MatrixCell:
    """Return the cell of a finished experiment."""
    task = report.task
    finding: CellFinding | None
    if task.verdict is Verdict.PASSED:
        outcome, finding = _judge_passed(position, report)
    elif task.verdict is Verdict.FAILED and task.status is not TaskStatus.REVERT_FAILED:
        outcome, finding = _judge_failed(report)
    else:
        outcome = CellOutcome.NOT_TESTED
        was_unhealthy = task.reason_category is ReasonCategory.UNHEALTHY_BASELINE
        finding = CellFinding.UNHEALTHY_BEFORE if was_unhealthy else CellFinding.INCONCLUSIVE
    # Beside a failure, the count of another probe's good checks would only confuse.
    main_reasons = (*task.reasons[:1], *(reason for reason in task.reasons[1:] if reason.code != _SURVIVED_CODE))
    return MatrixCell(
        position=position,
        experiment=task.name,
        outcome=outcome,
        finding=finding,
        task=task.id,
        verdict=task.verdict,
        nodes=task.targets,
        explanation=explain_verdict(replace(task, reasons=main_reasons)),
        has_redirect_errors=_has_switch_errors(report),
    )


def _has_switch_errors(report: TaskReport) -> bool:
    return any(reason.code == _SWITCH_ERRORS_CODE for reason in report.task.reasons)


def _judge_passed(position: CellPosition, report: TaskReport) -> tuple[CellOutcome, CellFinding | None]:
    """Tell a service that was unharmed from one that recovered. Probes also run while they need not pass."""
    definitions = report.experiment.steady_state if report.experiment else ()
    instance_probes = {probe.name for probe in definitions if probe.source_nodes is SourcePolicy.TARGETS}
    failed_probes = {probe.name for probe in report.probes if _has_failed(report, probe)}
    is_instance_cut_off = position.dependency is None
    if failed_probes - instance_probes:
        return CellOutcome.DEGRADED, CellFinding.SLOW_FAILOVER if is_instance_cut_off else None
    if failed_probes and not is_instance_cut_off:
        return CellOutcome.DEGRADED, CellFinding.ONLY_INSTANCE_DEGRADED
    service_probes = [probe for probe in report.probes if probe.name not in instance_probes]
    judging_probes = service_probes if is_instance_cut_off else report.probes
    if service_probes and all(_was_watching(report, probe) for probe in judging_probes):
        return CellOutcome.SURVIVED, None
    return CellOutcome.NOT_TESTED, CellFinding.INCONCLUSIVE


def _has_failed(report: TaskReport, probe: ReportedProbe) -> bool:
    """Return whether a probe failed a check from the first fault on, other than at the end of a redirect."""
    task = report.task
    recovery_ms = task.service.time_to_recovery_ms if task.service else None
    until_ms = None
    if _has_switch_errors(report) and recovery_ms is not None and probe.type not in _LAGGING_PROBES:
        # A redirect lasts at least until the recovery is confirmed.
        until_ms = report.faults_ended_ms + recovery_ms + int(1000 * CONFIRMATION_SECONDS)
    return ProbeState.BAD in _states_since_fault(report, probe, until_ms)


def _was_watching(report: TaskReport, probe: ReportedProbe) -> bool:
    """Return whether a probe had results during the faults, and was never unable to run."""
    states_during_faults = _states_since_fault(report, probe, report.faults_ended_ms)
    return ProbeState.OK in states_during_faults and ProbeState.UNKNOWN not in _states_since_fault(report, probe)


def _states_since_fault(
    report: TaskReport, probe: ReportedProbe, until_ms: int | None = None
) -> set[ProbeState | None]:
    first = max(0, _first_fault_ms(report) - report.start_ms) // report.interval_ms
    end = None if until_ms is None else (until_ms - report.start_ms) // report.interval_ms
    return set(probe.states[first:end])


def _first_fault_ms(report: TaskReport) -> int:
    starts = (run.active_ms for step in report.task.steps for run in step.runs if run.active_ms)
    return min(starts, default=report.task.started_ms)


def _judge_failed(report: TaskReport) -> tuple[CellOutcome, CellFinding]:
    task = report.task
    # The time to recovery concerns only the faults, and the end of a redirect follows them.
    if switch := next((reason for reason in task.reasons if reason.original_code == _BROKEN_BY_SWITCH_CODE), None):
        is_abridged = switch.code != _BROKEN_BY_SWITCH_CODE
        if is_abridged or switch.facts.get("evidence"):
            return CellOutcome.NOT_RECOVERED, CellFinding.STAYED_BROKEN
        return CellOutcome.DEGRADED, CellFinding.RECOVERED_LATE
    codes = {reason.original_code for reason in task.reasons}
    if task.service is None or task.service.time_to_recovery_ms is None:
        if _NOT_RECOVERED_CODE in codes:
            return CellOutcome.NOT_RECOVERED, CellFinding.STAYED_BROKEN
        if _RECOVERED_LATE_CODE not in codes:
            return CellOutcome.NOT_TESTED, _finding_during_faults(report)  # Its recovery is unknown.
    if codes & {_RECOVERED_LATE_CODE, _NOT_RECOVERED_CODE}:
        return CellOutcome.DEGRADED, CellFinding.RECOVERED_LATE
    return CellOutcome.DEGRADED, _finding_during_faults(report)


def _finding_during_faults(report: TaskReport) -> CellFinding:
    """Classify the most frequent failure of the probe that decided the verdict."""
    deciding_probes = report.task.reasons[0].probes if report.task.reasons else ()
    for client in report.clients:
        totals = client.periods.get("faults")
        if client.name in deciding_probes and totals and totals.most_frequent_failures:
            failure = totals.most_frequent_failures[0].failure
            if is_slowness(failure):
                return CellFinding.WAITED_TOO_LONG
            if isinstance(failure, ConnectRefused):
                return CellFinding.STOPPED_LISTENING
    return CellFinding.REQUESTS_FAILED
