"""Scatter-gather queries to other peers, sent through their HTTP API with this peer's certificate.

The cluster state records each peer as a node, with its name and address.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Final

from raftchaos.client.api_client import Client
from raftchaos.client.endpoints import Credentials
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError, Unreachable
from raftchaos.common.http_server.fair_queue import SlotPool
from raftchaos.common.identity.callers import caller_queue_class
from raftchaos.common.text import shorten_message
from raftchaos.node.context import PeerContext
from raftchaos.node.security.identity import PeerIdentity

MAX_PEER_RESPONSE_BYTES: Final = 1536 * 1024
"""The maximum size of one peer's response. Two days of per-minute histograms take a third of this."""
MAX_FANOUT_BYTES: Final = 12 * 1024 * 1024
"""The maximum total size of all peers' responses to one query."""
FANOUT_CONCURRENCY: Final = 32
"""The maximum number of peers that are queried at the same time."""
MAX_FANOUT_QUERIES: Final = 3
"""The maximum number of queries to all peers that one peer runs at the same time."""
_INVENTORY_TIMEOUT_SECONDS: Final = 10.0
"""The time that a node gets beyond its watch, to name its containers and to read its sockets."""

_Fetch = Callable[[Client, str], Awaitable[bytes]]
"""A request to the peer at an address."""


@dataclass(frozen=True, slots=True)
class FanoutResult:
    """The responses of other peers to one query, as raw bytes that the caller must validate."""

    answers: Mapping[str, bytes]
    """The response of each peer that answered, by name."""
    unanswered: Mapping[str, str]
    """The reason why each remaining peer did not answer, by name."""


class PeerFanout:
    """Sends API requests to the other peers of the cluster."""

    def __init__(self, peer: PeerContext, identity: PeerIdentity | None) -> None:
        """Create the client. `identity` is None if the peer runs with `--insecure`."""
        self._peer = peer
        self._identity = identity
        self._query_slots = SlotPool()

    async def query_all(
        self, path: str, query: Mapping[str, str], nodes: Collection[str] | None = None
    ) -> FanoutResult:
        """Send an analytics query to the named nodes, or to all other nodes if `nodes` is None.

        Returns:
            The body of each response and, for each node without a response, the reason.
        """
        return await self._query_slots.run(MAX_FANOUT_QUERIES, caller_queue_class(), self._query(path, query, nodes))

    async def inventories(self, seconds: int, nodes: Collection[str] | None = None) -> FanoutResult:
        """Let the other nodes, or those of `nodes`, watch their connections at once, and return their inventories."""
        timeout = seconds + _INVENTORY_TIMEOUT_SECONDS

        async def fetch(client: Client, address: str) -> bytes:
            return await client.raw_inventory(seconds, peer=address, max_bytes=MAX_PEER_RESPONSE_BYTES, timeout=timeout)

        addresses = self._other_addresses()
        recipients = {name: address for name, address in addresses.items() if nodes is None or name in nodes}
        return await self._gather(fetch, recipients, timeout, concurrency=len(recipients))

    async def forward(self, node: str, method: str, target: str, body: bytes) -> bytes:
        """Forward a request to one node and return the body of its response. `target` is the path and query string."""
        address = self._peer.state.nodes[node].api_address
        async with Client([address], credentials=self._credentials(), timeout=limits.FANOUT_TIMEOUT) as client:
            try:
                return (await client.relay(method, target, body or None)).body
            except Unreachable as error:
                if "peers" not in error.details:
                    raise  # This error is the node's own answer.
                raise Unreachable(
                    f"the node {node} does not respond at {address}, and no other peer can respond for it",
                    hint=f"`raftchaos status` shows its state; start its peer, or check the network from "
                    f"{self._peer.name}",
                ) from error

    def _credentials(self) -> Credentials:
        if self._identity is None:
            return Credentials(insecure=True)
        return Credentials(context=self._identity.contexts.api_client_context())

    def _other_addresses(self) -> dict[str, str]:
        nodes_with_failed_last = sorted(
            self._peer.state.nodes.values(), key=lambda node: node.status is NodeStatus.FAILED
        )
        return {node.name: node.api_address for node in nodes_with_failed_last if node.name != self._peer.name}

    async def _query(self, path: str, query: Mapping[str, str], nodes: Collection[str] | None) -> FanoutResult:
        timeout = limits.FANOUT_TIMEOUT

        async def fetch(client: Client, address: str) -> bytes:
            return await client.raw_analytics(
                path, query, peer=address, max_bytes=MAX_PEER_RESPONSE_BYTES, timeout=timeout
            )

        addresses = self._other_addresses()
        unknown_nodes = [name for name in nodes or () if name not in addresses and name != self._peer.name]
        recipients = {name: address for name, address in addresses.items() if nodes is None or name in nodes}
        result = await self._gather(fetch, recipients, timeout, FANOUT_CONCURRENCY)
        return FanoutResult(
            result.answers,
            {**result.unanswered, **dict.fromkeys(unknown_nodes, "the node is no longer in the cluster")},
        )

    async def _gather(
        self, fetch: _Fetch, recipients: Mapping[str, str], timeout: float, concurrency: int
    ) -> FanoutResult:
        if not recipients:
            return FanoutResult({}, {})
        answers: dict[str, bytes] = {}
        failure_reasons = dict.fromkeys(recipients, f"the node was not contacted within {timeout:g} s")
        concurrency_limit = asyncio.Semaphore(concurrency)

        async def query_node(client: Client, name: str, address: str) -> None:
            async with concurrency_limit:
                failure_reasons[name] = f"the node did not respond within {timeout:g} s"
                try:
                    body = await fetch(client, address)
                except RaftchaosError as error:
                    failure_reasons[name] = _printable_reason(error)
                    return
            if sum(map(len, answers.values())) + len(body) > MAX_FANOUT_BYTES:
                failure_reasons[name] = (
                    f"the peers returned more than {MAX_FANOUT_BYTES} bytes: request a shorter time range"
                )
                return
            answers[name] = body
            del failure_reasons[name]

        async with Client(list(recipients.values()), credentials=self._credentials()) as client:
            try:
                async with asyncio.timeout(timeout), asyncio.TaskGroup() as group:
                    for name, address in recipients.items():
                        group.create_task(query_node(client, name, address))
            except TimeoutError:
                pass  # `failure_reasons` already has a reason for each missing response.
        return FanoutResult(answers, failure_reasons)


def _printable_reason(error: RaftchaosError) -> str:
    """Return an error's message as one bounded line of printable text."""
    line = " ".join(error.message.split())
    printable_line = "".join(character for character in line if character.isprintable())
    return shorten_message(printable_line, limits.MAX_REASON_LENGTH) or error.spec.code
