"""Run many observers in one process, which report their health, list their services and run a fault.

    python stand_ins.py COUNT ADDRESS TOKEN_FILE FOLDER FIRST_NUMBER STORE_FILE

Their replicas, leases, agents, executors and lookups are real. Their hosts are made up, and so is `packet_reject`: it
finds and follows its dependency, but prints the addresses instead of installing rules. Every host runs the service
`shop`. The service `store` runs on the host whose number is in STORE_FILE.
"""

import asyncio
import json
import os
import resource
import sys
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import uvloop

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.large_cluster_parts.observer import add_observer
from raftchaos.analytics.insights.wording import with_wording
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.base import CatalogFault, EndedInjections, Host, NodeContext, TargetGone
from raftchaos.faults.catalog.packet_reject import FAULT, PacketRejectParameters
from raftchaos.faults.journal.records import UndoStep
from raftchaos.faults.netstack import netns
from raftchaos.faults.results.inventory import LocalNamespace, LocalService, NodeInventory, ServiceKind, ServiceListener
from raftchaos.faults.runtime.executor import FaultExecutor
from raftchaos.faults.selection.follower import Follower
from raftchaos.faults.selection.resolver import ServiceResolver
from raftchaos.faults.traffic import Selection, Traffic
from raftchaos.node.agent.agent import Agent
from raftchaos.node.agent.capability_check import CapabilityChecker
from raftchaos.node.agent.halts import LocalHalts
from raftchaos.node.agent.lease_renewer import LeaseRenewer
from raftchaos.node.context import PeerContext
from raftchaos.node.services.dependency_lookup import DependencyLookup
from raftchaos.node.services.service_catalog import InventoryPublisher
from raftchaos.node.services.service_lookup import ServiceLookup
from tests.support.analytics.insights import filling_disk

SERVERS_PER_HOST = 10
OTHER_UNITS_PER_HOST = 20
HOSTS_PER_WARNING = 10
WARNING = with_wording(filling_disk("/srv", time.time(), seconds_left=200_000))
TARGET = "network:stand-in"


def read_inventory(number: int, store_file: Path) -> NodeInventory:
    """Return the inventory of a made-up host, on which another command runs at each reading."""
    inode = netns.own_namespace().inode

    def service(name: str, *ports: int, kind: ServiceKind = ServiceKind.UNIT, user: int = 0) -> LocalService:
        listeners = tuple(ServiceListener(TcpAddress("0.0.0.0", port)) for port in ports)
        return LocalService(
            name=name, kind=kind, namespace=inode, pids=(os.getpid(),), user_ids=(user,), listeners=listeners
        )

    services = [
        service("shop", 8080, user=1234),
        service(f"command-{time.monotonic_ns()}", kind=ServiceKind.PROGRAM),
        *(service(f"server-{index}", 9000 + index) for index in range(SERVERS_PER_HOST)),
        *(service(f"unit-{index}") for index in range(OTHER_UNITS_PER_HOST)),
    ]
    if store_file.read_text() == str(number):
        services.append(service("store", 6379))
    namespace = LocalNamespace(inode=inode, is_host=True, addresses=(f"10.0.{number // 250}.{1 + number % 250}",))
    return NodeInventory(boot_id=str(number), services=tuple(services), namespaces=(namespace,))


class PrintedFault(CatalogFault[PacketRejectParameters]):
    """A `packet_reject` that prints a line of JSON whenever it would change its rules. It runs once at a time."""

    def __init__(self, host: Host, node: str) -> None:
        super().__init__(FAULT, PacketRejectParameters, host)
        self._node = node
        self._resolved: tuple[Selection, Traffic] | None = None
        self._followers: dict[str, Follower] = {}

    def unsupported_reason(self) -> str | None:
        """Return None, since the fault needs no privilege."""
        return None

    def resolve(self, parameters: PacketRejectParameters, node: NodeContext) -> tuple[str, ...]:
        """Look up both ends of the traffic."""
        selection = Selection.of(parameters, node.environment)
        assert selection is not None
        (traffic,) = self._host.services.resolve(selection)
        self._resolved = selection, traffic
        return (TARGET,)

    def undo_steps(self, key: str, target: str) -> list[UndoStep]:
        """Return no steps, since nothing is changed."""
        return []

    async def inject(self, key: str, target: str, parameters: Any, seed: int, lease_end: float) -> None:
        """Begin to follow both ends."""
        assert self._resolved is not None
        selection, traffic = self._resolved
        self._followers[key] = self._host.services.follow(selection, traffic, self._print)
        await self._print(traffic)

    async def revert(self, key: str, target: str) -> dict[str, int]:
        """Stop following."""
        if follower := self._followers.pop(key, None):
            await follower.stop()
        return {"affected": 1}

    async def ended_early(self) -> EndedInjections:
        """Return the injections that have lost an end."""
        return {(key, TARGET): TargetGone(follower.loss) for key, follower in self._followers.items() if follower.loss}

    async def _print(self, traffic: Traffic) -> None:
        line = {"node": self._node, "at": time.time(), "addresses": len(traffic.destinations or ())}
        print(json.dumps(line), flush=True)


def add_components(
    group: asyncio.TaskGroup, number: int, store_file: Path, peer: PeerContext, renewer: LeaseRenewer, data_dir: Path
) -> Sequence[str]:
    """Start the components that `raftchaos.peer.components.node` builds for lookups and runs."""
    read_own_inventory = partial(read_inventory, number, store_file)
    proxy: Any = SimpleNamespace(ready=True)
    reaper: Any = SimpleNamespace(running=True, lease_end=float("inf"))
    host = Host(proxy, data_dir, services=ServiceResolver(read_own_inventory, DependencyLookup(peer).find_blocking))
    faults = {FAULT.type: PrintedFault(host, peer.name)}
    executor = FaultExecutor(host, node=peer.name, clock=peer.clock, reaper=reaper, proxies=tuple, faults=faults)
    halts = LocalHalts(data_dir, peer)
    agent = Agent(peer, lease=renewer.lease, executor=executor, halts=halts)
    executor.on_run_state_changed = agent.wake
    renewer.add_listener(executor)
    renewer.add_listener(agent)
    for component in (
        executor,
        halts,
        agent,
        CapabilityChecker(peer, executor),
        ServiceLookup(peer, read_own_inventory),
        InventoryPublisher(peer, read_own_inventory),
    ):
        group.create_task(component.run())
    return executor.types


async def main() -> None:
    """Add the observers one by one, and run them until the process is ended."""
    count, seed, token_file, folder, first_number, store_file = sys.argv[1:]
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    async with asyncio.TaskGroup() as group:
        for number in range(int(first_number), int(first_number) + int(count)):
            await add_observer(
                group,
                number,
                seed=seed,
                token_file=Path(token_file),
                folder=Path(folder),
                warnings=() if number % HOSTS_PER_WARNING else (WARNING,),
                add_components=partial(add_components, group, number, Path(store_file)),
            )
        print("registered", flush=True)


if __name__ == "__main__":
    uvloop.run(main())
