"""Proposes one notice for each problem, such as an overdue suite or a broken service.

The replicated state shows which problems have had theirs, so a new leader repeats none and misses none.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state_machine.apply.outbox import receiver_names
from raftchaos.cluster.state_machine.commands import AnnounceProblems
from raftchaos.common.errors import RaftchaosError
from raftchaos.node.context import PeerContext
from raftchaos.node.wakeups import wait_for_event, watch_state
from raftchaos.suites.problems import find_problems

_CHECK_SECONDS: Final = 60.0
"""A suite also becomes overdue by the mere passing of time."""
_PAUSE_SECONDS: Final = 1.0
"""The least time between two checks, since a running suite changes the state often."""

LOGGER = logging.getLogger(__name__)


def next_announcement(state: ClusterState, now_ms: int) -> AnnounceProblems | None:
    """Return the command that brings the announced problems up to date, or None if they are.

    Without a receiver nothing is announced, so the first one that is added hears of all open problems.
    """
    problems = {problem.key: problem for problem in find_problems(state, now_ms)}
    ended = sorted(state.announced_problems.keys() - problems.keys())
    begun = [problem for key, problem in problems.items() if key not in state.announced_problems]
    if begun and not receiver_names(state.nodes.values()):
        begun = []
    return AnnounceProblems(state.term, begun, ended) if begun or ended else None


class ProblemAnnouncer:
    """Announces the problems while this peer leads."""

    def __init__(self, peer: PeerContext, *, acting: Callable[[], bool]) -> None:
        """Create the announcer. `acting` returns whether this peer leads."""
        self._peer = peer
        self._acting = acting
        self._wake = watch_state(
            peer,
            lambda state: state.nodes,
            lambda state: state.access,
            lambda state: state.objectives,
            lambda state: state.suspensions,
            lambda state: state.broken_services,
            lambda state: state.suites,
            lambda state: state.suite_runs,
        )

    async def run(self) -> None:
        """Announce problems until cancelled."""
        while True:
            self._wake.clear()
            timeout = None
            if self._acting():
                await self._announce()
                await asyncio.sleep(_PAUSE_SECONDS)
                state = self._peer.state
                if state.suites or state.suite_runs or state.announced_problems:
                    timeout = _CHECK_SECONDS
            await wait_for_event(self._wake, timeout)

    async def _announce(self) -> None:
        command = next_announcement(self._peer.state, int(1000 * self._peer.clock.wall()))
        if command is None:
            return
        try:
            await self._peer.write(command)
        except RaftchaosError as error:  # The next iteration or the next leader retries.
            LOGGER.warning("the problems could not be announced: %s", error.message)
            self._wake.set()
