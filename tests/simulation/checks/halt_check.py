"""Check G6: a halt acts at once on a peer that knows of it, and on all peers once it is committed.

No fault may start until the halt is lifted, and none may remain once the nodes are said to have confirmed it.
"""

from raftchaos.common import limits
from raftchaos.raft.replicated_log import CommittedEntry
from tests.simulation.checks.fault_check import SLACK_SECONDS, is_overdue
lazy from tests.simulation.cluster import Cluster
lazy from tests.simulation.effects import Effect
lazy from tests.simulation.machine import Machine
lazy from tests.simulation.peer import PeerProcess

MAX_REACTION_SECONDS = 1.0


class HaltCheck:
    """The checker of halts, which tracks since when the cluster has been halted."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._halted_since: float | None = None
        self._newest_index = 0

    def applied(self, peer: PeerProcess, entry: CommittedEntry) -> None:
        """Record whether the entry halts the cluster or lifts its last halt."""
        if entry.index <= self._newest_index:
            return
        self._newest_index = entry.index
        halted = peer.state.state.halted
        if halted and self._halted_since is None:
            self._halted_since = self._world.now
        elif not halted:
            self._halted_since = None

    def injected(self, machine: Machine, effect: Effect) -> None:
        """Check that no fault starts after all leases from before the halt have expired."""
        if (
            self._halted_since is not None
            and self._world.now > self._halted_since + limits.LEASE_SECONDS / 0.99 + SLACK_SECONDS
        ):
            since = self._world.now - self._halted_since
            self._world.violated("G6", f"{effect.key} was injected on {machine.name} {since:.2f} s after a halt")

    def check_now(self) -> None:
        """Check that no fault is active after those leases have expired and the revert budget has passed."""
        if (
            self._halted_since is None
            or self._world.now
            <= self._halted_since + (limits.LEASE_SECONDS + limits.REVERT_BUDGET) / 0.99 + SLACK_SECONDS
        ):
            return
        for machine in self._cluster.machines.values():
            for effect in machine.active():
                if effect.kind == "proxy" or is_overdue(
                    machine, machine.boot() - limits.REVERT_BUDGET - 2 * SLACK_SECONDS
                ):
                    self._world.violated(
                        "G6",
                        f"{effect.key} is on {machine.name} {self._world.now - self._halted_since:.2f} s after a halt",
                    )

    def expect_prompt_revert(self, peer: PeerProcess) -> None:
        """Schedule a check that this peer, which was just asked to halt, begins to revert."""
        self._world.at(MAX_REACTION_SECONDS, self._check_reverting, peer, peer.loop.thawed_at)

    async def check_confirmation(self, peer: PeerProcess) -> None:
        """Let a halted peer ask the nodes, and check that no earlier fault remains if `halt` would exit with 0."""
        machines = self._cluster.machines.values()
        earlier_faults = [(machine, effect) for machine in machines for effect in machine.active()]
        confirmation = await peer.revert_checker.confirm(None, limits.REVERT_CONFIRMATION_TIMEOUT)
        if not confirmation.settled:
            return
        self._world.note(peer.name, f"the halt is settled, without {list(confirmation.exempt_nodes)}")
        for machine, effect in earlier_faults:
            if effect in machine.active():
                self._world.violated("G6", f"{peer.name} calls a halt settled, but {effect.key} is on {machine.name}")

    def _check_reverting(self, peer: PeerProcess, thawed_at: float) -> None:
        if peer.dead or peer.loop.frozen or peer.loop.thawed_at != thawed_at or not peer.halts.halted:
            return
        active_keys = [effect.key for effect in peer.machine.active() if effect.life == peer.incarnation]
        waiting = sorted(set(active_keys) - peer.machine.reverting)
        if waiting:
            self._world.violated(
                "G6", f"{peer.name} has not begun to revert {waiting} {MAX_REACTION_SECONDS} s after a halt"
            )
