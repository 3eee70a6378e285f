"""Check the automatic changes of the members against the true condition of the machines and the network.

- No change lowers the number of failures that the cluster tolerates, or leaves it without a quorum.
- At most one change is in progress.
- A peer with `--observer` gets no vote.
- No live node is removed or loses its name, and none is removed early or while it has an unconfirmed fault.

A leader cannot know what has happened a moment ago. A member therefore counts as *up* or *down* only after it has been
so for `_NOTICE_SECONDS`, and a change is a violation only if it is wrong whatever the condition of the others is.
"""

from collections import Counter
from collections.abc import Callable
from typing import Final

from raftchaos.cluster.state.autopilot import ChangeReason
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.raft.entries import Configuration
from raftchaos.raft.replicated_log import CommittedEntry
lazy from tests.simulation.cluster import Cluster
lazy from tests.simulation.machine import Machine
lazy from tests.simulation.peer import PeerProcess

_NOTICE_SECONDS: Final = 2.0
"""The time within which a leader must notice a change of a member's condition. It decides on a poll of a second ago."""
_MAX_PROMPT_DELAY_SECONDS: Final = 0.1
"""With longer delays, the answer to a poll may come too late, so that a member is not certain to be seen."""


class MemberCheck:
    """The checker of the leaders' changes."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._configurations: dict[str, Configuration] = {}
        """The newest configuration of each machine's peer."""
        self._ran_at: dict[str, float] = {}
        """The last time at which the main process of each machine was running."""
        self._up_since: dict[tuple[PeerProcess, str], float] = {}
        """For each leader and machine, the time since which the machine has been able to answer promptly."""
        self._cut_since: dict[tuple[PeerProcess, str], float] = {}
        self._failed_ms: dict[str, int] = {}
        """The log time at which each data directory's node was last seen to fail."""
        self.on_change: Callable[[PeerProcess], None] = lambda leader: None
        """Called when a leader has appended a change of the members, which is not committed yet."""
        self.reasons: Counter[str] = Counter()
        """The number of recorded changes with each reason."""

    # ---- the true condition

    def observe(self) -> None:
        """Sample the condition of each machine, as every peer that takes itself for the leader could see it."""
        now = self._world.now
        machines = self._cluster.machines.values()
        self._ran_at |= {machine.name: now for machine in machines if machine.main_runs}
        up_since = {}
        cut_since = {}
        for leader in self._cluster.peers():
            if not leader.replica.node.state.is_leader:
                continue
            for machine in machines:
                key = leader, machine.name
                if not self._cluster.network.connects(leader.machine.name, machine.name):
                    cut_since[key] = self._cut_since.get(key, now)
                elif self._answers_promptly(leader, machine):
                    up_since[key] = self._up_since.get(key, now)
        self._up_since = up_since
        self._cut_since = cut_since

    def _answers_promptly(self, leader: PeerProcess, machine: Machine) -> bool:
        peer = machine.main
        if peer is None or not (peer.started and machine.main_runs) or peer.departure or peer.replica.recovering:
            return False
        if peer is leader:
            return True
        network = self._cluster.network
        paths = (leader.machine.name, machine.name), (machine.name, leader.machine.name)
        is_slow = network.conditions.slowest > _MAX_PROMPT_DELAY_SECONDS or any(path in network.slow for path in paths)
        is_connected = peer.name in leader.replica.node.state.connected and peer.replica.leader == leader.name
        return is_connected and not is_slow and not self._cluster.message_faults.probability

    def _is_up(self, leader: PeerProcess, machine: Machine | None) -> bool:
        now = self._world.now
        return machine is not None and now - self._up_since.get((leader, machine.name), now) > _NOTICE_SECONDS

    def _is_down(self, leader: PeerProcess, machine: Machine | None) -> bool:
        if machine is None:
            return False
        now = self._world.now
        is_still_cut_off = not self._cluster.network.connects(leader.machine.name, machine.name)
        is_cut_off = is_still_cut_off and now - self._cut_since.get((leader, machine.name), now) > _NOTICE_SECONDS
        return is_cut_off or now - self._ran_at.get(machine.name, 0.0) > _NOTICE_SECONDS

    def _machine_named(self, leader: PeerProcess, name: str) -> Machine | None:
        """Return the machine of a member. A member without a node has not registered yet, or is being removed."""
        node = leader.state.state.nodes.get(name)
        return None if node is None else self._cluster.machine_of(node)

    # ---- changes of the voters

    def after_turn(self, peer: PeerProcess) -> None:
        """Check the change that a leader has appended to its log in its last turn, if any."""
        self._ran_at[peer.machine.name] = self._world.now
        state = peer.replica.node.state
        new = state.configuration
        old = self._configurations.get(peer.machine.name)
        if new is old:
            return
        self._configurations[peer.machine.name] = new
        if old is None or not state.is_leader or new.index <= state.no_op_index:
            return
        self._world.note("sim", f"{peer.name} sets the voters {sorted(new.voters)}, observers {sorted(new.observers)}")
        if old.index > self._cluster.checks.log.newest or state.journal.configuration_at(new.index - 1) != old:
            self._violated(f"{peer.name} has begun a change before the previous one was committed")
        changed_voters = old.voters.keys() ^ new.voters.keys()
        if len(changed_voters) > 1:
            self._violated(f"{peer.name} has changed the voters {sorted(changed_voters)} at once")
        for name in changed_voters - self._cluster.removed - self._cluster.promoted:
            self._check_automatic_change(peer, name, old, new)
        self.on_change(peer)

    def _check_automatic_change(self, leader: PeerProcess, name: str, old: Configuration, new: Configuration) -> None:
        for configuration in old, new:
            down = [
                voter for voter in configuration.voters if self._is_down(leader, self._machine_named(leader, voter))
            ]
            if len(configuration.voters) - len(down) < configuration.majority:
                self._violated(f"{leader.name} has changed {name}, with {down} of {sorted(configuration.voters)} down")
        machine = self._machine_named(leader, name)
        if name in new.voters:
            if machine is not None and machine.observer:
                self._violated(f"{leader.name} has promoted {name}, which was started with --observer")
            if self._is_down(leader, machine):
                self._violated(f"{leader.name} has promoted {name}, which is down")
        # A user who asks for fewer voters asks for less tolerance.
        elif new.majority == old.majority and self._is_up(leader, machine) and not self._has_surplus(leader, old):
            self._violated(f"{leader.name} has demoted {name}, which is up, so that fewer failures are tolerated")

    @staticmethod
    def _has_surplus(leader: PeerProcess, configuration: Configuration) -> bool:
        states = leader.state.previous_state, leader.state.state  # The wish may have changed just now.
        return any(len(configuration.voters) > state.autopilot.settings.voters for state in states)

    # ---- removals

    def applied(self, peer: PeerProcess, entry: CommittedEntry, before: ClusterState) -> None:
        """Check an entry that this peer is the first to apply, to the state `before`."""
        after = peer.state.state
        if after.autopilot.changes != before.autopilot.changes:
            self.reasons[after.autopilot.changes[-1].reason] += 1
        if after.nodes is before.nodes:
            return
        for name, node in before.nodes.items():
            successor = after.nodes.get(name)
            has_left = successor is None or successor.data_directory_id != node.data_directory_id
            if has_left and name not in self._cluster.removed:
                self._check_automatic_removal(peer, node, entry, before)
        for node in after.nodes.values():
            if node.status is NodeStatus.FAILED:
                self._failed_ms.setdefault(node.data_directory_id, entry.wall_ms)
            else:
                self._failed_ms.pop(node.data_directory_id, None)

    def _check_automatic_removal(
        self, peer: PeerProcess, node: Node, entry: CommittedEntry, before: ClusterState
    ) -> None:
        failed_ms = self._failed_ms.pop(node.data_directory_id, None)
        if failed_ms is None:
            self._violated(f"{node.name} was removed while it was {node.status}")
            return
        if self._is_up(peer, self._cluster.machine_of(node)):
            self._violated(f"{node.name} was removed while it was up")
        if peer.state.state.autopilot.changes[-1].reason is ChangeReason.NAME_TAKEN:
            return
        if entry.wall_ms - failed_ms < 1000 * before.autopilot.settings.remove_after_seconds - 1:
            self._violated(f"{node.name} was removed only {entry.wall_ms - failed_ms} ms after its failure")
        if any(not fault.is_node_removed for fault in unconfirmed_faults(before, node=node.name)):
            self._violated(f"{node.name} was removed, although only it could confirm a revert")

    def _violated(self, text: str) -> None:
        self._world.violated("MEMBERS", text)
