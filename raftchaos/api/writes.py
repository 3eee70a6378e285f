"""The handlers that change something. Each of them may be called twice: the second call changes nothing."""

from __future__ import annotations

import base64
import secrets
from typing import Final

from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.context import Context, answer, written
from raftchaos.api.reads import no_node
from raftchaos.api.requests import body_of, task_id
from raftchaos.api.tasks_view import find_task
from raftchaos.api.views import node_view, proxy_view
from raftchaos.core.callers import CALLER, Caller, caller_key
from raftchaos.core.commands import ApproveTask, CancelTask, DrainNode, PauseTask, ResumeTask
from raftchaos.core.planning.preview import foretell, told
from raftchaos.errors import Conflict, Forbidden, Refused, Unauthenticated, UsageError
from raftchaos.hints import RunCommand
from raftchaos.identity.tokens import proves
from raftchaos.model.api.cluster import HaltBody, JoinBody, Removed, ResumeAnswer, ResumeBody
from raftchaos.model.api.faults import ProxyBody
from raftchaos.model.api.parts import Nothing
from raftchaos.model.api.tasks import CancelBody, PreviewAnswer, PreviewBody, Refusal, TaskBody
from raftchaos.model.resolved import ResolvedOrchestration
from raftchaos.model.roles import Role
from raftchaos.model.schedules import Schedule

SOURCE: Final = "request"
"""How the messages about a document call where it came from."""


async def submit(context: Context, request: web.Request) -> web.StreamResponse:
    """Submit an experiment; repeating it with the same id changes nothing.

    Without an id one is made; such a request cannot be repeated safely.
    """
    body = await body_of(request, TaskBody)
    chosen = task_id(body.id) if body.id else ""
    orchestration, schedule = await resolved(context, body)
    if schedule is not None:
        raise UsageError("the document has a schedule, so it does not run now", hint="POST /schedules takes it")
    return await accepted(context, chosen or f"{orchestration.name}-{secrets.token_hex(4)}", orchestration)


async def accepted(context: Context, task: str, orchestration: ResolvedOrchestration) -> web.StreamResponse:
    """Submits an orchestration under this id, and answers with the task."""
    state = context.services.state
    known = task in state.tasks or task in state.finished
    if not known:
        orchestration = await context.services.with_pods(orchestration)
    await context.services.check(task, orchestration)
    await written(context, context.services.submit(task, orchestration))
    return _task(context, task, status=200 if known else 201)


async def preview(context: Context, request: web.Request) -> web.StreamResponse:
    """Show what an experiment would do now; only an operator's dry run asks the nodes."""
    orchestration, _ = await resolved(context, await body_of(request, PreviewBody))
    caller, no_pods = CALLER.get(), None
    trusted = caller is not None and caller.allows(Role.OPERATOR)  # a peer may look as root
    try:
        if trusted:
            orchestration = await context.services.with_pods(orchestration)
        elif orchestration.in_pods:
            raise Refused("only an operator can look up pods", hint="use a token with the role operator")
    except Refused as error:
        no_pods = error
    known = told(context.services.state)
    view = await context.reader.read(caller_key(), PreviewAnswer, foretell, known, orchestration, context.now_ms())
    if no_pods is not None:
        view = replace(view, accepted=False, refusals=(_refusal(no_pods),))
    if view.accepted and trusted:
        try:
            deeds = await context.services.check("", orchestration)
            steps = [replace(step, deeds=dict(does)) for step, does in zip(view.steps, deeds, strict=False)]
            view = replace(view, steps=tuple(steps) or view.steps, asked=True)
        except Refused as error:
            view = replace(view, accepted=False, refusals=(*view.refusals, _refusal(error)))
    return answer(replace(view, **context.index))


def _refusal(error: Refused) -> Refusal:
    return Refusal(error.spec.code, str(error), str(error.hint))


async def cancel(context: Context, request: web.Request) -> web.StreamResponse:
    """Revert the faults of a task and end it."""
    reason = (await body_of(request, CancelBody)).reason
    task = _known_task(context, request)
    await written(context, context.services.decide(CancelTask(task, reason)))
    return _task(context, task)


async def pause(context: Context, request: web.Request) -> web.StreamResponse:
    """Revert the faults of a task and keep it."""
    return await _halfway(context, request, PauseTask, "paused")


async def resume_task(context: Context, request: web.Request) -> web.StreamResponse:
    """Continue a paused task for its remaining time."""
    return await _halfway(context, request, ResumeTask, "resumed")


async def approve(context: Context, request: web.Request) -> web.StreamResponse:
    """Approve a task with `safety.requireApproval`; refused for its submitter."""
    return await _halfway(context, request, ApproveTask, "approved")


async def drain(context: Context, request: web.Request) -> web.StreamResponse:
    """Give a node no new runs."""
    await body_of(request, Nothing)
    return await _drained(context, request.match_info["name"], True)


async def undrain(context: Context, request: web.Request) -> web.StreamResponse:
    """Give a drained node runs again."""
    await body_of(request, Nothing)
    return await _drained(context, request.match_info["name"], False)


