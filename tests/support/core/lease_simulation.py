"""A discrete-event simulation of the lease rules, with one node, two alternating leaders and a log.

Events are ordered by true time, and every machine has a clock with its own offset and drift. Messages are lost, delayed
and reordered. Machines freeze and apply commands late. Leaders are deposed without noticing, and their last commands
may or may not survive.

The simulation checks two invariants. `NodeFailed` is not committed before the node's lease has expired and its time to
revert has passed. A lease is not renewed while its node is recorded as failed.
"""

import heapq
import random
from collections.abc import Callable

from raftchaos.cluster.leases.leader_leases import LeaderLeases, Ping, WaitingPing
from raftchaos.cluster.leases.node_lease import LeaseChange, NodeLease
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state_machine.apply.dispatch import EntryContext
from raftchaos.cluster.state_machine.apply.dispatch import apply as core_apply
from raftchaos.cluster.state_machine.commands import Command, LeaderStarted, NodeFailed, RegisterNode
from raftchaos.common import limits
from raftchaos.leader.loop import LEADER_TICK_INTERVAL

NODE = "n1"
TOLERANCE_SECONDS = 0.05  # A check may be late by this much.


class LeaseInvariantError(AssertionError):
    """A schedule violated an invariant of the lease."""


def apply(state: ClusterState, command: Command, index: int) -> ClusterState:
    """Return the state after applying one command."""
    return core_apply(state, command, EntryContext(index, 0, state.term)).state


def is_node_failed(state: ClusterState) -> bool:
    """Return whether the node is recorded as failed."""
    return NODE in state.nodes and state.nodes[NODE].status is NodeStatus.FAILED


class SimulatedMachine:
    """A machine that has its own clock, can be frozen, and has applied a prefix of the log."""

    def __init__(self, rng: random.Random) -> None:
        self.offset = rng.uniform(10, 1000)
        self.rate = rng.choice((0.99, 1.0, 1.01))
        self.frozen_until = 0.0
        self.applied = 0
        self.state = ClusterState()
        self.max_apply_delay = 0.0


