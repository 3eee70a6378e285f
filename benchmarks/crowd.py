"""Measure what hundreds of observers cost three voters, on a machine too small for that many peers.

    python benchmarks/crowd.py [--observers 60 250] [--seconds 5] [--voters-of CHECKOUT]

The voters are real peers. The observers run in this process. Each has a real replica with its own connections and log,
registers, renews its lease and obeys halts, but injects nothing. They share one copy of the state.

At each size it measures the idle CPU time of the voters' main processes, the leader's CPU time for some API requests,
and the seconds from a halt request until the last observer obeys it. As root, all processes run with a higher priority.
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

from benchmarks.load import set_niceness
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

THIS_CHECKOUT = Path(__file__).resolve().parent.parent
HIGH_PRIORITY = -10  # The niceness of all measured processes.
PAGES = ("/api/v1/status", "/api/v1/nodes", "/metrics")
REQUESTS_PER_PAGE = 5
TIMEOUT_SECONDS = 60.0


class NoOpStateMachine:
    """A no-op state machine, for an observer that reads another observer's state."""

    def apply(self, entry: CommittedEntry) -> object:
        return {"ok": True}

    def snapshot(self) -> bytes:
        return b""

    def restore(self, data: bytes) -> None:
        pass


class Crowd:
    """A group of observers that run in this process."""

    def __init__(self, root: Path, client: Client, group: asyncio.TaskGroup) -> None:
        self._root = root
        self._client = client
        self._group = group
        self._state = ReplicatedState()
        self._tasks: list[asyncio.Task[None]] = []
        self._pinging: list[asyncio.Task[None]] = []
        self._replicas: list[PeerReplica] = []
        self.renewers: list[LeaseRenewer] = []
        self.halts: list[LocalHalts] = []

    async def add(self) -> None:
        """Add an observer and wait until it is registered."""
        name = f"observer-{len(self._replicas)}"
        address = f"127.0.0.1:{free_port()}"
        folder = self._root / name
        directory = uuid.uuid4().hex
        folder.mkdir()
        locations = {"directory": directory, "raft_address": address, "api_address": f"127.0.0.1:{free_port()}"}
        answer = await self._client.join(JoinBody(name=name, version=VERSION, observer=True, **locations))
        config = ReplicaConfig(name, answer.cluster, directory, 1, folder, address, address)
        replica = PeerReplica.join(
            config, NoOpStateMachine() if self._replicas else self._state, members=answer.members
        )
        self._replicas.append(replica)
        peer = PeerContext(
            name, 1, directory, log=replica, machine=self._state, clock=LogClock(SystemClock(), self._state)
        )
        registration = Registration(
            peer, describe=lambda: RegisterNode(name, 1, version=VERSION, **locations), clean=lambda: True
        )
        self.renewers.append(LeaseRenewer(peer, health=tuple))
        self.halts.append(LocalHalts(folder, peer))
        await replica.start()
        async with asyncio.timeout(TIMEOUT_SECONDS):
            await replica.waiters.until(lambda: replica.is_member)
            self._tasks += [self._group.create_task(part.run()) for part in (registration, self.halts[-1])]
            self._pinging.append(self._group.create_task(self.renewers[-1].run()))
            await registration.wait()

    async def stagger_pings(self) -> None:
        """Stagger the pings as on separate machines. In one process they would synchronize."""
        for task in self._pinging:
            task.cancel()
        await asyncio.sleep(limits.PING_INTERVAL)
        self._pinging = []
        for renewer in self.renewers:
            self._pinging.append(self._group.create_task(renewer.run()))
            await asyncio.sleep(limits.PING_INTERVAL / len(self.renewers))

    async def close(self) -> None:
        """Stop all observers."""
        for task in (*self._tasks, *self._pinging):
            task.cancel()
        await asyncio.gather(*(replica.close() for replica in self._replicas))


