"""Finds out where the other nodes run the dependencies of this node's faults, from the leader's `service_catalog`."""

import asyncio
import contextlib
from collections.abc import Sequence
from typing import Final, NamedTuple

from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.common.errors import NotFound
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.common.records.record import unpack
from raftchaos.faults.results.inventory import NodeInventory
from raftchaos.faults.selection.lookup import DependencyQuery, OtherNodes
from raftchaos.node.context import PeerContext
from raftchaos.node.services.service_catalog import DependencyRequest, DependencyResponse
from raftchaos.node.services.service_lookup import TIMEOUT_SECONDS, live_nodes, other_environments, silence

MAX_AGE_SECONDS: Final = 30.0
"""An earlier answer stands in for a silent node this long, by which time the cluster knows whether it has failed."""
_SHARED_SECONDS: Final = 0.9
"""All faults of a node share a lookup for this long, which is slightly less than their refresh interval."""
_RESPONSE_SECONDS: Final = 1.0
"""A request is repeated after this time, unless the lookup can use an earlier answer instead."""
_RETRY_SECONDS: Final = 0.1
"""The pause before a request is repeated, while the leader is being elected or is filling its catalog."""


class _Lookup(NamedTuple):
    started_at: float
    task: asyncio.Task[Sequence[NodeInventory]]


class _Answer(NamedTuple):
    """The parts of the nodes' inventories that concern a dependency."""

    inventories: Sequence[NodeInventory]
    digest: bytes | None
    """The leader's digest of them, or None if they were put together from several responses."""
    silent_nodes: Sequence[str]
    received_at: float
    """The time of the last response that lacked no node, or else of this one, in seconds since boot."""


class DependencyLookup:
    """Asks the leader about dependencies, and bridges the gaps of its catalog with earlier answers."""

    def __init__(self, peer: PeerContext) -> None:
        self._peer = peer
        self._loop = asyncio.get_running_loop()
        self._lookups: dict[DependencyQuery, _Lookup] = {}
        self._answers: dict[tuple[str, str], _Answer] = {}
        self._responses: dict[str, asyncio.Future[DependencyResponse]] = {}
        peer.bus.register(DependencyResponse, self._on_response)

    def find_blocking(self, query: DependencyQuery) -> OtherNodes:
        """Return the result of `find` to a worker thread."""
        try:
            return asyncio.run_coroutine_threadsafe(self.find(query), self._loop).result(2 * TIMEOUT_SECONDS)
        except TimeoutError:
            raise NotFound("this peer was too busy to list the services of other nodes") from None

    async def find(self, query: DependencyQuery) -> OtherNodes:
        """Return what the other nodes of an environment have of a dependency.

        Raises:
            NotFound: The services of a live node are unknown, so that it may run the dependency.
        """
        inventories: Sequence[NodeInventory] = ()
        if any(node != self._peer.name for node in live_nodes(self._peer.state.nodes, query.environment)):
            inventories = await asyncio.shield(self._shared_lookup(query))
        nodes = self._peer.state.nodes
        others = set(live_nodes(nodes, query.environment)) - {self._peer.name}
        failed = [
            name for name, node in nodes.items() if node.serves(query.environment) and node.status is NodeStatus.FAILED
        ]
        return OtherNodes(
            inventories=[inventory for inventory in inventories if inventory.node in others],
            failed=sorted(failed),
            other_environments=other_environments(nodes.values(), query.environment),
        )

    def _shared_lookup(self, query: DependencyQuery) -> asyncio.Task[Sequence[NodeInventory]]:
        now = self._peer.clock.boot()
        self._lookups = {
            key: lookup
            for key, lookup in self._lookups.items()
            if not lookup.task.done() or now - lookup.started_at < _SHARED_SECONDS
        }
        if query not in self._lookups:
            self._lookups[query] = _Lookup(now, asyncio.create_task(self._look_up(query)))
        return self._lookups[query].task

    async def _look_up(self, query: DependencyQuery) -> Sequence[NodeInventory]:
        now = self._peer.clock.boot()
        self._answers = {key: kept for key, kept in self._answers.items() if now - kept.received_at < MAX_AGE_SECONDS}
        earlier = self._answers.get((query.environment, query.name))
        answer = await self._ask(query, earlier)
        if answer is None or answer.silent_nodes:
            answer = _bridge(answer, earlier)
        self._answers[query.environment, query.name] = answer
        return answer.inventories

    async def _ask(self, query: DependencyQuery, earlier: _Answer | None) -> _Answer | None:
        """Return the leader's first answer that lacks no node, or else its last one, if any."""
        request = DependencyRequest(
            id=self._peer.request_ids.next(),
            environment=query.environment,
            name=query.name,
            former_addresses=tuple(sorted(TcpAddress(str(address), port) for address, port in query.former)),
            known_digest=earlier.digest if earlier else None,
            needs_new_readings=query.needs_new_readings,
        )
        answer = None
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_RESPONSE_SECONDS if earlier else TIMEOUT_SECONDS):
                while True:
                    if response := await self._send(request):
                        inventories = _inventories(response, query, earlier)
                        answer = _Answer(inventories, response.digest, response.silent_nodes, self._peer.clock.boot())
                        if not answer.silent_nodes:
                            break
                    await asyncio.sleep(_RETRY_SECONDS)
        return answer

    async def _send(self, request: DependencyRequest) -> DependencyResponse | None:
        leader = self._peer.log.status().leader
        if leader is None or not self._peer.bus.send(leader, request):
            return None
        response = self._responses[request.id] = self._loop.create_future()
        try:
            await asyncio.wait([response], timeout=_RESPONSE_SECONDS)
        finally:
            del self._responses[request.id]
        return response.result() if response.done() else None

    def _on_response(self, sender: str, message: DependencyResponse) -> None:
        response = self._responses.get(message.id)
        if response is not None and not response.done():
            response.set_result(message)


def _inventories(
    response: DependencyResponse, query: DependencyQuery, earlier: _Answer | None
) -> Sequence[NodeInventory]:
    """Return the parts for which a response stands. Raises `NotFound` if they were too large to be sent."""
    if response.inventories is not None:
        return unpack(response.inventories, list[NodeInventory])
    if earlier is not None and earlier.digest == response.digest:
        return earlier.inventories
    raise NotFound(
        f"the dependency {query.name} has too many instances or addresses to list them all",
        hint="give its address as `externalHost`",
    )


def _bridge(answer: _Answer | None, earlier: _Answer | None) -> _Answer:
    """Fill in what the leader could not say, as after an election. Raises `NotFound` without an earlier answer."""
    if earlier is None:
        if answer is not None:
            raise silence(answer.silent_nodes)
        raise NotFound(
            f"the leader did not list the services of other nodes within {TIMEOUT_SECONDS:g} s",
            hint="check with `raftchaos status` that the cluster has a leader",
        )
    if answer is None:
        return earlier
    kept = [inventory for inventory in earlier.inventories if inventory.node in answer.silent_nodes]
    return _Answer([*answer.inventories, *kept], digest=None, silent_nodes=(), received_at=earlier.received_at)
