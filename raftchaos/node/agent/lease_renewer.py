"""Renews this node's lease by pinging the leader, and notifies listeners of renewals and expiry."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final, Protocol

from raftchaos.cluster.leases.leader_leases import Ping, Pong
from raftchaos.cluster.leases.node_lease import LeaseChange, NodeLease
from raftchaos.cluster.state.registry import fit_degraded_reasons
from raftchaos.common import limits
from raftchaos.node.context import PeerContext
from raftchaos.node.wakeups import wait_for_event

_MAX_RUNS_PER_PING: Final = 200
_TIMER_SLACK_SECONDS: Final = 0.002
"""uvloop rounds timers to milliseconds. Without this slack, it wakes the loop repeatedly just before a ping is due."""


class LeaseListener(Protocol):
    """A component that depends on the lease.

    Its methods are called on the event loop and must not block. An exception stops the peer.
    """

    def on_renewed(self, end: float, epoch: int) -> None:
        """Handle an extension of the lease until `end`, in seconds since boot. A new `epoch` means a new lease."""

    def on_lapsed(self, epoch: int) -> None:
        """Handle the expiry of a lease, which ends all runs that depend on it. Called once per epoch."""


class LeaseRenewer:
    """The node's side of the lease protocol.

    Pinging begins as soon as this node's copy of the replicated state shows that the node is registered. A ping is sent
    every `limits.PING_INTERVAL` seconds, and immediately when the leader changes. If this node is the leader, it pings
    itself. A resting node lets its lease expire and pings rarely, but pings immediately when its rest ends.
    """

    def __init__(
        self,
        peer: PeerContext,
        *,
        health: Callable[[], Sequence[str]],
        reverting: Callable[[], Sequence[str]] = tuple,
        drained: Callable[[], Sequence[str]] = tuple,
    ) -> None:
        """Create the renewer.

        Args:
            peer: The context of this peer.
            health: Returns the reasons why this node is degraded, if any.
            reverting: Returns the IDs of the runs whose faults are not reverted yet because every attempt has failed.
            drained: Returns the IDs of the runs that this node has begun to drain.
        """
        self.lease = NodeLease()
        self._peer = peer
        self._health = health
        self._reverting = reverting
        self._drained = drained
        self._listeners: list[LeaseListener] = []
        self._wake = asyncio.Event()
        self._pinged_leader: str | None = None
        self._pinged_at = float("-inf")
        self._last_ping_failed = False
        self._cluster_changed = False  # Whether a connection or the leader has changed since the last ping.
        peer.bus.register(Pong, self._on_pong)
        peer.log.on_applied(self._on_applied)
        peer.log.on_change(self._on_change)
        peer.activity.on_change(self._on_activity_change)

    def add_listener(self, listener: LeaseListener) -> None:
        """Add a listener. Listeners are called in the order in which they were added."""
        self._listeners.append(listener)

    def has_lease(self) -> bool:
        """Return whether the lease is valid. This reads the clock, so it is correct even after a process freeze."""
        return self.lease.is_valid(self._peer.clock.boot())

    async def run(self) -> None:
        """Send pings and detect the expiry of the lease, until cancelled."""
        while True:
            self._notify(self.lease.check(self._peer.clock.boot()))
            self._ping_if_due()
            await wait_for_event(self._wake, self._seconds_until_due())
            self._wake.clear()

    # ---- Sending pings

    @property
    def _due_at(self) -> float:
        """The time of the next regular ping."""
        if self._peer.activity.is_resting:
            return self._pinged_at + limits.RESTING_PING_INTERVAL
        return self._pinged_at + limits.PING_INTERVAL if self.lease.is_wanted else float("-inf")

    def _ping_if_due(self) -> None:
        leader = self._peer.log.status().leader
        if leader is None or self._peer.node is None:
            return
        now = self._peer.clock.boot()
        is_resting = self._peer.activity.is_resting
        # A change may be a new connection. The previous one may have lost a ping, whose successor is far off at rest.
        may_have_lost_ping = self._cluster_changed and (self._last_ping_failed or is_resting)
        if leader == self._pinged_leader and not may_have_lost_ping and now < self._due_at:
            return
        self._pinged_leader = leader
        self._pinged_at = now
        self._cluster_changed = False
        ping = Ping(
            self._peer.name,
            self._peer.incarnation,
            # The ID of the peer's data directory.
            self._peer.directory,
            seq=self.lease.ping(now, is_resting=is_resting),
            applied_index=self._peer.log.status().applied_index,
            newest_pong=self.lease.newest_pong,
            health_problems=fit_degraded_reasons(list(self._health())),
            reverting_runs=tuple(self._reverting())[:_MAX_RUNS_PER_PING],
            drained_runs=tuple(self._drained())[:_MAX_RUNS_PER_PING],
            is_resting=is_resting,
        )
        self._last_ping_failed = not self._peer.bus.send(leader, ping)

    def _seconds_until_due(self) -> float:
        """Return the seconds until the next ping or the lease's expiry, whichever comes first."""
        now = self._peer.clock.boot()
        delay = self._due_at + _TIMER_SLACK_SECONDS - now
        if delay <= 0:  # A ping is due but cannot be sent yet. A callback wakes the loop once it can.
            delay = limits.PING_INTERVAL
        if self.lease.is_valid(now):
            delay = min(delay, self.lease.end - now)
        return delay

    # ---- Callbacks

    def _on_pong(self, sender: str, pong: Pong) -> None:
        if pong.incarnation != self._peer.incarnation:
            return  # The pong answers a ping of an earlier incarnation.
        self._peer.clock.sync_to_leader(pong.wall_ms)
        self._notify(self.lease.on_pong(pong.seq, pong.commit_index, self._peer.clock.boot()))

    def _on_applied(self) -> None:
        self._notify(self.lease.on_applied(self._peer.log.status().applied_index, self._peer.clock.boot()))
        if self._pinged_leader is None and self._peer.node is not None:
            self._wake.set()  # The log entries that were just applied have registered this node.

    def _on_activity_change(self) -> None:
        if self._peer.activity.is_resting:
            self.lease.begin_rest()
        self._wake.set()

    def _on_change(self) -> None:
        self._cluster_changed = True
        self._wake.set()

    def _notify(self, change: LeaseChange) -> None:
        if change.expired_epoch is not None:
            for listener in self._listeners:
                listener.on_lapsed(change.expired_epoch)
        if change.renewed:
            for listener in self._listeners:
                listener.on_renewed(self.lease.end, self.lease.epoch)
            self._wake.set()  # The deadline that `run` waits for has moved.
