"""Handlers that change tasks, nodes, halts and proxies.

The code calls an experiment an `orchestration`.

Clients can safely retry these requests, because a repeated request has no further effect. For a request that creates a
task or a halt, this holds only if every attempt carries the same id.
"""

import asyncio
import base64
import contextlib
import secrets
from collections.abc import Iterator
from typing import Final

from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.context import Context, await_write, compute_view, json_response
from raftchaos.api.handlers.queries import node_not_found
from raftchaos.api.requests import decode_body, parse_body, read_json_body, validate_task_id
from raftchaos.api.views import exposed_ca_key, node_view, proxy_view
from raftchaos.client.messages.cluster import (
    HaltBody,
    JoinBody,
    JoiningRelease,
    MoveConfirmation,
    NodeRemovalResponse,
    ReloadResponse,
    RemovalResponse,
    ResumeBody,
    ResumeResponse,
)
from raftchaos.client.messages.faults import ProxyBody
from raftchaos.client.messages.problems import RepairBody, RepairResponse
from raftchaos.client.messages.reverts import DismissalBody, DismissalResponse
from raftchaos.cluster.admission.default_targets import check_default_targets
from raftchaos.cluster.state.probe_assignment import place_loopback_probes
from raftchaos.cluster.state.secrets import concealer_of
from raftchaos.cluster.state.task_summary import decode_summary, fingerprint
from raftchaos.cluster.state_machine.commands import (
    ApproveTask,
    CancelTask,
    DeclareRepaired,
    DismissFault,
    DrainNode,
    PauseTask,
    ResumeTask,
)
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common import limits
from raftchaos.common.concealment import Concealer
from raftchaos.common.errors import Conflict, Forbidden, RaftchaosError, Refused, Unauthenticated, UsageError
from raftchaos.common.hints import RunCommand
from raftchaos.common.identity.callers import CALLER, Caller, caller_key
from raftchaos.common.identity.roles import Role
from raftchaos.common.identity.service_accounts import JOIN_HEADER
from raftchaos.common.identity.tokens import verify_join_proof
from raftchaos.common.records.formats import PEER_PROTOCOL
from raftchaos.common.records.record import unpack
from raftchaos.common.schema.api_body import EmptyBody
from raftchaos.common.text import join_names
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.schedules import Schedule
from raftchaos.experiments.validation.messages import PreviewBody
from raftchaos.faults.spec.resolved import MAX_SEED
from raftchaos.leader.planning.dry_run import dry_run_from_plain, pack_dry_run_state
from raftchaos.leader.planning.objective_probes import resolve_objectives
from raftchaos.verdicts.assembly.task_views import find_task
from raftchaos.verdicts.results.tasks import CancelBody, PreviewResponse, RefusalView, RerunBody, TaskBody
from raftchaos.verdicts.task_records.task_history import TaskRecord

DOCUMENT_SOURCE: Final = "request"
"""The name by which validation errors refer to a submitted document."""
_METRIC_CHECK_SECONDS: Final = 3.0
"""The time for which a submission waits for Prometheus, which may be reachable only from other nodes."""


async def submit(context: Context, request: web.Request) -> web.StreamResponse:
    """Submit an experiment. Repeating the request with the same id has no effect.

    If the request has no id, the peer generates one, and the request cannot be retried safely.
    """
    body = await parse_body(request, TaskBody)
    requested_id = validate_task_id(body.id) if body.id else ""
    orchestration, schedule = await resolve_submission(context, body)
    if schedule is not None:
        raise UsageError(
            "the document has a schedule, so it does not run now", hint="send it to POST /schedules instead"
        )
    return await submit_and_respond(
        context, requested_id or f"{orchestration.name}-{secrets.token_hex(4)}", orchestration
    )


async def submit_and_respond(context: Context, task: str, orchestration: ResolvedOrchestration) -> web.StreamResponse:
    """Submit an experiment under the given task id, and return the task (201 if it is new, otherwise 200)."""
    state = context.services.state
    already_exists = task in state.tasks or task in state.finished_tasks
    if missing := orchestration.missing_secrets:
        raise Refused(
            f"the experiment {orchestration.name} lacks the value of {join_names(missing)}, because backups hold no "
            "secrets",
            hint="run its file again with --replace, and with that value in the environment",
        )
    with _concealing_errors(concealer_of(orchestration, ())):
        if not already_exists:
            orchestration = await complete_probes(context, orchestration)
            orchestration = await context.services.resolve_pods(orchestration)
            await _refuse_unreachable_limits(context, orchestration)
        await context.services.check_targets(task, orchestration)
        await await_write(context, context.services.submit(task, orchestration))
    return await task_response(context, task, status=200 if already_exists else 201)


