"""Looks up the services that faults name: the nodes of a task at its submission, and dependencies while it runs."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.hints import InspectWith
from raftchaos.common.records.record import PeerMessage
from raftchaos.common.text import join_names
from raftchaos.experiments.state.nodes import Node, NodeStatus
from raftchaos.experiments.state.resolved import OnNoTargets, ResolvedOrchestration
from raftchaos.experiments.state.targeting import matches
from raftchaos.faults.discovery.truncation import truncate_inventory
from raftchaos.faults.results.inventory import NodeInventory, ServiceKind
from raftchaos.faults.selection.lookup import find_instances, unknown_name
from raftchaos.faults.selection.resolver import ServiceResolver
from raftchaos.peer.agent.context import PeerContext
from raftchaos.peer.kubernetes.workload_targets import target_workloads

_FRESH_SECONDS: Final = 0.9
"""All faults of a node share an answer for this long, which is slightly less than their refresh interval."""
_MAX_AGE_SECONDS: Final = 30.0
"""A silent node's last answer is used for this long, by which time the cluster has found out whether it has failed."""
_REFRESH_WAIT_SECONDS: Final = 1.0
"""How long a lookup waits for a node whose earlier answer it can use instead."""
_TIMEOUT_SECONDS: Final = 4.0
_POLL_SECONDS: Final = 0.03
_READING_PAUSE_SECONDS: Final = 0.25
"""The pause after each reading of this node, which bounds its load however many nodes ask."""

log = logging.getLogger(__name__)


def with_service_nodes(
    orchestration: ResolvedOrchestration, nodes: Mapping[str, Node], inventories: Mapping[str, NodeInventory]
) -> ResolvedOrchestration:
    """Return the experiment with the nodes that run all of its services, or with the rules for their pods.

    Raises:
        Refused: A name is ambiguous, or none of the experiment's nodes runs all services and it may not be skipped.
    """
    all_services = [service for inventory in inventories.values() for service in inventory.services]
    may_be_skipped = orchestration.on_no_targets is OnNoTargets.SKIP
    candidates = {name for name, node in nodes.items() if node.schedulable and matches(node, orchestration.targets)}
    places = []
    workloads = {}
    for name in orchestration.services:
        instances = find_instances(name, list(inventories.values()))
        if not instances and not may_be_skipped:
            error = unknown_name(f"no node runs the service {name}", name, all_services)
            raise Refused(error.message, hint=error.hint)
        if instances and instances[0].kind is ServiceKind.WORKLOAD:
            workloads[name] = instances[0].name
        running = [node for node, found in inventories.items() if set(instances) & set(found.services)]
        candidates.intersection_update(running)
        places.append(f"{name} runs on {join_names(sorted(running))}")
    if workloads:
        return target_workloads(orchestration, workloads)
    if not candidates and not may_be_skipped:
        raise Refused(
            f"no available target node runs {' and '.join(orchestration.services)}: {'; '.join(places)}",
            hint="correct targetNodes, and write separate experiments for services on different nodes",
        )
    return replace(orchestration, service_nodes=tuple(sorted(candidates)))


class InventoryRequest(PeerMessage, frozen=True):
    """A request for the inventory of the node `to`."""

    requester: str
    to: str


class InventoryResponse(PeerMessage, frozen=True):
    """The names and addresses of the services of `node`."""

    node: str
    to: str
    inventory: NodeInventory


class _Answer(NamedTuple):
    received_at: float
    inventory: NodeInventory


