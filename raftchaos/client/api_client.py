"""The asynchronous, typed client of the HTTP API. The CLI uses it, and so can your own programs.

    async with Client(["127.0.0.1:7480", "127.0.0.1:7482"]) as client:
        task = await client.submit(document)
        view = await client.wait(task.id)

Any peer can serve any request, so the client fails over from one peer to the next. It first tries the peer that
responded most recently. Retrying a write is safe: tasks and halts carry an id that the client chooses, and other writes
are idempotent.

Responses are instances of the classes in `raftchaos.client.messages`, `raftchaos.verdicts.results` and
`raftchaos.analytics.results`. Their fields are those of docs/reference/api.md in snake case, so `activeMs` becomes
`active_ms`. An error response raises the exception in `raftchaos.common.errors` with the same error code.
"""

import asyncio
import math
import os
from collections.abc import Coroutine, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from raftchaos.client.access import AccessCalls
from raftchaos.client.analytics import AnalyticsCalls
from raftchaos.client.base import OWN_STATUS_QUERY, READ_TIMEOUT_SECONDS, path_segment
from raftchaos.client.discovery import DiscoveryCalls
from raftchaos.client.endpoints import Credentials
from raftchaos.client.messages.autopilot import AutopilotBody, AutopilotView
from raftchaos.client.messages.cluster import (
    ClusterStatus,
    HaltBody,
    HaltResponse,
    JoinBody,
    JoinResponse,
    MoveConfirmation,
    NodeRemovalResponse,
    Nodes,
    NodeView,
    ReloadResponse,
    RemovalResponse,
    ResumeBody,
    ResumeResponse,
)
from raftchaos.client.messages.faults import FaultTypes, FaultTypeView, ObservedFaults, Proxies, ProxyBody, ProxyView
from raftchaos.client.messages.problems import RepairBody, RepairResponse
from raftchaos.client.messages.reverts import DismissalBody, DismissalResponse, RevertConfirmation
from raftchaos.client.objectives import ObjectiveCalls
from raftchaos.client.schedules import ScheduleCalls
from raftchaos.client.suites import SuiteCalls
from raftchaos.client.tasks import TaskCalls
from raftchaos.client.temporary_proxies import TemporaryProxies
from raftchaos.client.transport import ATTEMPT_TIMEOUT_SECONDS, PREFIX, ApiRequest, RelayedResponse, Transport
from raftchaos.cluster.state_machine.backup import MAX_BACKUP_BYTES
from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError
from raftchaos.faults.results.observed_faults import ObservedFault
lazy from raftchaos.client.reverts.confirmation import merge

HALT_GRACE_SECONDS = 1.0
"""The time that `Client.halt` waits for the remaining peers after the first peer has responded."""
RECENT_RESPONSE_SECONDS = 1.0
"""A peer that responded within this time is assumed to be still responsive."""
BACKUP_TIMEOUT_SECONDS = 120.0
"""The timeout for downloading a backup. It is long enough to transfer a few megabytes over a slow link."""
MEMBERSHIP_TIMEOUT_SECONDS = limits.MEMBERSHIP_TIMEOUT + ATTEMPT_TIMEOUT_SECONDS
"""The timeout for requests that change the cluster's membership. It exceeds the peer's own limit for such a change."""


