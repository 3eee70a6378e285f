"""How a peer that has lost contact with its cluster finds it again.

While a peer is away, all voters that it knows may be replaced, and the autopilot may remove it. It therefore asks the
APIs of the peers that it knows, and proves with its certificate who it is. The leader then connects to it. Only if a
user has removed the peer does it exit. `raftchaos.leader.members.admission` is the side that answers.

A peer that is asked and has no leader itself connects to the one that asks. That is how voters meet again after they
have all got new addresses. A peer that has missed a rotation of the CA first gets a new certificate.
"""

import asyncio
import contextlib
import logging
import random
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

import msgspec

from raftchaos.client.http import ConnectError, IncompleteResponseError, PeerConnection
from raftchaos.client.messages.autopilot import RejoinBody, RejoinResponse
from raftchaos.cluster.autopilot.wording import describe_rejoin_obstacle
from raftchaos.cluster.state.autopilot import RejoinOutcome
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError, Refused, Unreachable, error_from_problem
from raftchaos.common.identity.joining import HANDSHAKE_TIMEOUT_SECONDS
from raftchaos.common.network.blocking_http import HttpEndpoint
from raftchaos.common.system.clock import Backoff
from raftchaos.node.config import PeerSettings
from raftchaos.node.data_directory import StoredIdentity
from raftchaos.node.joining.join import advertised_address, request_join
from raftchaos.node.joining.join_addresses import ask_in_turn
from raftchaos.node.joining.peer_replica import PeerReplica
from raftchaos.node.security.cert_rotation import CertificateManager
from raftchaos.node.security.identity import PeerIdentity

_LEADERLESS_SECONDS: Final = 5.0
"""The time without a leader after which a peer asks. An election takes far less."""
_FIRST_RETRY_SECONDS: Final = 2.0
_MAX_RETRY_SECONDS: Final = 60.0
_NODES_PER_ATTEMPT: Final = 5  # Without a quorum, all peers ask, so each attempt has to be cheap.
_MAX_RESPONSE_BYTES: Final = 256 * 1024  # The longest chain of certificates has about 50 KB.

LOGGER = logging.getLogger(__name__)


class Rejoiner:
    """Asks to rejoin whenever this peer has no leader, or is no longer a member."""

    def __init__(
        self, replica: PeerReplica, *, ask: Callable[[], Awaitable[RejoinOutcome]], on_removed: Callable[[], None]
    ) -> None:
        """Create the rejoiner.

        Args:
            ask: Sends the request, and returns the answer or raises a `RaftchaosError`.
            on_removed: Called if the answer is that a user has removed this peer.
        """
        self.obstacle: RejoinOutcome | None = None
        """The cluster's latest answer, if it was that this peer cannot rejoin."""
        self._replica = replica
        self._ask = ask
        self._on_removed = on_removed
        self._changed = asyncio.Event()
        replica.on_change(self._changed.set)
        replica.on_applied(self._changed.set)

    async def run(self) -> None:
        """Watch the contact with the cluster until cancelled, or until a user has removed this peer."""
        while True:
            await self._until(lambda: not self._has_contact(), seconds=None)
            await self._until(lambda: self._has_contact() or self._replica.removed, seconds=_LEADERLESS_SECONDS)
            retries = Backoff(_FIRST_RETRY_SECONDS, _MAX_RETRY_SECONDS)
            while not self._has_contact():
                if await self._try_to_rejoin() is RejoinOutcome.REMOVED:
                    self._on_removed()
                    return
                await self._until(self._has_contact, seconds=retries.next())
            self.obstacle = None

    def _has_contact(self) -> bool:
        replica = self._replica
        # A peer with a full disk has no leader, but could not follow one either.
        return replica.disk_full or (replica.leader is not None and replica.is_member and not replica.removed)

    async def _until(self, condition: Callable[[], bool], *, seconds: float | None) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not condition():
                    self._changed.clear()
                    await self._changed.wait()

    async def _try_to_rejoin(self) -> RejoinOutcome | None:
        try:
            outcome = await self._ask()
        except RaftchaosError as error:  # This is usual without a quorum, which the status reports.
            LOGGER.debug("no peer has responded to the request to rejoin: %s", error)
            return None
        if outcome is RejoinOutcome.ACCEPTED:
            self._replica.seek_originals()
        obstacle = None if outcome in (RejoinOutcome.ACCEPTED, RejoinOutcome.REMOVED) else outcome
        if obstacle not in (None, self.obstacle):
            LOGGER.error("%s", describe_rejoin_obstacle(outcome))
        self.obstacle = obstacle
        return outcome


