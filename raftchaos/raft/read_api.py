"""Linearizable reads on any peer, whether it is the leader or a follower.

The *read index* is the log index that a peer must have applied before its state is up to date; see `raft.read_index`. A
follower asks its leader for this index.
"""

import asyncio
import contextlib
from typing import Any

from raftchaos.raft.notify import Waiters
from raftchaos.raft.protocol.node import RaftNode


class Reads:
    """Implements `Replica.read_barrier` and `Replica.confirm_leadership`, which add the timeouts."""

    def __init__(self, node: RaftNode, waiters: Waiters, incarnation: int) -> None:
        self._node = node
        self._state = node.state
        self._waiters = waiters
        # Request IDs include the incarnation (the peer's start counter), so that a late reply to a request from before
        # a restart matches nothing.
        self._id_prefix = f"{node.state.name}:{incarnation}"
        self._request_count = 0
        self._replies: dict[str, asyncio.Future[int | None]] = {}

    async def confirm_leadership(self) -> int | None:
        """Return the read index once a majority has confirmed that this peer leads, or None if it does not lead."""
        future: asyncio.Future[int | None] = asyncio.get_running_loop().create_future()

        def resolve(index: int | None) -> None:
            if not future.done():
                future.set_result(index)

        self._node.read_index.confirm(resolve)
        return await future

    async def read_barrier(self) -> int:
        """Obtain the read index, wait until this peer has applied the log up to that index, and return the index.

        A failed request for the index is retried, which is safe because a read changes nothing.
        """
        state = self._state
        while (index := await self._request_read_index()) is None:
            await self._pause_before_retry()
        await self._waiters.until(lambda: state.library.applied_index >= index)
        return index

    async def _request_read_index(self) -> int | None:
        """Make one attempt to obtain the read index from the leader, and return None if it fails.

        `route_to_leader` changes when the leader or the term changes, or when the connection to the leader breaks. The
        request may then have been lost, so the attempt ends.
        """
        state = self._state
        await self._waiters.until(lambda: state.leader is not None)
        leader = state.leader
        route = state.route_to_leader
        if leader is None:
            return None
        if state.is_leader:
            return await self.confirm_leadership()
        self._request_count += 1
        request_id = f"{self._id_prefix}:{self._request_count}"
        reply: asyncio.Future[int | None] = asyncio.get_running_loop().create_future()
        self._replies[request_id] = reply
        try:
            if state.network.send(leader, {"type": "read_index", "id": request_id}):
                await self._waiters.until(lambda: reply.done() or state.route_to_leader != route)
            return reply.result() if reply.done() else None
        finally:
            del self._replies[request_id]

    async def _pause_before_retry(self) -> None:
        """Wait for one heartbeat interval, or until `route_to_leader` changes."""
        state = self._state
        route = state.route_to_leader
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(state.timeouts.heartbeat):
                await self._waiters.until(lambda: state.route_to_leader != route)

    def on_request(self, peer: str, message: dict[str, Any]) -> None:
        """Answer another peer's request for the read index."""

        def reply(index: int | None) -> None:
            self._state.network.send(peer, {"type": "read_index_reply", "id": message["id"], "index": index})

        self._node.read_index.confirm(reply)

    def on_reply(self, peer: str, message: dict[str, Any]) -> None:
        """Handle the leader's answer to a request of this peer."""
        reply = self._replies.get(message["id"])
        if reply is not None and not reply.done():
            reply.set_result(message["index"])
            self._waiters.check()