@contextlib.contextmanager
def _concealing_errors(concealer: Concealer) -> Iterator[None]:
    """Remove an experiment's secrets from the errors of a block, which may quote its parameters."""
    try:
        yield
    except RaftchaosError as error:
        error.message, error.hint, error.details = concealer.conceal((error.message, error.hint, error.details))
        raise


async def _refuse_unreachable_limits(context: Context, orchestration: ResolvedOrchestration) -> None:
    """Raise Refused as a dry run does. If this node cannot tell, the probes find such a limit when they run."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_METRIC_CHECK_SECONDS):
            await context.services.preview_metrics(orchestration)


async def complete_probes(context: Context, orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
    """Return the experiment with its probes' nodes and objectives. Raises Refused if an objective is no probe."""
    orchestration = place_loopback_probes(orchestration, context.services.state.nodes)
    if not orchestration.names_objectives:
        return orchestration
    # The objective may just have been saved through another peer.
    await await_write(context, context.services.read_barrier())
    return resolve_objectives(orchestration, context.services.state)


async def preview(context: Context, request: web.Request) -> web.StreamResponse:
    """Show what an experiment would do now (a dry run). The target nodes are asked to check the experiment only if the
    caller is an operator.
    """
    orchestration, _ = await _validate_submission(context, await parse_body(request, PreviewBody))
    concealer = concealer_of(orchestration, context.services.state.nodes)
    with _concealing_errors(concealer):
        view = await dry_run(context, orchestration)
    return json_response(replace(concealer.conceal(view), **context.envelope_after_write))


async def dry_run(context: Context, orchestration: ResolvedOrchestration) -> PreviewResponse:
    """Return what an experiment would do now. The result may quote its secrets."""
    caller = CALLER.get()
    lookup_error = None
    # A node's checks of an experiment might run as root, so a read-only viewer must not be able to trigger them.
    is_operator = caller is not None and caller.allows(Role.OPERATOR)
    try:
        check_default_targets(context.services.state.nodes, orchestration)
        orchestration = await complete_probes(context, orchestration)
        if is_operator:
            orchestration = await context.services.resolve_pods(orchestration)
        elif orchestration.targets_pods:
            raise Refused("only an operator can look up pods", hint="use a token with the role operator")
        elif orchestration.services:
            raise Refused("only an operator can look up services", hint="use a token with the role operator")
    except Refused as error:
        lookup_error = error
    packed_state = pack_dry_run_state(context.services.state)
    view = await context.validator_pool.run_in_worker(
        caller_key(), PreviewResponse, dry_run_from_plain, packed_state, orchestration, context.now_ms()
    )
    if lookup_error is not None:
        view = replace(view, accepted=False, refusals=(_refusal(lookup_error),))
    if view.accepted and is_operator:
        try:
            actions_by_step = await context.services.check_targets("", orchestration)
            steps = [
                replace(step, actions=dict(actions)) for step, actions in zip(view.steps, actions_by_step, strict=False)
            ]
            view = replace(view, redirects=tuple(map(dict, actions_by_step[len(view.steps) :])))
            metric_probes = await context.services.preview_metrics(orchestration)
            view = replace(view, steps=tuple(steps) or view.steps, checked_by_nodes=True, metric_probes=metric_probes)
        except Refused as error:
            view = replace(view, accepted=False, refusals=(*view.refusals, _refusal(error)))
    return view


def _refusal(error: Refused) -> RefusalView:
    return RefusalView(error.spec.code, str(error), str(error.hint))


async def cancel(context: Context, request: web.Request) -> web.StreamResponse:
    """Cancel a task and begin to revert its faults. `GET /reverts` confirms the result."""
    reason = (await parse_body(request, CancelBody)).reason
    task_id = _task_id_from_path(context, request)
    await await_write(context, context.services.execute(CancelTask(task_id, reason)))
    return await task_response(context, task_id)


