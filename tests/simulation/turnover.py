"""Hosts that come and go at random: they join, stop, reload, vanish, return, and are rebuilt under their names."""

import contextlib
from collections import Counter
from collections.abc import Callable
from typing import Final

from raftchaos.cluster.autopilot.members import Departure
from raftchaos.cluster.state_machine.commands import ConfigureAutopilot
from raftchaos.common.errors import RaftchaosError
from tests.simulation.cluster import Cluster
from tests.simulation.machine import Machine
from tests.simulation.nemesis import pairs_between
from tests.simulation.peer import PeerProcess

MAX_PRESENT_HOSTS: Final = 7
MIN_PRESENT_HOSTS: Final = 3
ZONES: Final = ("a", "b", "c")
_OBSERVER_SHARE: Final = 0.25
_RETURN_SECONDS: Final = (1.0, 4.0, 9.0, 15.0, 25.0)
"""The times for which a host stays away. After the longer ones, it has been demoted or removed."""
_DISTURBED_CHANGE_SHARE: Final = 0.2
_DISTURBANCE_DELAYS: Final = (0.0, 0.002, 0.01, 0.05)
"""The times from the start of a change to a failure. A change takes a few milliseconds, and a second one may follow."""
_LATE_PROMOTION_SECONDS: Final = 7.0
"""A host may be promoted this long after it has gone, if its leader has polled it and waits for another change."""


