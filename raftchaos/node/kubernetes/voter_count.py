"""Keeps the number of voters that the cluster wants equal to the size of their StatefulSet.

The chart's value `voters` therefore applies whenever it is set, changed or removed, and so does `kubectl scale`.
"""

import asyncio
import logging
from typing import Final

from raftchaos.cluster.state_machine.commands import ConfigureAutopilot
from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.identity.callers import AUTOPILOT, CALLER, Caller
from raftchaos.common.identity.roles import Role
from raftchaos.common.identity.service_accounts import NAMESPACE
from raftchaos.common.network.kubernetes import Kubernetes
from raftchaos.node.context import PeerContext

_SCALE_PATH: Final = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/raftchaos/scale"
_CHECK_INTERVAL_SECONDS: Final = 5.0

log = logging.getLogger(__name__)


def wanted_voters(replicas: int) -> int:
    """Return the largest allowed number of voters that so many pods can provide, or else the smallest."""
    return max((count for count in limits.VOTER_COUNTS if count <= replicas), default=min(limits.VOTER_COUNTS))


async def follow_stateful_set(peer: PeerContext, server: Kubernetes) -> None:
    """Adjust the autopilot's number of voters whenever this peer leads, until cancelled."""
    CALLER.set(Caller(AUTOPILOT, Role.ADMIN, peer.name, AUTOPILOT))  # A command with a caller enters the audit trail.
    logged_error = None
    while True:
        try:
            if peer.log.status().leader_ready:
                await _adjust(peer, server)
                logged_error = None
        except RaftchaosError as error:
            if error.message != logged_error:
                log.warning("cannot adjust the number of voters to their StatefulSet: %s", error)
            logged_error = error.message
        await asyncio.sleep(_CHECK_INTERVAL_SECONDS)


async def _adjust(peer: PeerContext, server: Kubernetes) -> None:
    scale = await asyncio.to_thread(server.get, _SCALE_PATH)
    replicas = scale["spec"].get("replicas", 0)
    # With no replicas, the cluster is being stopped, and will need the same voters when it starts again.
    if replicas and wanted_voters(replicas) != peer.state.autopilot.settings.voters:
        await peer.write(ConfigureAutopilot(voters=wanted_voters(replicas)))