async def pause(context: Context, request: web.Request) -> web.StreamResponse:
    """Pause a task and revert its faults until it is resumed."""
    return await _control_unfinished_task(context, request, PauseTask, "paused")


async def resume_task(context: Context, request: web.Request) -> web.StreamResponse:
    """Resume a paused task for its remaining time."""
    return await _control_unfinished_task(context, request, ResumeTask, "resumed")


async def approve(context: Context, request: web.Request) -> web.StreamResponse:
    """Approve a task that has `safety.requireApproval`. Its submitter cannot approve it."""
    return await _control_unfinished_task(context, request, ApproveTask, "approved")


async def drain(context: Context, request: web.Request) -> web.StreamResponse:
    """Drain a node, so that it receives no new runs."""
    await parse_body(request, EmptyBody)
    return await _set_drained(context, request.match_info["name"], True)


async def uncordon(context: Context, request: web.Request) -> web.StreamResponse:
    """Let a drained node receive runs again."""
    await parse_body(request, EmptyBody)
    return await _set_drained(context, request.match_info["name"], False)


async def remove_node(context: Context, request: web.Request) -> web.StreamResponse:
    """Remove a node from the cluster. This is refused while the node is alive and has runs."""
    name = request.match_info["name"]
    await await_write(context, context.services.remove_node(name))
    faults = unconfirmed_faults(context.services.state, node=name)
    exposure = exposed_ca_key(context.services.state.access)
    return json_response(NodeRemovalResponse(name, faults, exposure, **context.envelope_after_write))


async def promote(context: Context, request: web.Request) -> web.StreamResponse:
    """Promote an observer to a voter."""
    await parse_body(request, EmptyBody)
    name = request.match_info["name"]
    await await_write(context, context.services.promote_node(name))
    return _node_response(context, name)


async def confirm_move(context: Context, request: web.Request) -> web.StreamResponse:
    """Confirm that the voters with new addresses are no copies, so that they vote again. This needs no quorum."""
    await parse_body(request, EmptyBody)
    return json_response(MoveConfirmation(context.services.confirm_move(), **context.envelope_after_write))


async def join(context: Context, request: web.Request) -> web.StreamResponse:
    """Add a new peer to the cluster, using a join token or the service account of its pod."""
    data = await read_json_body(request)
    _check_protocol(decode_body(data, JoiningRelease))
    body = decode_body(data, JoinBody)
    service_accounts = context.services.service_accounts
    if service_accounts is not None and JOIN_HEADER in request.headers and not body.token:
        CALLER.set(await service_accounts.authenticate_joiner(request.headers[JOIN_HEADER], body, request.remote or ""))
    elif JOIN_HEADER in request.headers:
        raise Refused(
            "this peer does not admit pods by their service accounts", hint="start the voters with --kubernetes-auth"
        )
    else:
        _check_may_join(context, body)
    if body.token:
        # Attribute the write to the joining peer, and record which join token it used.
        CALLER.set(Caller(body.name, Role.VIEWER, request.remote or "", f"join-token {body.token}"))
    join_answer = await await_write(context, context.services.admission.admit(body))
    return json_response(replace(join_answer, **context.envelope_after_write))


def _check_protocol(release: JoiningRelease) -> None:
    """Raise Refused for another protocol. The caller is not authenticated yet, so our own version is not named."""
    if release.protocol not in (None, PEER_PROTOCOL):
        raise Refused(
            f"the joining peer runs an incompatible release: found raftchaos {release.version} "
            f"with protocol {release.protocol}, expected protocol {PEER_PROTOCOL}",
            hint="install the release that `raftchaos --version` shows on the cluster's peers, and join again",
        )


def _check_may_join(context: Context, body: JoinBody) -> None:
    """Raise Unauthenticated or Forbidden unless the caller is an admin or proves possession of the join token.

    `body.token` is only the id of the token. `body.proof` is a signature made with the token.
    """
    caller = CALLER.get()
    if caller is not None and not body.token:
        if not caller.allows(Role.ADMIN):
            raise Forbidden(f"{caller.name} has the role {caller.role}; this request requires {Role.ADMIN}")
        return
    join_token = context.services.state.access.join_tokens.get(body.token)
    try:
        proof = base64.b64decode(body.proof, validate=True)
    except ValueError:
        proof = b""
    if join_token is None or not verify_join_proof(
        join_token.key, proof, context.services.access.certificate, body.signed_fields()
    ):
        raise Unauthenticated(
            "the join token is unknown, has expired or was revoked",
            hint="create a new one with `raftchaos token create --join` on a peer's machine",
        )