class Turnover:
    """A source of random changes of the hosts between `begin` and `end`.

    Hosts leave for a while without any regard for the quorum. They leave for good only while a majority remains, so a
    cluster that ends without a quorum has lost it by a change of its own.
    """

    def __init__(self, cluster: Cluster, *, every: float, remove_after: float) -> None:
        """Act every `every` seconds on average. Failed nodes are to be removed after `remove_after` seconds."""
        self._cluster = cluster
        self._world = cluster.world
        self._rng = cluster.world.rng("turnover")
        self._mean_interval = every
        self.remove_after = remove_after
        self._running = False
        self._gone_at: dict[str, float] = {}
        """The time at which each data directory was given up for good, by its ID."""
        self.action_counts: Counter[str] = Counter()

    def begin(self) -> None:
        """Start changing the hosts."""
        self._running = True
        for machine in self._cluster.machines.values():
            machine.zone = self._rng.choice(ZONES)
        self._world.at(1.0, self._set_time_for_removal)
        self._world.at(2.0, self._act)
        self._cluster.checks.members.on_change = self._on_member_change

    def end(self) -> None:
        """Stop, and bring back every host that has not gone for good."""
        self._running = False
        for machine in self._cluster.machines.values():
            self._bring_back(machine, machine.directory_id)

    def _act(self) -> None:
        if not self._running:
            return
        self._world.at(self._rng.expovariate(1 / self._mean_interval), self._act)
        host_count = len(self._cluster.present_machines())
        has_space = host_count < MAX_PRESENT_HOSTS
        can_lose = host_count >= MIN_PRESENT_HOSTS
        leader = self._cluster.leader()
        has_five_voters = leader is not None and len(leader.replica.members) >= 5
        actions: list[tuple[float, Callable[[], None]]] = [
            (0.25 * has_space, self._join),
            (0.20 * can_lose, self._shut_down),
            (0.20 * can_lose, self._vanish),
            (0.12 * has_space, self._rebuild),
            (0.08 * has_space, self._claim_name),
            (0.06, self._suspend),
            (0.05, self._reload),
            (0.04, self._change_wanted_voters),
            (0.30 * has_five_voters, self._want_three_voters),  # By chance alone, few seeds would have too many voters.
        ]
        action = self._rng.choices([action for _, action in actions], [weight for weight, _ in actions])[0]
        self.action_counts[action.__name__.strip("_")] += 1
        action()

    # ---- settings

    def _set_time_for_removal(self) -> None:
        if self._cluster.checks.state.state.autopilot.settings.remove_after_seconds != self.remove_after:
            self._configure(ConfigureAutopilot(remove_after_seconds=self.remove_after))
            self._world.at(1.0, self._set_time_for_removal)

    def _change_wanted_voters(self) -> None:
        self._configure(ConfigureAutopilot(voters=self._rng.choice((3, 5))))

    def _want_three_voters(self) -> None:
        self._configure(ConfigureAutopilot(voters=3))

    def _configure(self, command: ConfigureAutopilot) -> None:
        leader = self._cluster.leader()
        if leader is None:
            return

        async def call() -> None:
            with contextlib.suppress(RaftchaosError):  # The trace shows whether the command has reached the log.
                await leader.services.execute(command)

        leader.run(call())

    # ---- hosts that come

    def _join(self) -> None:
        self._start_new(self._cluster.add_machine())

    def _start_new(self, machine: Machine) -> None:
        machine.zone = self._rng.choice(ZONES)
        machine.observer = self._rng.random() < _OBSERVER_SHARE
        self._world.note(machine.name, f"is built as {machine.node_name}, --observer: {machine.observer}")
        machine.start_main()

    def _rebuild(self) -> None:
        """Erase the disk of an absent host, which keeps its name and its address."""
        absent = [machine for machine in self._cluster.machines.values() if machine.is_away and machine.main is None]
        if absent and self._give_up(machine := self._rng.choice(absent)):
            machine.reinstall()

    def _claim_name(self) -> None:
        """Build a second host with the name of another, which may be alive, or return after it has lost it."""
        holder = self._rng.choice(list(self._cluster.machines.values()))
        name = holder.node_name
        # Only the first voters of a simulation vote before they have registered, so that their names are not protected.
        is_voter = any(name in voters for voters in self._cluster.checks.log.possible_voters())
        if name in self._cluster.checks.state.state.nodes or not is_voter:
            self._start_new(self._cluster.add_machine(name))

    def _bring_back(self, machine: Machine, directory_id: str) -> None:
        if machine.is_away and machine.directory_id == directory_id and directory_id not in self._gone_at:
            machine.come_back()

    # ---- hosts that go

    def _victim(self) -> Machine:
        """Choose a host, preferably the leader, a voter or one with a fault."""
        present = self._cluster.present_machines()
        leader = self._cluster.leader()
        voters = () if leader is None else leader.replica.members
        groups = [
            [machine for machine in present if leader is not None and machine.main is leader],
            [machine for machine in present if machine.node_name in voters],
            [machine for machine in present if machine.active()],
            present,
        ]
        return self._rng.choice(self._rng.choice(groups) or present)

    def _shut_down(self) -> None:
        machine = self._victim()
        machine.shut_down()
        self._plan_return(machine)

    def _vanish(self) -> None:
        machine = self._victim()
        machine.vanish()
        self._plan_return(machine)

    def _reload(self) -> None:
        if peers := list(self._cluster.peers()):
            peer = self._rng.choice(peers)
            self._world.note(peer.machine.name, "reloads")
            peer.stop(Departure.RELOAD)

    def _suspend(self) -> None:
        """Freeze a host with its faults, so that the same process returns to a cluster that may have removed it."""
        machine = self._victim()
        machine.freeze()
        self._world.at(self._rng.choice(_RETURN_SECONDS), machine.thaw)

    def _on_member_change(self, leader: PeerProcess) -> None:
        if self._rng.random() < _DISTURBED_CHANGE_SHARE:
            self._world.at(self._rng.choice(_DISTURBANCE_DELAYS), self._disturb_change, leader.machine)

    def _disturb_change(self, leader_machine: Machine) -> None:
        """Cause a failure in the middle of a change, which random times would rarely hit."""
        if not self._running or len(self._cluster.present_machines()) < MIN_PRESENT_HOSTS:
            return
        self.action_counts["disturb_change"] += 1
        actions = self._vanish, self._shut_down, leader_machine.power_cut, lambda: self._split_off(leader_machine)
        self._rng.choice(actions)()

    def _split_off(self, leader_machine: Machine) -> None:
        side = {leader_machine.name, self._victim().name}
        self._world.note("sim", f"partition of {','.join(sorted(side))}")
        self._cluster.network.cut(pairs_between(side, self._cluster.machines.keys() - side))
        self._world.at(self._rng.uniform(1.0, 8.0), self._cluster.network.cut, set())

    def _plan_return(self, machine: Machine) -> None:
        if self._rng.random() < 0.5 and self._give_up(machine):
            self._world.note(machine.name, "is gone for good")
        else:
            self._world.at(self._rng.choice(_RETURN_SECONDS), self._bring_back, machine, machine.directory_id)

    def _give_up(self, machine: Machine) -> bool:
        """Give up a host's data directory for good if a majority of the voters remains, and return whether it does."""
        now = self._world.now
        gone_at = {machine.directory_id: now, **self._gone_at}
        nodes = self._cluster.checks.state.state.nodes
        remaining = {name for name, node in nodes.items() if node.data_directory_id not in gone_at}
        just_gone = {directory_id for directory_id, at in gone_at.items() if now - at < _LATE_PROMOTION_SECONDS}
        promotable = {
            name for name, node in nodes.items() if node.data_directory_id in just_gone and not node.observer_only
        }
        for voters in self._cluster.checks.log.possible_voters():
            if 2 * len(voters & remaining) <= len(voters | promotable):
                return False
        self._gone_at = gone_at
        return True
