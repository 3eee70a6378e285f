"""Looks up the nodes that run the services of a task, at its submission."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.admission.admission import check_environment
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.results import raise_for_result
from raftchaos.cluster.state.targeting import matches
from raftchaos.common.errors import Busy, NodeTooSlow, NotFound, Refused
from raftchaos.common.hints import InspectWith
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.records.record import PeerMessage
from raftchaos.common.text import join_names
from raftchaos.experiments.resolved import OnNoTargets, ResolvedOrchestration
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.discovery.truncation import truncate_inventory
from raftchaos.faults.results.inventory import NodeInventory, ServiceKind
from raftchaos.faults.results.service_map import ServiceMap
from raftchaos.faults.selection.lookup import find_instances, omitted_name, unknown_name
from raftchaos.node.context import PeerContext
from raftchaos.node.kubernetes.workload_targets import target_workloads
from raftchaos.node.services.link_nodes import find_busy_pods, has_choice_of_nodes, has_choice_of_pods, with_link_nodes
from raftchaos.probes.spec.resolved import ResolvedProbe, SourcePolicy

TIMEOUT_SECONDS: Final = 4.0
"""The time for the nodes to list their services."""
_FRESH_SECONDS: Final = 0.9
"""Submissions share an answer for this long, and a node is not asked more often."""
_MAX_AGE_SECONDS: Final = 30.0
"""A silent node's last answer is used for this long, by which time the cluster has found out whether it has failed."""
_REFRESH_WAIT_SECONDS: Final = 1.0
"""How long a lookup waits for a node whose earlier answer it can use instead."""
_POLL_SECONDS: Final = 0.03
_READING_PAUSE_SECONDS: Final = 0.25
"""The pause after each reading of this node, which bounds its load however many nodes ask."""
_LINK_WATCH_SECONDS: Final = 2
"""How long the nodes watch their connections, if a task could choose among several instances."""
_MAP_MAX_AGE_SECONDS: Final = 20.0
"""Submissions share that watch for this long, as a dry run and the task after it do."""

log = logging.getLogger(__name__)


def live_nodes(nodes: Mapping[str, Node], environment: str) -> list[str]:
    """Return the nodes that have not failed, and on which the names in the tasks of an environment are looked up."""
    return [name for name, node in nodes.items() if node.serves(environment) and node.status is not NodeStatus.FAILED]


def with_service_nodes(
    orchestration: ResolvedOrchestration, nodes: Mapping[str, Node], inventories: Mapping[str, NodeInventory]
) -> ResolvedOrchestration:
    """Return the experiment with the nodes that run all of its services, or with the rules for their pods.

    Only the nodes that the experiment may target decide. The others merely help to explain a refusal.

    Args:
        inventories: The inventories of those `live_nodes` that have answered.

    Raises:
        NotFound: A name is unknown, or a node that may be a target has omitted the services of that name.
        NodeTooSlow: A node that may be a target has not answered, or is degraded.
        Refused: A name is ambiguous, or none of the experiment's nodes runs all services and it may not be skipped.
    """
    _check_environment(orchestration, nodes)
    eligible = _eligible_nodes(orchestration, nodes)
    candidates = {node for node in eligible if nodes[node].schedulable}
    searched = {
        node: inventories[node] for node in eligible if _lists_all(inventories.get(node), orchestration.services)
    }
    unknown = candidates - searched.keys()
    workloads = {}
    has_only_full_names = True
    for name in orchestration.services:
        instances = find_instances(name, list(searched.values()))
        if instances and instances[0].kind is ServiceKind.WORKLOAD:
            workloads[name] = instances[0].name
        has_only_full_names &= bool(instances) and instances[0].name == name
        candidates &= {node for node, inventory in searched.items() if set(instances) & set(inventory.services)}
    # On a node that has not listed its services, an alias could stand for another service.
    can_do_without_unknown = has_only_full_names and (bool(workloads) or _are_enough(candidates, orchestration))
    if unknown and not can_do_without_unknown:
        raise _unknown_services(sorted(unknown), inventories, orchestration.services)
    if workloads:
        return target_workloads(orchestration, workloads)
    if not candidates and orchestration.on_no_targets is not OnNoTargets.SKIP:
        if degraded := [node for node in eligible if _is_degraded_host(nodes[node], inventories, orchestration)]:
            raise NodeTooSlow(f"no target node is available, because the heartbeats of {join_names(degraded)} are late")
        raise _no_target(orchestration, nodes, inventories)
    return replace(orchestration, service_nodes=tuple(sorted(candidates)))


def _only_restarts_on_named_nodes(orchestration: ResolvedOrchestration) -> bool:
    """Return whether the experiment does not need its services to be running. A dead one is in no inventory."""
    faults = (fault for step in orchestration.steps for fault in step.faults)
    return bool(orchestration.targets.names) and all(fault.restarted_service for fault in faults)


