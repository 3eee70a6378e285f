"""The common part of the commands that cancel or pause a task: the wait until its faults are reverted."""

from collections.abc import Awaitable, Callable
from functools import partial

from raftchaos.cli.completion import with_task_id
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.output import show, to_builtins
from raftchaos.cli.views.reverts import revert_exit_code, revert_parts
from raftchaos.common.errors import Unreachable
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.client.messages.reverts import RevertConfirmation
lazy from raftchaos.verdicts.results.tasks import TaskView


def stop_task(peers: str, output: str, task: str, stop: Callable[[Client, str], Awaitable[TaskView]]) -> int:
    """Call `stop` with the task's full ID, show which nodes confirm their reverts, and return the exit code."""

    async def stop_and_confirm(client: Client) -> tuple[TaskView, RevertConfirmation | None]:
        view = await with_task_id(client, task, partial(stop, client))
        try:
            confirmation = await client.confirm_reverts(view.id)
            return await client.task(view.id), confirmation
        except Unreachable:
            return view, None

    view, reverts = call_peer(peers, stop_and_confirm)
    # The task gets its final status a moment after the last revert.
    situation = f"{view.id} is {view.final_status or view.status}"
    show(
        output, {**to_builtins(view), "reverts": reverts}, *revert_parts(situation, reverts, "its faults are reverted")
    )
    return revert_exit_code(reverts)