async def halt(context: Context, request: web.Request) -> web.StreamResponse:
    """Revert all faults and start no new ones. This works even without a quorum. `reverts` says which nodes have
    confirmed.
    """
    body = await parse_body(request, HaltBody)
    outcome = await context.services.halt(body.reason or "no reason given", body.id)
    if body.confirm:
        reverts = await context.services.confirm_reverts(None, limits.REVERT_CONFIRMATION_TIMEOUT)
        outcome = replace(outcome, reverts=reverts)
    return json_response(replace(outcome, **context.envelope_after_write))


async def resume(context: Context, request: web.Request) -> web.StreamResponse:
    """Lift the named halts, or all of them."""
    body = await parse_body(request, ResumeBody)
    lifted_halts = await await_write(context, context.services.resume(body.halts))
    faults = unconfirmed_faults(context.services.state)
    return json_response(ResumeResponse(tuple(lifted_halts), faults, **context.envelope_after_write))


async def dismiss(context: Context, request: web.Request) -> web.StreamResponse:
    """Stop waiting for the confirmation that the faults of an ended run are reverted. This reverts nothing."""
    body = await parse_body(request, DismissalBody)
    await await_write(context, context.services.execute(DismissFault(body.run, body.reason)))
    return json_response(DismissalResponse(body.run, **context.envelope_after_write))


async def declare_repaired(context: Context, request: web.Request) -> web.StreamResponse:
    """Declare that a service which a task has left broken works again."""
    body = await parse_body(request, RepairBody)
    await await_write(context, context.services.execute(DeclareRepaired(body.service)))
    return json_response(RepairResponse(body.service, **context.envelope_after_write))


async def reload(context: Context, request: web.Request) -> web.StreamResponse:
    """Restart this peer with the installed code and configuration, while its proxies keep relaying."""
    await parse_body(request, EmptyBody)
    incarnation = await context.services.reload()
    return json_response(ReloadResponse(context.services.name, incarnation, **context.envelope_after_write))


async def add_proxy(context: Context, request: web.Request) -> web.StreamResponse:
    """Start a proxy. With `certificate` (a path on the node, or `auto`) and `key`, the proxy terminates TLS. `upstream`
    may be `https://…`. With `cluster`, each server that the upstream announces also gets a proxy.

    `cluster` is the range of ports for those additional proxies. It is meant for an upstream that consists of several
    servers and sends their addresses to its clients.
    """
    body = await parse_body(request, ProxyBody)
    tls_options = body.certificate, body.key, body.ca, body.client_certificate, body.tls
    proxy = await context.services.add_proxy(body.name, body.listen, body.upstream, *tls_options, cluster=body.cluster)
    return json_response(proxy_view(context.services.name, proxy, context.envelope_after_write), status=201)


async def remove_proxy(context: Context, request: web.Request) -> web.StreamResponse:
    """Stop a proxy."""
    name = request.match_info["name"]
    await context.services.remove_proxy(name)
    return json_response(RemovalResponse(name, **context.envelope_after_write))


async def resolve_submission(context: Context, body: PreviewBody) -> tuple[ResolvedOrchestration, Schedule | None]:
    """Validate and resolve a submitted document, and return its experiment and its schedule, if any.

    Raises:
        InvalidDocument: The document is invalid.
        UsageError: The document was sent as text instead of a JSON object.
        Busy: Too many documents are waiting for validation.
        Refused: The experiment names no target, and would hit several hosts at once.
    """
    orchestration, schedule = await _validate_submission(context, body)
    check_default_targets(context.services.state.nodes, orchestration)
    return orchestration, schedule


async def _validate_submission(context: Context, body: PreviewBody) -> tuple[ResolvedOrchestration, Schedule | None]:
    document = body.document
    if isinstance(document, str):
        raise UsageError(
            "found text in the field 'document', expected the parsed document as a JSON object",
            hint="convert the YAML to JSON before sending it",
        )
    submission = await context.validator_pool.validate_submission(
        caller_key(), DOCUMENT_SOURCE, document, body.scenarios
    )
    orchestration = replace(submission.orchestration, impersonation=body.impersonation)
    schedule = None if submission.schedule is None else replace(submission.schedule, orchestration=orchestration)
    return orchestration, schedule


