"""Raft's promises: a committed entry is on a majority of the voters at every instant, never changes, and is in every
later leader's log; who only observes neither leads nor counts. What a peer has is what would still be there if it were
killed now.
"""

from __future__ import annotations

import zlib
from typing import TYPE_CHECKING

from raftchaos.consensus.raft import Raft
from raftchaos.consensus.seams import FOLLOWER, LEADER
from raftchaos.consensus.storage import MemoryLog

if TYPE_CHECKING:
    from tests.simulation.cluster import Cluster
    from tests.simulation.peer import PeerProcess


class LogCheck:
    """Remembers every committed entry."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self.committed: dict[int, tuple[int, int]] = {}
        """Term and checksum of each committed entry, by its index."""
        self.newest = 2
        self._committed_in: dict[int, int] = {}
        """The newest entry that was committed in each term, by its leader or by whoever heard of it first."""
        self._logs: dict[str, MemoryLog] = {}
        """The log of each machine, of its dead process if none runs: up to `stable` it is on the disk."""
        self._seen: dict[str, int] = {}
        self._leads: dict[str, int] = {}
        self._voted: dict[str, tuple[int, str | None]] = {}
        self._leaders: dict[int, str] = {}
        self._turned: dict[str, tuple[int, int, str | None, int, bool]] = {}

    def forget(self, name: str) -> None:
        """This machine's disk is a new one."""
        self._logs.pop(name, None)

    def may_forget(self, name: str) -> bool:
        """Enough of the other voters know all that they have promised: what this one loses, the cluster has."""
        leader = self._cluster.leader()
        if leader is None or leader.replica.raft.members.configuration_index > leader.replica.raft.state.commit_index:
            return False
        raft = leader.replica.raft
        sure = [each for each in raft.state.voters - {name} if each in self._logs and not self._logs[each].doubt]
        return len(sure) >= raft.doubts.sure_needed

    def peer_started(self, peer: PeerProcess) -> None:
        """What it had handed to the kernel must be there again."""
        old, new = self._logs.get(peer.name), peer.replica.raft.state.log
        if old is not None and old.entries:
            last = min(old.stable, self.newest)
            if new.first_index <= last and not _has(new, last, old):
                self._world.violated("LOG", f"{peer.name} has lost entry {last} in a restart")
            if new.term < old.term:
                self._world.violated("LOG", f"{peer.name} has forgotten term {old.term}, it has {new.term}")
            if new.term == old.term and old.vote is not None and new.vote != old.vote:
                self._world.violated("LOG", f"{peer.name} has forgotten its vote in term {old.term}")
        self._logs[peer.name] = new
        self._turned.pop(peer.name, None)
        self._seen[peer.name] = peer.replica.raft.state.commit_index
        self._leads[peer.name] = -1

    def peer_ended(self, peer: PeerProcess) -> None:
        """Its log stays as it is."""
        self._leads[peer.name] = -1

    def turned(self, peer: PeerProcess) -> None:
        """Look whether it leads, has voted, or has committed something."""
        raft = peer.replica.raft
        seen = raft.state.role, raft.state.term, raft.state.vote, raft.state.commit_index, raft.state.is_voter
        if seen == self._turned.get(peer.name):
            return  # as it was after the last turn, when all of this was looked at
        self._turned[peer.name] = seen
        if raft.state.role != FOLLOWER and not raft.state.is_voter:
            self._world.violated("LOG", f"{peer.name} stands or leads in term {raft.state.term} without a vote")
        if self._voted.get(peer.name) != (raft.state.term, raft.state.vote):
            self._voted[peer.name] = raft.state.term, raft.state.vote
            self._votes(peer, raft)
        if raft.state.role == LEADER and self._leads[peer.name] != raft.state.term:
            self._leads[peer.name] = raft.state.term
            self._begins_to_lead(peer, raft)
        if raft.state.commit_index > self._seen[peer.name]:
            self._commits(peer, raft)

    def _votes(self, peer: PeerProcess, raft: Raft) -> None:
        """One that does not know of its vote yet may be asked for it, but only by somebody who does."""
        if raft.state.vote is None or raft.state.is_voter:
            return
        candidate = next((other.replica.raft for other in self._cluster.peers() if other.name == raft.state.vote), None)
        if candidate is not None and candidate.state.term == raft.state.term:
            known = [configuration.voters for _, configuration in candidate.members._configurations]
            if not any(peer.name in voters for voters in known):
                self._world.violated("LOG", f"{peer.name} observes, and {raft.state.vote} asked for its vote")

    def _begins_to_lead(self, peer: PeerProcess, raft: Raft) -> None:
        self._world.note(peer.name, f"leads in term {raft.state.term}")
        if self._leaders.setdefault(raft.state.term, peer.name) != peer.name:
            self._world.violated(
                "LOG", f"term {raft.state.term} has two leaders: {self._leaders[raft.state.term]} and {peer.name}"
            )
        newest = max((index for term, index in self._committed_in.items() if term < raft.state.term), default=0)
        if newest > raft.state.log.first_index and self._print(raft.state.log, newest) != self.committed[newest]:
            self._world.violated(
                "LOG", f"{peer.name} leads in term {raft.state.term} without the committed entry {newest}"
            )

    def _commits(self, peer: PeerProcess, raft: Raft) -> None:
        log = raft.state.log
        # The first entry of a log may stand for the end of a snapshot, without its content.
        for index in range(max(self._seen[peer.name], log.first_index) + 1, raft.state.commit_index + 1):
            found = self._print(log, index)
            if self.committed.setdefault(index, found) != found:
                self._world.violated(
                    "LOG", f"{peer.name} has committed another entry {index} than was committed before"
                )
            if index > self.newest:
                self.newest = self._committed_in[raft.state.term] = index
                self._on_a_majority(peer, raft, index)
        self._seen[peer.name] = raft.state.commit_index

    def _on_a_majority(self, peer: PeerProcess, raft: Raft, index: int) -> None:
        """Of the voters of its newest configuration; of those of the one before if the newest came after this entry: it
        may have been appended just after this one was committed."""
        known = (
            raft.members._configurations[-2:]
            if index < raft.members.configuration_index
            else raft.members._configurations[-1:]
        )
        voters = [set(configuration.voters) for _, configuration in known]
        holders = [{name for name in names if self._holds(name, index, raft.state.log)} for names in voters]
        if all(2 * len(held) <= len(names) for held, names in zip(holders, voters, strict=True)):
            held, names = sorted(holders[-1]), sorted(voters[-1])
            self._world.violated("LOG", f"{peer.name} has committed entry {index}, which only {held} of {names} hold")

    def _holds(self, name: str, index: int, like: MemoryLog) -> bool:
        log = self._logs.get(name)
        if log is None or index > log.stable:
            return False
        return index < log.first_index or _has(log, index, like)

    @staticmethod
    def _print(log: MemoryLog, index: int) -> tuple[int, int]:
        place = index - log.first_index
        if not 0 <= place < len(log.entries):
            return (-1, 0)
        content, _, term = log.entries[place]
        return term, zlib.crc32(content)


def _has(log: MemoryLog, index: int, like: MemoryLog) -> bool:
    """Whether the log holds the entry that the other one has at this index."""
    place, other = index - log.first_index, index - like.first_index
    if not 0 <= other < len(like.entries):
        return True
    return 0 <= place < len(log.entries) and log.entries[place][2] == like.entries[other][2]
