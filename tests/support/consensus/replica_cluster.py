"""A small state machine, and clusters of real or in-memory replicas that share one event loop."""

import asyncio
import contextlib
import json
import random
from pathlib import Path
from typing import Any

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.clock import SystemClock
from raftchaos.raft.config import Timeouts
from raftchaos.raft.replica import Replica, ReplicaConfig
from raftchaos.raft.replicated_log import CommittedEntry, ReplicatedLog
from tests.support.fakes.fake_replica import InMemoryNetwork, InMemoryReplica
from tests.support.waiting import until

SHORT_TIMEOUTS = Timeouts(election_min=0.15, election_max=0.3, heartbeat=0.03)


class RecordingStateMachine:
    """A state machine that records every command, once per request ID."""

    def __init__(self) -> None:
        self.commands: list[str] = []
        self.results: dict[str, int] = {}
        self.entries: list[CommittedEntry] = []
        self.restores = 0

    def apply(self, entry: CommittedEntry) -> object:
        self.entries.append(entry)
        if entry.request_id not in self.results:
            self.commands.append(entry.command.decode())
            self.results[entry.request_id] = len(self.commands)
        return {"position": self.results[entry.request_id]}

    def snapshot(self) -> bytes:
        return json.dumps([self.commands, self.results]).encode()

    def restore(self, data: bytes) -> None:
        self.commands, self.results = json.loads(data)
        self.restores += 1


class RealCluster:
    """Real replicas on the loopback interface, each with its own data directory."""

    def __init__(self, root: Path, timeouts: Timeouts = SHORT_TIMEOUTS, **options: Any) -> None:
        self.root = root
        self.timeouts = timeouts
        self.options = options
        self.replicas: dict[str, Replica] = {}
        self.machines: dict[str, RecordingStateMachine] = {}
        self.addresses: dict[str, str] = {}
        self.incarnations: dict[str, int] = {}

    def config(self, name: str) -> ReplicaConfig:
        self.incarnations[name] = self.incarnations.get(name, 0) + 1
        address = self.addresses.setdefault(name, f"127.0.0.1:{free_port()}")
        return ReplicaConfig(
            name=name,
            cluster_id="test-cluster",
            directory_id=f"directory-of-{name}",
            incarnation=self.incarnations[name],
            data_dir=self.root / name,
            listen=address,
            advertise=address,
            timeouts=self.timeouts,
            **self.options,
        )

    async def found(self, name: str) -> Replica:
        """Start the first replica of a new cluster."""
        machine = self.machines[name] = RecordingStateMachine()
        replica = Replica.create(self.config(name), machine, clock=SystemClock(), rng=random.Random(name))
        return await self._start(name, replica)

    async def expect(self, name: str, members: dict[str, str]) -> Replica:
        """Start a replica that waits to be added to the cluster of `members`."""
        machine = self.machines[name] = RecordingStateMachine()
        return await self._start(
            name, Replica.join(self.config(name), machine, members=members, rng=random.Random(name))
        )

    async def restart(self, name: str) -> Replica:
        machine = self.machines[name] = RecordingStateMachine()
        return await self._start(name, Replica.open(self.config(name), machine, rng=random.Random(name)))

    async def _start(self, name: str, replica: Replica) -> Replica:
        await replica.start()
        self.replicas[name] = replica
        return replica

    def address(self, name: str) -> str:
        return self.addresses[name]

    async def add(self, name: str) -> Replica:
        leader = await self.leader()
        replica = await self.expect(name, leader.members)
        await leader.membership_changes.add_voter(name, self.addresses[name], timeout=5)
        return replica

    async def grow(self, *names: str) -> None:
        await self.found(names[0])
        for name in names[1:]:
            await self.add(name)
        await self.settled()

    async def stop(self, name: str) -> None:
        await self.replicas.pop(name).close()

    async def close(self) -> None:
        for name in list(self.replicas):
            with contextlib.suppress(Exception):
                await self.stop(name)

    def leaders(self) -> list[Replica]:
        return [replica for replica in self.replicas.values() if replica.status().leader_ready]

    async def leader(self) -> Replica:
        def has_one_leader() -> bool:
            return len(self.leaders()) == 1

        await until(has_one_leader)
        return self.leaders()[0]

    async def settled(self) -> Replica:
        """Wait until all replicas are ready, agree on the leader and have applied the log. Return the leader."""

        def has_converged() -> bool:
            statuses = [replica.status() for replica in self.replicas.values()]
            return (
                len({replica_status.leader for replica_status in statuses}) == 1
                and all(replica_status.ready for replica_status in statuses)
                and len({replica_status.applied_index for replica_status in statuses}) == 1
                and statuses[0].applied_index == max(replica_status.last_index for replica_status in statuses)
            )

        await until(has_converged)
        return await self.leader()

    def followers(self) -> list[str]:
        return [name for name, replica in self.replicas.items() if replica.status().role != "leader"]


async def write(cluster: RealCluster, count: int, prefix: str = "w", size: int = 10) -> None:
    """Write `count` commands through the leader, in batches of 100."""
    leader = await cluster.leader()
    for start in range(0, count, 100):
        batch = range(start, min(count, start + 100))
        await asyncio.gather(*(leader.propose(f"{prefix}:{i}", b"x" * size + b"%d" % i) for i in batch))


class InMemoryCluster:
    """The counterpart of `RealCluster` with in-memory replicas."""

    def __init__(self) -> None:
        self.network = InMemoryNetwork()
        self.replicas: dict[str, ReplicatedLog] = {}
        self.machines: dict[str, RecordingStateMachine] = {}

    async def grow(self, *names: str) -> None:
        for name in names:
            self.machines[name] = RecordingStateMachine()
            self.replicas[name] = InMemoryReplica(name, self.machines[name], self.network)

    async def grow_without_vote(self, name: str) -> ReplicatedLog:
        self.machines[name] = RecordingStateMachine()
        self.replicas[name] = InMemoryReplica(name, self.machines[name], self.network, voter=False)
        return self.replicas[name]

    def address(self, name: str) -> str:
        return f"{name}:1"

    async def add(self, name: str) -> ReplicatedLog:
        replica = await self.grow_without_vote(name)
        await self.network.leader_replica().membership_changes.add_voter(name, f"127.0.0.1:{free_port()}", timeout=5)
        return replica

    async def stop(self, name: str) -> None:
        self.network.kill(name)
        del self.replicas[name]

    async def close(self) -> None:
        for name in list(self.replicas):
            await self.stop(name)

    async def leader(self) -> ReplicatedLog:
        await until(lambda: any(replica.status().leader_ready for replica in self.replicas.values()))
        return next(replica for replica in self.replicas.values() if replica.status().leader_ready)
