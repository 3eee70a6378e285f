"""Answers a join request: validates it, has the leader add the peer, and signs the peer's certificate.

It also answers a peer that asks to rejoin.
"""

from collections.abc import Iterable

from cryptography.hazmat.primitives.asymmetric import ec

from raftchaos.client.messages.autopilot import RejoinBody, RejoinResponse
from raftchaos.client.messages.cluster import JoinBody, JoinResponse
from raftchaos.cluster.autopilot.failed_nodes import judge_rejoin
from raftchaos.cluster.state.autopilot import RejoinOutcome
from raftchaos.cluster.state_machine.commands import (
    SpendJoinToken,
)
from raftchaos.common import limits
from raftchaos.common.errors import NoQuorum, Refused, Unauthenticated
from raftchaos.common.identity.certificates import (
    public_key_digest,
    public_key_from_csr,
    subject_alt_names,
)
from raftchaos.common.network.address import is_loopback, parse_address
from raftchaos.leader.members.membership import MembershipManager
from raftchaos.node.joining.peer_replica import PeerReplica
from raftchaos.node.security.access import AccessManager
from raftchaos.node.security.identity import PeerIdentity
from raftchaos.raft.no_quorum import no_quorum_message


class Admission:
    """Admits joining peers on behalf of the API server. Implements the protocol `AdmissionServices`."""

    def __init__(self, access: AccessManager, replica: PeerReplica, membership: MembershipManager) -> None:
        self._access = access
        self._replica = replica
        self._membership = membership

    async def admit(self, body: JoinBody) -> JoinResponse:
        """Admit a new peer, and return the cluster's members and the new peer's certificate."""
        access = self._access
        public_key_hash = validate_join(body, access)
        if body.name not in self._replica.members:
            check_reachable(body.raft_address, self._replica.members.values())
        if body.token:
            await access.peer.write(SpendJoinToken(body.token, body.name, body.directory_id))
        await self._membership.join(body, public_key_hash)
        cluster_id = self._replica.config.cluster_id
        members = {**self._replica.members, body.name: body.raft_address}
        identity = access.identity
        if identity is None or not body.csr:
            return JoinResponse(cluster_id, members)
        certificate = identity.sign(access.signing_authority(), body.csr, body.name, body.directory_id, body.hosts)
        return JoinResponse(cluster_id, members, certificate, identity.contexts.authorities.decode())

    async def readmit(self, body: RejoinBody, *, is_certificate_expired: bool) -> RejoinOutcome:
        """Decide whether a peer may rejoin. If so, have the leader connect to it, and readmit it if need be.

        Raises:
            NoQuorum: If that cannot be decided. This peer then connects to the other, since both may have moved.
        """
        self._replica.meet(body.name, body.directory_id, body.raft_address)
        await self._catch_up()
        outcome = self._judge(body, is_certificate_expired=is_certificate_expired)
        if outcome is RejoinOutcome.ACCEPTED:
            await self._membership.rejoin(body)
        return outcome

    async def recertify(
        self, body: RejoinBody, key: ec.EllipticCurvePublicKey, *, is_certificate_expired: bool
    ) -> RejoinResponse:
        """Give a certificate to a peer that has missed a rotation, if it may rejoin. It then asks again with that.

        This needs no quorum, which may depend on that peer.

        Args:
            key: The key of the peer's certificate, whose CA is no longer trusted.

        Raises:
            Unauthenticated: If the cluster knows the peer by another key.
            Refused: If the local peer cannot sign certificates.
            NoQuorum: If the peer seems not to be allowed to rejoin, but that cannot be confirmed.
        """
        if self._judge(body, is_certificate_expired=is_certificate_expired) is not RejoinOutcome.ACCEPTED:
            await self._catch_up()
        outcome = self._judge(body, is_certificate_expired=is_certificate_expired)
        if outcome is not RejoinOutcome.ACCEPTED:
            return RejoinResponse(outcome)
        state = self._access.peer.state
        known_peer = state.autopilot.former_nodes.get(body.directory_id) or state.access.identities.get(body.name)
        identity = self._access.identity
        if identity is None or known_peer is None or known_peer.key_hash != public_key_digest(key):
            raise Unauthenticated(
                f"the certificate is from a CA that was replaced, and its key is not that of {body.name}"
            )
        # The peer has its hosts added when it is connected.
        chain = identity.certify(self._access.signing_authority(), key, body.name, body.directory_id, hosts=())
        return RejoinResponse(outcome, certificate=chain)

    async def _catch_up(self) -> None:
        """Wait for the leader's state. An answer may make a peer exit, so it must not come from an outdated one."""
        status = self._replica.status()
        if not status.quorum.has_quorum:  # Do not wait, because the peer has further addresses to try.
            raise NoQuorum(no_quorum_message(status))
        await self._replica.read_barrier(timeout=limits.WRITE_TIMEOUT)

    def _judge(self, body: RejoinBody, *, is_certificate_expired: bool) -> RejoinOutcome:
        state = self._access.peer.state
        identity = self._access.identity
        former_node = state.autopilot.former_nodes.get(body.directory_id)
        if identity is not None and former_node is not None and former_node.exposed_ca_ms is not None:
            # A node with the CA's key can give its certificate any dates, so the lifetime counts from the removal.
            is_certificate_expired |= identity.now() > former_node.exposed_ca_ms / 1000 + identity.certificate_seconds
        return judge_rejoin(state, body.name, body.directory_id, is_certificate_expired=is_certificate_expired)


