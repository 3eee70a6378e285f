"""Looks up the services that faults name: the nodes of a task at its submission, and dependencies while it runs."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.common import limits
from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.hints import InspectWith
from raftchaos.common.text import join_names
from raftchaos.experiments.state.nodes import Node
from raftchaos.experiments.state.resolved import OnNoTargets, ResolvedOrchestration
from raftchaos.experiments.state.targeting import matches
from raftchaos.faults.results.inventory import NodeInventory
from raftchaos.faults.selection.lookup import find_instances, unknown_name

_FRESH_SECONDS: Final = 0.9
"""All faults of a node share an answer for this long, which is slightly less than their refresh interval."""
_MAX_AGE_SECONDS: Final = 30.0
"""A silent node's last answer is used for this long, by which time the cluster has found out whether it has failed."""
_REFRESH_WAIT_SECONDS: Final = 1.0
"""How long a lookup waits for a node whose earlier answer it can use instead."""


def with_service_nodes(
    orchestration: ResolvedOrchestration, nodes: Mapping[str, Node], inventories: Mapping[str, NodeInventory]
) -> ResolvedOrchestration:
    """Return the experiment with the nodes that run all of its services.

    Raises:
        Refused: A name is ambiguous, or none of the experiment's nodes runs all services and it may not be skipped.
    """
    all_services = [service for inventory in inventories.values() for service in inventory.services]
    may_be_skipped = orchestration.on_no_targets is OnNoTargets.SKIP
    candidates = {name for name, node in nodes.items() if node.schedulable and matches(node, orchestration.targets)}
    places = []
    for name in orchestration.services:
        instances = find_instances(name, all_services)
        if not instances and not may_be_skipped:
            error = unknown_name(f"no node runs the service {name}", name, all_services)
            raise Refused(error.message, hint=error.hint)
        running = [node for node, found in inventories.items() if set(instances) & set(found.services)]
        candidates.intersection_update(running)
        places.append(f"{name} runs on {join_names(sorted(running))}")
    if not candidates and not may_be_skipped:
        raise Refused(
            f"no available target node runs {' and '.join(orchestration.services)}: {'; '.join(places)}",
            hint="correct targetNodes, and write separate experiments for services on different nodes",
        )
    return replace(orchestration, service_nodes=tuple(sorted(candidates)))


class _Answer(NamedTuple):
    received_at: float
    inventory: NodeInventory


class InventoryCache:
    """The recent inventories of the cluster's nodes. Concurrent lookups share one request to each node."""

    def __init__(self, fetch: Callable[[Collection[str]], Awaitable[Mapping[str, NodeInventory]]]) -> None:
        """Create the cache in the peer's event loop. `fetch` asks some nodes, and omits those that do not answer."""
        self._fetch = fetch
        self._loop = asyncio.get_running_loop()
        self._answers: dict[str, _Answer] = {}
        self._refresh: asyncio.Task[None] | None = None

    async def get(self, nodes: Sequence[str]) -> dict[str, NodeInventory]:
        """Return the inventory of each node. Raises `NotFound` if one is unknown, since it may hide an instance."""
        if self._refresh is not None and self._older_than(_MAX_AGE_SECONDS, nodes):
            await asyncio.wait([self._refresh])  # It may have been started for other nodes.
        if outdated := self._older_than(_FRESH_SECONDS, nodes):
            if self._refresh is None or self._refresh.done():
                self._refresh = asyncio.create_task(self._ask(outdated))
            refresh = self._refresh
            has_fallback = not self._older_than(_MAX_AGE_SECONDS, nodes)
            await asyncio.wait([refresh], timeout=_REFRESH_WAIT_SECONDS if has_fallback else None)
            if refresh.done():
                refresh.result()
        if silent := self._older_than(_MAX_AGE_SECONDS, nodes):
            raise _silent_nodes_error(silent)
        return {node: self._answers[node].inventory for node in nodes}

    def get_blocking(self, nodes: Sequence[str]) -> list[NodeInventory]:
        """Do what `get` does from a worker thread."""
        lookup = asyncio.run_coroutine_threadsafe(self.get(nodes), self._loop)
        try:
            return list(lookup.result(limits.FANOUT_TIMEOUT).values())
        except TimeoutError:
            lookup.cancel()
            raise _silent_nodes_error(self._older_than(_FRESH_SECONDS, nodes)) from None

    async def _ask(self, nodes: Sequence[str]) -> None:
        inventories = await self._fetch(nodes)
        expired = self._older_than(_MAX_AGE_SECONDS, list(self._answers))
        kept = {node: answer for node, answer in self._answers.items() if node not in expired}
        self._answers = kept | {node: _Answer(self._loop.time(), found) for node, found in inventories.items()}

    def _older_than(self, seconds: float, nodes: Sequence[str]) -> list[str]:
        answers = self._answers
        oldest = self._loop.time() - seconds
        return [node for node in nodes if node not in answers or answers[node].received_at < oldest]


def _silent_nodes_error(nodes: Sequence[str]) -> NotFound:
    return NotFound(
        f"the services of {join_names(nodes)} could not be listed",
        hint=InspectWith("raftchaos discover", "the reason"),
    )
