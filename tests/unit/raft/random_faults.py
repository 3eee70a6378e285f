"""Virtual clusters under random partitions, crashes, full disks, restores and membership changes.

These clusters are Raft alone, so a seed takes a fraction of the time of one in `tests/simulation`, which runs whole
peers. A failing seed is the complete reproduction.
"""

import copy
from collections import Counter
from pathlib import Path

from raftchaos.raft.entries import OBSERVER_CHANGE, VOTER_CHANGE, MemberChange
from raftchaos.raft.pysyncobj_adapter import Message
from tests.support.consensus.virtual_cluster import VirtualCluster, VirtualPeer, virtual_cluster

SECONDS_OF_FAULTS = 8.0
SECONDS_TO_CONVERGE = 10.0


class RandomFaults:
    """The faults and writes of a single seed."""

    def __init__(self, cluster: VirtualCluster) -> None:
        self.cluster = cluster
        self.rng = cluster.rng
        self.counts: Counter[str] = Counter()
        self._backups = copy.deepcopy(cluster.disks)
        # A removal shrinks the majority that a restore relies on, so a seed has only one of the two.
        self._special_fault = self.rng.choice((self._restore_backup, self._change_members))
        slowest_sync = self.rng.choice((0.001, 0.02, 0.2))
        cluster.sync_delay = lambda: self.rng.uniform(0, slowest_sync)
        cluster.latency = lambda: self.rng.uniform(0.001, 0.02)
        if self.rng.random() < 0.5:
            cluster.message_delays = self._unreliable_delays

    def _unreliable_delays(self, message: Message) -> list[float]:
        """Lose, repeat and reorder messages, which Raft tolerates although TCP never does it."""
        chance = self.rng.random()
        if chance < 0.02:
            return []
        if chance < 0.05:
            return [self.cluster.latency(), self.rng.uniform(0, 2)]
        return [self.cluster.latency()]

    def run(self) -> None:
        """Inject faults under load, repair everything, and check that all members have every applied command."""
        cluster = self.cluster
        cluster.start("".join(cluster.disks))
        end = cluster.time + SECONDS_OF_FAULTS
        faults = [self._partition, cluster.heal, cluster.heal, self._crash, self._restart, self._restart]
        faults += [self._transfer_leadership, self._special_fault, self._special_fault, self._special_fault]
        faults += [self._fill_disk, self._free_disks, self._free_disks]
        while cluster.time < end:
            cluster.run(self.rng.expovariate(25))
            self._write()
            if self.rng.random() < 0.15:
                self.rng.choice(faults)()
        cluster.message_delays = None
        self._restart()
        # Unlike Raft's messages, the status of a disk is sent only once on a connection, and may have been lost.
        for name in cluster.peers:
            cluster.isolate(name)
        cluster.heal()
        while any(peer.journal.disk.is_full or peer.journal.disk_full for peer in cluster.peers.values()):
            self._free_disks()
            cluster.run(0.1)
        cluster.run_until(self._has_converged, SECONDS_TO_CONVERGE)
        applied_anywhere = [entry.request_id for _, entry in sorted(cluster.applied.items())]
        for member in self._members():
            assert member.applied == applied_anywhere, f"{member.name} has lost or reordered a command"
            self.counts["snapshots installed"] += member.snapshots_installed
        self.counts["commands applied"] += len(applied_anywhere)
        self.counts["leaders"] += len(cluster.leaders)

    def _members(self) -> list[VirtualPeer]:
        leader = self.cluster.leader()
        return [] if leader is None else [self.cluster[name] for name in leader.state.configuration.members]

    def _has_converged(self) -> bool:
        members = self._members()
        indexes = {index for peer in members for index in (peer.state.library.applied_index, peer.journal.last_index)}
        return len(indexes) == 1 and not any(peer.journal.recovering for peer in members)

    def _write(self) -> None:
        peers = [peer for peer in self.cluster.peers.values() if peer.state.leader is not None]
        if not peers:
            return
        peer = self.rng.choice(peers)
        self.counts["commands"] += 1
        request_id = str(self.counts["commands"])
        command = bytes(300_000 if self.rng.random() < 0.02 else 10)
        if peer.state.is_leader:
            peer.node.append_command(request_id, command)
        else:
            peer.node.forward_command(request_id, command, attempt=1)

    def _partition(self) -> None:
        names = sorted(self.cluster.peers)
        self.cluster.heal()
        self.cluster.isolate("".join(self.rng.sample(names, self.rng.randint(0, len(names)))))

    def _crash(self) -> None:
        names = sorted(self.cluster.peers)
        for name in names if self.rng.random() < 0.1 else self.rng.sample(names, min(1, len(names))):
            self.cluster.crash(name)
            self.counts["crashes"] += 1

    def _fill_disk(self) -> None:
        self.cluster.disks[self.rng.choice(sorted(self.cluster.disks))].is_full = True
        self.counts["full disks"] += 1

    def _free_disks(self) -> None:
        for disk in self.cluster.disks.values():
            disk.is_full = False
        for peer in self.cluster.peers.values():
            peer.node.retry_storage()

    def _restart(self) -> None:
        self.cluster.start("".join(name for name in self.cluster.disks if name not in self.cluster.peers))

    def _transfer_leadership(self) -> None:
        peer = self.cluster.leader()
        if peer is not None and (successor := peer.node.leader.best_successor()) is not None:
            peer.node.leader.begin_transfer(successor)
            self.cluster.schedule(0.3, peer.node.leader.end_transfer)

    def _restore_backup(self) -> None:
        cluster = self.cluster
        name = self.rng.choice(sorted(cluster.disks))
        if self.rng.random() < 0.4:
            self._backups[name] = copy.deepcopy(cluster.disks[name])
            return
        leader = cluster.leader()
        if leader is None:
            return
        configuration = leader.state.configuration
        intact = [voter for voter in configuration.voters if voter != name and not cluster.disks[voter].recovering]
        if len(intact) < configuration.majority:
            return
        if name in cluster.peers:
            cluster.crash(name)
        cluster.disks[name] = copy.deepcopy(self._backups[name])
        cluster.disks[name].recovering = True
        cluster.start(name)
        self.counts["restores"] += 1

    def _change_members(self) -> None:
        """Ask every peer that believes that it leads, because competing changes are the dangerous ones."""
        for peer in list(self.cluster.peers.values()):
            name = self.rng.choice(sorted(self.cluster.disks))
            if name == peer.name or not peer.node.leader.can_change_members:
                continue
            configuration = peer.state.configuration
            if name in configuration.voters or (name in configuration and self.rng.random() < 0.3):
                change = configuration.removal_of(name)
            else:
                is_voter = name in configuration or self.rng.random() < 0.7
                change = MemberChange(VOTER_CHANGE if is_voter else OBSERVER_CHANGE, "add", name, f"{name}:1")
            peer.node.leader.change_members(change)
            self.counts["membership changes"] += 1


def run_seed(seed: int, folder: Path) -> Counter[str]:
    """Run one seed, and return what happened in it. Raises AssertionError if Raft's guarantees were broken."""
    voters = ("abc", "abc", "abcd", "abcde", "ab")[seed % 5]
    observers = ("", "x")[seed // 5 % 2]
    entries_before_snapshot = (10, 30, 1000)[seed % 3]
    with virtual_cluster(
        folder, voters, observers, seed=seed, entries_before_snapshot=entries_before_snapshot
    ) as cluster:
        faults = RandomFaults(cluster)
        faults.run()
        return faults.counts
