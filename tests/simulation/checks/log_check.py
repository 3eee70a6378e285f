"""Checks Raft's safety properties (figure 3 of the paper) after every turn of every simulated peer.

A committed entry is on the disks of a majority of the voters, never changes, and is in every later leader's log. A term
has at most one leader, and observers neither lead nor count. A restart forgets nothing that was synced.
"""

import zlib

from raftchaos.raft.protocol.state import RaftState
from raftchaos.raft.pysyncobj_adapter import Role
from raftchaos.raft.storage.journal import MemoryJournal
lazy from tests.simulation.cluster import Cluster
lazy from tests.simulation.peer import PeerProcess


class LogCheck:
    """Remembers every committed entry, and the journal of every machine."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self.committed: dict[int, tuple[int, int]] = {}
        """The term and checksum of each committed entry, by its index."""
        self.newest = 1
        self._newest_committed_in_term: dict[int, int] = {}
        self._journals: dict[str, MemoryJournal] = {}
        """The journal of each machine's latest process, dead or alive. Its stable entries are on the disk."""
        self._restored: set[str] = set()
        """Machines whose disk was rolled back, and whose peer has not started since."""
        self._checked_commit_index: dict[str, int] = {}
        self._checked_status: dict[str, object] = {}
        self._votes: dict[str, tuple[int, str | None]] = {}
        self._electorates: dict[tuple[str, int], set[str]] = {}
        """The voters that each candidate knew of, by its name and term. A request can arrive after a compaction."""
        self._leaders: dict[int, str] = {}

    def forget(self, name: str) -> None:
        """Note that this machine's disk was replaced or rolled back."""
        self._journals.pop(name, None)
        self._restored.add(name)

    def _is_intact(self, name: str) -> bool:
        return name in self._journals and not self._journals[name].recovering

    def any_recovering(self) -> bool:
        """Return whether a peer has lost data and has not caught up yet."""
        return bool(self._restored) or any(journal.recovering for journal in self._journals.values())

    def may_forget(self, name: str) -> bool:
        """Return whether the other voters would remain an intact majority, even after a removal that was requested."""
        leader = self._cluster.leader()
        if leader is None or leader.replica.configuration_index != leader.replica.committed_configuration_index:
            return False
        voters = set(leader.replica.members)
        remaining_voters = voters - self._cluster.removed
        return all(
            2 * sum(self._is_intact(voter) for voter in group - {name}) > len(group)
            for group in (voters, remaining_voters)
        )

    def peer_started(self, peer: PeerProcess) -> None:
        """Check that the peer has everything that its previous process had synced."""
        host = peer.machine.name
        old = self._journals.get(host)
        new = peer.replica.node.state.journal
        if old is not None and old.entries:
            index = min(old.stable_index, self.newest)
            if index >= old.first_index and not new.contains(index, old.term_at(index)):
                self._world.violated("LOG", f"{peer.name} has lost entry {index} in a restart")
            if new.term < old.term:
                self._world.violated("LOG", f"{peer.name} has forgotten term {old.term}, it has {new.term}")
            if new.term == old.term and old.voted_for is not None and new.voted_for != old.voted_for:
                self._world.violated("LOG", f"{peer.name} has forgotten its vote in term {old.term}")
        self._journals[host] = new
        self._restored.discard(host)
        self._checked_status.pop(host, None)
        self._checked_commit_index[host] = new.commit_index

    def after_turn(self, peer: PeerProcess) -> None:
        """Check what the peer has done in its last turn of the event loop."""
        state = peer.replica.node.state
        host = peer.machine.name
        vote = state.term, state.journal.voted_for
        status = state.role, vote, state.library.commit_index, state.is_voter
        if status == self._checked_status.get(host):
            return
        self._checked_status[host] = status
        if state.role is not Role.FOLLOWER and not state.is_voter:
            self._world.violated("LOG", f"{peer.name} campaigns or leads in term {state.term} without a vote")
        if state.role is not Role.FOLLOWER:
            known_voters = (name for configuration in state.journal.configurations for name in configuration.voters)
            self._electorates.setdefault((peer.name, state.term), set(known_voters))
        if self._votes.get(host) != vote:
            self._votes[host] = vote
            self._check_vote(state)
        if state.is_leader and self._leaders.get(state.term) != host:
            self._check_new_leader(host, state)
        if state.library.commit_index > self._checked_commit_index[host]:
            self._check_commits(host, state)

    def _check_vote(self, state: RaftState) -> None:
        """Check that an observer votes only for a candidate that knows of its promotion."""
        if state.journal.voted_for is None or state.is_voter:
            return
        candidate = state.journal.voted_for
        electorate = self._electorates.get((candidate, state.term))
        if electorate is not None and state.name not in electorate:
            self._world.violated("LOG", f"{state.name} observes, and {candidate} asked for its vote")

    def _check_new_leader(self, host: str, state: RaftState) -> None:
        self._world.note(host, f"leads in term {state.term}")
        first_leader = self._leaders.setdefault(state.term, host)
        if first_leader != host:
            self._world.violated("LOG", f"term {state.term} has two leaders: {first_leader} and {host}")
        earlier = (index for term, index in self._newest_committed_in_term.items() if term < state.term)
        index = max(earlier, default=0)
        if index >= state.journal.first_index and _fingerprint(state.journal, index) != self.committed[index]:
            self._world.violated("LOG", f"{state.name} leads in term {state.term} without the committed entry {index}")

    def _check_commits(self, host: str, state: RaftState) -> None:
        first_index = max(self._checked_commit_index[host] + 1, state.journal.first_index)
        for index in range(first_index, state.library.commit_index + 1):
            fingerprint = _fingerprint(state.journal, index)
            if self.committed.setdefault(index, fingerprint) != fingerprint:
                self._world.violated(
                    "LOG", f"{state.name} has committed another entry {index} than was committed before"
                )
            if index > self.newest:
                self.newest = index
                self._newest_committed_in_term[state.term] = index
                self._check_on_majority(state, index)
        self._checked_commit_index[host] = state.library.commit_index

    def _check_on_majority(self, state: RaftState, index: int) -> None:
        """Check the newest configuration, or the one before if the change was appended right after this commit."""
        term = state.journal.term_at(index)
        if term == 0:  # Every machine is installed with these entries.
            return
        configurations = state.journal.configurations[-2 if index < state.configuration.index else -1 :]
        for configuration in configurations:
            holders = [name for name in configuration.voters if self._has_on_disk(name, index, term)]
            if len(holders) >= configuration.majority:
                return
        voters = sorted(state.configuration.voters)
        self._world.violated("LOG", f"{state.name} has committed entry {index}, which only {holders} of {voters} hold")

    def _has_on_disk(self, name: str, index: int, term: int) -> bool:
        machines = self._cluster.machines
        journals = [journal for host, journal in self._journals.items() if machines[host].node_name == name]
        return any(index <= journal.stable_index and journal.contains(index, term) for journal in journals)

    def possible_voters(self) -> list[set[str]]:
        """Return the voters of the newest committed configuration, and of each one that a later leader may commit."""
        configurations = [
            configuration for journal in self._journals.values() for configuration in journal.configurations
        ]
        committed = [journal.configuration_at(journal.commit_index) for journal in self._journals.values()]
        newest_index = max((configuration.index for configuration in committed), default=0)
        return [set(configuration.voters) for configuration in configurations if configuration.index >= newest_index]


def _fingerprint(journal: MemoryJournal, index: int) -> tuple[int, int] | None:
    if index > journal.last_index:
        return None
    payload, _, term = journal.entries[index - journal.first_index]
    return term, zlib.crc32(payload)
