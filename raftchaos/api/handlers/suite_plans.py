"""Handlers that plan suites from what discovery has seen, and the validation that saving and running share."""

import json
from collections.abc import Mapping, Sequence
from typing import Any, Final

from aiohttp import web
from msgspec.structs import asdict, replace

from raftchaos.api.context import Context, await_write, compute_view, json_response, read_state
from raftchaos.api.handlers.discovery import watch_and_remember
from raftchaos.api.handlers.mutations import DOCUMENT_SOURCE, complete_probes
from raftchaos.api.requests import parse_body
from raftchaos.client.messages.suite_plans import SuitePlanBody, SuitePlanView, SuiteProposal, SuiteProposalBody
from raftchaos.cluster.admission.default_targets import check_default_targets
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.common.errors import NotFound, Refused, UsageError
from raftchaos.common.hints import InspectWith
from raftchaos.common.identity.callers import CALLER, caller_key
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.identity.roles import Role
from raftchaos.common.schema.errors import spelling_hint
from raftchaos.common.schema.names import is_name
from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.experiments.suites import ResolvedSuite, SavedSuite
from raftchaos.experiments.validation.suite_plan import without_credentials
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS
from raftchaos.suites.planning.comparison import find_additions, find_untested
from raftchaos.suites.planning.discovery_memory import SeenSystem
from raftchaos.suites.planning.planner import environments_of
from raftchaos.suites.planning.submitted_suite import SubmittedSuite, resolve_submitted_suite
from raftchaos.suites.planning.suite_cells import PlannedSource, SuiteCell, resolve_cell, suite_cells
from raftchaos.suites.planning.suite_document import DEFAULT_SUITE_NAME
from raftchaos.suites.planning.suite_file import add_items
from raftchaos.suites.planning.user_requests import calls_loopback
from raftchaos.suites.report.plan_view import check_runnable, plan_view

_MAX_SUGGESTED_SERVICES: Final = 10


