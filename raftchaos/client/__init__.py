"""The typed HTTP client that the command line, the quick start and users share.

    async with Client(["127.0.0.1:7480", "127.0.0.1:7482"]) as client:
        task = await client.submit(document)
        view = await client.wait(task.id)

Any peer answers everything, so the peers are tried in turn and the one that answered last is asked first. Every write
may be repeated: a task and a halt carry an id that is chosen here, repeating any other changes nothing. Answers are the
classes of `raftchaos.model.api`, with the names of the API (docs/api.md) in Python's spelling: `activeMs` is
`active_ms`; a refusal is raised as the error of `raftchaos.errors` with the same code.
"""

from __future__ import annotations

import asyncio
import math
import os
from collections.abc import Iterable, Sequence
from contextlib import suppress

from raftchaos import limits
from raftchaos.client.access import AccessCalls
from raftchaos.client.analytics import AnalyticsCalls
from raftchaos.client.calls import Json, part
from raftchaos.client.schedules import ScheduleCalls
from raftchaos.client.tasks import TaskCalls, new_task_id
from raftchaos.client.transport import ATTEMPT, PREFIX, Reply, Request, Transport
from raftchaos.client.ways import Credentials
from raftchaos.errors import RaftchaosError
from raftchaos.model.api.cluster import (
    HaltAnswer,
    HaltBody,
    JoinAnswer,
    JoinBody,
    Nodes,
    NodeView,
    Removed,
    ResumeAnswer,
    ResumeBody,
    Status,
)
from raftchaos.model.api.faults import (
    FaultTypes,
    FaultTypeView,
    Proxies,
    ProxyBody,
    ProxyView,
    SeenFault,
    SeenFaults,
)

OTHERS = 1.0  # seconds that a halt waits for the other peers once one has answered
LIVELY = 1.0  # seconds: a peer that has answered since then is taken to answer again
BACKUP = 30.0  # seconds: a few megabytes, even over a slow line
MEMBERSHIP = limits.MEMBERSHIP_TIMEOUT + ATTEMPT

__all__ = ["Client", "Credentials", "Json", "new_task_id"]


