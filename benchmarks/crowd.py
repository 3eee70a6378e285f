"""What hundreds of observers cost three voters, on a machine that is too small for as many peers.

    python benchmarks/crowd.py [--observers 60 250] [--seconds 5] [--voters-of CHECKOUT]

The voters are real peers. The observers live in this process: each has a real replica with its own connections and log,
registers, keeps its lease and obeys halts, but injects nothing, and they share one copy of the state. At every size:
the CPU time of the voters' main processes at rest, what some answers cost the leader, and the seconds from a request
for a halt until the last observer obeys it. As root, all of them get the cores before other work.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import logging
import os
import resource
import sys
import tempfile
import time
import uuid
from pathlib import Path

import uvloop

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from benchmarks.load import weigh
from benchmarks.report import machine, show, table
from raftchaos import limits
from raftchaos._version import VERSION
from raftchaos.agent.context import PeerContext
from raftchaos.agent.halts import LocalHalts
from raftchaos.agent.lease_renewer import LeaseRenewer
from raftchaos.agent.registration import Registration
from raftchaos.client import Client
from raftchaos.client.endpoints import Credentials
from raftchaos.clock import SystemClock
from raftchaos.consensus.replica import ReplicaConfig
from raftchaos.core.fsm.commands import RegisterNode
from raftchaos.core.fsm.log_clock import LogClock
from raftchaos.core.fsm.machine import ReplicatedState
from raftchaos.core.ports.components import CommittedEntry
from raftchaos.model.api.cluster import JoinBody
from raftchaos.peer.membership import PeerReplica
from raftchaos.subprocesses.local_peer import free_port
from tests.support.processes.cluster_driver import Cluster, PeerProcess

HERE = Path(__file__).resolve().parent.parent
FIRST = -10  # the niceness of all that is measured
PAGES = ("/api/v1/status", "/api/v1/nodes", "/metrics")
ASKED = 5  # times for each page
PATIENCE = 60.0


class Unapplied:
    """The state machine of an observer that reads the state of another."""

    def apply(self, entry: CommittedEntry) -> object:
        return {"ok": True}

    def snapshot(self) -> bytes:
        return b""

    def restore(self, data: bytes) -> None:
        pass


class Crowd:
    """Observers in this process."""

    def __init__(self, root: Path, client: Client, group: asyncio.TaskGroup) -> None:
        self._root = root
        self._client = client
        self._group = group
        self._state = ReplicatedState()
        self._tasks: list[asyncio.Task[None]] = []
        self._pinging: list[asyncio.Task[None]] = []
        self._replicas: list[PeerReplica] = []
        self.keepers: list[LeaseRenewer] = []
        self.halts: list[LocalHalts] = []

    async def add(self) -> None:
        """One more; returns once it is registered."""
        name = f"observer-{len(self._replicas)}"
        address = f"127.0.0.1:{free_port()}"
        folder = self._root / name
        directory = uuid.uuid4().hex
        folder.mkdir()
        places = {"directory": directory, "raft_address": address, "api_address": f"127.0.0.1:{free_port()}"}
        answer = await self._client.join(JoinBody(name=name, version=VERSION, observer=True, **places))
        config = ReplicaConfig(name, answer.cluster, directory, 1, folder, address, address)
        replica = PeerReplica.join(config, Unapplied() if self._replicas else self._state, members=answer.members)
        self._replicas.append(replica)
        peer = PeerContext(
            name, 1, directory, log=replica, machine=self._state, clock=LogClock(SystemClock(), self._state)
        )
        registration = Registration(
            peer, describe=lambda: RegisterNode(name, 1, version=VERSION, **places), clean=lambda: True
        )
        self.keepers.append(LeaseRenewer(peer, health=tuple))
        self.halts.append(LocalHalts(folder, peer))
        await replica.start()
        async with asyncio.timeout(PATIENCE):
            await replica.waiters.until(lambda: replica.is_member)
            self._tasks += [self._group.create_task(part.run()) for part in (registration, self.halts[-1])]
            self._pinging.append(self._group.create_task(self.keepers[-1].run()))
            await registration.wait()

    async def spread(self) -> None:
        """Let them ping one after the other, as on machines of their own: in one process they fall into step."""
        for task in self._pinging:
            task.cancel()
        await asyncio.sleep(limits.PING_INTERVAL)
        self._pinging = []
        for keeper in self.keepers:
            self._pinging.append(self._group.create_task(keeper.run()))
            await asyncio.sleep(limits.PING_INTERVAL / len(self.keepers))

    async def close(self) -> None:
        """End all."""
        for task in (*self._tasks, *self._pinging):
            task.cancel()
        await asyncio.gather(*(replica.close() for replica in self._replicas))


def cpu(peer: PeerProcess) -> float:
    """CPU seconds of its main process so far."""
    return sum(int(each.read_text().split()[0]) for each in Path(f"/proc/{peer.pid}/task").glob("*/schedstat")) / 1e9


async def measured(cluster: Cluster, crowd: Crowd, seconds: float) -> dict[str, float]:
    """Everything at the present size."""
    leader = await asyncio.to_thread(cluster.leader)
    voter = next(peer for peer in cluster.running() if peer is not leader)
    await asyncio.sleep(1)
    await crowd.spread()
    before = cpu(leader), cpu(voter)
    await asyncio.sleep(seconds)
    resting = (cpu(leader) - before[0]) / seconds
    found = {
        "observers": len(crowd.keepers),
        "with a lease": sum(keeper.has_lease() for keeper in crowd.keepers),
        "leader %": round(resting * 100, 1),
        "voter %": round((cpu(voter) - before[1]) / seconds * 100, 1),
    }
    for page in PAGES:
        used = cpu(leader)
        began = time.perf_counter()
        for _ in range(ASKED):
            await asyncio.to_thread(leader.get, page, PATIENCE)
        used = cpu(leader) - used - resting * (time.perf_counter() - began)
        found[f"{page} ms"] = round(used / ASKED * 1e3, 1)
    began = time.perf_counter()
    asking = asyncio.create_task(asyncio.to_thread(voter.post, "/api/v1/halt", {}, PATIENCE))
    async with asyncio.timeout(PATIENCE):
        while not all(halts.halted for halts in crowd.halts):  # noqa: ASYNC110 - one look for hundreds
            await asyncio.sleep(0.002)
    found["halt s"] = round(time.perf_counter() - began, 3)
    await asking
    await asyncio.sleep(1)
    await asyncio.to_thread(voter.post, "/api/v1/resume", {}, PATIENCE)
    return found


async def run(cluster: Cluster, sizes: list[int], seconds: float) -> list[dict[str, float]]:
    """Measure every size in one growing cluster."""
    found = []
    address = f"127.0.0.1:{cluster.running()[0].api}"
    async with Client([address], credentials=Credentials(insecure=True)) as client, asyncio.TaskGroup() as group:
        crowd = Crowd(cluster.root, client, group)
        try:
            for size in sorted(sizes):
                while len(crowd.keepers) < size:
                    await crowd.add()
                found.append(await measured(cluster, crowd, seconds))
                print(found[-1], file=sys.stderr, flush=True)
        finally:
            await crowd.close()
    return found


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--observers", type=int, nargs="+", default=[0, 60, 250])
    parser.add_argument("--seconds", type=float, default=5, help="how long the rest is watched")
    parser.add_argument("--voters-of", type=Path, default=HERE, help="folder of another build")
    options = parser.parse_args()
    logging.disable(logging.WARNING)  # each observer would say that it halts
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with tempfile.TemporaryDirectory() as root:
        cluster = Cluster(Path(root), ("--insecure", "--log-level", "warning"))
        try:
            with contextlib.chdir(options.voters_of):  # `python -m` takes the code of the folder in which it starts
                cluster.start(3)
            for pid in (os.getpid(), *(peer.pid for peer in cluster.running())):
                weigh(pid, FIRST)
            found = uvloop.run(run(cluster, options.observers, options.seconds))
        finally:
            cluster.end()
    show({"machine": machine(), "sizes": found}, table(list(found[0]), [list(each.values()) for each in found]))


if __name__ == "__main__":
    main()
