"""The nemesis (Jepsen's term): random partitions, delays, kills, freezes, clock jumps and failing reverts."""

from collections.abc import Callable
from itertools import pairwise, permutations

from tests.simulation.cluster import Cluster
from tests.simulation.machine import Machine
from tests.simulation.network import NetworkConditions
from tests.simulation.workload import promote, remove

LONG_PAUSE_SHARE = 0.15
"""The share of actions that are followed by a pause long enough for nodes to be declared failed."""
LONG_PAUSE_SECONDS = (3.5, 8.0)

Pairs = set[tuple[str, str]]


def pairs_between(*sides: list[str] | set[str]) -> Pairs:
    """Return the directed pairs of machines that are in different groups."""
    return {
        (source, destination)
        for side, other_side in permutations(sides, 2)
        for source in side
        for destination in other_side
        if source != destination
    }


class Nemesis:
    """A source of random failures between `begin` and `end`."""

    def __init__(
        self, cluster: Cluster, *, every: float = 0.6, removals: bool = False, hosts_change: bool = False
    ) -> None:
        """Act every `every` seconds on average.

        Args:
            removals: Whether a user removes nodes.
            hosts_change: Whether hosts come and go. No disk is then rolled back, since both could destroy the quorum.
        """
        self._cluster = cluster
        self._world = cluster.world
        self._network = cluster.network
        self._rng = cluster.world.rng("nemesis")
        self._health_rng = cluster.world.rng("service")
        self._mean_interval = every
        self._removals = removals
        self._hosts_change = hosts_change
        self._running = False
        self.action_counts: dict[str, int] = {}

    def begin(self) -> None:
        """Start causing failures."""
        self._running = True
        self._world.at(1.0, self._act)
        self._world.at(self._health_rng.uniform(2.0, 10.0), self._degrade_service)

    def end(self) -> None:
        """Stop, and repair the network and every machine that was not removed."""
        self._running = False
        self._cluster.service.set_health("ok")
        self._world.note("sim", "everything is put right")
        self._network.cut(set())
        self._network.conditions = NetworkConditions()
        self._network.slow.clear()
        self._cluster.message_faults.probability = 0.0
        for machine in self._cluster.machines.values():
            machine.inject_fails = False
            machine.hanging_injections = 0
            machine.set_undo_fails(False)
            machine.slowest_disk = 0.004
            machine.thaw()
            machine.thaw_main()
            machine.thaw_reaper()
            machine.thaw_proxy()
            self._world.at(0.1, machine.start_main)

    def _act(self) -> None:
        if not self._running:
            return
        is_long_pause = self._rng.random() < LONG_PAUSE_SHARE
        self._world.at(
            self._rng.uniform(*LONG_PAUSE_SECONDS) if is_long_pause else self._rng.expovariate(1 / self._mean_interval),
            self._act,
        )
        actions: list[tuple[float, Callable[[], None]]] = [
            (0.22, self._partition),
            (0.18, self._heal),
            (0.08, self._weather),
            (0.05, self._slow_path),
            (0.16, self._kill),
            (0.06, self._kill_leader),
            (0.12, self._freeze),
            (0.02, self._freeze_machine),
            (0.03, self._freeze_helper),
            (0.04, self._slow_disk),
            (0.04, self._step_clock),
            (0.05, self._inject_fails),
            (0.05, self._undo_fails),
            (0.02, self._stop),
            (0.10, self._power_cut),
            (0.0 if self._hosts_change else 0.06, self._older_disk),
            (0.03 if self._removals else 0.0, self._remove),
            (0.06 if self._removals else 0.0, self._begin_anew),
            (0.04 if self._observers() and not self._hosts_change else 0.0, self._promote),
        ]
        action = self._rng.choices([action for _, action in actions], [weight for weight, _ in actions])[0]
        self.action_counts[action.__name__] = self.action_counts.get(action.__name__, 0) + 1
        action()

    def _degrade_service(self) -> None:
        """Make the service unhealthy, or its health unknown, for a random time."""
        if self._running:
            self._cluster.service.set_health(self._health_rng.choice(("bad", "bad", "unknown")))
            self._world.at(self._health_rng.choice((0.3, 0.8, 3.0, 20.0)), self._restore_service)

    def _restore_service(self) -> None:
        self._cluster.service.set_health("ok")
        self._world.at(self._health_rng.uniform(2.0, 10.0), self._degrade_service)

    def _machine(self) -> Machine:
        """Choose a machine, preferably one with an active fault, where more can go wrong."""
        machines = self._cluster.present_machines() or list(self._cluster.machines.values())
        with_faults = [machine for machine in machines if machine.active()]
        if with_faults and self._rng.random() < 0.6:
            return self._rng.choice(with_faults)
        return self._rng.choice(machines)

    # ---- network

    def _partition(self) -> None:
        names = sorted(self._cluster.machines)
        self._rng.shuffle(names)
        if self._rng.random() < 0.4:  # Isolate one machine.
            isolated = self._machine().name
            names = [isolated, *(name for name in names if name != isolated)]
            self._cut("alone", names[:1], names[1:], pairs_between(names[:1], names[1:]))
            return
        split = self._rng.randint(1, len(names) - 1)
        side = names[:split]
        other_side = names[split:]
        kind = self._rng.choice(("halves", "halves", "one way", "bridge", "ring", "pair"))
        if kind == "bridge":  # The first machine of one side still reaches all others.
            pairs = pairs_between(side[1:], other_side)
        elif kind == "ring":  # Each machine reaches only its two neighbors.
            ring = {*pairwise([*names, names[0]])}
            pairs = {pair for pair in permutations(names, 2) if pair not in ring and pair[::-1] not in ring}
        elif kind == "pair":
            pairs = pairs_between(names[:1], names[1:2])
        else:
            pairs = pairs_between(side, other_side)
        if kind == "one way":
            pairs = {(a, b) for a, b in pairs if a in side}
        self._cut(kind, side, other_side, pairs)

    def _cut(self, kind: str, side: list[str], other_side: list[str], pairs: Pairs) -> None:
        self._world.note("sim", f"partition, {kind}: {','.join(side)} | {','.join(other_side)}")
        self._network.cut(pairs)

    def _heal(self) -> None:
        self._world.note("sim", "the network is whole")
        self._network.cut(set())
        self._network.slow.clear()
        self._network.conditions = NetworkConditions()

    def _weather(self) -> None:
        slowest = self._rng.choice((0.001, 0.005, 0.02, 0.1, 0.3))
        self._network.conditions = NetworkConditions(0.0002, slowest, refuse=self._rng.choice((0.0, 0.0, 0.5)))
        self._world.note("sim", f"messages take up to {slowest * 1000:.0f} ms")

    def _slow_path(self) -> None:
        source, destination = self._rng.sample(sorted(self._cluster.machines), 2)
        seconds = self._rng.uniform(0.05, 1.0)
        self._network.slow[source, destination] = seconds
        self._world.note("sim", f"the way from {source} to {destination} takes {seconds * 1000:.0f} ms more")

    # ---- processes

    def _kill(self) -> None:
        machine = self._machine()
        victims = self._rng.choice(("m", "m", "m", "p", "r", "mr", "mp", "mpr", "pr"))
        if "p" in victims:
            machine.kill_proxy()
        if "r" in victims:
            machine.kill_reaper()
        if "m" in victims:
            machine.kill_main()

    def _kill_leader(self) -> None:
        leader = self._cluster.leader()
        if leader is not None:
            leader.machine.kill_main()

    def _freeze(self) -> None:
        machine = self._machine()
        if self._rng.random() < 0.4:
            leader = self._cluster.leader()
            machine = leader.machine if leader is not None else machine
        machine.freeze_main()
        self._world.at(self._rng.choice((0.1, 0.4, 1.0, 2.0, 4.0, 7.0)), machine.thaw_main)

    def _freeze_machine(self) -> None:
        machine = self._machine()
        machine.freeze()
        self._world.at(self._rng.uniform(0.2, 7.0), machine.thaw)

    def _freeze_helper(self) -> None:
        machine = self._machine()
        freeze, thaw = self._rng.choice(
            ((machine.freeze_reaper, machine.thaw_reaper), (machine.freeze_proxy, machine.thaw_proxy))
        )
        freeze()
        self._world.at(self._rng.uniform(0.2, 6.0), thaw)

    def _slow_disk(self) -> None:
        machine = self._machine()
        machine.slowest_disk = self._rng.choice((0.004, 0.05, 0.3, 1.5))
        self._world.note(machine.name, f"the disk takes up to {machine.slowest_disk} s")

    def _begin_anew(self) -> None:
        for machine in self._cluster.machines.values():
            machine.reinstall()

    def _step_clock(self) -> None:
        machine = self._machine()
        step = self._rng.choice((-5.0, -0.5, 0.5, 5.0))
        machine.wall_step += step
        self._world.note(machine.name, f"the wall clock steps by {step} s")

    def _stop(self) -> None:
        peers = list(self._cluster.peers())
        if peers:
            peer = self._rng.choice(peers)
            self._world.note(peer.name, "is asked to stop")
            peer.stop()

    def _power_cut(self) -> None:
        everywhere = self._rng.random() < 0.25
        victims = list(self._cluster.machines.values()) if everywhere else [self._machine()]
        for machine in victims:
            machine.power_cut()

    def _older_disk(self) -> None:
        machine = self._machine()
        if self._rng.random() < 0.4:
            machine.copy_disk()
        elif self._cluster.checks.log.may_forget(machine.name):
            machine.restore_disk()

    def _remove(self) -> None:
        peers = list(self._cluster.peers())
        alive = [name for name, machine in sorted(self._cluster.machines.items()) if not machine.removed]
        if peers and len(alive) > 3 and not self._cluster.removed and not self._cluster.checks.log.any_recovering():
            name = self._rng.choice(alive)
            peer = self._rng.choice(peers)
            self._world.note("user", f"remove {name} at {peer.name}")
            peer.run(remove(self._cluster, peer, name))

    def _observers(self) -> list[str]:
        return [name for name, machine in sorted(self._cluster.machines.items()) if machine.observer]

    def _promote(self) -> None:
        peers = list(self._cluster.peers())
        if peers:
            name = self._rng.choice(self._observers())
            peer = self._rng.choice(peers)
            self._world.note("user", f"promote {name} at {peer.name}")
            peer.run(promote(self._cluster, peer, name))

    # ---- failing injections and reverts

    def _inject_fails(self) -> None:
        machine = self._machine()
        machine.inject_fails = not machine.inject_fails
        machine.hanging_injections = int(machine.inject_fails)  # The first failure is a timeout.
        self._world.note(machine.name, f"injections fail: {machine.inject_fails}")

    def _undo_fails(self) -> None:
        machine = self._machine()
        self._world.note(machine.name, "nothing can be reverted for a while")
        machine.set_undo_fails(True)
        self._world.at(self._rng.uniform(0.3, 4.0), self._undo_works, machine)

    def _undo_works(self, machine: Machine) -> None:
        if machine.undo_fails:
            self._world.note(machine.name, "things can be reverted again")
            machine.set_undo_fails(False)
