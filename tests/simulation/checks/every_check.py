"""The invariants that hold at every instant of a simulation, regardless of what drives it."""

from typing import Any

from raftchaos.raft.replicated_log import CommittedEntry
from tests.simulation.checks.fault_check import FaultCheck
from tests.simulation.checks.halt_check import HaltCheck
from tests.simulation.checks.history_check import HistoryCheck
from tests.simulation.checks.listing_check import ListingCheck
from tests.simulation.checks.log_check import LogCheck
from tests.simulation.checks.member_check import MemberCheck
from tests.simulation.checks.pace_check import PaceCheck
from tests.simulation.checks.state_check import StateCheck
from tests.simulation.checks.suite_check import SuiteCheck
from tests.simulation.checks.verdict_check import VerdictCheck
lazy from tests.simulation.cluster import Cluster
lazy from tests.simulation.effects import Effect
lazy from tests.simulation.machine import Machine
lazy from tests.simulation.peer import PeerProcess


class Checks:
    """A dispatcher that passes the simulation's events to the individual checks."""

    def __init__(self, cluster: Cluster) -> None:
        self.log = LogCheck(cluster)
        self.state = StateCheck(cluster)
        self.faults = FaultCheck(cluster)
        self.halts = HaltCheck(cluster)
        self.members = MemberCheck(cluster)
        self.pace = PaceCheck(cluster)
        self.listing = ListingCheck(cluster)
        self.history = HistoryCheck(cluster)
        self.suites = SuiteCheck(cluster)
        self.verdicts = VerdictCheck(cluster)

    def peer_started(self, peer: PeerProcess) -> None:
        """Handle a peer that has read its files."""
        self.log.peer_started(peer)
        self.listing.observe()

    def peer_ended(self, peer: PeerProcess) -> None:
        """Handle a peer whose main process has ended."""

    def after_turn(self, peer: PeerProcess) -> None:
        """Handle a completed iteration of a peer's event loop."""
        self.log.after_turn(peer)
        self.members.after_turn(peer)
        self.pace.after_turn(peer)

    def applied(self, peer: PeerProcess, entry: CommittedEntry, result: dict[str, Any]) -> None:
        """Handle a command that a peer has applied."""
        is_first_to_apply = entry.index > self.state.newest
        state_before = self.state.state
        self.state.applied(peer, entry, result)
        if is_first_to_apply:
            self.members.applied(peer, entry, state_before)
            self.suites.applied(entry, result, state_before, self.state.state)
            self.listing.check_now()
        self.halts.applied(peer, entry)

    def injected(self, machine: Machine, effect: Effect) -> None:
        """Handle an injected fault."""
        self.faults.injected(machine, effect)
        self.halts.injected(machine, effect)
        self.listing.injected(machine, effect)
        self.check_now()

    def reverted(self, machine: Machine, key: str) -> None:
        """Handle a reverted fault."""
        self.listing.observe()
        self.check_now()

    def check_now(self) -> None:
        """Check the faults that are active now, and the tasks that have ended."""
        self.faults.check_now()
        self.halts.check_now()
        self.verdicts.check_now()