def validate_join(body: JoinBody, access: AccessManager) -> str | None:
    """Validate a join request before the cluster records anything about the joining peer.

    Returns:
        The hash of the joining peer's public key, or None if that peer requests no certificate.

    Raises:
        Refused: If the joining peer was removed earlier, if its TLS mode differs from the cluster's, or if the
            local peer cannot sign certificates.
        UsageError: If a host name is not valid in a certificate.
    """
    if body.directory_id in access.peer.state.access.revoked_directories:
        raise Refused(
            f"the data directory of {body.name} belonged to a node that was removed",
            hint="start the peer with an empty data directory (--data-dir)",
        )
    wants_certificate = bool(body.csr)
    cluster_has_own_ca = access.identity is not None and not access.identity.uses_external_ca
    if wants_certificate != cluster_has_own_ca:
        request_phrase = (
            "requests a certificate from the cluster's CA" if wants_certificate else "requests no certificate"
        )
        raise Refused(
            f"this cluster {_describe_tls_mode(access.identity)}, and {body.name} {request_phrase}",
            hint="start the joining peer with the same --insecure, --tls-cert, "
            "--tls-key and --tls-ca options as the other peers",
        )
    if not wants_certificate:
        return None
    access.signing_authority()  # Raises if this peer cannot sign.
    subject_alt_names(body.hosts)  # Raises if a host name is invalid.
    return public_key_digest(public_key_from_csr(body.csr.encode()))


def _describe_tls_mode(identity: PeerIdentity | None) -> str:
    if identity is None:
        return "runs with --insecure"
    return "uses certificates from an external CA" if identity.uses_external_ca else "has a CA of its own"


def check_reachable(raft_address: str, members: Iterable[str]) -> None:
    """Raise `Refused` if a joining peer's Raft address is a loopback address while some members are remote.

    Such a peer could join, but would be cut off from all members except the one that it contacted.

    Args:
        members: The addresses of the cluster's members.
    """
    host, _ = parse_address(raft_address, what="the Raft address")
    remote_members = [
        member for member in members if not is_loopback(parse_address(member, what="the address of a member")[0])
    ]
    if is_loopback(host) and remote_members:
        raise Refused(
            f"the Raft address {raft_address} is a loopback address, "
            f"so {', '.join(remote_members[:3])} cannot reach it",
            hint="start the peer with --listen HOST:7480 --raft-listen HOST:7481, "
            "where HOST is its machine's name or address",
        )
