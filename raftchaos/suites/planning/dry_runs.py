"""Keeps those of a service's experiments that the cluster would accept, which a dry run of each shows."""

import json
import math
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, NamedTuple

from raftchaos.client.slow_nodes import PauseListener, repeat_while_too_slow
from raftchaos.common.errors import NodeTooSlow
from raftchaos.experiments.validation.loader import ApplicationFiles, load_files
from raftchaos.suites.planning.service_experiments import PlannedExperiment, plan_experiments
from raftchaos.suites.planning.service_plan import ServicePlan
from raftchaos.suites.planning.suite_cells import self_contained
from raftchaos.verdicts.evaluation.metric_resolution import MAX_WINDOW_PER_FAULT
from raftchaos.verdicts.results.tasks import PreviewResponse, RefusalView

_SCRAPES_PER_STEP: Final = 2
"""With two scrapes in a step, one whole interval lies within it."""


type Preview = Callable[[Mapping[str, Any]], Awaitable[PreviewResponse]]
"""Makes a dry run of a document, as `Client.preview` does."""


class RefusedExperiment(NamedTuple):
    """An experiment that the cluster would refuse as it was planned."""

    name: str
    refusal: RefusalView
    is_reduced: bool
    """Whether it is accepted without the steps that need a consent."""


class DryRunResult(NamedTuple):
    """What the dry runs of a service's experiments have shown."""

    accepted: list[PlannedExperiment]
    refused: list[RefusedExperiment]
    objective_problems: set[tuple[str, str]]
    """The objectives that cannot be measured or are too coarse, each with the cluster's explanation."""


class MeasuredObjectives(NamedTuple):
    """What a dry run has shown about the metrics of a service's objectives."""

    seconds: int
    """The least length of a fault that shows in all of them."""
    problems: set[tuple[str, str]]


async def try_experiments(
    plan: ServicePlan, application: str | None, preview: Preview, on_pause: PauseListener
) -> DryRunResult:
    """Make a dry run of each experiment of a plan. Their faults last long enough to show in the objectives' metrics.

    Args:
        application: The text of the Application document, if the plan has one.

    Raises:
        NodeTooSlow: A dry run had no result. Without its experiment, the table would look complete, but not be.
    """

    async def dry_run(experiment: PlannedExperiment) -> PreviewResponse:
        document = _validated_document(experiment, application)
        return await repeat_while_too_slow(lambda: _preview_in_time(preview, document), on_pause)

    if plan.objectives:
        measured = await measure_objectives(plan, preview, on_pause)
        plan = plan._replace(step_seconds=max(plan.step_seconds, measured.seconds))
    result = DryRunResult(accepted=[], refused=[], objective_problems=set())
    # A step that needs a redirect may be refused, which must not cost the other steps of its experiment.
    without_consents = {other.position: other for other in plan_experiments(plan._replace(consents=frozenset()))}
    for experiment in plan_experiments(plan):
        response = await dry_run(experiment)
        reduced = without_consents.get(experiment.position, experiment)
        if response.accepted:
            result.accepted.append(experiment)
        else:
            is_reduced = reduced != experiment and (await dry_run(reduced)).accepted
            if is_reduced:
                result.accepted.append(reduced)
            result.refused.append(RefusedExperiment(response.name, response.refusals[0], is_reduced))
        result.objective_problems.update(_objective_problems(response))
    return result


async def measure_objectives(plan: ServicePlan, preview: Preview, on_pause: PauseListener) -> MeasuredObjectives:
    """Find out with one dry run how long a plan's faults must last. Raises `NodeTooSlow` if that has no result."""
    response = await _dry_run_first(plan, preview, on_pause)
    if response is None:
        return MeasuredObjectives(seconds=0, problems=set())
    seconds = _seconds_for_metrics(response)
    if seconds > plan.step_seconds and _objective_problems(response):  # Longer faults may have cured them.
        response = await _dry_run_first(plan._replace(step_seconds=seconds), preview, on_pause) or response
    return MeasuredObjectives(seconds, _objective_problems(response))


async def _dry_run_first(plan: ServicePlan, preview: Preview, on_pause: PauseListener) -> PreviewResponse | None:
    experiment = next(plan_experiments(plan), None)
    if experiment is None:
        return None
    document = self_contained(experiment.document, plan.application)
    return await repeat_while_too_slow(lambda: _preview_in_time(preview, document), on_pause)


def _objective_problems(response: PreviewResponse) -> set[tuple[str, str]]:
    return {(probe.name, problem) for probe in response.metric_probes if (problem := probe.failure or probe.too_coarse)}


def _validated_document(experiment: PlannedExperiment, application: str | None) -> Mapping[str, Any]:
    application_files = ApplicationFiles(lambda _: application or "")
    documents = load_files(
        [(experiment.file_name, json.dumps(experiment.document))], application_files=application_files
    )
    return documents[0].source_data


async def _preview_in_time(preview: Preview, document: Mapping[str, Any]) -> PreviewResponse:
    response = await preview(document)
    for refusal in response.refusals:
        if refusal.code == NodeTooSlow.spec.code:
            raise NodeTooSlow(f"could not check {response.name}: {refusal.error}", hint=refusal.hint)
    return response


def _seconds_for_metrics(preview: PreviewResponse) -> int:
    """Return for how long a fault must last in order to show in the metrics of all objectives."""
    seconds = [0.0]
    for probe in preview.metric_probes:
        seconds.append(_SCRAPES_PER_STEP * (probe.interval_seconds or 0))
        seconds.append((probe.window_seconds or 0) / MAX_WINDOW_PER_FAULT)
    return math.ceil(max(seconds))
