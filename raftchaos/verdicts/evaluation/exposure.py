"""Summarize which faults a service was exposed to, and how it fared. The summaries accompany a verdict.

An *exposure* says which faults were active, where, and for how long. A one-shot fault has no duration.

A task lists its probes in `steady_state`. A probe's summary has two sets of counts: `counts_during_faults` and
`counts_since_first_fault`. The second also covers the time between and after the faults. In both, `total` is the number
of requests, `failed` is the number of requests that failed or were too slow, and `outage_ms` is the longest outage.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.schema.reason import NameSample
from raftchaos.experiments.probe_summaries import StoredProbeSummary
from raftchaos.experiments.reasons.steady_state import (
    ErrorsOutsideFaults,
    Exposure,
    FaultsSurvived,
    FaultSummary,
    MultiStepExposure,
    NodeFaultExposure,
    NoProbeRanDuringFaults,
    NotCheckedDuringFaults,
    PodFaultExposure,
    ProxyFaultExposure,
    TargetLost,
)
from raftchaos.faults.spec.registry import traits_of
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.proxy.catalog import PROXY_FAULTS
from raftchaos.verdicts.evaluation.active_intervals import active_ms, common_pulse, merge_intervals

# Errors between and after the faults are reported only if including them makes a clear difference. Either the error
# count must grow to at least `_ERROR_FACTOR` times its value plus `_ERROR_MARGIN`, or the longest outage must grow by
# at least `_OUTAGE_MARGIN_MS`.
_ERROR_FACTOR: Final = 1.5
_ERROR_MARGIN: Final = 2
_OUTAGE_MARGIN_MS: Final = 3_000
_RESTART_MS: Final = 3000
"""The longest absence of a service that its faults outlast. Only at the end of a step is a shorter one a loss."""


def exposures(task: Task, runs: Iterable[Run], now_ms: int) -> tuple[Exposure, ...]:
    """Return one exposure for each step that the runs belong to.

    All these steps are listed because, if steps overlap, any of them may have broken the service.
    """
    runs_by_step: dict[int, list[Run]] = {}
    for run in runs:
        runs_by_step.setdefault(run.id.step, []).append(run)
    steps = task.orchestration.steps
    return tuple(_step_exposure(steps[index], step_runs, now_ms) for index, step_runs in runs_by_step.items())


def summarize_faults(
    task: Task, runs: Sequence[Run], probe_summaries: Iterable[StoredProbeSummary]
) -> FaultSummary | None:
    """Summarize the faults and the results of the probe with the most errors during them.

    Return None if no fault became active, if the task has no probes, or if only a write audit or a `service` probe
    observed the faults.
    """
    step_indexes = dict.fromkeys(run.id.step for run in runs if run.active_ms)
    steps = [task.orchestration.steps[index] for index in step_indexes]
    if not steps or not task.orchestration.steady_state:
        return None
    if len(steps) == 1:
        exposure = _step_exposure(steps[0], runs)
    else:
        exposure = MultiStepExposure(len(steps), _duration_ms(steps, runs))

    probes = {probe.name: probe for probe in task.orchestration.steady_state if probe.judges_fault_windows}
    if not probes:
        has_write_audit = any(load.parameters.audit is not None for load in task.orchestration.load)
        has_service_probe = any(probe.watches_service for probe in task.orchestration.steady_state)
        return None if has_write_audit or has_service_probe else NotCheckedDuringFaults(exposure)
    probes_with_results = [
        summary for summary in probe_summaries if summary.name in probes and summary.counts_during_faults.total
    ]
    if not probes_with_results:
        return NoProbeRanDuringFaults(exposure)
    worst_summary = max(
        probes_with_results,
        key=lambda summary: (summary.counts_during_faults.failed, summary.counts_during_faults.total),
    )
    return FaultsSurvived(
        exposure,
        worst_summary.name,
        is_traffic=probes[worst_summary.name].counts_traffic,
        total=worst_summary.counts_during_faults.total,
        wrong=worst_summary.counts_during_faults.failed,
        longest_outage_ms=worst_summary.counts_during_faults.outage_ms,
        tolerated_outage_seconds=probes[worst_summary.name].max_outage_seconds,
    )


def first_lost_target(task: Task, runs: Iterable[Run]) -> TargetLost | None:
    """Return the loss of a target in the first of these runs that had one, or None."""
    for run in runs:
        if run.target_loss is not None:
            step = task.orchestration.steps[run.id.step]
            # A run that continues a step lasts only for the rest of it.
            earlier_ms = round(1000 * (step.duration_seconds - run.duration_seconds))
            return TargetLost(
                step=step.name,
                node=run.node,
                cause=run.target_loss.cause,
                after_ms=earlier_ms + run.target_loss.after_ms,
                planned_ms=round(1000 * step.duration_seconds),
            )
    return None


def first_unreplaced_target(task: Task, runs: Iterable[Run]) -> TargetLost | None:
    """Return the first loss of a target after which no further run made up for the missing time, or None."""
    return first_lost_target(task, (run for run in runs if run.reason not in run_reasons.RESUMABLE))


def may_be_restart(loss: TargetLost) -> bool:
    """Return whether a target was lost so late that the step may have ended before its supervisor could restart it."""
    return loss.planned_ms - loss.after_ms <= _RESTART_MS


def errors_outside_faults(probe_summaries: Iterable[StoredProbeSummary]) -> ErrorsOutsideFaults | None:
    """Return `counts_since_first_fault` of the probe with the most errors between and after the faults.

    Return None if that time adds little to both the probe's error count and its longest outage.
    """
    worst = max(
        probe_summaries,
        key=lambda summary: summary.counts_since_first_fault.failed - summary.counts_during_faults.failed,
        default=None,
    )
    if worst is None:
        return None
    has_more_errors = (
        worst.counts_since_first_fault.failed >= _ERROR_FACTOR * worst.counts_during_faults.failed + _ERROR_MARGIN
    )
    has_longer_outage = (
        worst.counts_since_first_fault.outage_ms >= worst.counts_during_faults.outage_ms + _OUTAGE_MARGIN_MS
    )
    if has_more_errors or has_longer_outage:
        return ErrorsOutsideFaults(
            worst.name,
            worst.counts_since_first_fault.total,
            worst.counts_since_first_fault.failed,
            worst.counts_since_first_fault.outage_ms,
        )
    return None


def affected_pods(step: ResolvedStep, nodes: Sequence[str]) -> NameSample | None:
    """Return the pods on which a step's faults acted on these nodes, or None if they acted on the nodes themselves."""
    if any(traits_of(fault.type).acts_on_node_of_pods for fault in step.faults):
        return None
    names = sorted(str(pod) for pod in step.pods if pod.node in nodes)
    return NameSample.from_names(names) if names else None


