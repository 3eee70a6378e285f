"""A rerun submits the experiment of an earlier task as a new task."""

from __future__ import annotations

import secrets

from aiohttp import web
from msgspec.structs import replace

from raftchaos.api.context import Context
from raftchaos.api.requests import parse_body, validate_task_id
from raftchaos.api.tasks_view import find_task
from raftchaos.api.writes import submit_and_respond
from raftchaos.core.fsm.task_history import TaskRecord
from raftchaos.core.fsm.task_summary import decode_summary, fingerprint
from raftchaos.errors import Refused
from raftchaos.model.api.tasks import RerunBody
from raftchaos.model.state.resolved import MAX_SEED, ResolvedOrchestration
from raftchaos.records.record import unpack


async def rerun(context: Context, request: web.Request) -> web.StreamResponse:
    """Run the experiment of a task again. With `seed: new`, random targets are chosen anew."""
    body = await parse_body(request, RerunBody)
    state = context.services.state
    task = validate_task_id(request.match_info["id"])
    find_task(state, task, context.now_ms())  # This raises NotFound for an unknown task.
    orchestration = (
        state.tasks[task].orchestration if task in state.tasks else await _fetch_finished_experiment(context, task)
    )
    if body.seed == "new":
        orchestration = replace(orchestration, seed=secrets.randbelow(MAX_SEED + 1))
    return await submit_and_respond(context, body.id or f"{orchestration.name}-{secrets.token_hex(4)}", orchestration)


async def _fetch_finished_experiment(context: Context, task: str) -> ResolvedOrchestration:
    """Return the experiment of a finished task from the record of any node.

    The replicated state has only a summary. The nodes' records have the whole experiment, but without its secrets.

    Raises:
        Refused: No node has the experiment any longer, or it contained secrets.
    """
    services = context.services
    expected_fingerprint = decode_summary(services.state.finished[task]).fingerprint
    local_record = await services.records.read(task)
    records = [local_record] if local_record is not None else []
    if local_record is None:
        peer_responses = await services.peers.query_all(f"report/{task}", {"asked": "true"}, {*services.state.nodes})
        records = [unpack(data, TaskRecord) for data in peer_responses.answers.values() if data]
    orchestration = next((record.asked.task.orchestration for record in records if record.asked is not None), None)
    if orchestration is None:
        raise Refused(f"no node has the experiment of the task {task} any longer", hint="run its file again")
    if fingerprint(orchestration) != expected_fingerprint:
        raise Refused(
            f"the experiment of the task {task} had secrets, which are discarded when the task ends",
            hint="run its file again",
        )
    return orchestration