class LeadingPeer(SimulatedMachine):
    """A peer that can be the leader. It notices only later that it was deposed."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__(rng)
        self.term = 0
        self.leases: LeaderLeases | None = None
        self.proposed: set[Command] = set()


class LeaseSimulation:
    """A simulated cluster.

    Tests can pass a defective `leases_class` or `node_lease_class` to verify that the defect is detected.
    """

    def __init__(
        self,
        seed: int,
        leases_class: type[LeaderLeases] = LeaderLeases,
        node_lease_class: type[NodeLease] = NodeLease,
    ) -> None:
        self.rng = random.Random(seed)
        self.leases_class = leases_class
        self.node_lease_class = node_lease_class
        self.now = 0.0
        self.events: list[tuple[float, int, Callable[[], None]]] = []
        self.count = 0
        self.log: list[Command] = []
        self.truth = ClusterState()
        self.term = 0
        # A leader has appended these, but they are not committed.
        self.pending: list[tuple[int, Command]] = []
        self.node = SimulatedMachine(self.rng)
        self.peers = [LeadingPeer(self.rng), LeadingPeer(self.rng)]
        self.leader = self.peers[0]
        self.loss = 0.0
        self.delay = 0.02
        self.commit_delay = 0.01
        self.skipped_ping_share = 0.2
        self.failures = 0
        self.renewals = 0
        self.lapses = 0
        self.incarnation = 0
        self.restart()
        self.elect()
        self.tick_leader(self.peers[0])
        self.tick_leader(self.peers[1])

    # ---- time ---------------------------------------------------------------------------------------------------

    def after(self, delay: float, action: Callable[[], None]) -> None:
        self.count += 1
        heapq.heappush(self.events, (self.now + delay, self.count, action))

    def on(self, machine: SimulatedMachine, delay: float, action: Callable[[], None]) -> None:
        """Run an action after `delay` seconds, or later if the machine is frozen at that time."""

        def run() -> None:
            if self.now < machine.frozen_until:
                self.after(machine.frozen_until - self.now + self.rng.uniform(0, 0.01), run)
            else:
                action()

        self.after(delay, run)

    def execute(self, until: float) -> None:
        while self.events and self.events[0][0] <= until:
            self.now, _, action = heapq.heappop(self.events)
            action()
        self.now = until

    def clock(self, machine: SimulatedMachine) -> float:
        return machine.offset + machine.rate * self.now

    def send(self, machine: SimulatedMachine, action: Callable[[], None]) -> None:
        if self.rng.random() >= self.loss:
            self.on(machine, self.rng.uniform(0.001, self.delay), action)

    # ---- the log ------------------------------------------------------------------------------------------------

    def elect(self) -> None:
        """Elect a random peer in a new term, without notifying the previous leader."""
        self.term += 1
        survivors = [command for _, command in self.pending if self.rng.random() < 0.5]
        self.pending = []
        for command in survivors:
            self.commit(command)
        self.leader = self.rng.choice(self.peers)
        peer = self.leader
        term = self.term
        self.on(peer, self.rng.uniform(0.0, 0.3), lambda: self.learn_of_election(peer, term))

    def learn_of_election(self, peer: LeadingPeer, term: int) -> None:
        if term <= peer.term:
            return
        peer.term = term
        peer.proposed = set()
        peer.leases = self.leases_class(term, self.clock(peer))
        self.propose(peer, LeaderStarted(term, f"leader-{self.peers.index(peer)}"))

    def propose(self, peer: LeadingPeer, command: Command) -> None:
        if command in peer.proposed:
            return
        peer.proposed.add(command)
        if peer.term == self.term:
            self.append(command)

    def append(self, command: Command) -> None:
        term = self.term
        self.pending.append((term, command))
        self.after(self.rng.uniform(0.001, self.commit_delay), lambda: self.try_commit(term, command))

    def try_commit(self, term: int, command: Command) -> None:
        if (term, command) in self.pending:
            position = self.pending.index((term, command))
            for _, earlier in self.pending[: position + 1]:
                self.commit(earlier)
            del self.pending[: position + 1]

    def commit(self, command: Command) -> None:
        self.log.append(command)
        previous_state = self.truth
        self.truth = apply(self.truth, command, len(self.log))
        if isinstance(command, NodeFailed) and is_node_failed(self.truth) and not is_node_failed(previous_state):
            self.failures += 1
            self.check_failure(command)
        for machine in (self.node, *self.peers):
            self.on(
                machine,
                self.rng.uniform(0, machine.max_apply_delay or 0.01),
                lambda machine=machine: self.catch_up(machine),
            )

    def catch_up(self, machine: SimulatedMachine) -> None:
        goal = self.rng.randint(machine.applied, len(self.log))
        while machine.applied < goal:
            machine.applied += 1
            machine.state = apply(machine.state, self.log[machine.applied - 1], machine.applied)
        if machine.applied < len(self.log):
            self.on(machine, self.rng.uniform(0.001, machine.max_apply_delay or 0.01), lambda: self.catch_up(machine))
        if machine is self.node:
            self.check_lease_change(self.lease.on_applied(machine.applied, self.clock(machine)))

    # ---- the node -----------------------------------------------------------------------------------------------

    def restart(self) -> None:
        """Restart the node. The faults of its previous incarnation are reverted before it registers."""
        self.incarnation += 1
        self.lease = self.node_lease_class()
        self.lease.on_applied(self.node.applied, self.clock(self.node))
        self.append(RegisterNode(NODE, self.incarnation, "dir", "", ""))
        incarnation = self.incarnation
        self.on(self.node, 0.0, lambda: self.ping(incarnation))

    def ping(self, incarnation: int) -> None:
        if incarnation != self.incarnation:
            return
        self.on(self.node, limits.PING_INTERVAL, lambda: self.ping(incarnation))
        record = self.node.state.nodes.get(NODE)
        if record is None or record.incarnation != incarnation:
            # The node retries until it sees its registration.
            self.append(RegisterNode(NODE, incarnation, "dir", "", ""))
        ping = Ping(
            NODE, incarnation, "dir", self.lease.ping(self.clock(self.node)), self.node.applied, self.lease.newest_pong
        )
        for peer in self.peers:  # A real node pings the presumed leader. This one usually pings both peers.
            if self.rng.random() >= self.skipped_ping_share:
                self.send(peer, lambda peer=peer: self.on_ping(peer, ping))

    def on_pong(self, incarnation: int, seq: int, commit_index: int) -> None:
        if incarnation == self.incarnation:
            self.check_lease_change(self.lease.on_pong(seq, commit_index, self.clock(self.node)))

    def check_lease_change(self, change: LeaseChange) -> None:
        self.lapses += change.expired_epoch is not None
        if change.renewed:
            self.renewals += 1
            record = self.truth.nodes.get(NODE)
            if record is None or record.incarnation != self.incarnation or record.status is NodeStatus.FAILED:
                raise LeaseInvariantError(f"{self.now:.2f}: the lease was renewed while the node counts as {record}")

    def check_failure(self, command: NodeFailed) -> None:
        now = self.clock(self.node)
        reverted_by = self.lease.end + limits.REVERT_BUDGET
        if command.incarnation == self.incarnation and self.lease.epoch and now < reverted_by - TOLERANCE_SECONDS:
            raise LeaseInvariantError(
                f"{self.now:.2f}: NodeFailed {reverted_by - now:.2f} s before the end of the lease and its reversion"
            )

    # ---- leaders ------------------------------------------------------------------------------------------------

    def on_ping(self, peer: LeadingPeer, ping: Ping) -> None:
        if peer.leases is not None:
            peer.leases.on_ping(self.clock(peer), ping, peer.state.nodes.get(NODE))

    def tick_leader(self, peer: LeadingPeer) -> None:
        self.on(peer, LEADER_TICK_INTERVAL, lambda: self.tick_leader(peer))
        if peer.leases is None or peer.state.term != peer.term:
            return
        peer.proposed = {command for command in peer.proposed if isinstance(command, LeaderStarted)}
        for command in peer.leases.due_commands(self.clock(peer), peer.state):
            if not any(pending == command for _, pending in self.pending):
                self.propose(peer, command)
        pings = peer.leases.take_waiting()
        if pings:
            term = peer.term
            leases = peer.leases
            self.on(peer, self.rng.uniform(0.001, self.delay), lambda: self.confirm(peer, term, leases, pings))

    def confirm(self, peer: LeadingPeer, term: int, leases: LeaderLeases, pings: list[WaitingPing]) -> None:
        """Confirm leadership if the term is still current. Both the confirmation and the pongs are delayed."""
        if term != self.term:
            return
        commit_index = len(self.log)

        def answer() -> None:
            if peer.leases is not leases:
                return
            for ping in leases.filter_answerable(pings, peer.state):
                self.send(self.node, lambda ping=ping: self.on_pong(ping.incarnation, ping.seq, commit_index))

        self.on(peer, self.rng.uniform(0.001, self.delay), answer)

    # ---- random failures

    def trouble(self, until: float) -> None:
        """Inject a random failure, and schedule the next one, until the time `until`."""
        if self.now >= until:
            return
        self.after(self.rng.expovariate(0.6), lambda: self.trouble(until))
        kind = self.rng.randrange(8)
        rng = self.rng
        if kind == 0:
            self.loss = rng.choice((0.0, 0.2, 0.6, 1.0))
        elif kind == 1:
            self.delay = rng.choice((0.02, 0.6, 1.5, 4.0))
        elif kind == 2:
            machine = rng.choice((self.node, *self.peers))
            machine.frozen_until = self.now + rng.choice((0.3, 2.0, 4.0, 7.0, 11.0)) * rng.uniform(0.7, 1.2)
        elif kind == 3:
            self.elect()
        elif kind == 4:
            self.commit_delay = rng.choice((0.01, 0.5, 7.0))
        elif kind == 5:
            rng.choice((self.node, *self.peers)).max_apply_delay = rng.choice((1.0, 3.0, 8.0))
        elif kind == 6:
            self.restart()
        else:
            self.calm()

    def calm(self) -> None:
        self.loss = 0.0
        self.delay = 0.02
        self.commit_delay = 0.01
        for machine in (self.node, *self.peers):
            machine.max_apply_delay = 0.0

    def heal(self) -> None:
        self.calm()
        self.skipped_ping_share = 0.0
        for machine in (self.node, *self.peers):
            machine.frozen_until = min(machine.frozen_until, self.now)


def run_random_schedule(seed: int, **classes: type) -> LeaseSimulation:
    """Simulate random failures followed by a calm period, after which the node must be active with a lease."""
    simulation = LeaseSimulation(seed, **classes)
    simulation.execute(2.0)
    simulation.trouble(40.0)
    simulation.execute(40.0)
    simulation.heal()
    simulation.elect()
    simulation.execute(75.0)
    record = simulation.truth.nodes[NODE]
    if record.status is not NodeStatus.ACTIVE or record.incarnation != simulation.incarnation:
        raise LeaseInvariantError(f"the node never came back: {record}")
    if not simulation.lease.is_valid(simulation.clock(simulation.node)):
        raise LeaseInvariantError("the node never had a lease again")
    return simulation