async def remove_node(context: Context, request: web.Request) -> web.StreamResponse:
    """Remove a node; refused while it is alive and has runs."""
    name = request.match_info["name"]
    await written(context, context.services.remove_node(name))
    return answer(Removed(name, **context.index))


async def promote(context: Context, request: web.Request) -> web.StreamResponse:
    """Make an observer a voter."""
    await body_of(request, Nothing)
    name = request.match_info["name"]
    await written(context, context.services.promote_node(name))
    return _node(context, name)


async def join(context: Context, request: web.Request) -> web.StreamResponse:
    """Make a new peer a member, with a join token."""
    body = await body_of(request, JoinBody)
    _check_may_join(context, body)
    if body.token:
        CALLER.set(Caller(body.name, Role.VIEWER, request.remote or "", f"join-token {body.token}"))
    joined = await written(context, context.services.join(body))
    return answer(replace(joined, **context.index))


def _check_may_join(context: Context, body: JoinBody) -> None:
    """Raises Unauthenticated or Forbidden unless an admin asks, or who proves to have the join token of the body."""
    caller = CALLER.get()
    if caller is not None and not body.token:
        if not caller.allows(Role.ADMIN):
            raise Forbidden(f"{caller.name} has the role {caller.role}; this request requires {Role.ADMIN}")
        return
    known = context.services.state.access.joins.get(body.token)
    try:
        proof = base64.b64decode(body.proof, validate=True)
    except ValueError:
        proof = b""
    if known is None or not proves(known.key, proof, context.services.access.certificate, body.asked()):
        raise Unauthenticated(
            "the join token is not known, has ended or was revoked",
            hint="make a new one with `raftchaos token create --join` on a peer's machine",
        )


async def halt(context: Context, request: web.Request) -> web.StreamResponse:
    """Stop everything, with or without a majority."""
    body = await body_of(request, HaltBody)
    halted = await context.services.halt(body.reason or "no reason given", body.id)
    return answer(replace(halted, **context.index))


async def resume(context: Context, request: web.Request) -> web.StreamResponse:
    """Lift the named halts, or all."""
    body = await body_of(request, ResumeBody)
    lifted = await written(context, context.services.resume(body.halts))
    return answer(ResumeAnswer(tuple(lifted), **context.index))


async def add_proxy(context: Context, request: web.Request) -> web.StreamResponse:
    """Start a proxy; with `certificate` (a path on the node, or `auto`) and `key` it terminates TLS. `upstream` may be
    `https://…`. With `cluster` each server that it announces gets a proxy, too."""
    body = await body_of(request, ProxyBody)
    files = body.certificate, body.key, body.ca, body.client_certificate, body.tls
    added = await context.services.add_proxy(body.name, body.listen, body.upstream, *files, cluster=body.cluster)
    return answer(proxy_view(context.services.name, added, context.index), status=201)


async def remove_proxy(context: Context, request: web.Request) -> web.StreamResponse:
    """Stop a proxy."""
    name = request.match_info["name"]
    await context.services.remove_proxy(name)
    return answer(Removed(name, **context.index))


async def resolved(context: Context, body: PreviewBody) -> tuple[ResolvedOrchestration, Schedule | None]:
    """The orchestration of a body, and when it is to run if that is not now. Raises InvalidDocument, UsageError and
    Busy."""
    document = body.document
    if isinstance(document, str):
        raise UsageError(
            "found text in the field 'document', expected the parsed document as a JSON object",
            hint="a client turns YAML into JSON before it sends it",
        )
    found = await context.reader.submission(caller_key(), SOURCE, document, body.scenarios)
    orchestration = replace(found.orchestration, mandate=body.mandate)
    schedule = None if found.schedule is None else replace(found.schedule, orchestration=orchestration)
    return orchestration, schedule


def _known_task(context: Context, request: web.Request) -> str:
    """The id in the path. Only the log decides whether it exists: this peer may lag behind."""
    return task_id(request.match_info["id"])


async def _halfway(
    context: Context, request: web.Request, command: type[PauseTask | ResumeTask | ApproveTask], what: str
) -> web.StreamResponse:
    await body_of(request, Nothing)
    task = _known_task(context, request)
    if task in context.services.state.finished:  # the log would only say that no unfinished task has this id
        status = find_task(context.services.state, task, context.now_ms()).status
        raise Conflict(
            f"the task {task} has ended ({status}), so it cannot be {what}",
            hint=RunCommand("to run its experiment again", f"raftchaos task rerun {task}"),
        )
    await written(context, context.services.decide(command(task)))
    return _task(context, task)


async def _drained(context: Context, name: str, drained: bool) -> web.StreamResponse:
    await written(context, context.services.decide(DrainNode(name, drained)))
    return _node(context, name)


def _node(context: Context, name: str) -> web.StreamResponse:
    state = context.services.state
    if name not in state.nodes:
        raise no_node(name)
    return answer(node_view(context.services, state, state.nodes[name], context.index))


def _task(context: Context, task: str, *, status: int = 200) -> web.Response:
    view = find_task(context.services.state, task, context.now_ms())
    told = replace(view, **context.index)
    return answer(told, status=status, headers={"Location": f"/api/v1/tasks/{task}"})