class Client(TaskCalls, AccessCalls, AnalyticsCalls, ScheduleCalls):
    """A client of one cluster.

    `peers` are API addresses (`HOST:PORT`), tried in turn, or a single one; `timeout` is how long a call keeps trying,
    in seconds.
    `credentials` identify the caller (`Credentials.of(TOKEN)`). Without them the client uses the Unix socket of a peer
    of this user on this machine; a peer that runs with --insecure is asked as `http://HOST:PORT`. All methods raise
    `Unreachable` if no peer answered, `NoQuorum` if the peers answered that there is no majority (the write certainly
    did not happen), `OutcomeUnknown` if that is unknown, and the error of any refusal.
    """

    def __init__(
        self, peers: Iterable[str] = (), *, timeout: float = 10.0, credentials: Credentials | None = None
    ) -> None:
        super().__init__(Transport(peers, timeout, credentials))
        self._relayed = -math.inf
        """When the last request was relayed."""

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections. The client may be used again."""
        await self._transport.close()

    @property
    def peers(self) -> list[str]:
        """The API addresses that the client tries."""
        return list(self._transport.peers)

    @property
    def stale(self) -> str:
        """Why the latest answer may be out of date; empty if it is not."""
        return self._transport.stale

    # ---- cluster and nodes -------------------------------------------------------------------------------------

    async def status(self, *, peer: str | None = None, strong: bool = False) -> Status:
        """What a peer (the first that answers, or `peer`) says about itself and the cluster.

        `strong` waits for the leader's state and raises NoQuorum without one.
        """
        return await self._get("/status", Status, peer=peer, strong=strong)

    async def nodes(self) -> tuple[NodeView, ...]:
        """All nodes, by name."""
        return (await self._get("/nodes", Nodes, fresh=True)).nodes

    async def node(self, name: str) -> NodeView:
        """One node with its live runs. Raises NotFound."""
        return await self._get(f"/nodes/{part(name)}", NodeView, fresh=True)

    async def drain(self, name: str) -> NodeView:
        """Gives a node no new runs; present ones end. Returns the node."""
        return await self._send(f"/nodes/{part(name)}/drain", NodeView)

    async def undrain(self, name: str) -> NodeView:
        """Gives a drained node runs again. Returns the node."""
        return await self._send(f"/nodes/{part(name)}/undrain", NodeView)

    async def promote(self, name: str) -> NodeView:
        """Lets an observer vote. Returns the node. Raises Refused if enough peers vote already."""
        return await self._send(f"/nodes/{part(name)}/promote", NodeView, patience=MEMBERSHIP)

    async def remove_node(self, name: str) -> None:
        """Removes a node from the cluster. Raises Refused while it is alive and has runs."""
        await self._delete(f"/nodes/{part(name)}", Removed, patience=MEMBERSHIP)

    async def join(self, body: JoinBody) -> JoinAnswer:
        """Asks the cluster to take a new peer as a member. Raises Conflict if another data directory has the name."""
        return await self._send("/join", JoinAnswer, body, patience=MEMBERSHIP)

    async def metrics(self, *, peer: str | None = None) -> str:
        """The metrics of a peer in the Prometheus text format."""
        text: str = await self._transport.call(Request("GET", "/metrics", text=True), peer=peer)
        return text

    async def backup(self, *, strong: bool = False) -> bytes:
        """The replicated state as the content of a file for `raftchaos restore`; the file has its own checksum.

        `strong` waits for the leader's state and raises NoQuorum without one.
        """
        query = {"consistency": "strong"} if strong else {"atLeast": str(self._transport.index)}
        request = Request("GET", f"{PREFIX}/backup", query, raw=True)
        data: bytes = await self._transport.call(request, attempt=BACKUP, timeout=BACKUP)
        return data

    # ---- for the console --------------------------------------------------------------------------------------

    async def relay(self, method: str, target: str, body: bytes | None) -> Reply:
        """The answer to a browser's request, from whichever peer answers; `target` is its path with its query.

        Raises what the peer answered, and OutcomeUnknown for a change that may have been made.
        """
        loop = asyncio.get_running_loop()
        if loop.time() - self._relayed > LIVELY:
            await self.status()  # puts a peer that answers first: some requests take long, and a frozen peer for ever
        request = Request(method, target, body=body, relayed=True)
        reply: Reply = await self._transport.call(request, attempt=MEMBERSHIP, timeout=MEMBERSHIP)
        self._relayed = loop.time()
        return reply

    async def learn_peers(self) -> None:
        """Also asks the other peers of the cluster from now on, if one of those that are known is lost."""
        self._transport.learn(node.api_address for node in await self.nodes())

    # ---- halt, resume, faults ----------------------------------------------------------------------------------

    async def halt(self, reason: str, halt_id: str = "") -> HaltAnswer:
        """Stops everything at once. Asks all known peers in parallel; one suffices."""
        body = HaltBody(reason, halt_id or f"halt-{os.urandom(8).hex()}")
        asking = [asyncio.create_task(self._send("/halt", HaltAnswer, body, peer=peer)) for peer in self.peers]
        try:
            for first in asyncio.as_completed(asking):
                with suppress(RaftchaosError):
                    await first
                    await asyncio.wait(asking, timeout=OTHERS)  # a frozen peer must not hold up the answer
                    break
        finally:
            for one in asking:
                one.cancel()
            answers = await asyncio.gather(*asking, return_exceptions=True)
        good = [answer for answer in answers if isinstance(answer, HaltAnswer)]
        if not good:
            raise next(error for error in answers if isinstance(error, BaseException))
        told = sorted({name for answer in good for name in answer.told})
        return HaltAnswer(body.id, any(answer.logged for answer in good), tuple(told))

    async def resume(self, halts: Sequence[str] | None = None) -> ResumeAnswer:
        """Lifts these halts, or all. Needs a quorum."""
        return await self._send("/resume", ResumeAnswer, ResumeBody(None if halts is None else tuple(halts)))

    async def faults(self) -> tuple[FaultTypeView, ...]:
        """The types of fault that the peer knows, with their parameters."""
        return (await self._get("/faults", FaultTypes)).faults

    async def active_faults(self, *, peer: str | None = None, node: str = "") -> tuple[SeenFault, ...]:
        """The faults on `peer` (default: the first), as read back from its machine, compared with its undo journal.
        With `node` those of that node, which any peer asks for this client."""
        asked = peer or (None if node else self.peers[0])
        return (await self._get("/faults/active", SeenFaults, {"node": node}, peer=asked)).faults

    # ---- proxies: they belong to one peer, so there is no other to turn to ------------------------------------

    async def proxies(self, *, peer: str | None = None) -> tuple[ProxyView, ...]:
        """The proxies of `peer` (default: the first of the client's peers)."""
        return (await self._get("/proxies", Proxies, peer=peer or self.peers[0])).proxies

    async def add_proxy(
        self, name: str, listen: str, upstream: str, *, peer: str | None = None, cluster: str = "", **files: str
    ) -> ProxyView:
        """Starts a proxy on `peer` (default: the first). `files` on the peer's machine are those of `ProxyBody`:
        `certificate` and `key` to end TLS; `ca` and `client_certificate` for an `https://` service. `cluster`
        (HOST:FIRST-LAST) has ports for the servers that the service announces. Raises Conflict, MachineUnusable,
        UsageError."""
        body = ProxyBody(name, listen, upstream, cluster=cluster, **files)
        return await self._send("/proxies", ProxyView, body, peer=peer or self.peers[0])

    async def remove_proxy(self, name: str, *, peer: str | None = None) -> None:
        """Stops a proxy on `peer` (default: the first). Raises NotFound, and Refused while a fault is active in it."""
        await self._delete(f"/proxies/{part(name)}", Removed, peer=peer or self.peers[0])