class Client(TaskCalls, AccessCalls, AnalyticsCalls, ScheduleCalls, SuiteCalls, ObjectiveCalls, DiscoveryCalls):
    """A client of one cluster.

    Besides the errors that a peer returns, every request can raise:

    - `Unreachable`: No peer responds.
    - `NoQuorum`: The cluster has no majority. If the request was a write, it has certainly had no effect.
    - `OutcomeUnknown`: A write may or may not have taken effect.

    Args:
        peers: One or more API addresses (`HOST:PORT`), which are tried in turn. Write `http://HOST:PORT` for a peer
            that runs with `--insecure`. The default is the peer that this user runs on this machine. If that is
            ambiguous, `UsageError` lists the peers.
        timeout: The number of seconds for which a call keeps retrying.
        validation_timeout: The additional seconds for a call that sends a document. A peer that has been idle on a
            busy machine needs them to load its validator.
        credentials: The identity of the caller, such as `Credentials.of(TOKEN)`. Without credentials, the client uses
            the Unix socket of a peer that runs on this machine as the same OS user.
        namespace: The Kubernetes namespace to which tasks, suites and discovery are limited.
    """

    def __init__(
        self,
        peers: Iterable[str] = (),
        *,
        timeout: float = 10.0,
        validation_timeout: float = limits.VALIDATION_TIMEOUT,
        credentials: Credentials | None = None,
        namespace: str | None = None,
    ) -> None:
        super().__init__(Transport(peers, timeout, credentials, namespace), validation_timeout)
        self._last_relayed_at = -math.inf

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close all connections. The client can still be used afterwards."""
        await self._transport.close()

    @property
    def peers(self) -> list[str]:
        """The API addresses that the client tries."""
        return list(self._transport.peers)

    @property
    def stale(self) -> str:
        """The reason why the latest response may be out of date, or "" if it is current."""
        return self._transport.stale_reason

    # ---- Cluster and nodes

    async def status(self, *, peer: str | None = None, strong: bool = False, other_nodes: bool = True) -> ClusterStatus:
        """Return the status of a peer and its cluster.

        Args:
            peer: The peer to query. The default is the first that responds.
            strong: Whether to read linearizably, which raises NoQuorum if there is no leader.
            other_nodes: Whether to include the warnings and the health of the other nodes. The peer gets their reports
                from the leader, which takes up to `limits.HEALTH_REPORTS_TIMEOUT` seconds.
        """
        if not other_nodes:
            return await self._get("/status", ClusterStatus, OWN_STATUS_QUERY, peer=peer, strong=strong)
        timeout = READ_TIMEOUT_SECONDS + limits.HEALTH_REPORTS_TIMEOUT
        return await self._get("/status", ClusterStatus, peer=peer, strong=strong, attempt_timeout=timeout)

    async def nodes(self) -> tuple[NodeView, ...]:
        """Return all nodes, sorted by name."""
        return (await self._get("/nodes", Nodes, fresh=True)).nodes

    async def node(self, name: str) -> NodeView:
        """Return a node with its live runs. Raise NotFound for an unknown name."""
        return await self._get(f"/nodes/{path_segment(name)}", NodeView, fresh=True)

    async def drain(self, name: str) -> NodeView:
        """Drain a node, so that it receives no new runs while its current ones finish. Return the node."""
        return await self._post(f"/nodes/{path_segment(name)}/drain", NodeView)

    async def uncordon(self, name: str) -> NodeView:
        """Let a drained node receive runs again. Return the node."""
        return await self._post(f"/nodes/{path_segment(name)}/uncordon", NodeView)

    async def promote(self, name: str) -> NodeView:
        """Promote an observer (a non-voting member) to a voter, and return the node.

        Raise Refused if there are already enough voters.
        """
        return await self._post(
            f"/nodes/{path_segment(name)}/promote", NodeView, attempt_timeout=MEMBERSHIP_TIMEOUT_SECONDS
        )

    async def confirm_move(self) -> tuple[str, ...]:
        """Let the voters with new addresses vote again, and return their names. None of them may be a copy."""
        return (await self._post("/confirm-move", MoveConfirmation)).voters

    async def autopilot(self) -> AutopilotView:
        """Return the autopilot's settings, and the latest changes of the members."""
        return await self._get("/autopilot", AutopilotView)

    async def configure_autopilot(self, body: AutopilotBody) -> AutopilotView:
        """Change the settings that `body` gives, and return all of them."""
        return await self._post("/autopilot", AutopilotView, body)

    async def remove_node(self, name: str) -> NodeRemovalResponse:
        """Remove a node, and return the faults that it may have left. Raise Refused if it is alive and has runs."""
        path = f"/nodes/{path_segment(name)}"
        response = await self._delete(path, NodeRemovalResponse, attempt_timeout=MEMBERSHIP_TIMEOUT_SECONDS)
        if response is not None:
            return response
        # The response to an earlier attempt was lost.
        faults = (await self.status(other_nodes=False)).unconfirmed_faults
        return NodeRemovalResponse(name, tuple(fault for fault in faults if fault.node == name))

    async def reload(self) -> ReloadResponse:
        """Have the first peer that responds restart itself, while its proxies keep relaying. This does not wait for it.

        Raise Refused if the installed code would not start, or if the restart would interrupt traffic.
        """
        timeout = limits.RELOAD_CHECK_TIMEOUT + ATTEMPT_TIMEOUT_SECONDS
        return await self._post("/reload", ReloadResponse, attempt_timeout=timeout)

    async def join(self, body: JoinBody) -> JoinResponse:
        """Add a new peer to the cluster.

        Raise Conflict if `body.name` is already used by a peer with a different data directory.
        """
        return await self._post("/join", JoinResponse, body, attempt_timeout=MEMBERSHIP_TIMEOUT_SECONDS)

    async def metrics(self, *, peer: str | None = None) -> str:
        """Return the metrics of a peer in the Prometheus text format."""
        text: str = await self._transport.call(ApiRequest("GET", "/metrics", text=True), peer=peer)
        return text

    async def backup(self, *, strong: bool = False) -> bytes:
        """Return the replicated state as the contents of a checksummed file for `raftchaos restore`.

        Args:
            strong: Whether to read linearizably, which raises NoQuorum if there is no leader.
        """
        query = {"consistency": "strong"} if strong else {"atLeast": str(self._transport.highest_seen_index)}
        request = ApiRequest("GET", f"{PREFIX}/backup", query, raw=True, max_bytes=MAX_BACKUP_BYTES)
        data: bytes = await self._transport.call(
            request, attempt_timeout=BACKUP_TIMEOUT_SECONDS, timeout=BACKUP_TIMEOUT_SECONDS
        )
        return data

    # ---- Support for `raftchaos console`, which serves the web console to a browser

    async def relay(
        self, method: str, target: str, body: bytes | None, timeout: float = MEMBERSHIP_TIMEOUT_SECONDS
    ) -> RelayedResponse:
        """Forward a browser's request to any responsive peer, and return the response.

        Args:
            target: The path of the request, with its query.
            timeout: The seconds to wait for the response.

        Raises:
            OutcomeUnknown: A write may or may not have taken effect. It is not retried.
            RaftchaosError: The peer returned an error.
        """
        loop = asyncio.get_running_loop()
        if loop.time() - self._last_relayed_at > RECENT_RESPONSE_SECONDS:
            # Find a responsive peer with a quick request first. Otherwise, the request below could spend its whole long
            # timeout waiting for a hung peer.
            await self.status(other_nodes=False)
        request = ApiRequest(method, target, body=body, relayed=True)
        reply: RelayedResponse = await self._transport.call(request, attempt_timeout=timeout, timeout=timeout)
        self._last_relayed_at = loop.time()
        return reply

    async def learn_peers(self) -> None:
        """Add the cluster's other peers to the client's list of addresses for failover."""
        self._transport.add_peers(node.api_address for node in await self.nodes())

    # ---- Halts and faults

    async def halt(self, reason: str, halt_id: str = "", *, confirm: bool = True) -> HaltResponse:
        """Revert all faults and start no new ones. All peers are contacted in parallel; one response suffices.

        The faults are known to be reverted only if the result's `reverts.reverted` is true.

        Args:
            confirm: Whether to wait a few seconds for the nodes' confirmations. `reverts` is None without them, and
                also if the peers stop responding after they have accepted the halt.
        """
        body = HaltBody(reason, halt_id or f"halt-{os.urandom(8).hex()}", confirm=False)
        responses = await _gather_responses(
            {peer: self._post("/halt", HaltResponse, body, peer=peer) for peer in dict.fromkeys(self.peers)}
        )
        notified_nodes = {name for response in responses.values() for name in response.notified_peers}
        return HaltResponse(
            id=body.id,
            committed=any(response.committed for response in responses.values()),
            notified_peers=tuple(sorted(notified_nodes)),
            reverts=await self._confirm_halt(_one_peer_per_side(responses)) if confirm else None,
            disk_full=tuple(sorted({name for response in responses.values() for name in response.disk_full})),
            unstored_at=tuple(sorted({name for response in responses.values() for name in response.unstored_at})),
        )

    async def _confirm_halt(self, peers: Sequence[str]) -> RevertConfirmation | None:
        async def ask(peer: str) -> RevertConfirmation | None:
            try:
                return await self.confirm_reverts(peer=peer)
            except RaftchaosError:  # The halt is in force all the same, so the caller must get its ID.
                return None

        confirmations = [confirmation for confirmation in await asyncio.gather(*map(ask, peers)) if confirmation]
        return merge(confirmations) if confirmations else None

    async def resume(self, halts: Sequence[str] | None = None) -> ResumeResponse:
        """Lift the given halts, or all of them. This needs a quorum."""
        return await self._post("/resume", ResumeResponse, ResumeBody(None if halts is None else tuple(halts)))

    async def dismiss_fault(self, run: str, *, reason: str = "") -> None:
        """Stop waiting for the confirmation that the faults of an ended run are reverted. This reverts nothing.

        Raises:
            NotFound: There is no such run, it has not ended, or its revert is confirmed.
        """
        await self._post("/reverts/dismiss", DismissalResponse, DismissalBody(run, reason))

    async def declare_repaired(self, service: str) -> None:
        """Declare that a service which a task has left broken works again. Raises `NotFound` if none has."""
        await self._post("/repairs", RepairResponse, RepairBody(service))

    async def faults(self) -> tuple[FaultTypeView, ...]:
        """Return the fault types that the peer knows, with their parameters."""
        return (await self._get("/faults", FaultTypes)).faults

    async def active_faults(self, *, peer: str | None = None, node: str = "") -> tuple[ObservedFault, ...]:
        """Return the faults that are actually active on a machine, and whether its undo journal lists each of them.

        The undo journal is the file in which a peer records how to revert its faults.

        Args:
            peer: The peer to query. The default is the first of the client's peers.
            node: The node whose faults to return. The contacted peer forwards the request to that node.
        """
        # With `node`, any peer can forward the request. Without it, each peer reports its own faults, so the client
        # must not fail over.
        target_peer = peer or (None if node else self.peers[0])
        return (await self._get("/faults/active", ObservedFaults, {"node": node}, peer=target_peer)).faults

    # ---- Proxies. Each proxy belongs to one peer, so these methods do not fail over.

    async def proxies(self, *, peer: str | None = None) -> tuple[ProxyView, ...]:
        """Return the proxies of `peer`, by default the first of the client's peers."""
        return (await self._get("/proxies", Proxies, peer=peer or self.peers[0])).proxies

    async def add_proxy(
        self, name: str, listen: str, upstream: str, *, peer: str | None = None, cluster: str = "", **files: str
    ) -> ProxyView:
        """Start a proxy on `peer`, by default the first of the client's peers.

        Args:
            cluster: A port range (`HOST:FIRST-LAST`), for an upstream that is a cluster of servers. Each server that
                the upstream announces to its clients gets its own proxy on a port in this range.
            **files: Paths on the peer's machine, as in `ProxyBody`. Use `certificate` and `key` to terminate TLS. Use
                `ca` and `client_certificate` to connect to an `https://` upstream.

        Raises:
            Conflict: The proxy conflicts with an existing one.
            HostEnvironmentError: The proxy cannot start on that machine.
            UsageError: An argument is invalid.
        """
        body = ProxyBody(name, listen, upstream, cluster=cluster, **files)
        return await self._post("/proxies", ProxyView, body, peer=peer or self.peers[0])

    def temporary_proxies(self) -> TemporaryProxies:
        """Return a context manager that owns temporary proxies on the first peer, which must be on this machine."""
        return TemporaryProxies(self._transport)

    async def remove_proxy(self, name: str, *, peer: str | None = None) -> None:
        """Stop a proxy on `peer`, by default the first of the client's peers.

        Raises:
            NotFound: The proxy does not exist.
            Refused: The proxy has an active fault.
        """
        await self._delete(f"/proxies/{path_segment(name)}", RemovalResponse, peer=peer or self.peers[0])


