"""Cancels the tasks of owners that have ended, such as a killed test process; see `common.identity.usage_lock`."""

import asyncio
import logging
from typing import Final

from raftchaos.cluster.state_machine.commands import CancelTask
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.identity.usage_lock import TaskOwners
from raftchaos.node.context import PeerContext

_POLL_SECONDS: Final = 0.2  # A fault outlasts its owner by about this long.

LOGGER = logging.getLogger(__name__)


async def cancel_abandoned_tasks(peer: PeerContext, owners: TaskOwners) -> None:
    """Watch a peer that has owners until cancelled. A submission that arrives after its owner's end is covered too."""
    while owners.is_enabled:
        for task in list(peer.state.tasks.values()):
            if task.final_status is None and owners.is_abandoned(task.id):
                try:
                    await peer.propose(CancelTask(task.id, "the process of its test has ended"))
                except RaftchaosError as error:
                    LOGGER.warning("could not cancel the abandoned task=%s yet: %s", task.id, error)
        await asyncio.sleep(_POLL_SECONDS)