class ServiceLookup:
    """Exchanges inventories with the other peers on demand. The leader relays between peers that are not connected."""

    def __init__(self, peer: PeerContext, read_inventory: Callable[[], NodeInventory]) -> None:
        """Create the lookup. `read_inventory` returns the inventory of this node, and blocks."""
        self._peer = peer
        self._read_inventory = read_inventory
        self._loop: asyncio.AbstractEventLoop | None = None
        self._answers: dict[str, _Answer] = {}
        self._asked_at: dict[str, float] = {}
        self._requesters: set[str] = set()
        self._has_requesters = asyncio.Event()
        self.resolver = ServiceResolver(read_inventory, self._read_others, self._failed_nodes)
        """Resolves the names in this node's faults."""
        peer.bus.register(InventoryRequest, self._on_request)
        peer.bus.register(InventoryResponse, self._on_response)

    async def resolve_nodes(self, orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
        """Return the experiment with the nodes that run its services now. Raises `Refused`."""
        if not orchestration.services or orchestration.targets_pods:
            return orchestration
        try:
            return with_service_nodes(orchestration, self._peer.state.nodes, await self._collect(self._live_nodes()))
        except NotFound as error:
            raise Refused(error.message, hint=error.hint) from None

    async def run(self) -> None:
        """Answer requests until cancelled. All requests that are waiting share one reading."""
        self._loop = asyncio.get_running_loop()
        thread = ThreadPoolExecutor(1, "inventory")
        try:
            while await self._has_requesters.wait():
                try:
                    inventory = await self._loop.run_in_executor(thread, lambda: _for_others(self._read_inventory()))
                except Exception:  # The reading depends on other programs, which must not be able to stop the peer.
                    log.exception("could not list the services of this node")
                else:
                    self._answers[self._peer.name] = _Answer(time.monotonic(), inventory)
                    for requester in self._requesters - {self._peer.name}:
                        response = InventoryResponse(self._peer.name, requester, inventory)
                        self._peer.bus.send_or_relay(requester, response)
                self._requesters.clear()
                self._has_requesters.clear()
                await asyncio.sleep(_READING_PAUSE_SECONDS)
        finally:
            thread.shutdown(wait=False)

    def _live_nodes(self) -> list[str]:
        return [name for name, node in self._peer.state.nodes.items() if node.status is not NodeStatus.FAILED]

    def _failed_nodes(self) -> list[str]:
        nodes = list(self._peer.state.nodes.values())  # A copy, because this runs in a worker thread.
        return sorted(node.name for node in nodes if node.status is NodeStatus.FAILED)

    def _read_others(self) -> list[NodeInventory]:
        """Return the inventories of the other nodes to a worker thread."""

        async def collect() -> dict[str, NodeInventory]:
            return await self._collect([name for name in self._live_nodes() if name != self._peer.name])

        if self._loop is None:
            raise NotFound("the services of other nodes cannot be listed while this peer is starting")
        try:
            return list(asyncio.run_coroutine_threadsafe(collect(), self._loop).result(2 * _TIMEOUT_SECONDS).values())
        except TimeoutError:
            raise NotFound("this peer was too busy to list the services of other nodes") from None

    async def _collect(self, nodes: Sequence[str]) -> dict[str, NodeInventory]:
        """Return the inventory of each node. Raises `NotFound` if one is unknown, since it may hide an instance."""
        started_at = time.monotonic()
        for removed_node in self._asked_at.keys() - self._peer.state.nodes.keys():
            del self._asked_at[removed_node]
            self._answers.pop(removed_node, None)
        while outdated := self._silent_since(started_at - _FRESH_SECONDS, nodes):
            unknown = self._silent_since(started_at - _MAX_AGE_SECONDS, nodes)
            waited_seconds = time.monotonic() - started_at
            if not unknown and waited_seconds > _REFRESH_WAIT_SECONDS:
                break
            if waited_seconds > _TIMEOUT_SECONDS:
                raise NotFound(
                    f"the services of {join_names(unknown)} could not be listed within {_TIMEOUT_SECONDS:g} s",
                    hint=InspectWith("raftchaos discover", "what each node reports"),
                )
            for node in outdated:
                self._ask(node)
            await asyncio.sleep(_POLL_SECONDS)
        return {node: replace(self._answers[node].inventory, node=node) for node in nodes}

    def _silent_since(self, moment: float, nodes: Sequence[str]) -> list[str]:
        return [node for node in nodes if node not in self._answers or self._answers[node].received_at < moment]

    def _ask(self, node: str) -> None:
        if node in self._asked_at and time.monotonic() - self._asked_at[node] < _FRESH_SECONDS:
            return
        self._asked_at[node] = time.monotonic()
        request = InventoryRequest(self._peer.name, node)
        if node == self._peer.name:
            self._on_request(node, request)
        else:
            self._peer.bus.send_or_relay(node, request)

    def _on_request(self, sender: str, message: InventoryRequest) -> None:
        if message.to != self._peer.name:
            self._peer.bus.relay(message.to, message)
        elif message.requester in self._peer.state.nodes:
            self._requesters.add(message.requester)
            self._has_requesters.set()

    def _on_response(self, sender: str, message: InventoryResponse) -> None:
        if message.to != self._peer.name:
            self._peer.bus.relay(message.to, message)
        elif message.node in self._asked_at:
            self._answers[message.node] = _Answer(time.monotonic(), message.inventory)


def _for_others(inventory: NodeInventory) -> NodeInventory:
    """Truncate an inventory and leave out what only its node needs, since the message shares a connection with Raft."""
    services = (replace(service, pids=(), user_ids=(), cgroups=(), container_ids=()) for service in inventory.services)
    return truncate_inventory(replace(inventory, services=tuple(services)))