async def _gather_responses(calls: Mapping[str, Coroutine[Any, Any, HaltResponse]]) -> dict[str, HaltResponse]:
    """Make the calls in parallel, and return the response of each peer that gave one. If none did, raise an error."""
    requests = [asyncio.create_task(call) for call in calls.values()]
    try:
        for next_response in asyncio.as_completed(requests):
            with suppress(RaftchaosError):
                await next_response
                # Do not wait long for a hung peer.
                await asyncio.wait(requests, timeout=HALT_GRACE_SECONDS)
                break
    finally:
        for request in requests:
            request.cancel()
        outcomes = await asyncio.gather(*requests, return_exceptions=True)
    responses = {
        peer: outcome for peer, outcome in zip(calls, outcomes, strict=True) if isinstance(outcome, HaltResponse)
    }
    if not responses:
        raise next(error for error in outcomes if isinstance(error, BaseException))
    return responses


def _one_peer_per_side(responses: Mapping[str, HaltResponse]) -> list[str]:
    """Return enough of the peers that have accepted a halt to ask each side of a partition for its confirmations.

    A peer can ask the nodes that it has notified. A voter may still count a cut-off observer among those for twenty
    seconds, but such an observer cannot have committed the halt.
    """
    peers = []
    covered_nodes: dict[bool, set[str]] = {True: set(), False: set()}
    for peer, response in sorted(responses.items(), key=lambda item: -len(item[1].notified_peers)):
        nodes_of_side = covered_nodes[response.committed]
        if not nodes_of_side.issuperset(response.notified_peers):
            peers.append(peer)
            nodes_of_side.update(response.notified_peers)
    return peers