async def ask_to_rejoin(
    settings: PeerSettings,
    identity: StoredIdentity,
    nodes: Mapping[str, Node],
    tls_identity: PeerIdentity | None,
    certificates: CertificateManager | None,
) -> RejoinOutcome:
    """Ask to rejoin, and delete the CA's key if this peer was removed for good.

    A voter that was replaced while it was away never receives the log that says so.
    """
    outcome = await request_rejoin(settings, identity.directory_id, nodes, tls_identity)
    if outcome is RejoinOutcome.CERTIFICATE_EXPIRED and settings.kubernetes_auth:
        await request_join(settings, identity, tls_identity)  # Its service account vouches for it.
        return RejoinOutcome.ACCEPTED
    if outcome.is_removed_for_good and certificates is not None:
        certificates.delete_keys()
    return outcome


async def request_rejoin(
    settings: PeerSettings, directory_id: str, nodes: Mapping[str, Node], tls_identity: PeerIdentity | None
) -> RejoinOutcome:
    """Ask some of the known nodes and the addresses of `--join`, until one answers.

    Raises:
        RaftchaosError: If no peer with a quorum has answered.
    """
    body = RejoinBody(
        name=settings.name,
        directory_id=directory_id,
        raft_address=advertised_address(settings.raft_listen, settings.advertise),
        api_address=advertised_address(settings.listen, settings.advertise),
    )
    known_addresses = _choose_addresses(nodes, settings.name)
    own_node = nodes.get(settings.name)
    # If this peer has a new address, the others may have too, and each former address would cost a timeout.
    has_moved = own_node is not None and own_node.raft_address != body.raft_address
    addresses = [*settings.join, *known_addresses] if has_moved else [*known_addresses, *settings.join]
    if not addresses:
        raise Unreachable("this peer knows no other")

    async def send(address: str) -> RejoinResponse:
        return await _send(HttpEndpoint(address, None if tls_identity is None else tls_identity.contexts.client), body)

    async def ask_peer(address: str) -> RejoinOutcome:
        response = await send(address)
        if response.certificate is not None and tls_identity is not None:
            await asyncio.to_thread(tls_identity.accept_successor, response.certificate)
            response = await send(address)
        return response.outcome

    async def ask_peer_or_voters(address: str) -> RejoinOutcome:
        try:
            return await ask_peer(address)
        except Refused as error:  # A peer that cannot sign names the voters.
            voters = [str(voter) for voter in error.details.get("ask", ())]
            if not voters:
                raise
            return await ask_in_turn(voters, ask_peer, resolve=True)

    return await ask_in_turn(addresses, ask_peer_or_voters, resolve=True)


def _choose_addresses(nodes: Mapping[str, Node], own_name: str) -> list[str]:
    """Return the API addresses of a few other nodes. The choice is random, so that each node is asked in the end."""
    others = [node for name, node in nodes.items() if name != own_name]
    chosen = random.sample(others, min(len(others), _NODES_PER_ATTEMPT))
    chosen.sort(key=lambda node: node.status is NodeStatus.FAILED)
    return [node.api_address for node in chosen]


async def _send(endpoint: HttpEndpoint, body: RejoinBody) -> RejoinResponse:
    try:
        connection = await PeerConnection.open(endpoint, HANDSHAKE_TIMEOUT_SECONDS)
    except ConnectError as error:
        raise Unreachable(f"{endpoint.address}: {error}") from error
    try:
        async with asyncio.timeout(limits.MEMBERSHIP_TIMEOUT + HANDSHAKE_TIMEOUT_SECONDS):
            headers = {"Content-Type": "application/json"}
            status = await connection.send_request("POST", "/api/v1/rejoin", headers, msgspec.json.encode(body))
            response = await connection.read(_MAX_RESPONSE_BYTES)
    except (IncompleteResponseError, TimeoutError) as error:
        raise Unreachable(f"{endpoint.address} did not respond to the request to rejoin: {error}") from error
    finally:
        connection.close()
    try:
        if status < 400:
            return msgspec.json.decode(response, type=RejoinResponse)
        remote_error = error_from_problem(response)
    except ValueError:
        raise Unreachable(f"{endpoint.address} sent an invalid response to the request to rejoin") from None
    raise remote_error