def _task_id_from_path(context: Context, request: web.Request) -> str:
    """Return the task id in the request's path.

    Only the id's syntax is checked, because this peer's copy of the state may not contain a new task yet.
    """
    return validate_task_id(request.match_info["id"])


async def _control_unfinished_task(
    context: Context, request: web.Request, command: type[PauseTask | ResumeTask | ApproveTask], past_participle: str
) -> web.StreamResponse:
    """Pause, resume or approve a task. `past_participle` names the action in the error for a finished task."""
    await parse_body(request, EmptyBody)
    task_id = _task_id_from_path(context, request)
    # Without this check, the state machine would report a finished task as unknown.
    if task_id in context.services.state.finished_tasks:
        status = find_task(context.services.state, task_id, context.now_ms()).status
        raise Conflict(
            f"the task {task_id} has ended ({status}), so it cannot be {past_participle}",
            hint=RunCommand("to run its experiment again", f"raftchaos task rerun {task_id}"),
        )
    await await_write(context, context.services.execute(command(task_id)))
    return await task_response(context, task_id)


async def _set_drained(context: Context, name: str, drained: bool) -> web.StreamResponse:
    await await_write(context, context.services.execute(DrainNode(name, drained)))
    return _node_response(context, name)


def _node_response(context: Context, name: str) -> web.StreamResponse:
    state = context.services.state
    if name not in state.nodes:
        raise node_not_found(name)
    return json_response(node_view(context.services, state, state.nodes[name], context.envelope_after_write))


async def task_response(context: Context, task: str, *, status: int = 200) -> web.Response:
    """Return the response to a write that has created or changed a task."""
    envelope = context.envelope_after_write
    view = await compute_view(find_task, context.services.state, task, context.now_ms())
    headers = {"Location": f"/api/v1/tasks/{task}"}
    return json_response(replace(view, **envelope), status=status, headers=headers)


async def rerun(context: Context, request: web.Request) -> web.StreamResponse:
    """Run the experiment of a task again. With `seed: new`, random targets are chosen anew."""
    body = await parse_body(request, RerunBody)
    state = context.services.state
    task_id = validate_task_id(request.match_info["id"])
    await compute_view(find_task, state, task_id, context.now_ms())  # It raises an error for an unknown task.
    if task_id in state.tasks:
        orchestration = state.tasks[task_id].orchestration
    else:
        orchestration = await _fetch_finished_experiment(context, task_id)
    orchestration = replace(orchestration, repaired_services=())  # The first task may have broken them again.
    if body.seed == "new":
        orchestration = replace(orchestration, seed=secrets.randbelow(MAX_SEED + 1))
    return await submit_and_respond(context, body.id or f"{orchestration.name}-{secrets.token_hex(4)}", orchestration)


async def _fetch_finished_experiment(context: Context, task: str) -> ResolvedOrchestration:
    """Return the experiment of a finished task, fetching it from other nodes if necessary.

    The replicated state has only a summary of a finished task. Each node also keeps its own record of the task, which
    contains the whole experiment except for its secrets. If secrets were removed, the recorded experiment no longer
    matches the fingerprint in the summary.

    Raises:
        Refused: No node has the experiment any longer, or the experiment contained secrets or a removed kind of load.
    """
    services = context.services
    expected_fingerprint = decode_summary(services.state.finished_tasks[task]).fingerprint
    local_record = await services.records.read(task)
    records = [local_record] if local_record is not None else []
    if local_record is None:
        query = {"includeTask": "true"}  # Include the task's experiment in the response.
        peer_responses = await services.peers.query_all(f"report/{task}", query, {*services.state.nodes})
        records = [unpack(data, TaskRecord) for data in peer_responses.answers.values() if data]
    orchestration = next(
        (record.task_with_runs.task.orchestration for record in records if record.task_with_runs is not None), None
    )
    if orchestration is None:
        raise Refused(f"no node has the experiment of the task {task} any longer", hint="run its file again")
    if fingerprint(orchestration) != expected_fingerprint:
        raise Refused(
            f"the experiment of the task {task} had secrets, which are discarded when the task ends",
            hint="run its file again",
        )
    return orchestration