def _step_exposure(step: ResolvedStep, runs: Sequence[Run], now_ms: int = 0) -> Exposure:
    duration_ms = _duration_ms([step], runs, now_ms)
    fault_types = sorted({fault.type for fault in step.faults})
    # Read the proxy names from the fault's parameters, because a finished run no longer records its targets.
    common_parameters = step.faults[0].common  # The parameters that every type of fault has.
    proxies = (common_parameters.called,) if common_parameters.called else common_parameters.proxies
    if proxies and len(step.faults) == 1 and fault_types[0] in PROXY_FAULTS:
        return ProxyFaultExposure(fault_types[0], NameSample.from_names(sorted(proxies)), duration_ms)
    nodes = sorted({run.node for run in runs if run.active_ms})
    if pods := affected_pods(step, nodes):
        return PodFaultExposure(NameSample.from_names(fault_types), pods, duration_ms)
    return NodeFaultExposure(NameSample.from_names(fault_types), NameSample.from_names(nodes), duration_ms)


def _duration_ms(steps: Sequence[ResolvedStep], runs: Iterable[Run], now_ms: int = 0) -> int | None:
    """Return for how long the faults of the steps have been active, or None if all are one-shot faults."""
    if not any(step.runs_full_duration for step in steps):
        return None
    intervals = merge_intervals(
        (run.active_ms, run.faults_ended_ms or max(now_ms, run.active_ms)) for run in runs if run.active_ms
    )
    # A pulse switches a fault on and off repeatedly. Only the time in which the fault is on is counted.
    pulse = common_pulse(steps[0]) if len(steps) == 1 else None
    return sum(active_ms(active_until_ms - active_from_ms, pulse) for active_from_ms, active_until_ms in intervals)
