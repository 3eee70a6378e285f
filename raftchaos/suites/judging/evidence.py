"""Reads from the report of a finished task the facts on which its cell is judged, and the cell's figures."""

from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.state.cells import StoredFigures
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.common.schema.reason import BaseReason
from raftchaos.experiments.cells import (
    CellFigures,
    CellOutcome,
    CellPosition,
    FaultKind,
)
from raftchaos.experiments.reasons.redirect import RedirectErrorsIgnored
from raftchaos.experiments.resolved import AssertionKind
from raftchaos.probes.catalog import probe_traits
from raftchaos.probes.catalog.base import EvidenceSource
from raftchaos.probes.spec.resolved import SourcePolicy
from raftchaos.suites.judging.compact import shown_figures
from raftchaos.suites.judging.user_harm import UserHarm
from raftchaos.verdicts.evaluation.active_intervals import merge_intervals
from raftchaos.verdicts.evaluation.recovery import CONFIRMATION_SECONDS
from raftchaos.verdicts.evaluation.samples import is_slow
from raftchaos.verdicts.results.report import ReportedProbe, TaskReport
from raftchaos.verdicts.results.tasks import ObservedService
from raftchaos.verdicts.results.timeline import ProbeState

_LOG_DELAY_SECONDS: Final = 1
"""The time by which a fault that ran in full may look shorter in the log."""


def has_reason(report: TaskReport, reason_type: type[BaseReason]) -> bool:
    """Return whether the task has a reason of this type, even if that was too large to be stored whole."""
    return any(reason.stands_for(reason_type) for reason in report.task.reasons)


def observed_service(report: TaskReport) -> ObservedService | None:
    """Return the worst finding of the task's `service` probes, or None if it has none."""
    return report.task.service.observed if report.task.service else None


def audit_results(report: TaskReport) -> set[bool]:
    """Return whether each audit has passed, without those that were not decided."""
    assertions = report.task.service.assertions if report.task.service else ()
    return {audit.passed for audit in assertions if audit.kind == AssertionKind.AUDIT and audit.passed is not None}


def has_redirect_errors(report: TaskReport) -> bool:
    """Return whether the verdict has left out checks that failed while connections were moved."""
    return any(reason.is_of(RedirectErrorsIgnored) for reason in report.task.reasons)


def has_failed_a_check(report: TaskReport, probe: ReportedProbe) -> bool:
    """Return whether a probe failed a check from the first fault on, other than at the end of a redirect."""
    task = report.task
    recovery_ms = task.service.time_to_recovery_ms if task.service else None
    until_ms = None
    is_lagging = probe_traits(probe.type).source is EvidenceSource.MONITORING
    if has_redirect_errors(report) and recovery_ms is not None and not is_lagging:
        # A redirect lasts at least until the recovery is confirmed.
        until_ms = report.faults_ended_ms + recovery_ms + int(1000 * CONFIRMATION_SECONDS)
    return ProbeState.BAD in _states_since_fault(report, probe, until_ms)


def was_watching(report: TaskReport, probe: ReportedProbe) -> bool:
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


def was_only_slow(report: TaskReport) -> bool:
    """Return whether checks failed, and all of them got the right response too late."""
    failures = [reported.failure for probe in report.probes for reported in probe.failures]
    return bool(failures) and all(map(is_slow, failures))


def has_unchecked_work(position: CellPosition, report: TaskReport, outcome: CellOutcome) -> bool:
    """Return whether a cell's outcome could hide lost jobs, which only an audit would have seen."""
    observed = observed_service(report)
    claims_no_work = outcome in (CellOutcome.NOT_RECOVERED, CellOutcome.UNKNOWN, CellOutcome.NOT_APPLICABLE)
    if observed is None or claims_no_work or audit_results(report):
        return False
    # Without a watched dependency, the calls of requests look like those of jobs. If a service with requests also has
    # jobs, the cells of its dependencies say so.
    is_worker = outcome is CellOutcome.RESUMED and observed.requests is None
    return observed.has_unchecked_work and (position.dependency is not None or is_worker)


def measure_figures(summary: FinishedTask, report: TaskReport, harm: UserHarm) -> CellFigures | None:
    """Return what the faults have cost, or None if nothing was measured."""
    figures = StoredFigures(longest_wait_ms=harm.longest_wait_ms, recovery_ms=summary.evaluation.time_to_recovery_ms)
    if (requests := harm.requests) is not None:
        counted_ms = max(summary.ended_ms - _first_fault_ms(report), 0)
        figures = replace(figures, failed_requests=requests.failed, requests=requests.total, counted_ms=counted_ms)
    return None if figures == StoredFigures() else shown_figures(figures)


def nodes_of_service(report: TaskReport) -> tuple[str, ...]:
    """Return where the service was observed. That is not where the fault was, if its dependency was restarted."""
    tested = report.experiment.tested_probes if report.experiment else []
    sources = tested[0].source_nodes if tested else SourcePolicy.TARGETS
    if sources is SourcePolicy.ONE:
        candidates = tested[0].preferred_nodes
        return candidates if len(candidates) == 1 else ()
    if isinstance(sources, SourcePolicy):
        return report.task.targets
    return sources.names


def outage_seconds(position: CellPosition, report: TaskReport) -> float | None:
    """Return how long the dependency of a long outage has refused connections, or None for any other cell."""
    is_long_outage = position.fault is FaultKind.DOWN and position.dependency is not None
    runs = [run for step in report.task.steps[:1] for run in step.runs if run.active_ms]
    if report.experiment is None or not (is_long_outage and runs):
        return None
    intervals = merge_intervals((run.active_ms, run.faults_ended_ms) for run in runs)
    seconds = max(end_ms - start_ms for start_ms, end_ms in intervals) / 1000
    planned_seconds = report.experiment.steps[0].duration_seconds
    return float(planned_seconds if seconds > planned_seconds - _LOG_DELAY_SECONDS else max(1, round(seconds)))
