"""The handler that proposes a suite for the running system, as `raftchaos init --all` does in an empty folder."""

from collections.abc import Mapping
from typing import Any

from aiohttp import web

from raftchaos.api.context import Context, compute_view, json_response
from raftchaos.api.handlers.mutations import dry_run, resolve_submission
from raftchaos.api.requests import parse_body
from raftchaos.client.messages.suite_proposal import (
    LeftOutEvent,
    LeftOutService,
    ProposedCell,
    RefusedProposal,
    SuiteProposal,
    SuiteProposalBody,
)
from raftchaos.common.errors import UsageError
from raftchaos.common.schema.names import is_name
from raftchaos.experiments.validation.messages import PreviewBody
from raftchaos.suites.planning.all_services import SystemPlan, plan_all_services
from raftchaos.suites.planning.dry_runs import try_experiments
from raftchaos.suites.planning.estimate import estimate_seconds
from raftchaos.suites.planning.left_out_events import left_out_events
from raftchaos.suites.planning.planner import ServiceOptions
from raftchaos.suites.planning.suite_document import DEFAULT_SUITE_NAME, new_suite, with_contents
from raftchaos.verdicts.results.tasks import PreviewResponse


async def propose_suite(context: Context, request: web.Request) -> web.StreamResponse:
    """Discover the services, and return the suite that `raftchaos init --all` would write, with what it leaves out.

    Each experiment gets a dry run. Nothing is saved or injected.
    """
    body = await parse_body(request, SuiteProposalBody)
    name = body.name or DEFAULT_SUITE_NAME
    if not is_name(name):
        raise UsageError(f"found {name[:80]!r} as the suite's name, expected lowercase letters, digits and hyphens")
    service_map = await context.services.service_mapper.service_map(body.seconds)
    environments = {node.name: node.environment for node in context.services.state.nodes.values() if node.environment}
    options = ServiceOptions(consents=frozenset(body.allow))
    system = await compute_view(plan_all_services, service_map, options, environments, {})
    seconds_by_name = {}

    async def preview(document: Mapping[str, Any]) -> PreviewResponse:
        experiment, _ = await resolve_submission(context, PreviewBody(document))
        seconds_by_name[experiment.name] = estimate_seconds(experiment)
        return await dry_run(context, experiment)

    refused = []
    for plan in system.plans:
        result = await try_experiments(plan, None, preview, on_pause=lambda *_: None)
        system.add_experiments(plan, result.accepted)
        refused += [RefusedProposal(experiment.name, experiment.refusal.error) for experiment in result.refused]
    experiments = [
        experiment
        for accepted in system.experiments.values()
        for experiment in sorted(accepted, key=lambda experiment: experiment.file_name)
    ]
    cells = [
        ProposedCell(
            position=planned.position, experiment=planned.name, estimated_seconds=seconds_by_name[planned.name]
        )
        for planned in experiments
    ]
    documents = [experiment.document for experiment in experiments]
    proposal = SuiteProposal(
        suite=with_contents(new_suite(name, body.allow), documents, system.decisions) if documents else None,
        cells=tuple(cells),
        estimated_seconds=sum(cell.estimated_seconds for cell in cells),
        left_out_services=tuple(
            LeftOutService(service, reason.value) for reason, names in system.omitted.items() for service in names
        ),
        left_out_events=_left_out_events(system),
        refused=tuple(refused),
        **context.envelope_after_write,
    )
    return json_response(proposal)


def _left_out_events(system: SystemPlan) -> tuple[LeftOutEvent, ...]:
    events = []
    for plan in system.plans:
        if plan.service.name in system.experiments:
            for dependency in plan.dependencies:
                reasons = sorted(left_out_events(plan, dependency))
                events += [LeftOutEvent(plan.service.name, dependency.name, reason.value) for reason in reasons]
    return tuple(events)
