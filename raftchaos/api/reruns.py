"""Runs the experiment of a task again."""

from __future__ import annotations

import secrets

from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.context import Context
from raftchaos.api.requests import body_of, task_id
from raftchaos.api.tasks_view import find_task
from raftchaos.api.writes import accepted
from raftchaos.core.history import fingerprint, load
from raftchaos.core.task_records import TaskRecord
from raftchaos.errors import Refused
from raftchaos.model.api.tasks import RerunBody
from raftchaos.model.resolved import SEED_MAX, ResolvedOrchestration
from raftchaos.records.record import unpack


async def rerun(context: Context, request: web.Request) -> web.StreamResponse:
    """Run the experiment of a task again; `seed: new` draws other targets."""
    body = await body_of(request, RerunBody)
    state, task = context.services.state, task_id(request.match_info["id"])
    find_task(state, task, context.now_ms())  # there is one
    wanted = state.tasks[task].orchestration if task in state.tasks else await _kept(context, task)
    if body.seed == "new":
        wanted = replace(wanted, seed=secrets.randbelow(SEED_MAX + 1))
    return await accepted(context, body.id or f"{wanted.name}-{secrets.token_hex(4)}", wanted)


async def _kept(context: Context, task: str) -> ResolvedOrchestration:
    """The experiment of a task that has ended. The cluster keeps a summary; the nodes have it whole, but without its
    secrets. Raises Refused if nobody has it, or it had some."""
    services = context.services
    expected = load(services.state.finished[task]).fingerprint
    own = await services.records.read(task)
    records = [own] if own is not None else []
    if own is None:
        others = await services.peers.ask(f"report/{task}", {"asked": "true"}, {*services.state.nodes})
        records = [unpack(data, TaskRecord) for data in others.answers.values() if data]
    found = next((one.asked.task.orchestration for one in records if one.asked is not None), None)
    if found is None:
        raise Refused(f"no node has the experiment of the task {task} any longer", hint="run its file again")
    if fingerprint(found) != expected:
        raise Refused(
            f"the experiment of the task {task} had secrets, which nobody keeps after its end",
            hint="run its file again",
        )
    return found
