"""Decides whether this peer rests, and lets its background loops run rarely or not at all while it does.

A peer rests while it is healthy and no task needs it (see `cluster.leases.participants`). It then holds no lease, and
pings only to show that it is alive.
"""

import asyncio
import contextlib
from collections.abc import Callable

from raftchaos.cluster.leases.participants import ParticipantCache, may_rest
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.raft.replicated_log import ReplicatedLog


class Activity:
    """Follows the replicated log, and tells the other components when this peer begins or ceases to rest."""

    def __init__(self, log: ReplicatedLog, machine: ReplicatedState, own_node: Callable[[], Node | None]) -> None:
        """Create the object. `own_node` returns this peer's entry in the registry, or None until it has registered."""
        self.may_rest = True
        """False for a peer that may need a lease at any moment. Set this before the peer starts."""
        self._log = log
        self._machine = machine
        self._own_node = own_node
        self._participants = ParticipantCache()
        self._is_observer = False
        self._is_healthy = True
        self._is_kept_awake = False
        self._awake = asyncio.Event()
        self._awake.set()
        self._callbacks: list[Callable[[], None]] = []
        log.on_applied(self._update)
        log.on_change(self._on_status_change)

    @property
    def is_resting(self) -> bool:
        """Whether this peer rests."""
        return not self._awake.is_set()

    def on_change(self, callback: Callable[[], None]) -> None:
        """Register a callback for whenever `is_resting` changes."""
        self._callbacks.append(callback)

    def is_unneeded(self, name: str, *, is_voter: bool) -> bool:
        """Return whether the replicated state allows the named node to rest."""
        return may_rest(name, self._machine.state, self._participants, is_voter=is_voter)

    def report_health(self, *, is_healthy: bool) -> None:
        """Keep this peer awake while it is unhealthy, so that its pings tell the leader at once."""
        self._is_healthy = is_healthy
        self._update()

    def keep_awake(self, is_needed: bool) -> None:
        """Keep this peer awake, and thus its lease, for work that goes on between two tasks."""
        self._is_kept_awake = is_needed
        self._update()

    async def wait_until_awake(self, timeout: float) -> bool:
        """Wait until this peer does not rest, and return False if it still does after `timeout` seconds."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await self._awake.wait()
        return not self.is_resting

    def _on_status_change(self) -> None:
        self._is_observer = self._log.status().role == "observer"
        self._update()

    def _update(self) -> None:
        should_rest = self._should_rest()
        if should_rest == self.is_resting:
            return
        if should_rest:
            self._awake.clear()
        else:
            self._awake.set()
        self._log.set_resting(should_rest)
        for callback in self._callbacks:
            callback()

    def _should_rest(self) -> bool:
        if self._is_kept_awake or not (self.may_rest and self._is_healthy):
            return False
        node = self._own_node()
        if node is None or node.status is not NodeStatus.ACTIVE:
            return False
        return self.is_unneeded(node.name, is_voter=not self._is_observer)
