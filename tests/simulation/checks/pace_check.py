"""Check that the voters rest only while no lease and no task depends on a quick failover."""

from collections import Counter

lazy from tests.simulation.cluster import Cluster
lazy from tests.simulation.peer import PeerProcess


class PaceCheck:
    """The checker of the heartbeats' pace, which also counts how the rests of leaders end."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._latest_term = 0
        self._resting_leaders: set[PeerProcess] = set()
        self.counts: Counter[str] = Counter()

    def after_turn(self, peer: PeerProcess) -> None:
        """Check a leader that rests, unless it has been replaced without knowing it."""
        state = peer.replica.node.state
        self._latest_term = max(self._latest_term, state.term)
        if not (state.is_leader and state.is_resting):
            if peer in self._resting_leaders:
                self._resting_leaders.remove(peer)
                self.counts[_reason_for_waking(peer)] += 1
            return
        self._resting_leaders.add(peer)
        if state.term < self._latest_term:
            return
        if holders := [other.name for other in self._cluster.peers() if other.lease_renewer.has_lease()]:
            self._cluster.world.violated("PACE", f"{peer.name} lets the voters rest while {holders} hold leases")
        if peer.state.state.has_unfinished_work:
            self._cluster.world.violated("PACE", f"{peer.name} lets the voters rest during a task or a suite run")


def _reason_for_waking(peer: PeerProcess) -> str:
    state = peer.replica.node.state
    if not state.is_leader:
        return "ended by deposition"
    if state.library.commit_index < state.journal.last_index:
        return "ended by an entry"
    return "ended by silence" if any(peer.replica.overdue_voters().values()) else "ended otherwise"
