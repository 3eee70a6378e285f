"""Makes the service map of the cluster, from a watch on every node at the same time."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping

import msgspec

from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.schema.api_body import MissingNode
from raftchaos.common.system.threads import ComputeThread
from raftchaos.faults.discovery.join import join_inventories
from raftchaos.faults.results.inventory import NodeInventory
from raftchaos.faults.results.service_map import ServiceMap
from raftchaos.node.fanout import FanoutResult
from raftchaos.node.services.discovery import Discovery


class ServiceMapper:
    """Asks all nodes for their inventories, and joins them. It keeps nothing."""

    def __init__(
        self,
        name: str,
        discovery: Discovery,
        *,
        nodes: Callable[[], Mapping[str, Node]],
        watch_others: Callable[[int, Collection[str] | None], Awaitable[FanoutResult]],
    ) -> None:
        self._name = name
        self._nodes = nodes
        self.discovery = discovery
        self._watch_others = watch_others
        self._thread = ComputeThread("service-map")

    async def service_map(self, seconds: int) -> ServiceMap:
        """Return which service calls which during the next seconds. Raises `Busy` if this node cannot watch now."""
        return await self._map(seconds, None)

    async def map_of_live_nodes(self, seconds: int) -> ServiceMap:
        """Return a map like `service_map`, without waiting for the nodes that have failed, or listing them."""
        live_nodes = [name for name, node in self._nodes().items() if node.status is not NodeStatus.FAILED]
        return await self._map(seconds, live_nodes)

    async def _map(self, seconds: int, nodes: Collection[str] | None) -> ServiceMap:
        asking_others = asyncio.ensure_future(self._watch_others(seconds, nodes))
        try:
            own = await self._own_answer(seconds)
            others = await asking_others
        finally:
            asking_others.cancel()
        everyone = FanoutResult({**others.answers, **own.answers}, {**others.unanswered, **own.unanswered})
        environments = {name: node.environment for name, node in self._nodes().items() if node.environment}
        return await self._thread.run(_join, everyone, environments)

    async def _own_answer(self, seconds: int) -> FanoutResult:
        try:
            inventory = await self.discovery.watch(seconds)
        except HostEnvironmentError as error:
            return FanoutResult({}, {self._name: error.message})
        return FanoutResult({self._name: msgspec.json.encode(inventory)}, {})


def _join(responses: FanoutResult, environments: Mapping[str, str]) -> ServiceMap:
    inventories = {}
    missing_nodes = [MissingNode(name, reason) for name, reason in responses.unanswered.items()]
    for name, body in responses.answers.items():
        try:
            inventories[name] = msgspec.json.decode(body, type=NodeInventory)
        except msgspec.DecodeError as error:
            missing_nodes.append(MissingNode(name, f"its response is not an inventory: {error}"))
    return join_inventories(inventories, missing_nodes, environments)