def _is_degraded_host(
    node: Node, inventories: Mapping[str, NodeInventory], orchestration: ResolvedOrchestration
) -> bool:
    """Return whether a node is degraded, and runs all services of the experiment as far as is known."""
    if node.status is not NodeStatus.DEGRADED:
        return False
    inventory = inventories.get(node.name)
    return inventory is None or all(find_instances(name, [inventory]) for name in orchestration.services)


def with_probe_nodes(
    orchestration: ResolvedOrchestration, inventories: Mapping[str, NodeInventory], asked_nodes: Sequence[str]
) -> ResolvedOrchestration:
    """Return the experiment with the nodes among which each `service` probe with `from: one` can find its service.

    The probes of loopback addresses follow the first such probe. So does a restart of a server without a peer, if it
    may run on any one node.

    Raises:
        NodeTooSlow: Only a node that was asked, but has not answered, may run the service.
        Refused: No node runs the service.
    """
    probes = list(orchestration.steady_state)
    for index, probe in enumerate(probes):
        if _watches_any_instance(probe):
            name = probe.parameters["service"]
            running = [
                node
                for node, inventory in inventories.items()
                if any(service.has_name(name) for service in inventory.services)
            ]
            if not running and (silent := [node for node in asked_nodes if node not in inventories]):
                raise NodeTooSlow(silence(silent).message)
            if not running:
                raise Refused(
                    f"no node runs the service {name}, which the probe {probe.name!r} watches",
                    hint=InspectWith("raftchaos discover", "the services and their dependencies"),
                )
            probes[index] = replace(probe, preferred_nodes=tuple(sorted(running)))
    running_nodes = next((probe.preferred_nodes for probe in probes if _watches_any_instance(probe)), None)
    if running_nodes is None:
        return orchestration
    probes = [replace(probe, preferred_nodes=running_nodes) if probe.calls_loopback else probe for probe in probes]
    is_restart = any(fault.restarted_dependency for step in orchestration.steps for fault in step.faults)
    if is_restart and not orchestration.services and orchestration.targets == TargetRule(count=1):
        orchestration = replace(orchestration, service_nodes=running_nodes)
    return replace(orchestration, steady_state=tuple(probes))


def _watches_any_instance(probe: ResolvedProbe) -> bool:
    return probe.watches_tested_service and probe.source_nodes is SourcePolicy.ONE


def _eligible_nodes(orchestration: ResolvedOrchestration, nodes: Mapping[str, Node]) -> list[str]:
    return [
        name for name in live_nodes(nodes, orchestration.environment) if matches(nodes[name], orchestration.targets)
    ]


def _check_environment(orchestration: ResolvedOrchestration, nodes: Mapping[str, Node]) -> None:
    """Raise admission's refusal if the experiment can only mean nodes of another environment, which are not asked."""
    matching = tuple(name for name, node in nodes.items() if node.schedulable and matches(node, orchestration.targets))
    if orchestration.targets.names or not _eligible_nodes(orchestration, nodes):
        for refusal in check_environment(dict(nodes), matching, orchestration):
            raise_for_result(refusal)


def _lists_all(inventory: NodeInventory | None, names: Sequence[str]) -> bool:
    return inventory is not None and not any(map(inventory.may_omit, names))


def _are_enough(candidates: Collection[str], orchestration: ResolvedOrchestration) -> bool:
    """Return whether the experiment asks for a number of nodes, and can choose them among the candidates."""
    count = orchestration.targets.count
    if count is None or orchestration.targets.names or orchestration.mode is CoordinationMode.PEER_TO_PEER:
        return False
    return len(candidates) >= count


def _unknown_services(
    nodes: Sequence[str], inventories: Mapping[str, NodeInventory], names: Sequence[str]
) -> NotFound | NodeTooSlow:
    if silent := [node for node in nodes if node not in inventories]:
        return NodeTooSlow(silence(silent).message)
    inventory = inventories[nodes[0]]
    return omitted_name(next(filter(inventory.may_omit, names)), inventory)


def silence(nodes: Sequence[str]) -> NotFound:
    """Return the error for nodes that have not listed their services in time."""
    return NotFound(
        f"the services of {join_names(list(nodes))} could not be listed within {TIMEOUT_SECONDS:g} s",
        hint=InspectWith("raftchaos discover", "what each node reports"),
    )


def _no_target(
    orchestration: ResolvedOrchestration, nodes: Mapping[str, Node], inventories: Mapping[str, NodeInventory]
) -> NotFound | Refused:
    """Return the error that says where the services run instead."""
    all_services = [service for inventory in inventories.values() for service in inventory.services]
    places = []
    for name in orchestration.services:
        running = [
            node for node, inventory in inventories.items() if any(local.has_name(name) for local in inventory.services)
        ]
        if not running:
            environments = other_environments(nodes.values(), orchestration.environment)
            return unknown_name(f"no node runs the service {name}", name, all_services, environments)
        places.append(f"{name} runs on {join_names(sorted(running))}")
    return Refused(
        f"no available target node runs {' and '.join(orchestration.services)}: {'; '.join(places)}",
        hint="correct targetNodes, and write separate experiments for services on different nodes",
    )


