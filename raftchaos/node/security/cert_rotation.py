"""Keeps a running peer's certificates valid, and rotates the cluster's certificate authority (CA).

Every peer trusts the CAs that the replicated state lists, and renews its own certificate before it expires. Each peer
also reports which CAs it trusts and which CA issued its certificate. Voters additionally fetch the CAs' private keys.

The leader uses the reports to advance a rotation: the new CA starts signing once all peers trust it, and the old CA is
dropped once all peers have a certificate from the new CA. In the replicated state, `access.signer` is the fingerprint
of the CA that currently signs, and `access.identities` holds the reports by peer name.

The leader also starts a rotation, to a cross-signed CA, when a removed node may have the key of the newest CA.
"""

import asyncio
import contextlib
import functools
import logging
import math
from collections.abc import Callable
from typing import Final

from raftchaos.cluster.state.ca_rotation import may_have_ca_key, nodes_with_old_certificate, nodes_without_trust
from raftchaos.cluster.state_machine.commands import Command, DropAuthority, ReportIdentity, SignWith, TrustAuthority
from raftchaos.common.errors import RaftchaosError
from raftchaos.common.identity.certificates import (
    CertificateAuthority,
    certificate_to_pem,
    cluster_of,
    load_certificates,
    remaining_cross_signings,
)
from raftchaos.common.records.record import PeerMessage, Texts
from raftchaos.node.context import PeerContext
from raftchaos.node.security.identity import PeerIdentity
from raftchaos.node.wakeups import wait_for_event, watch_state

LOGGER = logging.getLogger(__name__)
POLL_INTERVAL_SECONDS: Final = 1.0
_RESTING_POLL_INTERVAL_SECONDS: Final = 10.0
_MIN_CHECK_INTERVAL_SECONDS: Final = POLL_INTERVAL_SECONDS / 10  # Lets one check cover a burst of applied commands.
_LEAVING_SECONDS: Final = 10.0  # A voter that has not been removed by then fetches the keys again.


class CaKeyRequest(PeerMessage, frozen=True):
    """A voter's request for the private key of a CA."""

    fingerprint: str


class CaKeyResponse(PeerMessage, frozen=True):
    """The private key of a CA, in the format of `CertificateAuthority.private_pem`."""

    fingerprint: str
    key: str


class CaKeyErasure(PeerMessage, frozen=True):
    """The leader's request to a voter that it is about to remove: erase the keys of the CAs, and report that."""


class CertificateRequest(PeerMessage, frozen=True):
    """A peer's request for a new certificate. The field `request` holds a certificate signing request as PEM."""

    request: str
    hosts: Texts


class CertificateResponse(PeerMessage, frozen=True):
    """The chain of a signed certificate, as PEM."""

    chain: str


@functools.lru_cache(maxsize=8)  # The result is cached because this function is called every second.
def _cluster_of(certificate: str) -> str | None:
    """Return the ID of the cluster that a PEM certificate belongs to, or None if it names no cluster."""
    return cluster_of(load_certificates(certificate.encode())[0])


