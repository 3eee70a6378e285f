"""Tries queries on other peers: that of a new objective, and the test of access that precedes a takeover."""

import asyncio
import contextlib
from collections.abc import Callable, Mapping, Set
from typing import Final

from msgspec.structs import replace

from raftchaos.analytics.results.collection import QueryCheck
from raftchaos.analytics.spec.objective import PrometheusSource
from raftchaos.cluster.state.objectives import is_live
from raftchaos.common import limits
from raftchaos.common.records.record import PeerMessage
from raftchaos.measurements.probe_failures import MeasurementTimeout
from raftchaos.node.context import PeerContext
from raftchaos.node.objectives import problems
from raftchaos.node.objectives.query_check import ACCESS_QUERY, check_query
from raftchaos.probes.runtime.query_process import MAX_OPEN_QUERIES_PER_SERVER, QueryProcess

_HEDGE_DELAY_SECONDS: Final = 3.0
"""Further nodes are asked after this time, because a firewall may drop the packets of those that were asked first."""
_FIRST_OTHER_NODES: Final = 4
"""This many other nodes are asked before all the rest, which spares Prometheus the queries of a large cluster."""
_RESEND_SECONDS: Final = 0.25


class QueryCheckRequest(PeerMessage, frozen=True):
    """A request to try a query. `requester` and `to` name the sending and the receiving node."""

    id: str
    requester: str
    to: str
    source: PrometheusSource
    limits: Mapping[str, float]
    """The limits of the objective, which the query must be able to reach."""


class QueryCheckResponse(PeerMessage, frozen=True):
    """The response to a `QueryCheckRequest`."""

    id: str
    to: str
    check: QueryCheck


class ClusterQueryChecker:
    """Sends and answers requests to try a query. The leader relays them between peers that are not connected."""

    def __init__(self, peer: PeerContext, queries: QueryProcess) -> None:
        self._peer = peer
        self._queries = queries
        self._responses: dict[str, asyncio.Future[QueryCheck]] = {}
        self._incoming: asyncio.Queue[tuple[float, QueryCheckRequest]] = asyncio.Queue(limits.MAX_CLUSTER_OBJECTIVES)
        """Each request, after the time on the event loop's clock at which its sender stops waiting."""
        self._request_callbacks: list[Callable[[PrometheusSource], None]] = []
        peer.bus.register(QueryCheckRequest, self._on_request)
        peer.bus.register(QueryCheckResponse, self._on_response)

    async def check(self, source: PrometheusSource, objective_limits: Mapping[str, float]) -> QueryCheck:
        """Return the result of the first node that has access, or else this node's, within `QUERY_CHECK_TIMEOUT`."""
        own_name = self._peer.name
        others = [node.name for node in self._peer.state.nodes.values() if is_live(node) and node.name != own_name]
        own_check = asyncio.create_task(self._check_here(source, objective_limits))
        checks = [own_check]
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(limits.QUERY_CHECK_TIMEOUT):
                    for nodes in (others[:_FIRST_OTHER_NODES], others[_FIRST_OTHER_NODES:]):
                        if result := await _first_with_access(checks, _HEDGE_DELAY_SECONDS):
                            return result
                        checks += [
                            asyncio.create_task(self._check_on(node, source, objective_limits)) for node in nodes
                        ]
                    if result := await _first_with_access(checks, limits.QUERY_CHECK_TIMEOUT):
                        return result
            if own_check.done():
                return own_check.result()
            timeout = MeasurementTimeout(limits.QUERY_CHECK_TIMEOUT, "monitoring")
            return QueryCheck(own_name, problem=problems.no_access(timeout))
        finally:
            for check in checks:
                check.cancel()

    async def nodes_with_access(self, nodes: Set[str], source: PrometheusSource) -> frozenset[str]:
        """Return those of some other nodes that confirm their access to a server within `QUERY_CHECK_TIMEOUT`."""
        access_source = replace(source, query=ACCESS_QUERY)
        confirmed: set[str] = set()

        async def ask(node: str) -> None:
            check = await self._check_on(node, access_source, {})
            if check.has_access:
                confirmed.add(node)

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limits.QUERY_CHECK_TIMEOUT), asyncio.TaskGroup() as group:
                for node in sorted(nodes):
                    group.create_task(ask(node))
        return frozenset(confirmed)

    def on_request(self, callback: Callable[[PrometheusSource], None]) -> None:
        """Register a callback for whenever another peer asks this one to try a query."""
        self._request_callbacks.append(callback)

    async def run(self) -> None:
        """Answer the requests of other peers until cancelled."""
        async with asyncio.TaskGroup() as group:
            for _ in range(MAX_OPEN_QUERIES_PER_SERVER):
                group.create_task(self._serve_requests())

    async def _check_here(self, source: PrometheusSource, objective_limits: Mapping[str, float]) -> QueryCheck:
        return await check_query(self._queries, self._peer.name, source, objective_limits)

    async def _check_on(self, node: str, source: PrometheusSource, objective_limits: Mapping[str, float]) -> QueryCheck:
        request = QueryCheckRequest(self._peer.request_ids.next(), self._peer.name, node, source, objective_limits)
        self._responses[request.id] = asyncio.get_running_loop().create_future()
        try:
            while not self._peer.bus.send_or_relay(node, request):  # noqa: ASYNC110 - The caller bounds the wait.
                await asyncio.sleep(_RESEND_SECONDS)
            return await self._responses[request.id]
        finally:
            del self._responses[request.id]

    async def _serve_requests(self) -> None:
        while True:
            deadline, request = await self._incoming.get()
            with contextlib.suppress(TimeoutError):  # The requester has reported the timeout.
                async with asyncio.timeout_at(deadline):
                    check = await self._check_here(request.source, request.limits)
                response = QueryCheckResponse(request.id, request.requester, check)
                self._peer.bus.send_or_relay(request.requester, response)

    def _on_request(self, sender: str, request: QueryCheckRequest) -> None:
        if request.to != self._peer.name:
            self._peer.bus.relay(request.to, request)
            return
        for callback in self._request_callbacks:
            callback(request.source)
        with contextlib.suppress(asyncio.QueueFull):  # The requester then times out.
            self._incoming.put_nowait((asyncio.get_running_loop().time() + limits.QUERY_CHECK_TIMEOUT, request))

    def _on_response(self, sender: str, response: QueryCheckResponse) -> None:
        if response.to != self._peer.name:
            self._peer.bus.relay(response.to, response)
            return
        future = self._responses.get(response.id)
        if future is not None and not future.done():
            future.set_result(response.check)


async def _first_with_access(checks: list[asyncio.Task[QueryCheck]], seconds: float) -> QueryCheck | None:
    """Wait for a node that has access. Return None after `seconds`, or as soon as all nodes have reported none."""
    pending = set(checks)
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            while pending:
                finished, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                for check in finished:
                    if check.result().has_access:
                        return check.result()
    return None
