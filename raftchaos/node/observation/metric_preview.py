"""The part of a dry run that says what the `prometheus` probes of an experiment will be able to show."""

import asyncio
from collections.abc import Awaitable, Callable

from raftchaos.common.errors import Refused
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.spec.resolved import ResolvedStep
from raftchaos.measurements.probe_failure_text import (
    describe_failure,
    describe_unreachable_limit,
    remedy_for_unreachable_limit,
)
from raftchaos.measurements.probe_failures import LimitUnreachable, MeasurementFailure
from raftchaos.probes.catalog.base import SampleKind
from raftchaos.probes.runtime.ipc import ProbeResult
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe
from raftchaos.verdicts.evaluation.active_intervals import active_ms, common_pulse
from raftchaos.verdicts.evaluation.metric_resolution import (
    ONE_SHOT_OBSERVATION_MS,
    find_coarseness,
    max_abort_delay_ms,
    sampling_interval_ms,
)
from raftchaos.verdicts.results.tasks import PlannedMetricProbe
from raftchaos.verdicts.wording.sentences import describe


async def preview_metric_probes(
    experiment: ResolvedOrchestration, node: str, check_once: Callable[[ResolvedProbe], Awaitable[ProbeResult]]
) -> tuple[PlannedMetricProbe, ...]:
    """Run each `prometheus` probe once on this node, and return what follows from the timing of its query.

    Raises:
        Refused: A query cannot reach its limit.
    """
    probes = [probe for probe in experiment.steady_state if probe.traits.samples is SampleKind.METRIC]
    results = await asyncio.gather(*map(check_once, probes))
    for probe, result in zip(probes, results, strict=True):
        if isinstance(result.failure, LimitUnreachable):
            raise Refused(
                f"the probe {probe.name} would prove nothing, since {describe_unreachable_limit(result.failure)}",
                hint=remedy_for_unreachable_limit(result.failure),
            )
    return tuple(_describe(experiment, node, probe, result) for probe, result in zip(probes, results, strict=True))


def _describe(
    experiment: ResolvedOrchestration, node: str, probe: ResolvedProbe, result: ProbeResult
) -> PlannedMetricProbe:
    reading = result.metric_reading
    failure = describe_failure(result.failure) if result.failure else None
    if reading is None or isinstance(result.failure, MeasurementFailure):
        return PlannedMetricProbe(name=probe.name, asked_from=node, failure=failure)
    timing = reading.timing
    abort_delay_seconds = None
    coarseness = None
    if ProbePhase.CHAOS in probe.during:
        abort_delay_seconds = max_abort_delay_ms(probe, timing) / 1000
        coarseness = find_coarseness(probe, timing, min(map(_faults_ms, experiment.steps)))
    return PlannedMetricProbe(
        name=probe.name,
        asked_from=node,
        failure=failure,
        interval_seconds=sampling_interval_ms(probe, timing) / 1000,
        window_seconds=timing.window_ms / 1000,
        age_seconds=max(0, reading.now_ms - reading.complete_until_ms) / 1000,
        max_abort_delay_seconds=abort_delay_seconds,
        too_coarse=describe(coarseness) if coarseness else None,
    )


def _faults_ms(step: ResolvedStep) -> int:
    """Return the shortest time for which a step that runs as planned counts as active."""
    if not step.runs_full_duration:
        return ONE_SHOT_OBSERVATION_MS
    return active_ms(int(1000 * step.duration_seconds), common_pulse(step))
