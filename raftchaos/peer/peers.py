"""Scatter-gather queries to other peers, sent through their HTTP API with this peer's certificate."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping

from raftchaos import limits
from raftchaos.agent.this_peer import ThisPeer
from raftchaos.client import Client, Credentials
from raftchaos.core.callers import caller_share
from raftchaos.core.service_records import Gathered
from raftchaos.errors import RaftchaosError
from raftchaos.http_server.shares import Places
from raftchaos.model.nodes import NodeStatus
from raftchaos.peer.identity import PeerIdentity

REASON = 200  # Bounded because the text may come from the other peer.


class Peers:
    """Sends API requests to the other peers of the cluster."""

    def __init__(self, peer: ThisPeer, identity: PeerIdentity | None) -> None:
        """Create the client. `identity` is None if the peer runs with `--insecure`."""
        self._peer = peer
        self._identity = identity
        self._places = Places()

    async def ask(self, path: str, query: Mapping[str, str], nodes: Collection[str] | None = None) -> Gathered:
        """Query these nodes, or all others, and return their responses and the reason for each missing one."""
        failed_last = sorted(self._peer.state.nodes.values(), key=lambda node: node.status is NodeStatus.FAILED)
        addresses = {node.name: node.api_address for node in failed_last if node.name != self._peer.name}
        unknown_nodes = [name for name in nodes or () if name not in addresses and name != self._peer.name]
        recipients = {name: address for name, address in addresses.items() if nodes is None or name in nodes}
        gathered = await self._places.answer(
            limits.PEERS_QUESTIONS, caller_share(), self._gather(path, query, recipients)
        )
        return Gathered(
            gathered.answers,
            {**gathered.unanswered, **dict.fromkeys(unknown_nodes, "it is no longer a node of the cluster")},
        )

    async def pass_on(self, node: str, method: str, target: str, body: bytes) -> bytes:
        """Forward a request to one node and return the body of its response."""
        address = self._peer.state.nodes[node].api_address
        async with Client([address], credentials=self._credentials(), timeout=limits.PEERS_PATIENCE) as client:
            return (await client.relay(method, target, body or None)).body

    def _credentials(self) -> Credentials:
        if self._identity is None:
            return Credentials(insecure=True)
        return Credentials(context=self._identity.contexts.caller())

    async def _gather(self, path: str, query: Mapping[str, str], recipients: Mapping[str, str]) -> Gathered:
        if not recipients:
            return Gathered({}, {})
        answers: dict[str, bytes] = {}
        unanswered = dict.fromkeys(recipients, f"it was not contacted within {limits.PEERS_PATIENCE:g} s")
        concurrency_limit = asyncio.Semaphore(limits.PEERS_AT_ONCE)

        async def query_node(client: Client, name: str, address: str) -> None:
            async with concurrency_limit:
                unanswered[name] = f"it did not respond within {limits.PEERS_PATIENCE:g} s"
                try:
                    body = await client.unread(
                        path, query, peer=address, max_bytes=limits.PEER_ANSWER, timeout=limits.PEERS_PATIENCE
                    )
                except RaftchaosError as error:
                    unanswered[name] = _words(error)
                    return
            if sum(map(len, answers.values())) + len(body) > limits.PEERS_ANSWERS:
                unanswered[name] = (
                    f"the peers returned more than {limits.PEERS_ANSWERS} bytes: request a shorter time range"
                )
                return
            answers[name] = body
            del unanswered[name]

        async with Client(list(recipients.values()), credentials=self._credentials()) as client:
            try:
                async with asyncio.timeout(limits.PEERS_PATIENCE), asyncio.TaskGroup() as group:
                    for name, address in recipients.items():
                        group.create_task(query_node(client, name, address))
            except TimeoutError:
                pass  # `unanswered` already has a reason for each missing response.
        return Gathered(answers, unanswered)


def _words(error: RaftchaosError) -> str:
    """Return an error's message as one bounded line of printable text."""
    line = " ".join(error.message.split())
    return "".join(character for character in line if character.isprintable())[:REASON] or error.spec.code
