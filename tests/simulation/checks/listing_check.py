"""Check G6: a fault stays listed until the machine that had it can confirm the revert.

A power cut ends a simulated fault, but the cluster cannot know that until the same data directory is in use again.
"""

from typing import NamedTuple

from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
lazy from tests.simulation.cluster import Cluster
lazy from tests.simulation.effects import Effect
lazy from tests.simulation.machine import Machine


class _Injection(NamedTuple):
    machine: Machine
    directory_id: str
    effect: Effect


class ListingCheck:
    """The checker that compares the listed faults with those that no peer can have seen reverted."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._injections: dict[str, _Injection] = {}
        """The faults that must be listed, by key."""

    def injected(self, machine: Machine, effect: Effect) -> None:
        """Remember an injected fault."""
        self._injections[effect.key] = _Injection(machine, machine.directory_id, effect)

    def observe(self) -> None:
        """Forget each fault that has ended, once a peer with its data directory runs and so may report that."""
        for key, (machine, directory_id, effect) in list(self._injections.items()):
            if machine.directory_id == directory_id and machine.main is not None and effect not in machine.active():
                del self._injections[key]

    def check_now(self) -> None:
        """Check the newest state that any peer has."""
        self.observe()
        listed_runs = {fault.run for fault in unconfirmed_faults(self._cluster.checks.state.state)}
        for key, (machine, _, effect) in self._injections.items():
            if effect.run not in listed_runs:
                self._cluster.world.violated("G6", f"{key} is not listed, but {machine.name} cannot have confirmed it")
