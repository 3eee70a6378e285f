"""Places the watchers of a task, at its submission: the `service` probes of callers and of other instances.

Only a node knows whether it can watch a service. That takes root and nftables, an instance that can be told apart from
other programs and, in Kubernetes, the consent of the pod and the rights of the user. So each node makes a dry run of
the watchers, and counts the instances that it would watch. A watcher without any is dropped from the experiment.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state.targeting import matches, selection_size, sort_by_hash
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.identity.impersonation import restricting
from raftchaos.common.node_selection import NODE_LABEL, TargetRule
from raftchaos.common.records.record import Count, PeerMessage, unpack
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.observation.instances import Authorizer, InstanceFinder, Observation
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.results.inventory import NodeInventory
from raftchaos.faults.selection.resolver import ServiceResolver
from raftchaos.node.agent.observations import observation_of
from raftchaos.node.context import PeerContext
from raftchaos.node.services.service_lookup import TIMEOUT_SECONDS, live_nodes
from raftchaos.probes.spec.resolved import ResolvedProbe, SourcePolicy

MAX_WATCHED_INSTANCES: Final = 64
"""The instances that the watchers of a task share. The leader gets a record of each one every second."""
_REPEAT_SECONDS: Final = 1.0
"""An unanswered request is repeated this often, because a connection that closes may lose it or its response."""
_MAX_PENDING_REQUESTS: Final = 16

log = logging.getLogger(__name__)


class InstanceCounts(NamedTuple):
    """How many instances one node would watch for one watcher."""

    alone: Count = 0
    beside_tested: Count = 0
    """The number that is left if the node also watches the tested service."""


class WatcherDryRun(PeerMessage, frozen=True):
    """A request that the node `to` counts the instances for the watchers of a serialized experiment."""

    id: str
    requester: str
    to: str
    experiment: bytes


class WatcherCounts(PeerMessage, frozen=True):
    """The response to a `WatcherDryRun`, with one entry for each watcher."""

    id: str
    to: str
    counts: tuple[InstanceCounts, ...]


def count_instances(
    experiment: ResolvedOrchestration, read_inventory: Callable[[], NodeInventory], authorize: Authorizer | None
) -> tuple[InstanceCounts, ...]:
    """Return how many instances this node would watch for each watcher of an experiment. This blocks."""
    services = ServiceResolver(cache(read_inventory))

    def count(observation: Observation) -> int:
        try:
            return len(InstanceFinder(services, authorize).find(observation))
        except RaftchaosError:
            return 0

    counts = []
    for watcher in experiment.watchers:
        alone = count(observation_of(watcher, experiment, beside=()))
        is_shared = alone and watcher.watch_role == "otherInstances"
        left = count(observation_of(watcher, experiment, experiment.tested_probes)) if is_shared else alone
        counts.append(InstanceCounts(alone, left))
    return tuple(counts)


def nodes_to_ask(experiment: ResolvedOrchestration, nodes: Mapping[str, Node]) -> list[str]:
    """Return the nodes that may run watchers. Only those in Kubernetes can check the rights of a Kubernetes user."""
    names = live_nodes(nodes, experiment.environment)
    user = restricting(experiment.impersonation)
    if user is None:
        return names
    may_use_hosts = not experiment.targets_pods if user.confinement is None else "" in user.confinement.namespaces
    return [name for name in names if may_use_hosts or NODE_LABEL in nodes[name].labels]


def with_watcher_nodes(
    experiment: ResolvedOrchestration, nodes: Mapping[str, Node], counts: Mapping[str, Sequence[InstanceCounts]]
) -> ResolvedOrchestration:
    """Return the experiment with the nodes of each watcher, and without the watchers that have nothing to watch.

    Args:
        counts: The result of `count_instances` on each node that has answered.
    """
    choices = [_choice_of(probe, experiment, nodes) for probe in experiment.tested_probes]
    tested_nodes = {node for choice in choices if choice.size >= len(choice.candidates) for node in choice.candidates}
    candidates: dict[str, dict[str, int]] = {}
    for index, watcher in enumerate(experiment.watchers):
        candidates[watcher.name] = {}
        for node in sort_by_hash(experiment.seed, list(counts)):
            count = counts[node][index].beside_tested if node in tested_nodes else counts[node][index].alone
            if count:
                candidates[watcher.name][node] = count
    chosen = _share_instances(candidates)
    placed = {}
    for index, watcher in enumerate(experiment.watchers):
        names = tuple(sorted(chosen[watcher.name]))
        shared_nodes = tuple(node for node in names if counts[node][index].beside_tested)
        if shared_nodes or (names and not any(choice.may_take_all(names) for choice in choices)):
            placed[watcher.name] = replace(
                watcher,
                source_nodes=TargetRule(names),
                shared_nodes=shared_nodes if watcher.watch_role == "otherInstances" else (),
            )
    kept = (probe for probe in experiment.steady_state if probe.watch_role is None or probe.name in placed)
    return replace(experiment, steady_state=tuple(placed.get(probe.name, probe) for probe in kept))


def _share_instances(candidates: Mapping[str, Mapping[str, int]]) -> dict[str, list[str]]:
    """Let the watchers take turns in choosing a node, until `MAX_WATCHED_INSTANCES` are used. Each gets its first."""
    chosen: dict[str, list[str]] = {watcher: [] for watcher in candidates}
    turns = [
        (turn, watcher, node, count)
        for watcher, counts in candidates.items()
        for turn, (node, count) in enumerate(counts.items())
    ]
    total = 0
    for turn, watcher, node, count in sorted(turns):
        if turn == 0 or total + count <= MAX_WATCHED_INSTANCES:
            chosen[watcher].append(node)
            total += count
    return chosen


class _Choice(NamedTuple):
    """The nodes of a tested probe: `size` of the `candidates`, which are chosen when the task is admitted."""

    candidates: frozenset[str]
    size: int

    def may_take_all(self, names: Sequence[str]) -> bool:
        return len(names) <= self.size and self.candidates.issuperset(names)


def _choice_of(probe: ResolvedProbe, experiment: ResolvedOrchestration, nodes: Mapping[str, Node]) -> _Choice:
    if probe.source_nodes is SourcePolicy.ONE:
        return _Choice(frozenset(probe.preferred_nodes), 1)
    rule = probe.source_nodes if isinstance(probe.source_nodes, TargetRule) else experiment.targets
    candidates = frozenset(name for name, node in nodes.items() if matches(node, rule))
    count = None
    if probe.source_nodes is SourcePolicy.TARGETS and experiment.targets_pods:
        candidates = frozenset(pod.node for step in experiment.steps for pod in step.pods)
    elif probe.source_nodes is SourcePolicy.TARGETS:
        if experiment.service_nodes is not None:
            candidates = frozenset(experiment.service_nodes)
        if experiment.mode is not CoordinationMode.PEER_TO_PEER:
            count = selection_size(rule, len(candidates))
    return _Choice(candidates, count or len(candidates))


def _can_observe() -> bool:
    return capabilities.unsupported_reason(("netAdmin", "sysAdmin", *capabilities.OBSERVATION_FEATURES)) is None


class WatcherPlacement:
    """Requests and makes dry runs of watchers. The leader relays between peers that are not connected."""

    def __init__(
        self,
        peer: PeerContext,
        read_inventory: Callable[[], NodeInventory],
        authorize: Authorizer | None,
        can_observe: Callable[[], bool] = _can_observe,
    ) -> None:
        """Create the component from blocking functions. `authorize` is None outside of Kubernetes."""
        self._peer = peer
        self._read_inventory = read_inventory
        self._authorize = authorize
        self._can_observe = can_observe
        self._responses: dict[str, asyncio.Future[tuple[InstanceCounts, ...]]] = {}
        self._incoming: asyncio.Queue[WatcherDryRun] = asyncio.Queue(_MAX_PENDING_REQUESTS)
        self._unanswered_ids: set[str] = set()
        peer.bus.register(WatcherDryRun, self._on_request)
        peer.bus.register(WatcherCounts, self._on_response)

    async def place(self, experiment: ResolvedOrchestration) -> ResolvedOrchestration:
        """Return the experiment with its watchers on the nodes that can run them. Its pods must be resolved."""
        if not experiment.watchers:
            return experiment
        asked = nodes_to_ask(experiment, self._peer.state.nodes)
        answers = await asyncio.gather(*(self._ask(node, experiment) for node in asked))
        counts = {
            node: answer for node, answer in zip(asked, answers, strict=True) if len(answer) == len(experiment.watchers)
        }
        return with_watcher_nodes(experiment, self._peer.state.nodes, counts)

    async def _ask(self, node: str, experiment: ResolvedOrchestration) -> tuple[InstanceCounts, ...]:
        """Return the counts of a node, or none if it cannot observe, or fails, or does not answer in time."""
        request = WatcherDryRun(self._peer.request_ids.next(), self._peer.name, node, experiment.packed)
        response = self._responses[request.id] = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                while not response.done() and self._is_alive(node):
                    if node == self._peer.name:
                        self._on_request(node, request)
                    else:
                        self._peer.bus.send_or_relay(node, request)
                    await asyncio.wait([response], timeout=_REPEAT_SECONDS)
        except TimeoutError:
            log.warning("%s runs no watchers of %s, because it did not answer in time", node, experiment.name)
        finally:
            del self._responses[request.id]
        return response.result() if response.done() else ()

    def _is_alive(self, name: str) -> bool:
        node = self._peer.state.nodes.get(name)
        return node is not None and node.status is not NodeStatus.FAILED

    async def run(self) -> None:
        """Answer requests until cancelled."""
        loop = asyncio.get_running_loop()
        thread = ThreadPoolExecutor(1, "watchers")
        try:
            while True:
                request = await self._incoming.get()
                counts = await loop.run_in_executor(thread, self._dry_run, request.experiment)
                self._unanswered_ids.discard(request.id)
                response = WatcherCounts(request.id, request.requester, counts)
                if request.requester == self._peer.name:
                    self._on_response(self._peer.name, response)
                else:
                    self._peer.bus.send_or_relay(request.requester, response)
        finally:
            thread.shutdown(wait=False)

    def _dry_run(self, packed_experiment: bytes) -> tuple[InstanceCounts, ...]:
        try:
            if self._can_observe():
                experiment = unpack(packed_experiment, ResolvedOrchestration)
                return count_instances(experiment, self._read_inventory, self._authorize)
        except Exception:  # The lookup depends on other programs, which must not be able to stop the peer.
            log.exception("could not look up the services of a task's watchers")
        return ()

    def _on_request(self, sender: str, message: WatcherDryRun) -> None:
        if message.to != self._peer.name:
            self._peer.bus.relay(message.to, message)
        elif message.id not in self._unanswered_ids:
            with contextlib.suppress(asyncio.QueueFull):  # The requester then repeats it.
                self._incoming.put_nowait(message)
                self._unanswered_ids.add(message.id)

    def _on_response(self, sender: str, message: WatcherCounts) -> None:
        if message.to != self._peer.name:
            self._peer.bus.relay(message.to, message)
        elif (response := self._responses.get(message.id)) is not None and not response.done():
            response.set_result(message.counts)
