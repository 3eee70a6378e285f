"""Delivers readings to the analyst, one message at a time, after what the analyst needs to interpret them."""

import asyncio
import logging
from typing import Final

from raftchaos.analytics.analyst.protocol import ClusterFaults, ObjectivesUpdate
from raftchaos.analytics.analyst.supervisor import AnalystProcess
from raftchaos.analytics.objectives.messages import HISTORY_SECONDS, ObjectiveReadings
from raftchaos.analytics.spec.objective import Objective
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.common.errors import RaftchaosError
from raftchaos.node.context import PeerContext
from raftchaos.node.objectives.cluster_faults import ClusterFaultHistory, hosts_of
from raftchaos.node.wakeups import wait_for_state, watch_state

log = logging.getLogger(__name__)

_UPDATE_INTERVAL_SECONDS: Final = 1.0


class AnalystInput:
    """Keeps the analyst's copy of this peer's objectives and of the cluster's faults up to date."""

    def __init__(self, peer: PeerContext, analyst: AnalystProcess) -> None:
        self.objectives: tuple[Objective, ...] = ()
        """The objectives that the analyst should have."""
        self._peer = peer
        self._analyst = analyst
        self._lock = asyncio.Lock()
        self._fault_history = ClusterFaultHistory()
        self._faults = ClusterFaults((), frozenset())
        self._state_of_faults: ClusterState | None = None
        self._analyst_restarts = analyst.restarts
        # What the analyst has, or None if it has not confirmed the latest message.
        self._sent_objectives: tuple[Objective, ...] | None = ()
        self._sent_faults: ClusterFaults | None = self._faults

    async def deliver(self, readings: ObjectiveReadings) -> None:
        """Wait until the analyst has stored readings. Raises like `AnalystProcess.deliver`."""
        async with self._lock:
            await self._send_changes()
            await self._analyst.deliver(readings)

    async def run(self) -> None:
        """Send changes even while there are no readings, until cancelled."""
        changed = watch_state(self._peer, lambda state: state.objectives)
        while True:
            await wait_for_state(changed, lambda: self._peer.state.objectives or self._sent_objectives != ())
            await asyncio.sleep(_UPDATE_INTERVAL_SECONDS)
            try:
                async with self._lock:
                    await self._send_changes()
            except RaftchaosError as error:
                log.warning("could not update the analyst's objectives, and will try again: %s", error)

    async def _send_changes(self) -> None:
        if self._analyst_restarts != self._analyst.restarts:
            self._analyst_restarts = self._analyst.restarts
            if self._sent_objectives != ():
                self._sent_objectives = None
            self._sent_faults = None
        objectives = self.objectives
        if objectives != self._sent_objectives:
            self._sent_objectives = None
            await self._analyst.deliver(ObjectivesUpdate(objectives))
            self._sent_objectives = objectives
        if not objectives:
            self._sent_faults = None  # An analyst without objectives may pause, and then forgets the faults.
            return
        state = self._peer.state
        if state is not self._state_of_faults:
            faults = await self._fault_history.faults(state, self._peer.clock.wall() - HISTORY_SECONDS)
            self._faults = ClusterFaults(faults, hosts_of(state.nodes, state.nodes))
            self._state_of_faults = state
        if self._faults != self._sent_faults:
            self._sent_faults = None
            await self._analyst.deliver(self._faults)
            self._sent_faults = self._faults