def other_environments(nodes: Iterable[Node], environment: str) -> list[str]:
    """Return the environments of the nodes that do not count for the tasks of this one."""
    return sorted({node.environment for node in nodes if not node.serves(environment)})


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

    def __init__(
        self,
        peer: PeerContext,
        read_inventory: Callable[[], NodeInventory],
        map_services: Callable[[int], Awaitable[ServiceMap]] | None = None,
    ) -> None:
        """Create the lookup.

        Args:
            read_inventory: Returns the inventory of this node, and blocks.
            map_services: Returns the service map of some seconds. Without it, any node with a service may be chosen.
        """
        self._map_services = map_services
        self._recent_map: tuple[float, ServiceMap] | None = None
        self._peer = peer
        self._read_inventory = read_inventory
        self._answers: dict[str, _Answer] = {}
        self._asked_at: dict[str, float] = {}
        self._requesters: set[str] = set()
        self._has_requesters = asyncio.Event()
        peer.bus.register(InventoryRequest, self._on_request)
        peer.bus.register(InventoryResponse, self._on_response)

    async def resolve_nodes(self, orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
        """Return the experiment with the nodes that run its services now. Raises `Refused`."""
        orchestration = await self._with_running_nodes(orchestration)
        if has_choice_of_nodes(orchestration) and (service_map := await self._recent_service_map()):
            return with_link_nodes(orchestration, service_map)
        return orchestration

    async def busy_pods(self, orchestration: ResolvedOrchestration) -> frozenset[str]:
        """Return the UIDs of the pods in which the experiment's faults would meet traffic, as far as that is known."""
        if has_choice_of_pods(orchestration) and (service_map := await self._recent_service_map()):
            return find_busy_pods(orchestration, service_map)
        return frozenset()

    async def _recent_service_map(self) -> ServiceMap | None:
        if self._recent_map is None or time.monotonic() - self._recent_map[0] > _MAP_MAX_AGE_SECONDS:
            if self._map_services is None:
                return None
            try:
                async with asyncio.timeout(_LINK_WATCH_SECONDS + TIMEOUT_SECONDS):
                    service_map = await self._map_services(_LINK_WATCH_SECONDS)
            except Busy, TimeoutError:
                return None
            self._recent_map = time.monotonic(), service_map
        return self._recent_map[1]

    async def _with_running_nodes(self, orchestration: ResolvedOrchestration) -> ResolvedOrchestration:
        nodes = self._peer.state.nodes
        asked = live_nodes(nodes, orchestration.environment)
        if any(map(_watches_any_instance, orchestration.steady_state)):
            orchestration = with_probe_nodes(orchestration, await self._collect(asked, awaited=asked), asked)
        if not orchestration.services or orchestration.targets_pods or _only_restarts_on_named_nodes(orchestration):
            return orchestration
        inventories = await self._collect(asked, awaited=_eligible_nodes(orchestration, nodes))
        try:
            return with_service_nodes(orchestration, self._peer.state.nodes, inventories)
        except NotFound as error:
            raise Refused(error.message, hint=error.hint) from None

    async def run(self) -> None:
        """Answer requests until cancelled. All requests that are waiting share one reading."""
        loop = asyncio.get_running_loop()
        thread = ThreadPoolExecutor(1, "inventory")
        try:
            while await self._has_requesters.wait():
                try:
                    inventory = await loop.run_in_executor(thread, lambda: for_other_nodes(self._read_inventory()))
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

    async def _collect(self, nodes: Sequence[str], *, awaited: Sequence[str]) -> dict[str, NodeInventory]:
        """Return the inventory of each node that answers. Only those in `awaited` are given the full timeout."""
        started_at = time.monotonic()
        for removed_node in self._asked_at.keys() - self._peer.state.nodes.keys():
            del self._asked_at[removed_node]
            self._answers.pop(removed_node, None)
        while outdated := self._silent_since(started_at - _FRESH_SECONDS, nodes):
            lacks_answer = bool(self._silent_since(started_at - _MAX_AGE_SECONDS, awaited))
            if time.monotonic() - started_at > (TIMEOUT_SECONDS if lacks_answer else _REFRESH_WAIT_SECONDS):
                break
            for node in outdated:
                self._ask(node)
            await asyncio.sleep(_POLL_SECONDS)
        silent = self._silent_since(started_at - _MAX_AGE_SECONDS, nodes)
        return {node: replace(self._answers[node].inventory, node=node) for node in nodes if node not in silent}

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


def for_other_nodes(inventory: NodeInventory) -> NodeInventory:
    """Truncate an inventory and leave out what only its node needs, since the message shares a connection with Raft."""
    services = (replace(service, pids=(), user_ids=(), cgroups=(), container_ids=()) for service in inventory.services)
    return truncate_inventory(replace(inventory, services=tuple(services)))