class CertificateManager:
    """The background task that maintains the certificates of a peer that uses TLS."""

    def __init__(self, identity: PeerIdentity, peer: PeerContext, *, is_node: Callable[[str], bool]) -> None:
        """Register the handlers. `is_node` returns whether a message's sender is the registered node of its name."""
        self._is_node = is_node
        self._identity = identity
        self._peer = peer
        self._wake = watch_state(peer, lambda state: state.access, lambda state: state.nodes)
        self._awaiting_certificate = False
        self._received_chain: str | None = None
        self._last_problem: str | None = None
        self._stale_keys_removed = False
        self._leaving_until = -math.inf  # In seconds since boot.
        peer.bus.register(CaKeyErasure, self._on_erasure)
        peer.bus.register(CaKeyRequest, self._on_key_request)
        peer.bus.register(CaKeyResponse, self._on_key)
        peer.bus.register(CertificateRequest, self._on_certificate_request)
        peer.bus.register(CertificateResponse, self._on_certificate)

    async def run(self) -> None:
        """Check the certificates when the CAs, the nodes or the leader change, and at intervals, until cancelled."""
        while True:
            self._wake.clear()
            try:
                await self._reconcile()
            except Exception as error:  # noqa: BLE001 - certificates last for days, so the peer can keep running
                self._log_problem(str(error) or type(error).__name__, None if _is_expected(error) else error)
            else:
                self._log_problem(None)
            next_check_at = self._peer.clock.boot() + _MIN_CHECK_INTERVAL_SECONDS
            is_resting = self._peer.activity.is_resting and self._last_problem is None
            await wait_for_event(self._wake, _RESTING_POLL_INTERVAL_SECONDS if is_resting else POLL_INTERVAL_SECONDS)
            await asyncio.sleep(max(0.0, next_check_at - self._peer.clock.boot()))

    def _log_problem(self, problem: str | None, unexpected_error: BaseException | None = None) -> None:
        """Log a problem unless it is the same as the last one. `unexpected_error` is logged with its traceback."""
        if problem and problem != self._last_problem:
            LOGGER.warning("cannot update this peer's certificates: %s", problem, exc_info=unexpected_error)
        self._last_problem = problem

    async def _reconcile(self) -> None:
        """Bring this peer's trusted CAs, CA keys and certificate up to date.

        `self._identity.fingerprint` is the fingerprint of the CA that issued this peer's certificate.
        """
        if self._identity.uses_external_ca:
            await asyncio.to_thread(self._identity.reload_if_changed)
            return
        if not self._peer.log.status().ready:
            # This peer has not caught up with the Raft log, so its replicated state may be older than its certificate
            # files and must not overwrite them.
            if self._identity.renewal_due():
                await self._renew(self._identity.fingerprint)
            return
        access = self._peer.state.access
        if not self._state_has_cluster_ca():
            await self._publish_first_ca()
            return
        trusted_cas = {fingerprint: authority.certificate for fingerprint, authority in access.authorities.items()}
        if not self._identity.trusts_exactly(trusted_cas) and await asyncio.to_thread(
            self._identity.set_trusted, trusted_cas
        ):
            LOGGER.info("this peer now trusts the CAs %s", ", ".join(fingerprint[:16] for fingerprint in trusted_cas))
        # Before a restart, this peer may have stored the key of a CA that the cluster never came to trust.
        if not self._stale_keys_removed:
            self._identity.folder.prune_authority_keys(self._identity.folder.authorities())
            self._stale_keys_removed = True
        keeps_keys = self._keeps_keys()
        if keeps_keys:
            missing_key_fingerprints = self._fetch_keys(list(trusted_cas))
        else:
            missing_key_fingerprints = []
            self._identity.folder.prune_authority_keys()
        if self._identity.renewal_due() or self._identity.fingerprint != access.signer:
            await self._renew(access.signer)
        await self._report(missing_key_fingerprints, may_have_key=keeps_keys)
        if self._peer.log.status().leader_ready:
            await self._advance_rotation()

    # ---- The first CA

    def _state_has_cluster_ca(self) -> bool:
        """Return whether the replicated state contains a CA of this cluster."""
        authorities = self._peer.state.access.authorities
        return any(_cluster_of(authority.certificate) == self._identity.cluster for authority in authorities.values())

    async def _publish_first_ca(self) -> None:
        """If this peer is the leader, propose adding the CA that it created to the replicated state."""
        authority = self._identity.ca_with_key()
        if authority is not None and self._peer.log.status().leader_ready:
            certificate = certificate_to_pem(authority.certificate).decode()
            await self._propose(TrustAuthority(authority.fingerprint, certificate, replaces_all=True))

    # ---- CA keys, which only voters receive, and only over Raft connections

    def has_ca_key(self) -> bool:
        """Return whether this peer has the key of the CA that signs, or needs none because the CA is external."""
        if self._identity.uses_external_ca:
            return True
        try:
            return self._identity.ca_with_key(self._peer.state.access.signer) is not None
        except (RaftchaosError, OSError) as error:
            self._log_problem(str(error))
            return False

    async def delete_keys_if_demoted(self) -> None:
        """Delete the CA keys of a peer that has just handed over its vote, and may never start again.

        If the cluster does not get the report of that, it replaces the CA when it removes the node.
        """
        name = self._identity.name
        is_deleted = name in self._peer.log.status().observers and self.delete_keys()
        if is_deleted and may_have_ca_key(self._peer.state.access, name):
            with contextlib.suppress(RaftchaosError):
                await self._report([], may_have_key=False)

    def delete_keys(self) -> bool:
        """Delete this peer's copies of the CA keys, and return whether none is left. A failure is logged."""
        if self._identity.uses_external_ca:
            return True
        try:
            self._identity.folder.prune_authority_keys()
        except (RaftchaosError, OSError) as error:
            LOGGER.warning("cannot delete the CA's key in %s: %s", self._identity.folder.path, error)
            return False
        return True

    def _keeps_keys(self) -> bool:
        """Return whether this peer is a voter that is not about to be removed."""
        is_voter = self._identity.name in self._peer.log.status().quorum.voters
        return is_voter and self._peer.clock.boot() >= self._leaving_until

    def _on_erasure(self, sender: str, request: CaKeyErasure) -> None:
        if sender == self._peer.log.status().leader:
            self._leaving_until = self._peer.clock.boot() + _LEAVING_SECONDS
            self._wake.set()

    def _fetch_keys(self, trusted_fingerprints: list[str]) -> list[str]:
        """Request the CA keys that this peer lacks, and return the fingerprints of those CAs.

        A voter asks only after it has reported that it may have them, so that the state knows of every copy.
        """
        missing_key_fingerprints = [
            fingerprint for fingerprint in trusted_fingerprints if self._identity.ca_with_key(fingerprint) is None
        ]
        if may_have_ca_key(self._peer.state.access, self._identity.name):
            for fingerprint in missing_key_fingerprints:
                self._broadcast(CaKeyRequest(fingerprint))
        return missing_key_fingerprints

    def _broadcast(self, message: PeerMessage) -> None:
        for name in self._peer.log.status().quorum.reachable:
            if name != self._identity.name:
                self._peer.bus.send(name, message)

    def _on_key_request(self, sender: str, request: CaKeyRequest) -> None:
        is_voter = sender in self._peer.log.status().quorum.voters and self._is_node(sender)
        if not is_voter or self._identity.uses_external_ca:
            LOGGER.warning("refused to send the CA's key to %s: it is not a voter, or the CA is external", sender)
            return
        authority = self._identity.ca_with_key(request.fingerprint)
        if authority is not None:
            self._peer.bus.send(sender, CaKeyResponse(authority.fingerprint, authority.private_pem().decode()))

    def _on_key(self, sender: str, response: CaKeyResponse) -> None:
        fingerprint = response.fingerprint
        trusted_ca = self._peer.state.access.authorities.get(fingerprint)
        if trusted_ca is None or self._identity.uses_external_ca or self._identity.ca_with_key(fingerprint) is not None:
            return
        if not self._keeps_keys():
            return  # This peer was demoted after it had asked.
        try:
            certificate = load_certificates(trusted_ca.certificate.encode())[0]
            authority = CertificateAuthority.load(certificate, response.key.encode(), f"the response of {sender}")
            self._identity.folder.write_authority(authority)
        except RaftchaosError as error:
            LOGGER.warning("cannot use the CA's key from %s: %s", sender, error)
            return
        LOGGER.info("received the key of the CA %s from %s", fingerprint[:16], sender)
        self._wake.set()

    # ---- This peer's certificate

    async def _renew(self, signer: str) -> None:
        """Take the next step toward a new certificate from the CA whose fingerprint is `signer`.

        If this peer has the CA's key, it signs the certificate itself. Otherwise it requests a certificate from the
        other peers, and a later call installs the certificate that they send.
        """
        authority = self._identity.ca_with_key(signer)
        if authority is not None:
            await asyncio.to_thread(self._identity.renew, authority)
        elif self._received_chain:
            chain = self._received_chain
            self._received_chain = None
            await asyncio.to_thread(self._identity.install_certificate, chain)
            LOGGER.info("received a new certificate")
        else:
            self._awaiting_certificate = True
            self._broadcast(CertificateRequest(self._identity.certificate_request(), tuple(self._identity.hosts)))

    def _on_certificate_request(self, sender: str, request: CertificateRequest) -> None:
        """Sign a certificate for the sender. Its identity comes from the connection, not from the request."""
        node = self._peer.state.nodes.get(sender)
        authority = self._identity.ca_with_key(self._peer.state.access.signer)
        if node is None or not self._is_node(sender) or authority is None or self._identity.uses_external_ca:
            return
        try:
            chain = self._identity.sign(authority, request.request, sender, node.data_directory_id, request.hosts)
        except RaftchaosError as error:
            LOGGER.warning("cannot sign a certificate for %s: %s", sender, error)
            return
        self._peer.bus.send(sender, CertificateResponse(chain))

    def _on_certificate(self, sender: str, response: CertificateResponse) -> None:
        """Accept the first valid certificate. Several peers may respond, and some of them late."""
        if not self._awaiting_certificate:
            return
        try:
            self._identity.verify_chain(response.chain, self._identity.folder.authorities())
        except RaftchaosError as error:
            LOGGER.warning("cannot use the certificate from %s: %s", sender, error)
            return
        self._awaiting_certificate = False
        self._received_chain = response.chain
        self._wake.set()

    async def _report(self, missing_keys: list[str], *, may_have_key: bool) -> None:
        """Report which CAs this peer trusts and which CA issued its certificate, unless the last report is current.

        Args:
            missing_keys: The fingerprints of the CAs whose keys this voter has not received yet.
            may_have_key: False if this peer has no key of a CA, and will ask for none.
        """
        state = self._peer.state
        name = self._identity.name
        last_report = state.access.identities.get(name)
        # A voter reports that it trusts a CA only once it has the CA's key. The CA therefore starts signing only when
        # all voters hold its key.
        trusted_fingerprints = sorted(
            fingerprint for fingerprint in state.access.authorities if fingerprint not in missing_keys
        )
        issuer = self._identity.fingerprint
        is_up_to_date = (
            last_report is not None
            and list(last_report.trusted_fingerprints) == trusted_fingerprints
            and last_report.issuer == issuer
            and last_report.key_hash == self._identity.key_hash
            and last_report.may_have_ca_key == may_have_key
        )
        if self._peer.node is not None and not is_up_to_date:
            await self._propose(
                ReportIdentity(
                    name=name,
                    incarnation=self._peer.incarnation,
                    trusted_fingerprints=trusted_fingerprints,
                    issuer=issuer,
                    key_hash=self._identity.key_hash,
                    may_have_ca_key=may_have_key,
                )
            )

    # ---- CA rotation

    async def _advance_rotation(self) -> None:
        """Take the next step of a rotation as the leader, or start one if the newest CA is exposed."""
        access = self._peer.state.access
        nodes = self._peer.state.nodes.values()
        oldest = next(iter(access.authorities.values()))
        newest = next(reversed(access.authorities.values()))
        if newest is oldest and newest.exposed_by is None:
            return
        has_newest_key = self._identity.ca_with_key(newest.fingerprint) is not None
        # The previous leader may have failed before anyone had fetched the key of its successor CA.
        is_successor_lost = newest.is_cross_signed and not has_newest_key
        # A user's rotation must end the links to earlier CAs. It finishes first, even if its own CA is exposed by now.
        is_users_rotation = newest is not oldest and not newest.is_cross_signed and has_newest_key
        needs_successor = (newest.exposed_by is not None and not is_users_rotation) or is_successor_lost
        if oldest.fingerprint != access.signer:
            if not nodes_with_old_certificate(access, nodes):
                await self._propose(DropAuthority(oldest.fingerprint))
        elif needs_successor and (signer := self._signer_that_can_cross_sign()) is not None:
            await self._propose_successor(signer)
        elif newest is not oldest and has_newest_key and not nodes_without_trust(access, nodes, newest.fingerprint):
            await self._propose(SignWith(newest.fingerprint))

    def _signer_that_can_cross_sign(self) -> CertificateAuthority | None:
        signer = self._identity.ca_with_key(self._peer.state.access.signer)
        return signer if signer is not None and remaining_cross_signings(signer.certificate) else None

    async def _propose_successor(self, signer: CertificateAuthority) -> None:
        removed_node = self._peer.state.access.authorities[signer.fingerprint].exposed_by
        successor = signer.create_successor()
        LOGGER.info("replacing the CA, because the removed node %s may have its key", removed_node)
        await asyncio.to_thread(self._identity.folder.write_authority, successor)
        certificate = certificate_to_pem(successor.certificate).decode()
        await self._propose(TrustAuthority(successor.fingerprint, certificate, cross_signer=signer.fingerprint))

    async def _propose(self, command: Command) -> None:
        outcome = await self._peer.propose(command)
        if not outcome.result.get("ok"):
            LOGGER.debug("%s was declined: %s", command.kind, outcome.result.get("error"))


def _is_expected(error: Exception) -> bool:
    return isinstance(error, RaftchaosError | OSError)