def cpu(peer: PeerProcess) -> float:
    """Return the CPU seconds that the peer's main process has used."""
    return (
        sum(int(schedstat.read_text().split()[0]) for schedstat in Path(f"/proc/{peer.pid}/task").glob("*/schedstat"))
        / 1e9
    )


async def measure(cluster: Cluster, crowd: Crowd, seconds: float) -> dict[str, float]:
    """Take all measurements at the current size."""
    leader = await asyncio.to_thread(cluster.leader)
    voter = next(peer for peer in cluster.running() if peer is not leader)
    await asyncio.sleep(1)
    await crowd.stagger_pings()
    before = cpu(leader), cpu(voter)
    await asyncio.sleep(seconds)
    idle_cores = (cpu(leader) - before[0]) / seconds
    figures = {
        "observers": len(crowd.renewers),
        "with a lease": sum(renewer.has_lease() for renewer in crowd.renewers),
        "leader %": round(idle_cores * 100, 1),
        "voter %": round((cpu(voter) - before[1]) / seconds * 100, 1),
    }
    for page in PAGES:
        cpu_seconds = cpu(leader)
        started_at = time.perf_counter()
        for _ in range(REQUESTS_PER_PAGE):
            await asyncio.to_thread(leader.get, page, TIMEOUT_SECONDS)
        cpu_seconds = cpu(leader) - cpu_seconds - idle_cores * (time.perf_counter() - started_at)
        figures[f"{page} ms"] = round(cpu_seconds / REQUESTS_PER_PAGE * 1e3, 1)
    started_at = time.perf_counter()
    halt_request = asyncio.create_task(asyncio.to_thread(voter.post, "/api/v1/halt", {}, TIMEOUT_SECONDS))
    async with asyncio.timeout(TIMEOUT_SECONDS):
        # One poll covers hundreds of observers.
        while not all(halts.halted for halts in crowd.halts):  # noqa: ASYNC110
            await asyncio.sleep(0.002)
    figures["halt s"] = round(time.perf_counter() - started_at, 3)
    await halt_request
    await asyncio.sleep(1)
    await asyncio.to_thread(voter.post, "/api/v1/resume", {}, TIMEOUT_SECONDS)
    return figures


async def run(cluster: Cluster, sizes: list[int], seconds: float) -> list[dict[str, float]]:
    """Measure every size in one growing cluster."""
    results = []
    address = f"127.0.0.1:{cluster.running()[0].api}"
    async with Client([address], credentials=Credentials(insecure=True)) as client, asyncio.TaskGroup() as group:
        crowd = Crowd(cluster.root, client, group)
        try:
            for size in sorted(sizes):
                while len(crowd.renewers) < size:
                    await crowd.add()
                results.append(await measure(cluster, crowd, seconds))
                print(results[-1], file=sys.stderr, flush=True)
        finally:
            await crowd.close()
    return results


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--observers", type=int, nargs="+", default=[0, 60, 250])
    parser.add_argument("--seconds", type=float, default=5, help="how long the rest is watched")
    parser.add_argument("--voters-of", type=Path, default=THIS_CHECKOUT, help="folder of another build")
    options = parser.parse_args()
    logging.disable(logging.WARNING)  # Every observer would log the halt.
    hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    with tempfile.TemporaryDirectory() as root:
        cluster = Cluster(Path(root), ("--insecure", "--log-level", "warning"))
        try:
            with contextlib.chdir(options.voters_of):  # `python -m` imports from the working directory.
                cluster.start(3)
            for pid in (os.getpid(), *(peer.pid for peer in cluster.running())):
                set_niceness(pid, HIGH_PRIORITY)
            results = uvloop.run(run(cluster, options.observers, options.seconds))
        finally:
            cluster.end()
    show(
        {"machine": machine(), "sizes": results},
        table(list(results[0]), [list(figures.values()) for figures in results]),
    )


if __name__ == "__main__":
    main()