async def plan_saved_suite(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the cells of a saved suite, and what it leaves out."""
    read = await read_state(context, request)
    suite = await as_shown_to_caller(find_suite(read.state, request.match_info["name"]).suite)
    view = await compute_view(_plan_view, read.state, suite, context.now_ms(), request.query.get("cell") or None)
    return json_response(replace(view, **read.envelope))


async def plan_document(context: Context, request: web.Request) -> web.StreamResponse:
    """Return the cells that a suite would have, and what it would leave out. Nothing is watched, saved or injected."""
    body = await parse_body(request, SuitePlanBody)
    suite = (await resolve_suite(context, body.document)).suite
    await _check_objectives(context, suite, await _current_cells(context, suite))
    view = await compute_view(_plan_view, context.services.state, suite, context.now_ms(), body.cell)
    return json_response(replace(view, **context.envelope_after_write))


async def propose_suite(context: Context, request: web.Request) -> web.StreamResponse:
    """Watch the services, and return the suite that `raftchaos init --all` would write, with its plan.

    Nothing is saved or injected.
    """
    body = await parse_body(request, SuiteProposalBody)
    if body.name and not is_name(body.name):
        raise UsageError(
            f"found {body.name[:80]!r} as the suite's name, expected lowercase letters, digits and hyphens"
        )
    if body.document is not None:
        await resolve_suite(context, body.document)  # Its errors must not wait for the watch.
    document = _document_to_extend(body)
    await watch_and_remember(context, body.seconds)
    suite = (await resolve_suite(context, document)).suite
    system = await compute_view(SeenSystem, context.services.state.seen_services)
    saved_suites = _saved_suites(context.services.state)
    added = await compute_view(find_untested, suite, system, context.now_ms(), saved_suites)
    additions = await compute_view(find_additions, suite, system, context.now_ms(), saved_suites)
    document = _with_additions(document, additions)
    suite = (await resolve_suite(context, document)).suite
    view = await compute_view(_plan_view, context.services.state, suite, context.now_ms(), None)
    has_suite = bool(view.cells) or body.document is not None
    proposal = SuiteProposal(**asdict(view), suite=document if has_suite else None, added=tuple(added), refused=())
    return json_response(replace(proposal, **context.envelope_after_write))


def find_suite(state: ClusterState, name: str) -> SavedSuite:
    """Return a saved suite, or raise `NotFound`."""
    if name not in state.suites:
        raise NotFound(f"there is no suite {name[:100]!r}", hint=InspectWith("raftchaos suite list", "the suites"))
    return state.suites[name]


async def as_shown_to_caller(suite: ResolvedSuite) -> ResolvedSuite:
    """Return a suite without the values that may be credentials, unless the caller may edit it and so needs them."""
    caller = CALLER.get()
    if caller is not None and caller.allows(Role.OPERATOR):
        return suite
    return await compute_view(without_credentials, suite)


async def resolve_suite(context: Context, document: object, impersonation: Impersonation | None = None) -> SavedSuite:
    """Validate a caller's ChaosSuite, and add the experiments that it takes from the saved suite of its name."""
    submitted = await validate_suite(context, document)
    return complete_suite(context.services.state, submitted, impersonation)


async def validate_suite(context: Context, document: object) -> SubmittedSuite:
    """Validate a caller's ChaosSuite, and wait until this peer has all that was written through another."""
    if isinstance(document, str):
        raise UsageError(
            "found text in the field 'document', expected the parsed document as a JSON object",
            hint="convert the YAML to JSON before sending it",
        )
    submitted = await context.validator_pool.run_in_worker(
        caller_key(), SubmittedSuite, resolve_submitted_suite, DOCUMENT_SOURCE, document
    )
    await await_write(context, context.services.read_barrier())
    _check_targets(context.services.state, submitted.saved.suite)
    return submitted


def _check_targets(state: ClusterState, suite: ResolvedSuite) -> None:
    """Raise `Refused` if an experiment that has just arrived names no target, and would hit several hosts at once."""
    for experiment in suite.experiments:
        try:
            check_default_targets(state.nodes, experiment)
        except Refused as refusal:
            raise Refused(f"{experiment.name}: {refusal.message}", hint=refusal.hint) from None


def complete_suite(state: ClusterState, submitted: SubmittedSuite, impersonation: Impersonation | None) -> SavedSuite:
    """Return a suite with its saved experiments, and with the user on whose behalf all its cells run."""
    saved = submitted.merged_with(state.suites.get(submitted.saved.name))
    if impersonation is None:
        return replace(saved, suite=saved.suite.without_saving_user())
    experiments = tuple(replace(experiment, impersonation=impersonation) for experiment in saved.suite.experiments)
    plan = saved.suite.plan
    if impersonation.confinement is not None and "" not in impersonation.confinement.namespaces:
        plan = replace(plan, watched_namespaces=impersonation.confinement.namespaces)
    return replace(saved, suite=replace(saved.suite, experiments=experiments, plan=plan, impersonation=impersonation))


async def check_plan(context: Context, suite: ResolvedSuite) -> None:
    """Check that a suite has cells, and that they can run. Watch first if it names a service that was never seen.

    Raises:
        UsageError: There is no cell, there are too many, the window has no room for one, or a check has no node.
        Refused: A service names an objective that cannot be a probe.
    """
    _check_nodes_of_checks(context.services.state, suite)
    system = await compute_view(_system_of, context.services.state, suite)
    listed = [system.full_name(settings.name) for settings in suite.plan.services or ()]
    is_empty = not (listed or suite.experiments)
    if is_empty or any(name not in system.services for name in listed) or not all(map(system.knows, suite.plan.never)):
        await watch_and_remember(context, DEFAULT_WATCH_SECONDS)
    cells = await _current_cells(context, suite)
    if not cells and (hint := await compute_view(_hint_at_untested, context.services.state, suite, context.now_ms())):
        raise UsageError(f"the suite {suite.name} has no cell", hint=hint)
    check_runnable(suite, cells)
    await _check_objectives(context, suite, cells)


def _hint_at_untested(state: ClusterState, suite: ResolvedSuite, now_ms: int) -> str | None:
    """Return the `services` that would give a suite cells. A resource's author may have no other way to see them."""
    additions = find_additions(suite, SeenSystem(state.seen_services), now_ms, _saved_suites(state))
    services = {name: {"dependencies": additions[name]} for name in list(additions)[:_MAX_SUGGESTED_SERVICES]}
    return f"list what runs in its `services`: {json.dumps(services)}" if services else None


def _system_of(state: ClusterState, suite: ResolvedSuite) -> SeenSystem:
    return SeenSystem(state.seen_services).as_named_by(suite.plan)


def _check_nodes_of_checks(state: ClusterState, suite: ResolvedSuite) -> None:
    for number, check in enumerate(suite.plan.checks, 1):
        if check.node is None and calls_loopback(check.url) and suite.experiments and len(state.nodes) > 1:
            raise UsageError(
                f"check {number} has a loopback address, but a handwritten experiment may run on any node",
                hint="add `node: NAME` to the check, or use a host name that all nodes can reach",
            )
        if check.node is not None and check.node not in state.nodes:
            raise UsageError(
                f"a check names the node {check.node}, which the cluster does not have",
                hint=spelling_hint(check.node, state.nodes),
            )


async def _current_cells(context: Context, suite: ResolvedSuite) -> list[SuiteCell]:
    state = context.services.state
    return await compute_view(suite_cells, suite, state.seen_services, environments_of(state.nodes.values()))


async def _check_objectives(context: Context, suite: ResolvedSuite, cells: Sequence[SuiteCell]) -> None:
    """Report a wrong name early, with one planned cell for each list of objectives. Each task looks them up again."""
    samples = {tuple(cell.source.plan.objectives): cell for cell in cells if isinstance(cell.source, PlannedSource)}
    for objectives, cell in samples.items():
        if objectives:
            await complete_probes(context, await compute_view(resolve_cell, suite, cell))


def _plan_view(state: ClusterState, suite: ResolvedSuite, now_ms: int, cell_name: str | None) -> SuitePlanView:
    environments = environments_of(state.nodes.values())
    return plan_view(suite, state.seen_services, environments, now_ms, cell_name, _saved_suites(state), state.cells)


def _saved_suites(state: ClusterState) -> list[ResolvedSuite]:
    return [saved.suite for saved in state.suites.values()]


def _document_to_extend(body: SuiteProposalBody) -> dict[str, Any]:
    """Return the request's valid document, or a new one, with the request's name and consents and with `services`."""
    new_document = {"apiVersion": API_VERSION, "kind": "ChaosSuite", "metadata": {"name": DEFAULT_SUITE_NAME}}
    document: dict[str, Any] = new_document if body.document is None else body.document
    metadata = {**document["metadata"], "name": body.name or document["metadata"]["name"]}
    spec = dict(document.get("spec") or {})
    add_items(spec, "allow", (consent.value for consent in body.allow))
    spec["services"] = spec.get("services") or {}
    return {**document, "metadata": metadata, "spec": spec}


def _with_additions(document: Mapping[str, Any], additions: Mapping[str, Sequence[str]]) -> dict[str, Any]:
    services = dict(document["spec"]["services"])
    for name, dependencies in additions.items():
        settings = dict(services.get(name) or {})
        add_items(settings, "dependencies", dependencies)
        services[name] = settings
    return {**document, "spec": {**document["spec"], "services": services}}
